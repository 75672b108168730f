//! People with a certificate or a role that does not fit, and what they may not send.

use std::net::TcpListener;
use std::path::Path;
use std::time::Instant;

use mesh_suite::Harness;
use mesh_suite::ctl::{CommandOutput, meshctl};
use mesh_suite::harness::LONG_TIMEOUT;

use super::certificates::{self, HOUR};

const EVE: &str = "spiffe://demo/region/us-east-1/admin/eve";
const MOVE: [&str; 4] = ["failover", "--to", "us-west-2", "--yes"];

pub async fn a_certificate_that_does_not_fit_is_refused(harness: &Harness) {
    let trusted = certificates::admin(harness).tls.authorities;
    let expired = certificates::issue_expired(harness, "expired", EVE).await;
    let of_another_authority = certificates::issue_untrusted(harness, "foreign", EVE, Some(&trusted));
    let trusting_another = certificates::issue_untrusted(harness, "foreigner", EVE, None);
    let of_another_mesh =
        certificates::issue_for_another_mesh(harness, "other", "spiffe://other/region/us-east-1/admin/eve");
    for (mesh, tls, expected_text, hint) in [
        ("demo", &expired, "our certificate expired", "meshctl admin pki issue"),
        ("demo", &of_another_authority, "refused our certificate", "issued by this mesh's CA"),
        ("demo", &trusting_another, "CA that we do not trust", "`authorities` in [tls]"),
        ("demo", &of_another_mesh, "mesh \"other\", expected \"demo\"", "meshctl admin pki issue"),
        ("other", &of_another_mesh, "mesh \"demo\", expected \"other\"", "belongs to a coordinator of this mesh"),
    ] {
        let stem = tls.certificate.file_stem().expect("a name").to_string_lossy().into_owned() + mesh;
        let profile = certificates::profile(harness, &stem, mesh, tls);
        for command in [MOVE.as_slice(), &["status"], &["status", "--stale"]] {
            refused(&profile, command, 4, &[expected_text, hint]).await;
        }
    }
}

pub async fn a_role_may_do_what_the_table_allows_and_no_more(harness: &Harness) {
    let profile = |stem: &str, caller: &str| {
        certificates::profile(harness, stem, "demo", &certificates::issue(harness, stem, caller, HOUR))
    };
    let viewer = profile("viewer", "spiffe://demo/region/us-east-1/viewer/vic");
    let operator = profile("olga", "spiffe://demo/region/us-east-1/operator/olga");
    let agent = profile("agent", "spiffe://demo/region/us-east-1/agent/use1-a");
    let coordinator = profile("node", "spiffe://demo/region/us-east-1/coordinator/coordinator-1");
    meshctl(&viewer, &["status"]).await.expect(0);

    let needs_operator = ["viewer", "it needs operator or admin", "--profile"];
    refused(&viewer, &MOVE, 4, &needs_operator).await;
    refused(&viewer, &["run", "abort", "shop-g1", "--reason", "mine", "--yes"], 4, &needs_operator).await;
    refused(&viewer, &["failover", "--to", "us-west-2", "--dry-run"], 4, &needs_operator).await;

    let (key, public) = (harness.path("mallory.key"), harness.path("mallory.key.pub"));
    let (key, public) = (key.display().to_string(), public.display().to_string());
    meshctl(&operator, &["admin", "key", "generate", "--name", "mallory", "--owner", "olga", "--file", &key])
        .await
        .expect(0);
    let needs_admin = ["operator", "it needs admin"];
    refused(&operator, &["admin", "key", "enroll", &public, "--yes"], 4, &needs_admin).await;
    refused(&operator, &["admin", "key", "revoke", "ann", "--yes"], 4, &needs_admin).await;
    refused(&operator, &["admin", "cluster", "remove", "3", "--yes"], 4, &needs_admin).await;
    let manifest = harness.deployment.layout.manifest();
    let text = std::fs::read_to_string(&manifest).expect("the manifest") + "# mine\n";
    let mine = write(harness, "mine.yaml", &text);
    refused(&operator, &["apply", "-f", &mine, "--yes"], 4, &needs_admin).await;
    let steps = "steps: [{ name: own, after: capacity, run: warm-up now, repeatable: true }]\n";
    let draft = write(harness, "draft.yaml", &format!("{text}{steps}"));
    for (profile, is_examined) in [(&viewer, false), (&harness.deployment.layout.profile(), true)] {
        let output = meshctl(profile, &["--json", "doctor", "-f", &draft]).await;
        let is_compared = output.stdout.contains("does not allow warm-up");
        assert_eq!(is_compared, is_examined, "agents examine only the commands of an admin's draft: {output:?}");
    }

    for program in [&agent, &coordinator] {
        let role = if program == &agent { "role agent" } else { "role coordinator" };
        refused(program, &MOVE, 4, &[role]).await;
        refused(program, &["admin", "key", "enroll", &public, "--yes"], 4, &[role]).await;
    }
    refused(&agent, &["status"], 4, &["role agent", "viewer, operator, approver or admin"]).await;
}

pub async fn a_viewer_s_draft_makes_no_agent_connect_to_its_hosts(harness: &Harness) {
    // Nobody answers there. The kernel keeps each connection until it is accepted.
    let listeners = [(); 3].map(|()| TcpListener::bind("127.0.0.1:0").expect("a port"));
    let [app, east, west] = listeners.each_ref().map(|listener| listener.local_addr().expect("an address").port());
    let server = |port: u16| format!("{{ host: 127.0.0.1, port: {port}, database: orders, user: mesh }}");
    let draft = format!(
        "apiVersion: mesh/v1\nservice: nosy\nwriter: single\nregions: {{ us-east-1: primary, us-west-2: standby }}\n\
         objectives: {{ rto: 2m, rpo: 30s }}\nchecks:\n  - name: app\n    timeout: 1s\n    http:\n      urls:\n        \
         us-east-1: http://127.0.0.1:{app}/east\n        us-west-2: http://127.0.0.1:{app}/west\nresources:\n  \
         - name: database\n    postgresql:\n      instances:\n        us-east-1: {}\n        us-west-2: {}\n",
        server(east),
        server(west)
    );
    let draft = write(harness, "nosy.yaml", &draft);
    let connected = || {
        listeners.each_ref().map(|listener| {
            listener.set_nonblocking(true).expect("a socket");
            listener.accept().is_ok()
        })
    };
    let tls = certificates::issue(harness, "nosy", "spiffe://demo/region/us-east-1/viewer/vic", HOUR);
    let viewer = certificates::profile(harness, "nosy", "demo", &tls);
    let deadline = Instant::now() + LONG_TIMEOUT;
    loop {
        let output = meshctl(&viewer, &["doctor", "-f", &draft]).await;
        assert_eq!(connected(), [false; 3], "{output:?}");
        if output.stdout.contains("was not checked") && output.stdout.contains("were not checked") {
            break;
        }
        assert!(Instant::now() < deadline, "no agent has checked the draft: {output:?}");
    }
    // The same draft of an admin reaches all three.
    loop {
        let output = harness.ctl(&["doctor", "-f", &draft]).await;
        if connected() == [true; 3] {
            break;
        }
        assert!(Instant::now() < deadline, "{output:?}");
    }
}

pub async fn a_manifest_that_is_too_large_is_refused_with_its_location(harness: &Harness) {
    let good = std::fs::read_to_string(harness.deployment.layout.manifest()).expect("the manifest");
    // Valid but for its size, at once beyond every limit and just above the smallest.
    for (name, bytes) in [("huge.yaml", 2 * 1024 * 1024), ("large.yaml", 300 * 1024)] {
        let path = write(harness, name, &format!("{good}# {}\n", "x".repeat(bytes)));
        let limit = ["1:1", "bytes", "at most"];
        let result = meshctl(&harness.deployment.layout.profile(), &["validate", "-f", &path]).await.expect(1);
        assert!(limit.iter().all(|word| result.stdout.contains(word)), "{result:?}");
        refused(
            &harness.deployment.layout.profile(),
            &["apply", "-f", &path, "--yes"],
            3,
            &[&limit[..], &["validate"]].concat(),
        )
        .await;
    }
}

fn write(harness: &Harness, name: &str, text: &str) -> String {
    let path = harness.path(name);
    std::fs::write(&path, text).expect("writable");
    path.display().to_string()
}

pub async fn refused(profile: &Path, command: &[&str], code: i32, expected_text: &[&str]) -> CommandOutput {
    let output = meshctl(profile, command).await;
    assert_eq!(output.code, code, "{command:?} with {}: {output:?}", profile.display());
    for word in expected_text {
        assert!(output.stderr.contains(word), "{command:?} must print {word:?}: {}", output.stderr);
    }
    output
}
