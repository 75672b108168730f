//! Steps with the real `curl` and `psql`, started as the agent starts them.

#![allow(clippy::expect_used, clippy::panic, reason = "what fails here fails a test")]

use std::collections::BTreeMap;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use mesh_core::manifest::steps::OnFailure;
use mesh_core::model::command_line;
use mesh_core::model::ids::{RegionId, RunId, ServiceId, StepId};
use mesh_core::plan::job::{CallResult, Job, ResourceObservation};
use mesh_core::plan::{Action, Direction, Program, RetryPolicy};
use mesh_kinds::Providers;
use mesh_provider_api::Provider;
use mesh_provider_api::config::{ProvidersConfig, Supervisor};
use mesh_support::postgres::{APP, PASSWORD, Pair, Relay};
use tokio::io::{AsyncBufReadExt, BufReader};
use tokio::net::TcpListener;

const REGION: &str = "us-west-2";

#[tokio::test]
async fn a_name_that_matches_a_wildcard_cannot_be_a_file_of_the_host() {
    let host = tempfile::tempdir().expect("a directory");
    let agent = agent("[programs.ls]\nallow = ['-d *', '-d /etc']", host.path()).await;
    let result = agent.call(&job("ls -d /etc", "", None), "{}").await;
    assert!(matches!(result, CallResult::Accepted { .. }), "{result:?}");
    let result = agent.call(&job("ls -d etc", "", None), "{}").await;
    assert!(matches!(&result, CallResult::Rejected { reason } if reason.contains("No such file")), "{result:?}");
    assert!(host.path().join("empty").metadata().expect("it was created").permissions().readonly());
}

#[tokio::test]
async fn a_request_of_curl_whose_reply_is_lost_blocks_the_run_without_a_secret_in_its_reason() {
    if !Path::new("/usr/bin/curl").exists() {
        return eprintln!("SKIPPED: a step with curl needs it");
    }
    let (host, server) = (tempfile::tempdir().expect("a directory"), TcpListener::bind("127.0.0.1:0").await);
    let (header, server) = (host.path().join("header"), server.expect("a port"));
    std::fs::write(&header, "Authorization: Bearer hunter2\n").expect("writable");
    let arguments =
        format!("-fsS -X POST -H @{} http://{}", header.display(), server.local_addr().expect("an address"));
    let table = format!("[programs.curl]\nallow = ['{arguments}/*']\nenvironment = {{ no_proxy = '*' }}");
    let agent = agent(&table, host.path()).await;
    let received = tokio::spawn(async move {
        let mut lines = BufReader::new(server.accept().await.expect("a connection").0).lines();
        while !lines.next_line().await.expect("a request").expect("it has the header").ends_with("hunter2") {}
    });
    let result = agent.call(&job(&format!("curl {arguments}/purge"), "", None), "{}").await;
    let CallResult::Rejected { reason } = result else { panic!("a person decides: {result:?}") };
    assert!(reason.contains("may have taken effect") && !reason.contains("hunter2"), "{reason}");
    received.await.expect("the request arrived");
}

/// With the options and variables that docs/guides/steps.md recommends.
#[tokio::test(flavor = "multi_thread")]
async fn a_statement_of_psql_whose_reply_is_lost_is_found_by_its_check_and_no_row_is_logged() {
    let Some(pair) = Pair::start().await else { return };
    let (host, direct) = (tempfile::tempdir().expect("a directory"), pair.primary.address());
    let (passwords, relay) = (host.path().join("pgpass"), Relay::start(direct).await);
    std::fs::write(&passwords, format!("*:*:*:{APP}:{PASSWORD}\n")).expect("writable");
    std::fs::set_permissions(&passwords, PermissionsExt::from_mode(0o600)).expect("it is ours");
    let psql_args = |address: &str| format!("-XwqtA -v VERBOSITY=terse postgresql://{APP}@{address}/postgres -c");
    let any_host = psql_args("127.*.*.*:*");
    let table = format!(
        "[programs.psql]\nallow = [\"{any_host} 'INSERT INTO ledger VALUES (*)'\", \"{any_host} 'TABLE ledger'\"]\n\
         environment = {{ PGPASSFILE = {passwords:?}, PGOPTIONS = '-c client_connection_check_interval=1000' }}"
    );
    let agent = agent(&table, host.path()).await;
    let run = format!("psql {} 'INSERT INTO ledger VALUES (4711)'", psql_args(&relay.address.to_string()));
    let step = job(&run, &format!("psql {} 'TABLE ledger'", psql_args(&direct.to_string())), Some("4711"));
    let before = agent.observe(&step, None).await;
    assert!(matches!(before, ResourceObservation::Ready { .. }), "{before:?}");

    relay.lose_reply_to("INSERT");
    let CallResult::Rejected { reason } = agent.call(&step, "{}").await else { panic!("a person decides") };
    assert!(reason.contains("exit code 2") && reason.contains("may have taken effect"), "{reason}");
    let applied = async {
        while !matches!(agent.observe(&step, None).await, ResourceObservation::Satisfied { .. }) {
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    };
    tokio::time::timeout(step.time_left, applied).await.expect("the check finds the row");
    let CallResult::Rejected { reason } = agent.call(&step, "{}").await else { panic!("the key exists") };
    assert!(reason.contains("duplicate key") && !reason.contains("4711"), "no row is quoted: {reason}");
}

/// The providers of an agent whose configuration has these `[programs.NAME]` tables.
async fn agent(programs: &str, data_dir: &Path) -> Arc<Providers> {
    let config: ProvidersConfig = toml::from_str(&format!("region = {REGION:?}\n{programs}")).expect("a configuration");
    let supervisor =
        Supervisor { executable: env!("CARGO_BIN_EXE_mesh-agent").into(), working_directory: data_dir.join("empty") };
    Providers::new(ProvidersConfig { supervisor: Some(supervisor), ..config }).await.expect("it is valid")
}

fn job(run: &str, check: &str, expect: Option<&str>) -> Job {
    let program = Program {
        name: "own".to_owned(),
        run: command_line::split(run).expect("words"),
        check: command_line::split(check).expect("words"),
        expect: expect.map(str::to_owned),
        repeatable: false,
        saves_output: false,
        is_undo: false,
        inputs: BTreeMap::new(),
        on_failure: OnFailure::Block,
        repeat: None,
    };
    Job {
        service: ServiceId::new("shop").expect("a name"),
        run: RunId::new("shop-g7").expect("a name"),
        step: StepId::new("own").expect("a name"),
        direction: Direction::Forward,
        token: "7.1".parse().expect("a token"),
        key: "shop-g7/own".to_owned(),
        region: RegionId::new(REGION).expect("a region"),
        action: Action::RunProgram { program },
        time_left: Duration::from_secs(120),
        retry: RetryPolicy { attempts_max: 4, backoff_min: Duration::ZERO, backoff_max: Duration::ZERO },
        maybe_sent_since: None,
        mesh_time: None,
        retried_by_person: false,
        evidence: BTreeMap::new(),
    }
}
