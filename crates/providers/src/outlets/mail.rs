//! Sends one e-mail. Before its text is sent, nothing was delivered; after that, only the server's answer shows whether
//! it was.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use mesh_core::execute::CallResult;
use mesh_core::notice::Delivery;
use mesh_core::plan::Alert;
use percent_encoding::percent_decode_str;

use super::smtp::{Connection, Refusal};
use super::target::Target;
use crate::probe::{Deadline, Dialer};

/// RFC 2045, 6.8: a line of Base64 has at most 76 characters.
const BASE64_LINE: usize = 76;
/// RFC 2047, 2: an encoded word has at most 75, with its frame.
const WORD_BYTES: usize = 42;

pub(super) struct Mail<'a> {
    pub from: &'a str,
    pub to: &'a [String],
    pub alert: &'a Alert,
    pub key: &'a str,
}

pub(super) async fn send(dialer: &Dialer, target: &Target, mail: &Mail<'_>, timeout: Duration) -> CallResult {
    let (deadline, server) = (Deadline::after(timeout), target.shown());
    let late = |millis| Refusal::Later(format!("{server} was not ready within {millis} ms"));
    let (mut connection, refused) = match deadline.bound(late, prepare(dialer, target, mail, deadline)).await {
        Ok(ready) => ready,
        Err(refusal) => return not_delivered(refusal),
    };
    let text = written(mail, SystemTime::now());
    let sent = deadline.bound(|_| None, connection.send(&text)).await;
    match sent {
        Ok(reply) => {
            let quitting = async {
                connection.quit().await;
                Ok::<(), ()>(())
            };
            let _ = deadline.bound(|_| (), quitting).await;
            let missed = (!refused.is_empty()).then(|| refused.join(", "));
            CallResult::Accepted { reference: Delivery { text: &reply.text(), missed: missed.as_deref() }.write() }
        }
        Err(Some(refusal)) => not_delivered(refusal),
        Err(None) => CallResult::Unknown { reason: format!("{server} did not say whether it took the mail") },
    }
}

fn not_delivered(refusal: Refusal) -> CallResult {
    match refusal {
        Refusal::Later(reason) => CallResult::NotApplied { reason },
        Refusal::ForGood(reason) => CallResult::Rejected { reason },
    }
}

/// Runs the SMTP dialogue up to the message text. Also returns the recipients that the server refused.
async fn prepare(
    dialer: &Dialer,
    target: &Target,
    mail: &Mail<'_>,
    deadline: Deadline,
) -> Result<(Connection, Vec<String>), Refusal> {
    let manner = (target.ca_file.as_deref(), target.is_plain_mail());
    // Common servers refuse a name without a domain.
    let mut connection = Connection::open(dialer, (&target.url, domain(mail.from)), manner, deadline).await?;
    if !target.url.username().is_empty() {
        let plain = |text: &str| percent_decode_str(text).decode_utf8_lossy().into_owned();
        let password = plain(target.url.password().unwrap_or_default());
        connection.log_in(&plain(target.url.username()), &password).await?;
    }
    let refused = connection.address(mail.from, mail.to).await?;
    Ok((connection, refused))
}

/// RFC 5322. The manifest's check keeps anything out of addresses that could be a header of its own.
fn written(mail: &Mail<'_>, now: SystemTime) -> String {
    let Mail { from, to, alert, key } = mail;
    let domain = domain(from);
    // The id is the same for all attempts, so that mail programs show the message once.
    let id: String =
        key.chars().map(|c| if c.is_ascii_alphanumeric() || "-_.".contains(c) { c } else { '.' }).collect();
    let body = STANDARD.encode(format!("{}\n", alert.message).replace('\n', "\r\n"));
    let body: Vec<String> =
        body.as_bytes().chunks(BASE64_LINE).map(|line| String::from_utf8_lossy(line).into()).collect();
    [
        format!("Date: {}", date(now)),
        format!("From: mesh <{from}>"),
        format!("To: {}", to.join(",\r\n ")),
        format!("Subject: {}", header(&alert.subject)),
        format!("Message-ID: <{id}@{domain}>"),
        "Auto-Submitted: auto-generated".to_owned(),
        "MIME-Version: 1.0".to_owned(),
        "Content-Type: text/plain; charset=utf-8".to_owned(),
        "Content-Transfer-Encoding: base64".to_owned(),
        String::new(),
        body.join("\r\n"),
    ]
    .join("\r\n")
}

fn domain(address: &str) -> &str {
    address.rsplit('@').next().unwrap_or_default()
}

/// Formats a header value: unchanged if it is plain ASCII, otherwise as encoded words.
fn header(text: &str) -> String {
    let line = text.split_whitespace().collect::<Vec<_>>().join(" ");
    if line.is_ascii() && line.len() < 900 && !line.contains("=?") {
        return line;
    }
    let mut words = vec![String::new()];
    for c in line.chars() {
        match words.last_mut() {
            Some(word) if word.len() + c.len_utf8() <= WORD_BYTES => word.push(c),
            Some(_) | None => words.push(c.to_string()),
        }
    }
    words.iter().map(|word| format!("=?utf-8?B?{}?=", STANDARD.encode(word))).collect::<Vec<_>>().join("\r\n ")
}

/// `Tue, 14 Nov 2023 22:13:20 +0000`.
fn date(now: SystemTime) -> String {
    let seconds = now.duration_since(UNIX_EPOCH).unwrap_or_default().as_secs();
    let stamp = mesh_core::time::Timestamp::from_millis(seconds.saturating_mul(1000)).to_string();
    let (day, time) = stamp.split_once(' ').unwrap_or((&stamp, ""));
    let part = |from: usize, to: usize| day.get(from..to).unwrap_or_default();
    let month = part(5, 7).parse::<usize>().unwrap_or(1).saturating_sub(1);
    let months = ["Jan", "Feb", "Mar", "Apr", "May", "Jun", "Jul", "Aug", "Sep", "Oct", "Nov", "Dec"];
    // 1 January 1970 was a Thursday.
    let days = ["Thu", "Fri", "Sat", "Sun", "Mon", "Tue", "Wed"];
    let weekday = usize::try_from(seconds / 86_400 % 7).ok().and_then(|nth| days.get(nth)).unwrap_or(&"Thu");
    let month = months.get(month).unwrap_or(&"Jan");
    format!("{weekday}, {} {month} {} {} +0000", part(8, 10), part(0, 4), time.get(..8).unwrap_or("00:00:00"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_date_reads_as_mail_programs_want_it() {
        assert_eq!(date(UNIX_EPOCH + Duration::from_secs(1_700_000_000)), "Tue, 14 Nov 2023 22:13:20 +0000");
    }

    #[test]
    fn a_subject_stays_one_header_whatever_it_holds() {
        assert_eq!(header("maip is down\r\nBcc: eve@example.com"), "maip is down Bcc: eve@example.com");
        let encoded = header(&"Ausfall in München ".repeat(10));
        assert!(encoded.split("\r\n").all(|line| line.trim_start().len() <= 75 && line.is_ascii()), "{encoded}");
    }
}
