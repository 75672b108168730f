//! Classifies failed TLS handshakes. This agent is stricter than most clients, and trusts other CAs. A certificate that
//! it rejects for a reason of its own must not count against the region, or a new certificate could move a healthy
//! service.

use std::net::SocketAddr;

use mesh_core::model::problem::Problem;
use rustls::{AlertDescription, CertificateError, Error};

use crate::probe_error::ProbeError;

pub(super) fn classify(address: SocketAddr, error: &Error) -> ProbeError {
    let prober_error = |problem: Problem| ProbeError::Prober(problem.context(format!("TLS with {address}")));
    #[expect(clippy::wildcard_enum_match_arm, reason = "the errors of `rustls` are open-ended")]
    match error {
        Error::InvalidCertificate(certificate) => classify_certificate(address, certificate),
        // A check presents no certificate, so "bad certificate" also means that one is required.
        Error::AlertReceived(AlertDescription::CertificateRequired | AlertDescription::BadCertificate) => {
            prober_error(Problem::new(
                "the server requires a client certificate, and a check has none",
                "probe a port or path that does not require one",
            ))
        }
        Error::AlertReceived(AlertDescription::UnrecognisedName) => prober_error(Problem::new(
            "the server does not know the name that was requested",
            "set `server-name` of the check",
        )),
        Error::PeerIncompatible(_)
        | Error::AlertReceived(AlertDescription::ProtocolVersion | AlertDescription::HandshakeFailure) => {
            prober_error(Problem::new(
                format!("the server and this agent have no TLS version or cipher in common ({error})"),
                "other clients may still be able to connect",
            ))
        }
        _ => ProbeError::Target(format!("TLS with {address} failed: {error}")),
    }
}

fn classify_certificate(address: SocketAddr, error: &CertificateError) -> ProbeError {
    let prober_error = |problem: Problem| {
        ProbeError::Prober(problem.context(format!("the certificate of {address} cannot be verified")))
    };
    #[expect(clippy::wildcard_enum_match_arm, reason = "the errors of `rustls` are open-ended")]
    match error {
        // Every client that verifies certificates rejects these, too.
        CertificateError::Expired | CertificateError::ExpiredContext { .. } | CertificateError::Revoked => {
            ProbeError::Target(format!("TLS with {address} failed: {error}"))
        }
        CertificateError::NotValidYet | CertificateError::NotValidYetContext { .. } => {
            prober_error(Problem::new(error.to_string(), "compare this agent's clock with others"))
        }
        CertificateError::NotValidForName | CertificateError::NotValidForNameContext { .. } => prober_error(
            Problem::new(error.to_string(), "set `server-name` of the check to a name that the certificate has"),
        ),
        // The signature is wrong, too, if another CA of the same name issued it.
        CertificateError::UnknownIssuer | CertificateError::BadSignature => prober_error(Problem::new(
            "this agent does not know its issuer",
            "set the issuer's certificate as `ca-file` of a check or `?ca=FILE` of a mail server's URL, or have \
             the server send the intermediate certificates",
        )),
        other if format!("{other:?}").contains("CaUsedAsEndEntity") => prober_error(Problem::new(
            "it is a CA certificate (CA:TRUE), as `openssl req -x509` creates, which this agent does not accept \
             from a server",
            "issue the server one with basicConstraints=CA:FALSE",
        )),
        other => prober_error(Problem::new(
            format!("it is refused as {}", variant_name(other)),
            "issue the server one of X.509 version 3, with RSA from 2048 bits or ECDSA",
        )),
    }
}

/// `UnsupportedCertVersion` of `Other(OtherError(UnsupportedCertVersion))`.
fn variant_name(error: &CertificateError) -> String {
    let text = format!("{error:?}");
    let outer = text.split(" {").next().unwrap_or_default();
    outer.rsplit('(').next().unwrap_or_default().trim_end_matches(')').to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_what_every_client_sees_counts_against_the_region() {
        let is_prober_error = |error: CertificateError| {
            let address = SocketAddr::from(([127, 0, 0, 1], 443));
            matches!(classify(address, &Error::InvalidCertificate(error)), ProbeError::Prober(_))
        };
        for error in [
            CertificateError::UnknownIssuer,
            CertificateError::BadSignature,
            CertificateError::NotValidForName,
            CertificateError::NotValidYet,
            CertificateError::UnhandledCriticalExtension,
            CertificateError::BadEncoding,
        ] {
            assert!(is_prober_error(error.clone()), "{error:?}");
        }
        assert!(!is_prober_error(CertificateError::Expired) && !is_prober_error(CertificateError::Revoked));
    }

    #[test]
    fn an_error_without_a_message_is_shown_by_its_variant_name() {
        assert_eq!(variant_name(&CertificateError::BadEncoding), "BadEncoding");
        let other = CertificateError::Other(rustls::OtherError(std::sync::Arc::new(std::fmt::Error)));
        assert_eq!(variant_name(&other), "Error", "{other:?}");
    }

    #[test]
    fn a_server_that_wants_a_client_certificate_is_not_down() {
        let address = SocketAddr::from(([127, 0, 0, 1], 443));
        for alert in [AlertDescription::CertificateRequired, AlertDescription::BadCertificate] {
            let error = classify(address, &Error::AlertReceived(alert));
            assert!(
                matches!(&error, ProbeError::Prober(reason) if reason.to_string().contains("client certificate")),
                "{error:?}"
            );
        }
    }
}
