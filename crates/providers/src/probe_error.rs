//! Classifies failed probes. Only a failure that is evidence about the target may count against it.

use std::error::Error;
use std::io::{self, ErrorKind};
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr, UdpSocket};

use mesh_core::model::problem::Problem;
use mesh_provider_api::probe::ProbeResult;
use rustix::io::Errno;

/// Why a probe did not pass.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ProbeError {
    /// Seen at the target, or on the way to it.
    #[error("{0}")]
    Target(String),
    /// The target answered, and is unhealthy.
    #[error("{0}")]
    Unhealthy(String),
    /// A problem of the prober, or of a service that it depends on. It is no evidence about the target.
    #[error("{0}")]
    Prober(Problem),
}

impl From<ProbeError> for ProbeResult {
    fn from(error: ProbeError) -> Self {
        match error {
            ProbeError::Target(reason) => Self::Failed { reason, answered: false },
            ProbeError::Unhealthy(reason) => Self::Failed { reason, answered: true },
            ProbeError::Prober(reason) => Self::Unknown { reason },
        }
    }
}

impl From<ProbeError> for String {
    fn from(error: ProbeError) -> Self {
        error.to_string()
    }
}

impl ProbeError {
    pub fn prober(problem: impl Into<Problem>) -> Self {
        Self::Prober(problem.into())
    }

    /// Reclassifies the error as that of a third party, such as a resolver or a metrics server.
    pub fn into_prober_error(self) -> Self {
        match self {
            Self::Target(reason) | Self::Unhealthy(reason) => Self::prober(reason),
            Self::Prober(_) => self,
        }
    }

    /// Classifies the I/O error of an operation towards `peer`.
    pub fn io(operation: &str, peer: SocketAddr, error: &io::Error) -> Self {
        #[expect(clippy::wildcard_enum_match_arm, reason = "`io::ErrorKind` is open-ended")]
        let text = match error.kind() {
            ErrorKind::ConnectionRefused => format!("{operation}: {peer} refused the connection"),
            ErrorKind::ConnectionReset | ErrorKind::ConnectionAborted | ErrorKind::BrokenPipe => {
                format!("{operation}: {peer} reset the connection")
            }
            ErrorKind::UnexpectedEof => format!("{operation}: {peer} closed the connection"),
            _ => format!("{operation}: {peer}: {error}"),
        };
        if is_local(error, peer) { Self::prober(text) } else { Self::Target(text) }
    }
}

fn is_local(error: &io::Error, peer: SocketAddr) -> bool {
    let Some(errno) = Errno::from_io_error(error) else {
        return false;
    };
    match errno {
        Errno::MFILE | Errno::NFILE | Errno::NOBUFS | Errno::NOMEM => true,
        Errno::ADDRNOTAVAIL | Errno::ACCESS | Errno::PERM | Errno::AFNOSUPPORT | Errno::NETDOWN => true,
        // A distant router causes the same error as a missing local route, so check the local route.
        Errno::NETUNREACH => !has_route(peer),
        _ => false,
    }
}

/// Connecting a datagram socket sends nothing: it looks the route up.
fn has_route(peer: SocketAddr) -> bool {
    let any = if peer.is_ipv4() {
        SocketAddr::from((Ipv4Addr::UNSPECIFIED, 0))
    } else {
        SocketAddr::from((Ipv6Addr::UNSPECIFIED, 0))
    };
    UdpSocket::bind(any).and_then(|socket| socket.connect(peer)).is_ok()
}

/// The first cause of that type.
pub fn cause<'a, T: Error + 'static>(error: &'a (dyn Error + 'static)) -> Option<&'a T> {
    let mut cause = Some(error);
    while let Some(error) = cause {
        if let Some(matched) = error.downcast_ref::<T>() {
            return Some(matched);
        }
        cause = error.source();
    }
    None
}

/// The error with all its causes in one line.
pub fn chain(error: &dyn Error) -> String {
    let mut text = error.to_string();
    let mut cause = error.source();
    while let Some(inner) = cause {
        let inner_text = inner.to_string();
        if !text.contains(&inner_text) {
            text.push_str(": ");
            text.push_str(&inner_text);
        }
        cause = inner.source();
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    const PEER: SocketAddr = SocketAddr::new(std::net::IpAddr::V4(Ipv4Addr::LOCALHOST), 9);

    fn is_prober_error(errno: Errno) -> bool {
        matches!(ProbeError::io("connecting", PEER, &errno.into()), ProbeError::Prober(_))
    }

    #[test]
    fn local_resource_exhaustion_is_no_evidence_about_the_target() {
        for errno in [Errno::MFILE, Errno::NFILE, Errno::NOBUFS, Errno::NOMEM, Errno::ADDRNOTAVAIL, Errno::PERM] {
            assert!(is_prober_error(errno), "{errno}");
        }
        for errno in [Errno::CONNREFUSED, Errno::CONNRESET, Errno::HOSTUNREACH, Errno::TIMEDOUT, Errno::PIPE] {
            assert!(!is_prober_error(errno), "{errno}");
        }
    }

    #[test]
    fn an_unreachable_network_is_the_targets_where_there_is_a_route_to_it() {
        assert!(!is_prober_error(Errno::NETUNREACH), "a router on the way said so: there is a route to 127.0.0.1");
        let reserved = SocketAddr::from(([0, 0, 0, 0, 0, 0, 0, 1], 9));
        let broadcast = SocketAddr::from(([255, 255, 255, 255], 9));
        let is_local_error =
            |peer| matches!(ProbeError::io("connecting", peer, &Errno::NETUNREACH.into()), ProbeError::Prober(_));
        assert_eq!(is_local_error(reserved), !has_route(reserved));
        assert_eq!(is_local_error(broadcast), !has_route(broadcast));
    }

    #[test]
    fn each_failure_has_a_distinct_message() {
        let kinds = [
            ErrorKind::ConnectionRefused,
            ErrorKind::ConnectionReset,
            ErrorKind::UnexpectedEof,
            ErrorKind::HostUnreachable,
        ];
        let texts: std::collections::BTreeSet<String> =
            kinds.map(|kind| ProbeError::io("x", PEER, &kind.into()).into()).into_iter().collect();
        assert_eq!(texts.len(), kinds.len(), "{texts:?}");
    }
}
