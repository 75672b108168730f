//! Invariant NothingDestroyed: a rejoin keeps the writes that only the old primary has, or changes nothing.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use mesh_core::kinds::postgres::PostgresStep;
use mesh_core::model::step_output::StepOutput;
use mesh_core::plan::job::ResourceObservation;
use mesh_core::plan::{Action, ResourceStep};
use mesh_core::state::run::{Outcome, OutcomeResult};
use mesh_support::postgres::{MESH, PASSWORD, Pair, Server};
use serde_json::Value;

use super::harness::{Harness, Run, execute, observe, providers};
use super::rejoin::rejoin_config;

const GUIDE: &str = include_str!("../../../../docs/reference/postgresql.md");
/// A superuser passes the fence.
const LATE_ROWS: &str = "BEGIN READ WRITE; INSERT INTO ledger SELECT generate_series(1, 30); COMMIT";

/// After a switchover, with an agent that may rebuild the old primary.
async fn switched_over(harness: &Harness) -> Run {
    let mut run = harness.run(1);
    run.switch_over().await;
    run.providers = providers(&harness.credentials, rejoin_config(harness).await).await;
    run
}

async fn attempt(run: &mut Run) -> Outcome {
    let job = run.job(Action::Resource(ResourceStep::Postgresql(PostgresStep::Rejoin {
        instance: run.from.clone(),
        source: run.to.clone(),
    })));
    execute(&run.providers, &job).await
}

async fn assert_refused(run: &mut Run, reason: &str) {
    let outcome = attempt(run).await;
    assert_eq!((outcome.result, outcome.calls), (OutcomeResult::Refused { retry: false }, 0), "{}", outcome.detail);
    assert!(outcome.detail.contains(reason), "{}", outcome.detail);
}

fn retained_directories(read_back: &Value) -> Vec<PathBuf> {
    StepOutput::parse(&read_back.to_string()).retained_directories.into_iter().map(PathBuf::from).collect()
}

/// The rows in a copy, read by the commands of the guide.
fn rows_in(copy: &Path, server: &Server) -> BTreeSet<u64> {
    let section = GUIDE.split_once("## Read lost writes").expect("the guide has the section").1;
    let commands = section.split("```").nth(1).expect("it has commands");
    let commands = commands.split_once("\n\n").expect("the variables come first").1;
    let (bin, copy_path) = (server.bin_dir.display(), copy.display());
    let script = format!("BIN={bin} COPY={copy_path} ROLE={MESH} DATABASE=postgres TABLE=ledger\n{commands}");
    server.run("/bin/sh", &["-ec", &script]).expect("the commands work");
    let rows = std::fs::read_to_string(copy.join("rows.csv")).expect("the rows were written");
    rows.lines().filter_map(|line| line.parse().ok()).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn writes_behind_the_fence_can_be_read_from_a_copy_that_no_later_attempt_changes() {
    let Some(harness) = Harness::start().await else { return };
    let mut run = switched_over(&harness).await;
    harness.pair.primary.sql(LATE_ROWS).await.expect("written");
    // The first attempt ends halfway: its rewind destroys the table, and its base backup fails.
    let table = harness.pair.primary.value("SELECT pg_relation_filepath('ledger')").await.expect("it answers");
    let table = harness.pair.primary.data.join(table);
    let bin = rejoin_config(&harness).await.bin_dir.expect("it is named");
    std::fs::write(bin.join("pg_rewind"), format!("#!/bin/sh\n: > {}\nexit 1\n", table.display())).expect("a script");
    std::fs::write(bin.join("pg_basebackup"), "#!/bin/sh\nexit 1\n").expect("a script");
    let failed = attempt(&mut run).await;
    assert!(failed.detail.contains("a.before-rejoin-t2"), "{}", failed.detail);
    assert_eq!(std::fs::metadata(&table).expect("it is there").len(), 0, "the fault fired");

    run.providers = providers(&harness.credentials, rejoin_config(&harness).await).await;
    let copies = retained_directories(&run.rejoin().await);
    let [copy] = copies.as_slice() else { panic!("one copy: {copies:?}") };
    run.providers = providers(&harness.credentials, rejoin_config(&harness).await).await;
    assert_eq!(retained_directories(&run.rejoin().await), copies, "an agent that has restarted reports it too");
    assert!(Pair::stored_ids(&harness.pair.primary).await.0.is_empty(), "the server has the history of its source");
    assert_eq!(rows_in(copy, &harness.pair.primary), (1..=30).collect());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_server_cannot_start_during_or_after_an_unfinished_rewind() {
    let Some(mut harness) = Harness::start().await else { return };
    let mut run = switched_over(&harness).await;
    harness.pair.primary.sql(LATE_ROWS).await.expect("written");
    harness.pair.primary.stop();
    // The host reboots when pg_rewind has removed the fence, before the agent can do anything else.
    let bin = rejoin_config(&harness).await.bin_dir.expect("it is named");
    let rewind = std::fs::read_to_string(bin.join("pg_rewind")).expect("a script").replace("exec ", "");
    let (programs, data) = (bin.display(), harness.pair.primary.data.display());
    let boot = format!("[ $? = 0 ] && {programs}/postgres --single -D {data} template1 2> {programs}/boot.log");
    std::fs::write(bin.join("pg_rewind"), format!("{rewind}{boot}\nexit 1\n")).expect("a script");
    std::fs::write(bin.join("pg_basebackup"), "#!/bin/sh\nexit 1\n").expect("a script");
    assert_ne!(attempt(&mut run).await.result, OutcomeResult::Done);
    let during = std::fs::read_to_string(bin.join("boot.log")).expect("pg_rewind succeeded");
    let after = harness.pair.primary.start().await.expect_err("it must not start").to_string();
    for log in [during, after] {
        assert!(log.contains("unfinished-mesh-rewind"), "{log}");
    }

    run.providers = providers(&harness.credentials, rejoin_config(&harness).await).await;
    let copies = retained_directories(&run.rejoin().await);
    assert_eq!(harness.pair.primary.value("SELECT pg_is_in_recovery()").await.expect("it answers"), "t");
    assert_eq!(rows_in(copies.first().expect("a copy"), &harness.pair.primary), (1..=30).collect());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_transaction_that_was_open_at_the_fork_is_kept() {
    let Some(harness) = Harness::start().await else { return };
    let client = harness.pair.primary.connect(MESH).await.expect("a session");
    client.batch_execute("BEGIN; INSERT INTO ledger VALUES (7)").await.expect("written");
    let mut run = harness.run(1);
    run.preflight().await;
    // A later commit carries the open transaction's row to the replica.
    harness.pair.primary.sql("CREATE TABLE marker ()").await.expect("written");
    for _ in 0..3000 {
        if harness.pair.replica.sql("TABLE marker").await.is_ok() {
            break;
        }
        tokio::time::sleep(std::time::Duration::from_millis(10)).await;
    }
    run.promote().await;
    client.batch_execute("COMMIT").await.expect("acknowledged");
    run.providers = providers(&harness.credentials, rejoin_config(&harness).await).await;
    let copies = retained_directories(&run.rejoin().await);
    assert_eq!(rows_in(copies.first().expect("a copy"), &harness.pair.primary), [7].into());
}

#[tokio::test(flavor = "multi_thread")]
async fn the_copy_of_a_killed_server_has_its_linked_directories() {
    let Some(mut harness) = Harness::start().await else { return };
    let mut run = switched_over(&harness).await;
    let space = harness.pair.directory.path().join("space").display().to_string();
    harness.pair.primary.run("/bin/mkdir", &[&space]).expect("a directory");
    let client = harness.pair.primary.connect(MESH).await.expect("a session");
    let create = format!("CREATE TABLESPACE space LOCATION '{space}'");
    for statement in
        ["SET default_transaction_read_only = off", &create, "ALTER TABLE ledger SET TABLESPACE space", LATE_ROWS]
    {
        client.batch_execute(statement).await.expect("written");
    }
    harness.pair.primary.sql("CHECKPOINT").await.expect("the rows are in the tablespace");
    drop(client);
    harness.pair.primary.kill();
    let copies = retained_directories(&run.rejoin().await);
    std::fs::remove_dir_all(&space).expect("removed");
    assert_eq!(rows_in(copies.first().expect("a copy"), &harness.pair.primary), (1..=30).collect());
}

#[tokio::test(flavor = "multi_thread")]
async fn only_a_server_with_writes_of_its_own_needs_room_for_a_copy() {
    for has_writes in [true, false] {
        let Some(harness) = Harness::start().await else { return };
        harness.pair.primary.sql("INSERT INTO ledger SELECT generate_series(100, 200)").await.expect("written");
        let mut run = switched_over(&harness).await;
        // A file without blocks that is larger than the disk.
        let disk = rustix::fs::statvfs(&harness.pair.primary.data).expect("a disk");
        let large = std::fs::File::create(harness.pair.primary.data.join("large")).expect("a file");
        large.set_len(disk.f_blocks * disk.f_frsize).expect("it is sparse");
        if has_writes {
            harness.pair.primary.sql(LATE_ROWS).await.expect("written");
            assert_refused(&mut run, "not enough disk space to copy it").await;
            assert_eq!(Pair::stored_ids(&harness.pair.primary).await.0.len(), 131, "it still runs, with its rows");
        } else {
            let maintenance = "BEGIN READ WRITE; ANALYZE ledger; UPDATE mesh.fence SET intent = intent; COMMIT";
            harness.pair.primary.sql(maintenance).await.expect("written");
            assert_eq!(retained_directories(&run.rejoin().await), Vec::<PathBuf>::new());
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stopped_server_that_is_newer_or_cannot_be_identified_is_not_rebuilt() {
    let Some(mut harness) = Harness::start().await else { return };
    harness.pair.replica.sql("SELECT pg_promote()").await.expect("promoted by hand");
    harness.pair.replica.sql(LATE_ROWS).await.expect("written");
    harness.pair.replica.stop();
    let mut config = rejoin_config(&harness).await;
    config.data_directories = vec![harness.pair.replica.data.clone()];
    let agent = providers(&harness.credentials, config).await;
    let mut run = Run { from: harness.west.clone(), to: harness.east.clone(), ..harness.run_by(&agent, 1) };
    assert_refused(&mut run, "is on timeline 2, and the source's is 1").await;

    let path = harness.pair.replica.data.join("global/pg_control");
    let control = std::fs::read(&path).expect("it is there");
    std::fs::write(&path, b"damaged").expect("damaged");
    assert_refused(&mut run, "is unknown").await;
    std::fs::write(&path, control).expect("repaired");
    harness.pair.replica.start().await.expect("it starts");
    assert_eq!(Pair::stored_ids(&harness.pair.replica).await.0.len(), 30);

    // The advice of the refusal works.
    harness.pair.replica.stop();
    let (data, moved) = (&harness.pair.replica.data, harness.pair.directory.path().join("away"));
    std::fs::rename(data, &moved).expect("moved");
    harness.pair.replica.run("/bin/mkdir", &[&data.display().to_string()]).expect("a directory");
    std::fs::rename(moved.join("postgresql.conf"), data.join("postgresql.conf")).expect("its configuration");
    assert_eq!(run.rejoin().await["how"].as_str(), Some("base backup"));
}

#[tokio::test(flavor = "multi_thread")]
async fn writers_that_bypass_the_fence_are_reported_and_a_subscription_blocks_a_switchover() {
    let Some(harness) = Harness::start().await else { return };
    let unfenced = |read_back: &Value| StepOutput::parse(&read_back.to_string()).unfenced_writers;
    let mut run = harness.run(1);
    assert!(!unfenced(&run.preflight().await));
    let role = format!("CREATE ROLE legacy LOGIN SUPERUSER PASSWORD '{PASSWORD}'");
    harness.pair.primary.sql(&role).await.expect("a role");
    let _session = harness.pair.primary.connect("legacy").await.expect("a session");
    let checked = run.preflight().await;
    assert!(unfenced(&checked) && checked["warnings"].to_string().contains("legacy"), "{checked}");

    let subscribe =
        "CREATE SUBSCRIPTION feed CONNECTION 'host=127.0.0.1 port=1' PUBLICATION rows WITH (connect = false)";
    harness.pair.primary.sql(subscribe).await.expect("a subscription");
    harness.pair.primary.sql("ALTER SUBSCRIPTION feed ENABLE").await.expect("enabled");
    let lag_max = std::time::Duration::from_secs(1);
    let step = PostgresStep::AwaitLag { instance: harness.west.clone(), source: harness.east.clone(), lag_max };
    let observed = observe(&harness.providers, &run.job(Action::Resource(ResourceStep::Postgresql(step)))).await;
    assert!(
        matches!(&observed, ResourceObservation::Blocked { reason } if reason.to_string().contains("(feed)")),
        "{observed:?}"
    );
}
