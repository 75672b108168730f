//! Names as the system resolves them.

use std::net::{IpAddr, SocketAddr, ToSocketAddrs};
use std::sync::Arc;

use tokio::sync::Semaphore;

use super::{ADDRESSES_MAX, NAMESERVERS_MAX};
use crate::probe_error::ProbeError;

const RESOLV_CONF: &str = "/etc/resolv.conf";
const DNS_PORT: u16 = 53;
/// The messages with which getaddrinfo(3) of glibc and musl reports that a name has no address. Other errors, such as a
/// silent or failing server, are no evidence about the name.
const NO_ADDRESS: [&str; 4] =
    ["Name or service not known", "No address associated with", "Name does not resolve", "Name has no usable address"];

/// Resolves a name on a blocking thread. The thread is freed when the lookup ends, which may be long after the caller
/// gave up.
pub(super) async fn addresses(permits: &Arc<Semaphore>, host: &str) -> Result<Vec<IpAddr>, ProbeError> {
    let prober_error = |error: &dyn std::fmt::Display| ProbeError::prober(error.to_string());
    let permit = Arc::clone(permits).acquire_owned().await.map_err(|error| prober_error(&error))?;
    let name = host.to_owned();
    let lookup = tokio::task::spawn_blocking(move || {
        let addresses = (name.as_str(), 0).to_socket_addrs();
        drop(permit);
        addresses.map(|addresses| addresses.map(|address| address.ip()).take(ADDRESSES_MAX).collect::<Vec<_>>())
    });
    match lookup.await.map_err(|error| prober_error(&error))? {
        Ok(addresses) if !addresses.is_empty() => Ok(addresses),
        Ok(_) => Err(ProbeError::Target("it has no address".to_owned())),
        Err(error) => Err(classify(&error.to_string())),
    }
}

fn classify(message: &str) -> ProbeError {
    match NO_ADDRESS.iter().any(|phrase| message.contains(phrase)) {
        true => ProbeError::Target(message.to_owned()),
        false => ProbeError::prober(message.to_owned()),
    }
}

/// The system's resolvers, for queries that getaddrinfo cannot make.
pub(super) async fn nameservers() -> Result<Vec<SocketAddr>, ProbeError> {
    let text = tokio::fs::read_to_string(RESOLV_CONF).await;
    let text = text.map_err(|error| ProbeError::prober(format!("{RESOLV_CONF}: {error}")))?;
    let addresses = parse_nameservers(&text);
    if addresses.is_empty() { Err(ProbeError::prober(format!("{RESOLV_CONF} names no server"))) } else { Ok(addresses) }
}

fn parse_nameservers(resolv_conf: &str) -> Vec<SocketAddr> {
    resolv_conf
        .lines()
        .filter_map(|line| line.trim().strip_prefix("nameserver")?.trim().parse::<IpAddr>().ok())
        .map(|ip| SocketAddr::new(ip, DNS_PORT))
        .take(NAMESERVERS_MAX)
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_name_that_was_resolved_and_has_no_address_counts_against_it() {
        let message = |text: &str| format!("failed to lookup address information: {text}");
        for text in ["Name or service not known", "No address associated with hostname", "Name does not resolve"] {
            assert!(matches!(classify(&message(text)), ProbeError::Target(_)), "{text}");
        }
        for text in ["Temporary failure in name resolution", "Non-recoverable failure in name resolution", "Try again"]
        {
            assert!(matches!(classify(&message(text)), ProbeError::Prober(_)), "{text}");
        }
    }

    #[test]
    fn resolv_conf_is_read_as_it_is_written() {
        let text = "# none\nsearch example.com\nnameserver 192.0.2.1\n nameserver\t2001:db8::1\nnameserver x\n";
        assert_eq!(
            parse_nameservers(text),
            ["192.0.2.1:53", "[2001:db8::1]:53"].map(|address| address.parse().expect("one"))
        );
    }
}
