//! One-time links and the sessions that they open. Both are in this process's memory alone and end with it. Only hashes
//! are kept, so that neither a core dump nor a log holds a secret that signs somebody in.

use std::collections::BTreeMap;
use std::sync::{Mutex, OnceLock, PoisonError};
use std::time::{Duration, Instant};

use aws_lc_rs::rand;
use axum::http::{HeaderMap, header};
use mesh_core::auth::{Identity, Role};
use mesh_core::model::time::duration_millis;
use mesh_proto::v1;
use sha2::{Digest, Sha256};
use tonic::Status;

/// Long enough to open a link on a phone.
const LINK_FOR: Duration = Duration::from_secs(5 * 60);
/// Long enough for a night shift. A wall screen uses a client certificate instead.
pub const SESSION_FOR: Duration = Duration::from_secs(12 * 60 * 60);
/// How long a session may act, if its link allows that. Long enough for an incident; a phone that is lost later can
/// only view.
const ACTS_FOR: Duration = Duration::from_secs(60 * 60);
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
    links: Mutex<BTreeMap<Hash, Pass>>,
    sessions: Mutex<BTreeMap<Hash, Pass>>,
}

#[derive(Clone)]
struct Pass {
    person: Identity,
    /// `None` if the link is read-only.
    acts_until: Option<Instant>,
    until: Instant,
}

/// A visitor who is signed in.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Admitted {
    /// As their certificate names them. A denial applies to this identity.
    pub person: Identity,
    /// The role that they have on the page.
    pub role: Role,
}

impl Pass {
    fn admitted(&self, now: Instant) -> Admitted {
        let role = if self.acts_until.is_some_and(|until| until > now) { self.person.role } else { Role::Viewer };
        Admitted { person: self.person.clone(), role }
    }
}

impl SignIns {
    pub(crate) fn open(&self, url: String) {
        let _ = self.url.set(url);
    }

    /// With `acts`, the link gives the person's role; without, a viewer's.
    pub fn make_link(&self, person: Identity, acts: bool) -> Result<v1::MakeWebLinkResponse, Status> {
        let url = self.url.get().ok_or_else(|| {
            Status::failed_precondition("this coordinator serves no web page: its configuration has no [web] table")
        })?;
        let token = issue(&self.links, person, acts, LINK_FOR, LINKS_MAX)?;
        Ok(v1::MakeWebLinkResponse { url: format!("{url}/enter/{token}"), valid_ms: duration_millis(LINK_FOR) })
    }

    /// The person whom a link would sign in. This does not use up the link.
    pub(crate) fn invited(&self, token: &str) -> Option<Admitted> {
        find(&self.links, token)
    }

    /// Uses a link up. Returns the secret of the new session.
    pub(crate) fn enter(&self, token: &str) -> Option<Result<String, Status>> {
        let used = locked(&self.links).remove(&hash(token)).filter(|pass| pass.until > Instant::now())?;
        Some(issue(&self.sessions, used.person, used.acts_until.is_some(), SESSION_FOR, SESSIONS_MAX))
    }

    pub(crate) fn person(&self, secrets: &[String]) -> Option<Admitted> {
        secrets.iter().find_map(|secret| find(&self.sessions, secret))
    }

    pub(crate) fn leave(&self, secrets: &[String]) {
        let mut sessions = locked(&self.sessions);
        for secret in secrets {
            sessions.remove(&hash(secret));
        }
    }
}

fn locked(passes: &Mutex<BTreeMap<Hash, Pass>>) -> std::sync::MutexGuard<'_, BTreeMap<Hash, Pass>> {
    passes.lock().unwrap_or_else(PoisonError::into_inner)
}

fn hash(secret: &str) -> Hash {
    Sha256::digest(secret.as_bytes()).into()
}

fn find(passes: &Mutex<BTreeMap<Hash, Pass>>, secret: &str) -> Option<Admitted> {
    let now = Instant::now();
    locked(passes).get(&hash(secret)).filter(|pass| pass.until > now).map(|pass| pass.admitted(now))
}

fn issue(
    passes: &Mutex<BTreeMap<Hash, Pass>>,
    person: Identity,
    acts: bool,
    lasting: Duration,
    most: usize,
) -> Result<String, Status> {
    let mut secret = [0; SECRET_BYTES];
    rand::fill(&mut secret).map_err(|_| Status::internal("no randomness"))?;
    let secret = hex::encode(secret);
    let now = Instant::now();
    let mut passes = locked(passes);
    passes.retain(|_, pass| pass.until > now);
    if passes.len() >= most
        && let Some(first) = passes.iter().min_by_key(|(_, pass)| pass.until).map(|(hash, _)| *hash)
    {
        passes.remove(&first);
    }
    passes.insert(hash(&secret), Pass { person, acts_until: acts.then(|| now + ACTS_FOR), until: now + lasting });
    Ok(secret)
}

/// Ports of one host share their cookies, and two coordinators may be on one host.
fn cookie_name(node: u64) -> String {
    format!("__Host-mesh-{node}")
}

/// The cookie lasts as long as the session. It is `Lax`, so that a link to a run that somebody posts in a chat opens
/// it: with `Strict` a signed-in browser that follows it is asked to sign in. Forms, frames and scripts of other sites
/// still come without the cookie.
pub(crate) fn cookie(node: u64, secret: &str, lasting: Duration) -> String {
    format!("{}={secret}; Path=/; Max-Age={}; Secure; HttpOnly; SameSite=Lax", cookie_name(node), lasting.as_secs())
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

    fn looking() -> Admitted {
        Admitted { person: ann(), role: Role::Viewer }
    }

    fn open() -> SignIns {
        let sign_ins = SignIns::default();
        sign_ins.open("https://c1:7443".to_owned());
        sign_ins
    }

    fn token(sign_ins: &SignIns) -> String {
        let link = sign_ins.make_link(ann(), false).expect("a link").url;
        link.strip_prefix("https://c1:7443/enter/").expect("a token").to_owned()
    }

    #[test]
    fn a_link_opens_one_session_and_looking_at_it_does_not_use_it_up() {
        let sign_ins = open();
        let token = token(&sign_ins);
        assert_eq!(sign_ins.invited(&token), Some(looking()));
        let secret = sign_ins.enter(&token).expect("a good link").expect("a session");
        assert!(sign_ins.enter(&token).is_none() && sign_ins.invited(&token).is_none(), "it is used up");
        let secrets = [secret];
        assert_eq!(sign_ins.person(&secrets), Some(looking()));
        assert_eq!(sign_ins.person(&[token]), None, "a link is no session");
        sign_ins.leave(&secrets);
        assert_eq!(sign_ins.person(&secrets), None);
    }

    #[test]
    fn a_session_that_may_act_only_looks_after_an_hour() {
        let sign_ins = open();
        let link = sign_ins.make_link(ann(), true).expect("a link").url;
        let token = link.rsplit('/').next().expect("a token");
        let before = Instant::now();
        let secret = sign_ins.enter(token).expect("a good link").expect("a session");
        let pass = locked(&sign_ins.sessions)[&hash(&secret)].clone();
        assert_eq!(pass.admitted(before).role, Role::Operator);
        assert_eq!(pass.admitted(Instant::now() + ACTS_FOR), looking());
    }

    #[test]
    fn the_oldest_link_makes_room() {
        let sign_ins = open();
        let first = token(&sign_ins);
        let last = (0..LINKS_MAX).map(|_| token(&sign_ins)).last().expect("a link");
        assert_eq!((sign_ins.invited(&first), sign_ins.invited(&last)), (None, Some(looking())));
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
        let set = cookie(1, "one", SESSION_FOR);
        for part in ["__Host-mesh-1=one;", "Secure", "HttpOnly", "SameSite=Lax", "Path=/"] {
            assert!(set.contains(part), "{part}: {set}");
        }
    }
}
