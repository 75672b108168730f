//! The payload format of each notification service.

use mesh_core::manifest::Payload;
use mesh_core::plan::AlertPayload;
use serde_json::{Value, json};
use sha2::{Digest, Sha256};

use super::target::Target;

/// Slack, "Block Kit": a section's text has at most 3000 characters, and escapes grow it.
const SLACK_TEXT_MAX: usize = 2_500;
/// Slack, "Block Kit": a header has at most 150.
const SLACK_HEADER_MAX: usize = 150;
/// Teams refuses a message of more than 28 KB, and some senders were refused from 21 KB on. These are bytes of JSON;
/// the subject appears there twice.
const TEAMS_TEXT_MAX: usize = 16_000;
const TEAMS_SUBJECT_MAX: usize = 1_000;
/// PagerDuty, "Events API v2": summary 1024, dedup_key 255.
const PAGERDUTY_SUMMARY_MAX: usize = 1_024;
const PAGERDUTY_KEY_MAX: usize = 255;
/// Opsgenie, "Alert API": message 130, description 15000, alias 512.
const OPSGENIE_MESSAGE_MAX: usize = 130;
const OPSGENIE_TEXT_MAX: usize = 15_000;
const OPSGENIE_ALIAS_MAX: usize = 512;

pub(crate) struct Request {
    pub path: String,
    pub authorization: Option<String>,
    /// For receivers of [`Payload::Json`]: equal for all attempts at one notification.
    pub idempotency_key: Option<String>,
    pub body: Value,
}

pub(crate) fn request(payload: Payload, target: &Target, alert: &AlertPayload, key: &str) -> Request {
    let url_path = match target.url.query() {
        Some(query) => format!("{}?{query}", target.url.path()),
        None => target.url.path().to_owned(),
    };
    let with_body = |body| Request { path: url_path.clone(), authorization: None, idempotency_key: None, body };
    match payload {
        Payload::Json => Request { idempotency_key: Some(key.to_owned()), ..with_body(plain(alert, key)) },
        Payload::Slack => with_body(slack(alert)),
        Payload::Teams => with_body(teams(alert)),
        Payload::Pagerduty => {
            let path = format!("{}/v2/enqueue", target.url.path().trim_end_matches('/'));
            Request { path, ..with_body(pagerduty(alert, &target.key)) }
        }
        Payload::Opsgenie => {
            let alias = shorten_key(&alert.key, OPSGENIE_ALIAS_MAX);
            let base = format!("{}/v2/alerts", target.url.path().trim_end_matches('/'));
            let path = match alert.resolves {
                true => format!("{base}/{}/close?identifierType=alias", percent_encode(&alias)),
                false => base,
            };
            let authorization = Some(format!("GenieKey {}", target.key));
            Request { path, authorization, ..with_body(opsgenie(alert, &alias)) }
        }
    }
}

/// docs/guides/notifications.md promises these fields.
fn plain(alert: &AlertPayload, key: &str) -> Value {
    json!({
        "service": alert.service,
        "subject": alert.subject,
        "message": alert.message,
        "severity": if alert.pages { "page" } else { "info" },
        "key": key,
    })
}

fn slack(alert: &AlertPayload) -> Value {
    let [subject, text] = [&alert.subject, &alert.message].map(|text| truncate(&escape_markup(text), SLACK_TEXT_MAX));
    json!({
        // What a phone shows.
        "text": subject,
        "blocks": [
            { "type": "header", "text": { "type": "plain_text", "text": truncate(&alert.subject, SLACK_HEADER_MAX) } },
            { "type": "section", "text": { "type": "mrkdwn", "text": text } },
        ],
    })
}

/// An adaptive card, as the workflow "Post to a channel when a webhook request is received" takes it.
fn teams(alert: &AlertPayload) -> Value {
    let block = |text: String, extra: Value| {
        let mut block = json!({ "type": "TextBlock", "text": text, "wrap": true });
        if let (Some(block), Value::Object(extra)) = (block.as_object_mut(), extra) {
            block.extend(extra);
        }
        block
    };
    // The Markdown of Teams ignores a single line feed.
    let text = truncate_json(&alert.message.replace('\n', "\n\n"), TEAMS_TEXT_MAX);
    let subject = truncate_json(&alert.subject, TEAMS_SUBJECT_MAX);
    let body = [block(subject.clone(), json!({ "weight": "Bolder", "size": "Medium" })), block(text, json!({}))];
    json!({
        "type": "message",
        "summary": subject,
        "attachments": [{
            "contentType": "application/vnd.microsoft.card.adaptive",
            "contentUrl": null,
            "content": {
                "$schema": "http://adaptivecards.io/schemas/adaptive-card.json",
                "type": "AdaptiveCard",
                "version": "1.4",
                "body": body,
            },
        }],
    })
}

fn pagerduty(alert: &AlertPayload, routing_key: &str) -> Value {
    let dedup_key = shorten_key(&alert.key, PAGERDUTY_KEY_MAX);
    if alert.resolves {
        return json!({ "routing_key": routing_key, "event_action": "resolve", "dedup_key": dedup_key });
    }
    json!({
        "routing_key": routing_key,
        "event_action": "trigger",
        "dedup_key": dedup_key,
        "client": "mesh",
        "payload": {
            "summary": truncate(&alert.subject, PAGERDUTY_SUMMARY_MAX),
            "source": alert.service,
            "severity": if alert.pages { "critical" } else { "info" },
            "component": alert.service,
            "custom_details": { "what to do": alert.message },
        },
    })
}

fn opsgenie(alert: &AlertPayload, alias: &str) -> Value {
    if alert.resolves {
        return json!({ "source": "mesh", "note": truncate(&alert.subject, OPSGENIE_TEXT_MAX) });
    }
    json!({
        "message": truncate(&alert.subject, OPSGENIE_MESSAGE_MAX),
        "alias": alias,
        "description": truncate(&alert.message, OPSGENIE_TEXT_MAX),
        "source": "mesh",
        "entity": alert.service,
        "priority": if alert.pages { "P1" } else { "P5" },
    })
}

/// Escapes text, because Slack treats `<!channel>` and the like as commands.
fn escape_markup(text: &str) -> String {
    text.replace('&', "&amp;").replace('<', "&lt;").replace('>', "&gt;")
}

fn truncate(text: &str, chars_max: usize) -> String {
    if text.chars().count() <= chars_max {
        return text.to_owned();
    }
    text.chars().take(chars_max.saturating_sub(1)).chain(std::iter::once('…')).collect()
}

/// The longest prefix of the text that takes at most `bytes_max` bytes in JSON.
fn truncate_json(text: &str, bytes_max: usize) -> String {
    let encoded_len = |c: char| match c {
        '"' | '\\' | '\n' => 2,
        c if c.is_control() => 6,
        c => c.len_utf8(),
    };
    let mut left = bytes_max;
    let fits = text.chars().take_while(|c| {
        let rest = left.checked_sub(encoded_len(*c));
        left = rest.unwrap_or_default();
        rest.is_some()
    });
    let prefix: String = fits.collect();
    if prefix.len() == text.len() { prefix } else { format!("{prefix}…") }
}

/// A key that is too long keeps its beginning and ends in a hash of the whole.
fn shorten_key(key: &str, bytes_max: usize) -> String {
    if key.len() <= bytes_max {
        return key.to_owned();
    }
    let hash = hex::encode(Sha256::digest(key.as_bytes()).split_at(16).0);
    let prefix: String = key.chars().filter(char::is_ascii).take(bytes_max.saturating_sub(hash.len() + 1)).collect();
    format!("{prefix}-{hash}")
}

/// For one segment of a path.
fn percent_encode(text: &str) -> String {
    let encode_byte = |byte: u8| match byte {
        b'a'..=b'z' | b'A'..=b'Z' | b'0'..=b'9' | b'-' | b'.' | b'_' | b'~' => char::from(byte).to_string(),
        other => format!("%{other:02X}"),
    };
    text.bytes().map(encode_byte).collect()
}
