//! Sends one e-mail. Before its text is sent, nothing was delivered; after that, only the server's answer shows whether
//! it was.

use std::time::Duration;

use lettre::message::header::{HeaderName, HeaderValue};
use lettre::message::{Mailbox, SinglePart};
use lettre::{Address, Message};
use mesh_core::model::step_output::StepOutput;
use mesh_core::plan::AlertPayload;
use mesh_core::plan::job::CallResult;

use super::smtp::{Connection, SmtpError};
use super::target::Target;
use crate::probe::{Deadline, Dialer};

pub(super) struct Mail<'a> {
    pub from: &'a str,
    pub to: &'a [String],
    pub alert: &'a AlertPayload,
    pub key: &'a str,
}

pub(super) async fn send(dialer: &Dialer, target: &Target, mail: &Mail<'_>, timeout: Duration) -> CallResult {
    let (deadline, server) = (Deadline::after(timeout), target.redacted_url());
    let message = match message(mail) {
        Ok(message) => message,
        Err(error) => return CallResult::Rejected { reason: format!("cannot compose the mail: {error}") },
    };
    let timeout_error = |millis| SmtpError::Transient(format!("{server} was not ready within {millis} ms"));
    let (mut connection, refused) = match deadline.run(timeout_error, prepare(dialer, target, mail, deadline)).await {
        Ok(ready) => ready,
        Err(refusal) => return not_delivered(refusal),
    };
    let text = message.formatted();
    let result = deadline.run(|_| None, connection.send(&text)).await;
    match result {
        Ok(reply) => {
            let quitting = async {
                connection.quit().await;
                Ok::<(), ()>(())
            };
            let _ = deadline.run(|_| (), quitting).await;
            // A mail cannot be read back, so the reference is the read-back.
            let findings = StepOutput { rejected_recipients: refused, ..StepOutput::default() };
            CallResult::Accepted {
                reference: crate::read_back::encode(&findings, serde_json::json!({ "answer": reply })),
            }
        }
        Err(Some(refusal)) => not_delivered(refusal),
        Err(None) => CallResult::Unknown { reason: format!("{server} did not report whether it accepted the mail") },
    }
}

fn not_delivered(refusal: SmtpError) -> CallResult {
    match refusal {
        SmtpError::Transient(reason) => CallResult::NotApplied { reason },
        SmtpError::Permanent(reason) => CallResult::Rejected { reason },
    }
}

/// Runs the SMTP dialogue up to the message text. Also returns the recipients that the server refused.
async fn prepare(
    dialer: &Dialer,
    target: &Target,
    mail: &Mail<'_>,
    deadline: Deadline,
) -> Result<(Connection, Vec<String>), SmtpError> {
    // Common servers refuse a name without a domain.
    let mut connection = Connection::open(dialer, target, domain(mail.from), deadline).await?;
    let refused = connection.send_envelope(mail.from, mail.to).await?;
    Ok((connection, refused))
}

fn message(mail: &Mail<'_>) -> Result<Message, Box<dyn std::error::Error + Send + Sync>> {
    let Mail { from, to, alert, key } = mail;
    // The id is the same for all attempts, so that mail programs show the message once.
    let id: String =
        key.chars().map(|c| if c.is_ascii_alphanumeric() || "-_.".contains(c) { c } else { '.' }).collect();
    let automatic = HeaderValue::new(HeaderName::new_from_ascii_str("Auto-Submitted"), "auto-generated".to_owned());
    let mut message = Message::builder()
        .from(Mailbox::new(Some("mesh".to_owned()), from.parse()?))
        .subject(alert.subject.split_whitespace().collect::<Vec<_>>().join(" "))
        .message_id(Some(format!("<{id}@{}>", domain(from))))
        .raw_header(automatic);
    // An invalid address is reported like one that the server refuses.
    for address in to.iter().filter_map(|address| address.parse::<Address>().ok()) {
        message = message.to(address.into());
    }
    Ok(message.singlepart(SinglePart::plain(format!("{}\n", alert.message)))?)
}

fn domain(address: &str) -> &str {
    address.rsplit('@').next().unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use mesh_core::model::ids::ServiceId;

    use super::*;

    fn formatted(subject: &str) -> String {
        let alert = AlertPayload {
            service: ServiceId::new("shop").expect("a name"),
            subject: subject.to_owned(),
            message: "Ausfall in München".to_owned(),
            key: "shop/blocked".to_owned(),
            resolves: false,
            pages: true,
        };
        let mail = Mail { from: "mesh@example.com", to: &["ann@example.com".to_owned()], alert: &alert, key: "shop/1" };
        String::from_utf8(message(&mail).expect("a mail").formatted()).expect("text")
    }

    #[test]
    fn a_subject_stays_one_header_whatever_it_holds() {
        let text = formatted("shop is down\r\nBcc: eve@example.com");
        assert!(text.contains("\r\nSubject: shop is down Bcc: eve@example.com\r\n"), "{text}");
    }

    #[test]
    fn a_mail_needs_no_smtp_extension_and_has_the_id_of_its_key() {
        let text = formatted(&"Ausfall in München ".repeat(10));
        assert!(text.is_ascii() && text.lines().all(|line| line.len() <= 78), "{text}");
        assert!(text.contains("Message-ID: <shop.1@example.com>\r\n"), "{text}");
    }
}
