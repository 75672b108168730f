//! One-time links and the sessions that they open. Both are in this process's memory alone and end with it. Only hashes
//! are kept, so that neither a core dump nor a log holds a secret that signs somebody in.

use std::collections::BTreeMap;
use std::sync::{Mutex, OnceLock, PoisonError};
use std::time::{Duration, Instant};

use aws_lc_rs::rand;
use axum::http::{HeaderMap, header};
use mesh_core::auth::{AccessRole, Identity};
use mesh_core::model::time::duration_millis;
use mesh_proto::v1;
use sha2::{Digest, Sha256};
use tonic::Status;

/// Long enough to open a link on a phone.
const LINK_TTL: Duration = Duration::from_secs(5 * 60);
/// Long enough for a night shift. A wall screen uses a client certificate instead.
pub const SESSION_TTL: Duration = Duration::from_secs(12 * 60 * 60);
/// How long a session may act, if its link allows that. Long enough for an incident; a phone that is lost later can
/// only view.
const ACTIONS_TTL: Duration = Duration::from_secs(60 * 60);
/// Beyond this limit, the entry that would expire first is dropped.
const LINKS_MAX: usize = 64;
const SESSIONS_MAX: usize = 256;
/// 128 bits cannot be guessed, and a link stays short enough for a small QR code.
const SECRET_BYTES: usize = 16;

type Hash = [u8; 32];

#[derive(Default)]
pub struct SignIns {
    /// Where browsers reach the page; unset while none is served.
    url: OnceLock<String>,
    links: Mutex<BTreeMap<Hash, Credential>>,
    sessions: Mutex<BTreeMap<Hash, Credential>>,
}

#[derive(Clone)]
struct Credential {
    person: Identity,
    /// `None` if the link is read-only.
    actions_expire_at: Option<Instant>,
    expires_at: Instant,
}

/// A visitor who is signed in.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Principal {
    /// As their certificate names them. A denial applies to this identity.
    pub person: Identity,
    /// The role that they have on the page.
    pub role: AccessRole,
}

impl Credential {
    fn principal(&self, now: Instant) -> Principal {
        let role = if self.actions_expire_at.is_some_and(|expires_at| expires_at > now) {
            self.person.role
        } else {
            AccessRole::Viewer
        };
        Principal { person: self.person.clone(), role }
    }
}

impl SignIns {
    pub(crate) fn enable(&self, url: String) {
        let _ = self.url.set(url);
    }

    /// With `allows_actions`, the link gives the person's role; without, a viewer's.
    pub fn make_link(&self, person: Identity, allows_actions: bool) -> Result<v1::MakeWebLinkResponse, Status> {
        let url = self.url.get().ok_or_else(|| {
            Status::failed_precondition("this coordinator serves no web page: its configuration has no [web] table")
        })?;
        let token = issue(&self.links, person, allows_actions, LINK_TTL, LINKS_MAX)?;
        Ok(v1::MakeWebLinkResponse { url: format!("{url}/enter/{token}"), valid_ms: duration_millis(LINK_TTL) })
    }

    /// The person whom a link would sign in. This does not use up the link.
    pub(crate) fn peek_link(&self, token: &str) -> Option<Principal> {
        find(&self.links, token)
    }

    /// Uses a link up. Returns the secret of the new session.
    pub(crate) fn redeem_link(&self, token: &str) -> Option<Result<String, Status>> {
        let used =
            locked(&self.links).remove(&hash(token)).filter(|credential| credential.expires_at > Instant::now())?;
        Some(issue(&self.sessions, used.person, used.actions_expire_at.is_some(), SESSION_TTL, SESSIONS_MAX))
    }

    pub(crate) fn authenticate(&self, secrets: &[String]) -> Option<Principal> {
        secrets.iter().find_map(|secret| find(&self.sessions, secret))
    }

    pub(crate) fn sign_out(&self, secrets: &[String]) {
        let mut sessions = locked(&self.sessions);
        for secret in secrets {
            sessions.remove(&hash(secret));
        }
    }
}

fn locked(credentials: &Mutex<BTreeMap<Hash, Credential>>) -> std::sync::MutexGuard<'_, BTreeMap<Hash, Credential>> {
    credentials.lock().unwrap_or_else(PoisonError::into_inner)
}

fn hash(secret: &str) -> Hash {
    Sha256::digest(secret.as_bytes()).into()
}

fn find(credentials: &Mutex<BTreeMap<Hash, Credential>>, secret: &str) -> Option<Principal> {
    let now = Instant::now();
    locked(credentials)
        .get(&hash(secret))
        .filter(|credential| credential.expires_at > now)
        .map(|credential| credential.principal(now))
}

fn issue(
    credentials: &Mutex<BTreeMap<Hash, Credential>>,
    person: Identity,
    allows_actions: bool,
    ttl: Duration,
    capacity: usize,
) -> Result<String, Status> {
    let mut secret = [0; SECRET_BYTES];
    rand::fill(&mut secret).map_err(|_| Status::internal("no randomness"))?;
    let secret = hex::encode(secret);
    let now = Instant::now();
    let mut credentials = locked(credentials);
    credentials.retain(|_, credential| credential.expires_at > now);
    if credentials.len() >= capacity
        && let Some(first) =
            credentials.iter().min_by_key(|(_, credential)| credential.expires_at).map(|(hash, _)| *hash)
    {
        credentials.remove(&first);
    }
    credentials.insert(
        hash(&secret),
        Credential { person, actions_expire_at: allows_actions.then(|| now + ACTIONS_TTL), expires_at: now + ttl },
    );
    Ok(secret)
}

/// Ports of one host share their cookies, and two coordinators may be on one host.
fn cookie_name(node: u64) -> String {
    format!("__Host-mesh-{node}")
}

/// The cookie lasts as long as the session. It is `Lax`, so that a link to a run that somebody posts in a chat opens
/// it: with `Strict` a signed-in browser that follows it is asked to sign in. Forms, frames and scripts of other sites
/// still come without the cookie.
pub(crate) fn cookie(node: u64, secret: &str, ttl: Duration) -> String {
    format!("{}={secret}; Path=/; Max-Age={}; Secure; HttpOnly; SameSite=Lax", cookie_name(node), ttl.as_secs())
}

/// The secrets that a request brings for this node.
pub(crate) fn cookies(headers: &HeaderMap, node: u64) -> Vec<String> {
    let name = cookie_name(node);
    let values = headers.get_all(header::COOKIE).iter().filter_map(|value| value.to_str().ok());
    let pairs = values.flat_map(|value| value.split(';')).filter_map(|pair| pair.trim().split_once('='));
    pairs.filter(|(key, _)| *key == name).map(|(_, secret)| secret.to_owned()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ann() -> Identity {
        "spiffe://demo/region/us-east-1/operator/ann".parse().expect("an identity")
    }

    fn viewer() -> Principal {
        Principal { person: ann(), role: AccessRole::Viewer }
    }

    fn enabled() -> SignIns {
        let sign_ins = SignIns::default();
        sign_ins.enable("https://c1:7443".to_owned());
        sign_ins
    }

    fn token(sign_ins: &SignIns) -> String {
        let link = sign_ins.make_link(ann(), false).expect("a link").url;
        link.strip_prefix("https://c1:7443/enter/").expect("a token").to_owned()
    }

    #[test]
    fn a_link_opens_one_session_and_a_preview_does_not_consume_it() {
        let sign_ins = enabled();
        let token = token(&sign_ins);
        assert_eq!(sign_ins.peek_link(&token), Some(viewer()));
        let secret = sign_ins.redeem_link(&token).expect("a good link").expect("a session");
        assert!(sign_ins.redeem_link(&token).is_none() && sign_ins.peek_link(&token).is_none(), "it is used up");
        let secrets = [secret];
        assert_eq!(sign_ins.authenticate(&secrets), Some(viewer()));
        assert_eq!(sign_ins.authenticate(&[token]), None, "a link is no session");
        sign_ins.sign_out(&secrets);
        assert_eq!(sign_ins.authenticate(&secrets), None);
    }

    #[test]
    fn a_session_becomes_read_only_after_an_hour() {
        let sign_ins = enabled();
        let link = sign_ins.make_link(ann(), true).expect("a link").url;
        let token = link.rsplit('/').next().expect("a token");
        let before = Instant::now();
        let secret = sign_ins.redeem_link(token).expect("a good link").expect("a session");
        let credential = locked(&sign_ins.sessions)[&hash(&secret)].clone();
        assert_eq!(credential.principal(before).role, AccessRole::Operator);
        assert_eq!(credential.principal(Instant::now() + ACTIONS_TTL), viewer());
    }

    #[test]
    fn the_oldest_link_is_evicted() {
        let sign_ins = enabled();
        let first = token(&sign_ins);
        let last = (0..LINKS_MAX).map(|_| token(&sign_ins)).last().expect("a link");
        assert_eq!((sign_ins.peek_link(&first), sign_ins.peek_link(&last)), (None, Some(viewer())));
        assert_eq!(locked(&sign_ins.links).len(), LINKS_MAX);
    }

    #[test]
    fn a_coordinator_without_a_page_makes_no_link() {
        let refused = SignIns::default().make_link(ann(), false).expect_err("refused");
        assert!(refused.message().contains("[web]"), "{refused}");
    }

    #[test]
    fn a_cookie_of_another_coordinator_of_this_host_is_not_ours() {
        let mut headers = HeaderMap::new();
        headers.insert(header::COOKIE, "a=b; __Host-mesh-2=two; __Host-mesh-1=one".parse().expect("a header"));
        assert_eq!(cookies(&headers, 1), ["one"]);
        let set = cookie(1, "one", SESSION_TTL);
        for part in ["__Host-mesh-1=one;", "Secure", "HttpOnly", "SameSite=Lax", "Path=/"] {
            assert!(set.contains(part), "{part}: {set}");
        }
    }
}
