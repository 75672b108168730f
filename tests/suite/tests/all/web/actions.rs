//! Approve, pause and freeze from the page, and every request that must change nothing.

use std::collections::BTreeMap;

use mesh_core::model::ids::RunId;
use mesh_core::model::time::Timestamp;
use mesh_core::state::run::{RequiredAction, RunState};
use meshctl::mesh::Mesh;
use meshctl::signing::Signer;
use reqwest::header::ORIGIN;

use super::*;

const SIGNATURE_LIFETIME: Duration = Duration::from_secs(15 * 60);
const RETRY_DELAY: Duration = Duration::from_millis(200);
const FREEZE: &str = "/act/freeze?service=shop";
const UNFREEZE: &str = "/act/unfreeze?service=shop";

/// A form of the page, with its hidden fields.
#[derive(Clone)]
struct Form {
    path: String,
    page: String,
    fields: BTreeMap<&'static str, String>,
}

impl Form {
    fn with(&self, name: &'static str, value: &str) -> Self {
        let mut form = self.clone();
        form.fields.insert(name, value.to_owned());
        form
    }

    /// Signs as the page's script does, and checks that the page shows the signed text.
    fn signed(&self, signer: &Signer) -> Self {
        let (subject, at) = (&self.fields["subject"], self.fields["shown_at"].parse().expect("a time"));
        let approval = signer.sign("demo", subject, Timestamp::from_millis(at), SIGNATURE_LIFETIME).expect("signed");
        let message = mesh_core::auth::approval_message("demo", subject, approval.expires_at);
        assert_eq!(between(&self.page, "<pre id=\"statement\">", "</pre>").as_bytes(), message);
        self.with("key", signer.key.as_str()).with("signature", &hex::encode(&approval.signature))
    }
}

impl BrowserSession {
    /// The page, once the leader answers. On a busy machine there can be an election at any time.
    async fn confirmed(&self, path: &str) -> String {
        let deadline = Instant::now() + LONG_TIMEOUT;
        loop {
            let response = self.get(path).await;
            let (status, is_alone) =
                (response.status(), response.headers().get("mesh-quorum").is_some_and(|is| is == "no"));
            let text = response.text().await.expect("text");
            if status != StatusCode::SERVICE_UNAVAILABLE && !is_alone && !text.contains("No quorum") {
                assert_eq!(status, StatusCode::OK, "{path}: {text}");
                return text;
            }
            assert!(Instant::now() < deadline, "{path}: no leader answers");
            tokio::time::sleep(RETRY_DELAY).await;
        }
    }

    async fn form(&self, path: &str) -> Form {
        let page = self.confirmed(path).await;
        let field = |name| (name, between(&page, &format!("name=\"{name}\" value=\""), "\"").to_owned());
        let mut fields = BTreeMap::from(["subject", "shown_at", "token"].map(field));
        fields.extend([("minutes", "30".to_owned()), ("reason", "a release".to_owned())]);
        Form { path: path.to_owned(), page, fields }
    }

    async fn send_from(&self, origin: Option<&str>, form: &Form) -> (u16, String) {
        let mut request = self.client.post(format!("{}{}", self.base, form.path)).header(COOKIE, &self.cookie);
        if let Some(origin) = origin {
            request = request.header(ORIGIN, origin);
        }
        let response = request.form(&form.fields).send().await.expect("an answer");
        (response.status().as_u16(), response.text().await.expect("text"))
    }

    async fn send(&self, form: &Form, status: u16, expected_text: &str) {
        let deadline = Instant::now() + LONG_TIMEOUT;
        let (answered, text) = loop {
            let (answered, text) = self.send_from(Some(&self.base), form).await;
            if answered == status || !text.contains("no majority") || Instant::now() > deadline {
                break (answered, text);
            }
            tokio::time::sleep(RETRY_DELAY).await;
        };
        let output = text.rsplit("</style>").next().unwrap_or_default();
        assert!(
            answered == status && output.contains(expected_text),
            "{}: {answered}, not {status} {expected_text:?}: {output}",
            form.path
        );
    }
}

fn between<'t>(text: &'t str, start: &str, end: &str) -> &'t str {
    let rest = text.split_once(start).unwrap_or_else(|| panic!("no {start} in {text}")).1;
    rest.split_once(end).expect("an end").0
}

/// Signs in at this coordinator, as with `meshctl ui` or `meshctl ui --act`.
async fn sign_in_at(harness: &Harness, person: &str, node: usize, acts: bool) -> BrowserSession {
    let mut profile = meshctl::profile::load(Some(&harness.deployment.layout.profile_of(person))).expect("a profile");
    profile.coordinators = vec![profile.coordinators[node - 1].clone()];
    let (link, _) = Mesh::open(&profile).expect("a certificate").web_link(acts).await.expect("a link");
    let (base, token) = link.split_once("/enter/").expect("a token");
    let client = browser(harness).build().expect("a browser");
    let from = |origin: &str| client.post(format!("{base}/enter")).header(ORIGIN, origin).form(&[("token", token)]);
    let external = from("https://evil.example").send().await.expect("an answer");
    assert_eq!(external.status(), StatusCode::FORBIDDEN, "another site signs nobody in");
    let entered = from(base).send().await.expect("an answer");
    let cookie = entered.headers()[SET_COOKIE].to_str().expect("text").split(';').next().expect("a cookie").to_owned();
    BrowserSession { client, base: base.to_owned(), cookie }
}

/// Who has committed a record of this kind, oldest first.
async fn actors(session: &BrowserSession, kind: &str) -> Vec<String> {
    let audit: Value = serde_json::from_str(&session.confirmed("/api/audit?limit=1000").await).expect("JSON");
    let records =
        audit.as_array().expect("a list").iter().filter(|item| item["kind"] == kind && item["refused"] == false);
    let person =
        |item: &Value| item["actor"].as_str().expect("an actor").splitn(6, '/').last().expect("a name").to_owned();
    records.map(person).collect()
}

#[tokio::test]
async fn the_page_acts_with_the_roles_and_the_two_person_rule_of_meshctl() {
    let mut harness = Harness::start().await;
    let leader: usize = harness.leader().await.trim_start_matches("coordinator-").parse().expect("a number");
    let follower = leader % 3 + 1;
    let operator = sign_in_at(&harness, "operator", follower, true).await;
    only_the_pages_own_form_freezes(&harness, &operator, follower).await;
    a_certificate_alone_proves_no_intent(&harness, &sign_in_at(&harness, "operator", leader, false).await.base).await;

    harness.region("us-east-1", "down").await;
    harness.kill("agent-use1-a");
    harness.kill("agent-use1-b");
    let run = harness.begin_failover().await;
    let blocked = harness.until_settled(&run).await;
    assert!(
        matches!(blocked.state, RunState::Blocked { need: RequiredAction::LossApproval { .. }, .. }),
        "{:?}",
        blocked.state
    );
    a_resume_ends_only_the_pause_that_was_shown(&harness, &operator, &run).await;
    two_people_approve(&harness, &operator, &run, (leader, follower)).await;

    let (admin, last) = (sign_in_at(&harness, "profile", follower, true).await, operator.form(FREEZE).await);
    let of_admin = admin.form(FREEZE).await;
    harness.ctl(&["admin", "pki", "revoke", "operator", "--reason", "phone stolen", "--yes"]).await.expect(0);
    operator.send(&last, 403, "").await;
    for other in (1..=3).filter(|node| *node != follower) {
        harness.kill(&format!("coordinator-{other}"));
    }
    admin.send(&of_admin, 503, "Nothing was changed: no majority").await;
}

async fn only_the_pages_own_form_freezes(harness: &Harness, operator: &BrowserSession, node: usize) {
    assert!(operator.confirmed("/services/shop").await.contains(FREEZE));
    let response = operator.get(FREEZE).await;
    assert!(response.headers()[CONTENT_SECURITY_POLICY].to_str().expect("text").contains("frame-ancestors 'none'"));
    let form = operator.form(FREEZE).await;
    for origin in [None, Some("null"), Some("https://evil.example")] {
        assert_eq!(operator.send_from(origin, &form).await.0, 403, "{origin:?}");
    }
    let whole_mesh = Form { path: "/act/freeze".to_owned(), ..form.clone() };
    for forged in [form.with("token", ""), form.with("shown_at", "1"), whole_mesh] {
        operator.send(&forged, 403, "did not make this form").await;
    }
    sign_in_at(harness, "operator", node, true).await.send(&form, 403, "did not make this form").await;
    for (person, acts, role) in [("operator", false, "role viewer"), ("ann", true, "role approver")] {
        let session = sign_in_at(harness, person, node, acts).await;
        assert!(!session.confirmed("/services/shop").await.contains("/act/"), "{role} has no button");
        assert_eq!(session.get(FREEZE).await.status(), StatusCode::FORBIDDEN);
        session.send(&form, 403, role).await;
    }
    operator.send(&form.with("reason", " "), 400, "reason").await;
    assert!(actors(operator, "freeze").await.is_empty(), "nothing came of it");

    operator.send(&form, 200, "Frozen until").await;
    operator.send(&form, 409, "no longer the one that you were shown").await;
    let ends_first = operator.form(UNFREEZE).await;
    harness.ctl(&["freeze", "shop", "--for", "1h", "--reason", "an incident"]).await.expect(0);
    operator.send(&ends_first, 409, "no longer the one that you were shown").await;
    operator.send(&operator.form(UNFREEZE).await, 200, "has ended").await;
    assert_eq!(actors(operator, "freeze").await, ["operator/operator", "admin/admin"]);
    assert_eq!(actors(operator, "unfreeze").await, ["operator/operator"]);
}

async fn a_certificate_alone_proves_no_intent(harness: &Harness, base: &str) {
    let profile = meshctl::profile::load(Some(&harness.deployment.layout.profile_of("operator"))).expect("a profile");
    let client = with_certificate(harness, &profile.tls.certificate, &profile.tls.key);
    let session = BrowserSession { client, base: base.to_owned(), cookie: String::new() };
    let link = session.client.post(format!("{base}/enter")).form(&[("token", "of another person")]).send().await;
    assert_eq!(link.expect("an answer").status(), 409, "a link must not seem to replace the certificate");
    let form = session.form("/act/freeze").await;
    assert_eq!(session.send_from(Some("https://evil.example"), &form).await.0, 403);
    session.send(&form.with("token", ""), 403, "did not make this form").await;
    session.send(&form, 200, "the whole mesh").await;
    session.send(&session.form("/act/unfreeze").await, 200, "has ended").await;
}

async fn a_resume_ends_only_the_pause_that_was_shown(harness: &Harness, operator: &BrowserSession, run: &RunId) {
    let resume = format!("/act/resume?run={run}");
    operator.send(&operator.form(&format!("/act/pause?run={run}")).await, 200, "is paused").await;
    let ends_first = operator.form(&resume).await;
    harness.ctl(&["run", "resume", run.as_str()]).await.expect(0);
    harness.ctl(&["run", "pause", run.as_str()]).await.expect(0);
    operator.send(&ends_first, 409, "no longer the one that you were shown").await;
    operator.send(&operator.form(&resume).await, 200, "no longer paused").await;
    assert_eq!(actors(operator, "pause").await, ["operator/operator", "admin/admin"]);
}

async fn two_people_approve(
    harness: &Harness,
    operator: &BrowserSession,
    run: &RunId,
    (leader, follower): (usize, usize),
) {
    let path = format!("/act/approve?run={run}");
    let key_of = |person| Signer::load(&harness.deployment.layout.key(person)).expect("a key");
    let file = harness.path("browser.key");
    let public = Signer::generate("browser-1".parse().expect("a name"), "ann", &file).expect("a key");
    let in_browser = Signer::load(&file).expect("a key");
    let ann = sign_in_at(harness, "ann", follower, true).await;
    let form = ann.form(&path).await;
    operator.send(&form.signed(&key_of("ann")), 403, "role operator").await;
    ann.send(&form, 400, "").await;
    ann.send(&form.signed(&in_browser), 404, "not enrolled").await;
    ann.send(&form.signed(&in_browser).with("key", "ann"), 403, "not by the enrolled key").await;
    ann.send(&form.signed(&key_of("bob")), 403, "belongs to bob").await;
    let (decision, _) = form.fields["subject"].rsplit_once(' ').expect("a loss");
    let any_loss = form.with("subject", &format!("{decision} at-most-99999999ms"));
    ann.send(&any_loss, 403, "did not make this form").await;
    assert!(harness.mesh().run(run).await.expect("the run").approvals.is_empty(), "nothing came of it");

    let subject = mesh_core::auth::enroll_subject(&public.key, "ann", &public.public_key);
    let now = mesh_runtime::clock::unix_now();
    let both =
        ["ann", "bob"].map(|person| key_of(person).sign("demo", &subject, now, SIGNATURE_LIFETIME).expect("signed"));
    let (_, bytes) = meshctl::signing::load_public(&meshctl::signing::public_path(&file)).expect("the public half");
    harness.mesh().enroll(&public.key, "ann", &bytes, &both).await.expect("enrolled");

    harness.ctl_as("ann", &["run", "approve", run.as_str(), "--yes"]).await.expect(0);
    ann.send(&ann.form(&path).await.signed(&in_browser), 200, "still needed: 1").await;
    let still = harness.mesh().run(run).await.expect("the run");
    assert!(matches!(still.state, RunState::Blocked { .. }), "two keys of one person are one: {:?}", still.state);
    let bob = sign_in_at(harness, "bob", leader, true).await;
    bob.send(&bob.form(&path).await.signed(&key_of("bob")), 200, "has all signatures").await;
    assert_eq!(actors(&bob, "approve").await, ["approver/ann", "approver/ann", "approver/bob"]);
}

#[tokio::test]
async fn the_page_has_no_approval_keys_unless_the_coordinator_accepts_their_risk() {
    let mut harness = Harness::start_empty().await;
    let path = harness.path("coordinator-1").join("coordinator.toml");
    let config = std::fs::read_to_string(&path).expect("its configuration");
    let default: Vec<&str> = config.lines().filter(|line| !line.starts_with("accepted_risks")).collect();
    std::fs::write(&path, default.join("\n")).expect("written");
    harness.kill("coordinator-1");
    harness.restart("coordinator-1");
    harness.until_all_connected().await;
    let ann = sign_in_at(&harness, "ann", 1, true).await;
    for path in ["/key", "/act/approve?run=shop-g1"] {
        let response = ann.get(path).await;
        assert_eq!(response.status(), StatusCode::FORBIDDEN, "{path}");
        let page = response.text().await.expect("text");
        assert!(page.contains("meshctl run approve") && !page.contains("indexedDB"), "{page}");
    }
}
