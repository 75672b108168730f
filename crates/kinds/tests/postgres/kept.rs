//! Invariant NothingDestroyed: a rejoin keeps the writes that only the old primary has, or changes nothing.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use mesh_core::kinds::postgres::PostgresStep;
use mesh_core::model::step_output::Findings;
use mesh_core::plan::job::Observation;
use mesh_core::plan::{Action, ResourceStep};
use mesh_core::state::run::{Outcome, OutcomeResult};
use mesh_support::postgres::{MESH, PASSWORD, Pair, Server};
use serde_json::Value;

use super::rejoin::allowed;
use super::rig::{Rig, Run, carry_out, observe, providers};

const GUIDE: &str = include_str!("../../../../docs/postgresql.md");
/// A superuser passes the fence.
const LATE_ROWS: &str = "BEGIN READ WRITE; INSERT INTO ledger SELECT generate_series(1, 30); COMMIT";

/// After a switchover, with an agent that may rebuild the old primary.
async fn switched_over(rig: &Rig) -> Run {
    let mut run = rig.run(1);
    run.switch_over().await;
    run.providers = providers(&rig.credentials, allowed(rig).await).await;
    run
}

async fn attempt(run: &mut Run) -> Outcome {
    let job = run.job(Action::Resource(ResourceStep::Postgresql(PostgresStep::Rejoin {
        instance: run.from.clone(),
        source: run.to.clone(),
    })));
    carry_out(&run.providers, &job).await
}

async fn assert_refused(run: &mut Run, reason: &str) {
    let outcome = attempt(run).await;
    assert_eq!((outcome.result, outcome.calls), (OutcomeResult::Refused { retry: false }, 0), "{}", outcome.detail);
    assert!(outcome.detail.contains(reason), "{}", outcome.detail);
}

fn kept(read_back: &Value) -> Vec<PathBuf> {
    Findings::read(&read_back.to_string()).kept_directories.into_iter().map(PathBuf::from).collect()
}

/// The rows in a copy, read by the commands of the guide.
fn rows_in(copy: &Path, server: &Server) -> BTreeSet<u64> {
    let section = GUIDE.split_once("## Read lost writes").expect("the guide has the section").1;
    let commands = section.split("```").nth(1).expect("it has commands");
    let commands = commands.split_once("\n\n").expect("the variables come first").1;
    let (bin, shown) = (server.bin_dir.display(), copy.display());
    let script = format!("BIN={bin} COPY={shown} ROLE={MESH} DATABASE=postgres TABLE=ledger\n{commands}");
    server.run("/bin/sh", &["-ec", &script]).expect("the commands work");
    let rows = std::fs::read_to_string(copy.join("rows.csv")).expect("the rows were written");
    rows.lines().filter_map(|line| line.parse().ok()).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn writes_behind_the_fence_can_be_read_from_a_copy_that_no_later_attempt_changes() {
    let Some(rig) = Rig::start().await else { return };
    let mut run = switched_over(&rig).await;
    rig.pair.primary.sql(LATE_ROWS).await.expect("written");
    // The first attempt ends halfway: its rewind destroys the table, and its base backup fails.
    let table = rig.pair.primary.value("SELECT pg_relation_filepath('ledger')").await.expect("it answers");
    let table = rig.pair.primary.data.join(table);
    let bin = allowed(&rig).await.bin_dir.expect("it is named");
    std::fs::write(bin.join("pg_rewind"), format!("#!/bin/sh\n: > {}\nexit 1\n", table.display())).expect("a script");
    std::fs::write(bin.join("pg_basebackup"), "#!/bin/sh\nexit 1\n").expect("a script");
    let failed = attempt(&mut run).await;
    assert!(failed.detail.contains("a.before-rejoin-t2"), "{}", failed.detail);
    assert_eq!(std::fs::metadata(&table).expect("it is there").len(), 0, "the fault fired");

    run.providers = providers(&rig.credentials, allowed(&rig).await).await;
    let copies = kept(&run.rejoin().await);
    let [copy] = copies.as_slice() else { panic!("one copy: {copies:?}") };
    run.providers = providers(&rig.credentials, allowed(&rig).await).await;
    assert_eq!(kept(&run.rejoin().await), copies, "an agent that has restarted reports it too");
    assert!(Pair::written(&rig.pair.primary).await.0.is_empty(), "the server has the history of its source");
    assert_eq!(rows_in(copy, &rig.pair.primary), (1..=30).collect());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_transaction_that_was_open_at_the_fork_is_kept() {
    let Some(rig) = Rig::start().await else { return };
    let client = rig.pair.primary.connect(MESH).await.expect("a session");
    client.batch_execute("BEGIN; INSERT INTO ledger VALUES (7)").await.expect("written");
    let mut run = rig.run(1);
    run.look().await;
    // A later commit carries the open transaction's row to the replica.
    rig.pair.primary.sql("CREATE TABLE marker ()").await.expect("written");
    for _ in 0..3000 {
        if rig.pair.replica.sql("TABLE marker").await.is_ok() {
            break;
        }
        tokio::time::sleep(std::time::Duration::from_millis(10)).await;
    }
    run.promote().await;
    client.batch_execute("COMMIT").await.expect("acknowledged");
    run.providers = providers(&rig.credentials, allowed(&rig).await).await;
    let copies = kept(&run.rejoin().await);
    assert_eq!(rows_in(copies.first().expect("a copy"), &rig.pair.primary), [7].into());
}

#[tokio::test(flavor = "multi_thread")]
async fn the_copy_of_a_killed_server_has_its_linked_directories() {
    let Some(mut rig) = Rig::start().await else { return };
    let mut run = switched_over(&rig).await;
    let space = rig.pair.directory.path().join("space").display().to_string();
    rig.pair.primary.run("/bin/mkdir", &[&space]).expect("a directory");
    let client = rig.pair.primary.connect(MESH).await.expect("a session");
    let create = format!("CREATE TABLESPACE space LOCATION '{space}'");
    for statement in
        ["SET default_transaction_read_only = off", &create, "ALTER TABLE ledger SET TABLESPACE space", LATE_ROWS]
    {
        client.batch_execute(statement).await.expect("written");
    }
    rig.pair.primary.sql("CHECKPOINT").await.expect("the rows are in the tablespace");
    drop(client);
    rig.pair.primary.kill();
    let copies = kept(&run.rejoin().await);
    std::fs::remove_dir_all(&space).expect("removed");
    assert_eq!(rows_in(copies.first().expect("a copy"), &rig.pair.primary), (1..=30).collect());
}

#[tokio::test(flavor = "multi_thread")]
async fn only_a_server_with_writes_of_its_own_needs_room_for_a_copy() {
    for has_writes in [true, false] {
        let Some(rig) = Rig::start().await else { return };
        rig.pair.primary.sql("INSERT INTO ledger SELECT generate_series(100, 200)").await.expect("written");
        let mut run = switched_over(&rig).await;
        // A file without blocks that is larger than the disk.
        let disk = rustix::fs::statvfs(&rig.pair.primary.data).expect("a disk");
        let large = std::fs::File::create(rig.pair.primary.data.join("large")).expect("a file");
        large.set_len(disk.f_blocks * disk.f_frsize).expect("it is sparse");
        if has_writes {
            rig.pair.primary.sql(LATE_ROWS).await.expect("written");
            assert_refused(&mut run, "no room for its copy").await;
            assert_eq!(Pair::written(&rig.pair.primary).await.0.len(), 131, "it still runs, with its rows");
        } else {
            let upkeep = "BEGIN READ WRITE; ANALYZE ledger; UPDATE mesh.fence SET intent = intent; COMMIT";
            rig.pair.primary.sql(upkeep).await.expect("written");
            assert_eq!(kept(&run.rejoin().await), Vec::<PathBuf>::new());
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stopped_server_that_is_newer_or_cannot_be_identified_is_not_rebuilt() {
    let Some(mut rig) = Rig::start().await else { return };
    rig.pair.replica.sql("SELECT pg_promote()").await.expect("promoted by hand");
    rig.pair.replica.sql(LATE_ROWS).await.expect("written");
    rig.pair.replica.stop();
    let mut config = allowed(&rig).await;
    config.data_directories = vec![rig.pair.replica.data.clone()];
    let agent = providers(&rig.credentials, config).await;
    let mut run = Run { from: rig.west.clone(), to: rig.east.clone(), ..rig.run_by(&agent, 1) };
    assert_refused(&mut run, "is on timeline 2, and the source's is 1").await;

    let path = rig.pair.replica.data.join("global/pg_control");
    let control = std::fs::read(&path).expect("it is there");
    std::fs::write(&path, b"damaged").expect("damaged");
    assert_refused(&mut run, "is unknown").await;
    std::fs::write(&path, control).expect("repaired");
    rig.pair.replica.start().await.expect("it starts");
    assert_eq!(Pair::written(&rig.pair.replica).await.0.len(), 30);

    // The advice of the refusal works.
    rig.pair.replica.stop();
    let (data, away) = (&rig.pair.replica.data, rig.pair.directory.path().join("away"));
    std::fs::rename(data, &away).expect("moved");
    std::fs::create_dir(data).expect("a directory");
    std::fs::copy(away.join("postgresql.conf"), data.join("postgresql.conf")).expect("its configuration");
    assert_eq!(run.rejoin().await["how"].as_str(), Some("base backup"));
}

#[tokio::test(flavor = "multi_thread")]
async fn writers_that_pass_the_fence_are_named_and_a_subscription_stops_a_switchover() {
    let Some(rig) = Rig::start().await else { return };
    let unfenced = |read_back: &Value| Findings::read(&read_back.to_string()).unfenced_writers;
    let mut run = rig.run(1);
    assert!(!unfenced(&run.look().await));
    let role = format!("CREATE ROLE legacy LOGIN SUPERUSER PASSWORD '{PASSWORD}'");
    rig.pair.primary.sql(&role).await.expect("a role");
    let _session = rig.pair.primary.connect("legacy").await.expect("a session");
    let checked = run.look().await;
    assert!(unfenced(&checked) && checked["warnings"].to_string().contains("legacy"), "{checked}");

    let subscribe =
        "CREATE SUBSCRIPTION feed CONNECTION 'host=127.0.0.1 port=1' PUBLICATION rows WITH (connect = false)";
    rig.pair.primary.sql(subscribe).await.expect("a subscription");
    rig.pair.primary.sql("ALTER SUBSCRIPTION feed ENABLE").await.expect("enabled");
    let lag_max = std::time::Duration::from_secs(1);
    let step = PostgresStep::AwaitLag { instance: rig.west.clone(), source: rig.east.clone(), lag_max };
    let observed = observe(&rig.providers, &run.job(Action::Resource(ResourceStep::Postgresql(step)))).await;
    assert!(
        matches!(&observed, Observation::Blocked { reason } if reason.to_string().contains("(feed)")),
        "{observed:?}"
    );
}
