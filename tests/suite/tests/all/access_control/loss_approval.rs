//! Approvals of a blocked run that must not count.

use std::time::Duration;

use mesh_core::auth::loss_subject;
use mesh_core::model::ids::{RunId, StepId};
use mesh_core::model::time::Timestamp;
use mesh_core::state::run::{Approval, ExecutionState, RequiredAction, RunState};
use mesh_runtime::clock::unix_now;
use mesh_suite::Harness;
use meshctl::exit::Exit;
use meshctl::mesh::Mesh;
use meshctl::signing::Signer;

use super::people::refused;

const MINUTE: Duration = Duration::from_secs(60);
const ROUNDS_MAX: usize = 20;

pub async fn of_the_wrong_kind_counts_for_nothing(harness: &mut Harness) {
    let ann = harness.deployment.layout.profile_of("ann");
    let ann_key = harness.deployment.layout.key("ann").display().to_string();
    refused(&ann, &["run", "approve", "shop-g99", "--key", &ann_key, "--yes"], 3, &["shop-g99", "meshctl run list"])
        .await;
    let run = blocked_run(harness).await;
    let (id, harness) = (run.to_string(), &*harness);
    let before = harness.mesh().run(&run).await.expect("the run");

    // By command: keys that are not enrolled, of someone else, or given by someone without the role.
    let mine = generate(harness, "ann-2", "ann").await;
    refused(
        &ann,
        &["run", "approve", &id, "--key", &mine, "--yes"],
        3,
        &["ann-2 is not enrolled", "meshctl admin key list"],
    )
    .await;
    let false_ann = generate(harness, "ann", "ann").await;
    refused(&ann, &["run", "approve", &id, "--key", &false_ann, "--yes"], 4, &["signature", "enrolled key"]).await;
    let bob_key = harness.deployment.layout.key("bob").display().to_string();
    refused(&ann, &["run", "approve", &id, "--key", &bob_key, "--yes"], 4, &["bob", "by the key's owner"]).await;
    let operator = harness.deployment.layout.profile_of("operator");
    refused(&operator, &["run", "approve", &id, "--key", &ann_key, "--yes"], 4, &["it needs approver or admin"]).await;
    refused(&ann, &["run", "approve", &id, "--key", &ann_key], 2, &["--yes"]).await;

    // By hand: what meshctl would not sign.
    let mesh = Mesh::open(&meshctl::profile::load(Some(&ann)).expect("a profile")).expect("ann's certificate");
    let signer = Signer::load(&harness.deployment.layout.key("ann")).expect("ann's key");
    let blocked_run = harness.mesh().run(&run).await.expect("the run");
    let (plan_hash, loss) = (blocked_run.plan_hash, &blocked_run.loss);
    let subject = loss_subject(&run, &plan_hash, loss);
    let other_run = loss_subject(&"shop-g99".parse().expect("a run"), &plan_hash, loss);
    let sign = |mesh: &str, subject: &str, from: Timestamp, minutes: u32| {
        signer.sign(mesh, subject, from, MINUTE * minutes).expect("signed")
    };
    let now = unix_now();
    let earlier = Timestamp::from_millis(now.as_millis() - 3_600_000);
    let good = sign("demo", &subject, now, 10);
    let long_lived = Approval { expires_at: now.plus(MINUTE * 60), ..good.clone() };
    let renamed = Approval { subject: subject.clone(), ..sign("demo", &other_run, now, 10) };
    for (approval, exit, expected_text) in [
        (sign("demo", &subject, earlier, 10), Exit::Refused, "expired: sign again"),
        (sign("demo", &other_run, now, 10), Exit::Refused, "shop-g99"),
        (sign("demo", &subject, now, 60 * 48), Exit::Refused, "24 hours"),
        (sign("other", &subject, now, 10), Exit::NotAllowed, "signature"),
        (long_lived, Exit::NotAllowed, "signature"),
        (renamed, Exit::NotAllowed, "signature"),
        (Approval { signature: vec![0; 64], ..good.clone() }, Exit::NotAllowed, "signature"),
        (Approval { signature: Vec::new(), ..good.clone() }, Exit::Refused, "64 are needed"),
    ] {
        let failure =
            mesh.approve(&run, &approval).await.err().unwrap_or_else(|| panic!("{expected_text}: it was taken"));
        assert_eq!(failure.exit, exit, "{expected_text}: {failure}");
        assert!(failure.message.contains(expected_text), "{expected_text}: {failure}");
    }
    let still = harness.mesh().run(&run).await.expect("the run");
    assert!(matches!(still.state, RunState::Blocked { .. }) && still.approvals.is_empty(), "{still:?}");
    assert_eq!((&before.steps, &before.state), (&still.steps, &still.state), "nothing came of it");
    assert_eq!(harness.applied_mutations().await.get(&("PromoteReadReplica".to_owned(), "us-west-2".to_owned())), None);

    // The same signature twice is one person.
    let good = approve_loss(harness, &mesh, &run, &signer).await;
    assert_eq!(mesh.approve(&run, &good).await.map_or(1, |(_, missing)| missing), 1);
    let still = harness.mesh().run(&run).await.expect("the run");
    assert!(matches!(still.state, RunState::Blocked { .. }), "one person is not two: {:?}", still.state);
}

/// A failover from a region that is gone.
async fn blocked_run(harness: &mut Harness) -> RunId {
    harness.region("us-east-1", "down").await;
    harness.kill("agent-use1-a");
    harness.kill("agent-use1-b");
    let run = harness.begin_failover().await;
    let blocked_run = harness.until_settled(&run).await;
    assert!(
        matches!(blocked_run.state, RunState::Blocked { need: RequiredAction::LossApproval { .. }, .. }),
        "{:?}",
        blocked_run.state
    );
    // Steps parallel to the promotion continue while the run is blocked.
    let beside = |step: &StepId| {
        ["eks-scale", "kubernetes-scale", "ecs-scale", "dynamodb-await-lag"]
            .iter()
            .any(|name| step.as_str().starts_with(name))
    };
    harness
        .until(&run, "capacity in the target", |run| {
            run.steps.iter().filter(|(id, _)| beside(id)).all(|(_, step)| step.forward.state == ExecutionState::Done)
        })
        .await;
    run
}

/// Signs what the run shows, again if more is expected to be lost before it arrives.
async fn approve_loss(harness: &Harness, mesh: &Mesh, run: &RunId, signer: &Signer) -> Approval {
    for _ in 0..ROUNDS_MAX {
        let blocked_run = harness.mesh().run(run).await.expect("the run");
        let subject = loss_subject(run, &blocked_run.plan_hash, &blocked_run.loss);
        let good = signer.sign("demo", &subject, unix_now(), MINUTE * 10).expect("signed");
        match mesh.approve(run, &good).await {
            Ok((_, missing)) => {
                assert_eq!(missing, 1, "ann is one of two");
                return good;
            }
            Err(failure) => assert!(failure.message.contains("the expected loss is now larger"), "{failure}"),
        }
    }
    panic!("ann never signed what was expected");
}

async fn generate(harness: &Harness, name: &str, owner: &str) -> String {
    let path = harness.path(&format!("false-{name}.key")).display().to_string();
    harness.ctl(&["admin", "key", "generate", "--name", name, "--owner", owner, "--file", &path]).await.expect(0);
    path
}
