//! Proves that a form was sent from this coordinator's own page.
//!
//! A browser adds its cookie and its client certificate to requests that other sites cause, so neither shows that the
//! person meant a request. Two things do: the `Origin` header, and a token that only a reader of the page knows. The
//! token is a MAC over the person, their session, the action and what they were shown, so nothing is stored.

use std::time::Duration;

use anyhow::anyhow;
use aws_lc_rs::{constant_time, hmac, rand};
use axum::http::{HeaderMap, header};
use mesh_core::auth::Identity;
use mesh_core::model::time::Timestamp;

/// Long enough to read a form and ask a colleague.
pub const FORM_TTL: Duration = Duration::from_secs(5 * 60);

pub struct CsrfGuard {
    /// Made at startup, so another coordinator accepts none of these tokens.
    key: hmac::Key,
    /// The configured address. A proxy may have changed the `Host` header.
    url: String,
}

/// What a token is valid for.
#[derive(Clone, Copy)]
pub struct FormClaims<'a> {
    pub person: &'a Identity,
    /// The secrets of the request's cookies.
    pub session: &'a [String],
    pub path: &'a str,
    pub subject: &'a str,
    pub at: Timestamp,
}

impl CsrfGuard {
    pub fn new(url: String) -> anyhow::Result<Self> {
        let key = hmac::Key::generate(hmac::HMAC_SHA256, &rand::SystemRandom::new());
        Ok(Self { key: key.map_err(|_| anyhow!("no randomness for the forms of the web page"))?, url })
    }

    pub fn token(&self, claims: FormClaims<'_>) -> String {
        let FormClaims { person, session, path, subject, at } = claims;
        let message = serde_json::json!([person.to_string(), session, path, subject, at.as_millis()]);
        hex::encode(hmac::sign(&self.key, message.to_string().as_bytes()).as_ref())
    }

    pub fn is_valid(&self, claims: FormClaims<'_>, token: &str) -> bool {
        constant_time::verify_slices_are_equal(self.token(claims).as_bytes(), token.as_bytes()).is_ok()
    }

    /// Whether the request names this page as its origin. A request without the header does not.
    pub fn is_own_origin(&self, headers: &HeaderMap) -> bool {
        let text = |name: header::HeaderName| headers.get(name).and_then(|value| value.to_str().ok());
        let Some(origin) = text(header::ORIGIN) else { return false };
        origin == self.url || origin.strip_prefix("https://").is_some_and(|host| Some(host) == text(header::HOST))
    }
}

pub fn is_fresh(shown_at: Timestamp, now: Timestamp) -> bool {
    now.since(shown_at) <= FORM_TTL
}

#[cfg(test)]
mod tests {
    use super::*;

    fn forms() -> CsrfGuard {
        CsrfGuard::new("https://mesh.example.com".to_owned()).expect("a key")
    }

    #[test]
    fn a_token_is_bound_to_person_session_action_subject_time_and_coordinator() {
        let person =
            |name: &str| -> Identity { format!("spiffe://demo/region/r/{name}").parse().expect("an identity") };
        let (ann, bob, forms) = (person("admin/ann"), person("admin/bob"), forms());
        let at = Timestamp::from_millis(1_000);
        let claims =
            FormClaims { person: &ann, session: &["one".to_owned()], path: "/act/pause", subject: "pause a", at };
        let token = forms.token(claims);
        assert!(forms.is_valid(claims, &token) && !forms.is_valid(claims, ""));
        for other in [
            FormClaims { person: &bob, ..claims },
            FormClaims { session: &[], ..claims },
            FormClaims { path: "/act/resume", ..claims },
            FormClaims { subject: "pause b", ..claims },
            FormClaims { at: Timestamp::from_millis(1_001), ..claims },
        ] {
            assert!(!forms.is_valid(other, &token));
        }
        assert!(!self::forms().is_valid(claims, &token), "another coordinator");
    }

    #[test]
    fn a_form_expires() {
        let at = Timestamp::from_millis(1_000);
        assert!(is_fresh(at, at.plus(FORM_TTL)) && !is_fresh(at, at.plus(FORM_TTL + Duration::from_millis(1))));
    }

    #[test]
    fn another_port_or_scheme_is_another_origin() {
        let is_own = |origin: Option<&str>| {
            let mut headers = HeaderMap::new();
            headers.insert(header::HOST, "c1:7443".parse().expect("a header"));
            headers.extend(origin.map(|origin| (header::ORIGIN, origin.parse().expect("a header"))));
            forms().is_own_origin(&headers)
        };
        assert!(is_own(Some("https://c1:7443")) && is_own(Some("https://mesh.example.com")));
        for foreign in ["null", "https://c1:7444", "http://c1:7443", "https://mesh.example.com.evil.test"] {
            assert!(!is_own(Some(foreign)), "{foreign}");
        }
        assert!(!is_own(None));
    }
}
