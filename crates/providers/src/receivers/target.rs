//! Where a notification goes, from the file that holds its secret. Nothing here shows a secret: `Debug` is absent on purpose.

use mesh_core::manifest::{Payload, Receiver};
use url::{Host, Url};

use crate::exchange::port;

/// PagerDuty's Events API v2, for accounts in the United States.
const PAGERDUTY: &str = "https://events.pagerduty.com";
/// Opsgenie's Alert API, for accounts in the United States.
const OPSGENIE: &str = "https://api.opsgenie.com";

pub(crate) struct Target {
    pub url: Url,
    /// The key for PagerDuty or Opsgenie; empty for other services.
    pub key: String,
    /// File with the CAs of a private mail server.
    pub ca_file: Option<String>,
}

impl Target {
    /// `text`: a URL; or a key and, on a line of its own, the URL of the API.
    pub(crate) fn parse(receiver: &Receiver, text: &str) -> Result<Self, String> {
        let mut lines = text.lines().map(str::trim).filter(|line| !line.is_empty());
        let first = lines.next().ok_or("the file is empty")?.to_owned();
        let (key, address) = match receiver {
            Receiver::Webhook { payload: Payload::Pagerduty, .. } => {
                (first, lines.next().unwrap_or(PAGERDUTY).to_owned())
            }
            Receiver::Webhook { payload: Payload::Opsgenie, .. } => {
                (first, lines.next().unwrap_or(OPSGENIE).to_owned())
            }
            Receiver::Webhook { payload: Payload::Json | Payload::Slack | Payload::Teams, .. }
            | Receiver::Email { .. } => (String::new(), first),
        };
        if lines.next().is_some() {
            return Err("there are more lines than expected".to_owned());
        }
        if key.contains("://") {
            return Err("the first line is the key, and the URL of the API follows on a second line".to_owned());
        }
        if !key.chars().all(|c| c.is_ascii_graphic()) {
            return Err("the key contains invalid characters".to_owned());
        }
        let url = Url::parse(&address).map_err(|error| format!("it contains no URL: {error}"))?;
        let schemes: &[&str] =
            if matches!(receiver, Receiver::Email { .. }) { &["smtps", "smtp"] } else { &["https", "http"] };
        if !schemes.contains(&url.scheme()) || url.host_str().is_none_or(str::is_empty) {
            return Err(format!("its URL must begin with {}:// and name a host", schemes.join(":// or ")));
        }
        let ca_file = url.query_pairs().find(|(name, _)| name == "ca").map(|(_, file)| file.into_owned());
        let target = Self { url, key, ca_file: ca_file.filter(|_| matches!(receiver, Receiver::Email { .. })) };
        let is_plaintext = target.url.scheme() == "http" || target.is_plain_mail();
        if is_plaintext && !target.is_loopback() {
            return Err("it would be sent without TLS, so anybody on the network path could read it".to_owned());
        }
        if target.is_plain_mail() && !target.url.username().is_empty() {
            return Err("a password is never sent without TLS: remove either it or `tls=none`".to_owned());
        }
        Ok(target)
    }

    /// `smtp://…?tls=none`: for a relay on the same host.
    pub(crate) fn is_plain_mail(&self) -> bool {
        self.url.scheme() == "smtp" && self.url.query_pairs().any(|(name, value)| name == "tls" && value == "none")
    }

    /// The URL without its path, which is safe to show. A webhook's path is its secret.
    pub(crate) fn redacted_url(&self) -> String {
        format!("{}://{}:{}", self.url.scheme(), self.url.host_str().unwrap_or_default(), port(&self.url))
    }

    fn is_loopback(&self) -> bool {
        match self.url.host() {
            Some(Host::Ipv4(address)) => address.is_loopback(),
            Some(Host::Ipv6(address)) => address.is_loopback(),
            // Hosts of schemes that the URL standard does not know are kept as text.
            Some(Host::Domain(name)) => {
                name == "localhost" || name.parse::<std::net::IpAddr>().is_ok_and(|address| address.is_loopback())
            }
            None => false,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(payload: Payload, text: &str) -> Result<Target, String> {
        Target::parse(&Receiver::Webhook { payload, secret: "x".to_owned() }, text)
    }

    fn mail(text: &str) -> Result<Target, String> {
        Target::parse(&Receiver::Email { from: String::new(), to: Vec::new(), server: "x".to_owned() }, text)
    }

    #[test]
    fn a_key_alone_goes_to_the_services_own_api_and_a_second_line_names_another() {
        let target = parse(Payload::Pagerduty, "R0UT1NG\n").expect("a key");
        assert_eq!(
            (target.key.as_str(), target.redacted_url().as_str()),
            ("R0UT1NG", "https://events.pagerduty.com:443")
        );
        let target = parse(Payload::Opsgenie, "key\nhttps://api.eu.opsgenie.com\n").expect("a key and a URL");
        assert_eq!(target.redacted_url(), "https://api.eu.opsgenie.com:443");
        assert!(parse(Payload::Opsgenie, "https://api.eu.opsgenie.com\nkey").is_err());
    }

    #[test]
    fn no_secret_is_sent_in_plaintext() {
        assert!(parse(Payload::Slack, "http://hooks.example.com/x").is_err());
        assert!(parse(Payload::Slack, "http://127.0.0.1:9/x").is_ok());
        assert!(mail("smtp://mail.example.com?tls=none").is_err());
        assert!(mail("smtp://127.0.0.1:25?tls=none").is_ok());
        assert!(mail("smtp://user:pass@127.0.0.1:25?tls=none").is_err());
        assert!(mail("smtp://user:pass@mail.example.com").is_ok_and(|target| port(&target.url) == 587));
    }

    #[test]
    fn errors_do_not_contain_the_secret() {
        for (payload, text) in [
            (Payload::Slack, ""),
            (Payload::Slack, "hunter2"),
            (Payload::Slack, "ftp://hunter2/x"),
            (Payload::Slack, "http://hunter2/x"),
            (Payload::Pagerduty, "hunter2 hunter2"),
            (Payload::Pagerduty, "hunter2\nhunter2"),
        ] {
            let reason = parse(payload, text).err().unwrap_or_else(|| panic!("{text:?} is no target"));
            assert!(!reason.contains("hunter2"), "{reason}");
        }
        let target = parse(Payload::Slack, "https://hooks.slack.com/services/T0/B0/hunter2").expect("a URL");
        assert!(!target.redacted_url().contains("hunter2"));
    }
}
