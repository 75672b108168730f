use std::time::Duration;

use mesh_core::execute::{CallResult, Observation};
use mesh_providers::Provider;
use mesh_support::postgres::{APP, PASSWORD, Pair, Relay, Server};

use super::{AGENT, Host, agent, job, split};

async fn until(server: &Server, statement: &str, value: &str) {
    for _ in 0..1200 {
        if server.value(statement).await.expect("it answers") == value {
            return;
        }
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    panic!("{statement} never returned {value}");
}

#[tokio::test(flavor = "multi_thread")]
async fn output_and_exit_codes_are_those_of_psql() {
    let Some(pair) = Pair::start().await else { return };
    let (address, host) = (pair.primary.address(), Host::new(&[("PGPASSWORD", PASSWORD), ("PGDATABASE", "postgres")]));
    let at = format!("-h {} -p {} -U {APP}", address.ip(), address.port());
    for (arguments, code, stdout) in [
        (format!("{at} -tAc 'SELECT pg_is_in_recovery(), NULL, 1.50'"), 0, "f||1.50\n"),
        (format!("postgresql://{APP}@{address}/template1 -At -c 'SELECT current_database()'"), 0, "template1\n"),
        (format!("{at} -A -F , -c 'SELECT n, -n AS m FROM generate_series(1, 2) n'"), 0, "n,m\n1,-1\n2,-2\n(2 rows)\n"),
        (format!("{at} -qA -c 'SET work_mem = 1024' -c 'SHOW work_mem'"), 0, "work_mem\n1MB\n(1 row)\n"),
        (format!("{at} -tAc 'SELECT 1 WHERE false'"), 0, ""),
        (format!("{at} -q1 -v ON_ERROR_STOP=1 -c 'INSERT INTO ledger VALUES (1)' -c 'SELECT 1/0'"), 1, ""),
        (format!("{at} -tAc 'SELECT count(*) FROM ledger'"), 0, "0\n"),
        (format!("{at} -c 'SELECT 1' none"), 2, ""),
        (format!("{at} -U nobody -c 'SELECT 1'"), 2, ""),
    ] {
        let ended = host.both(&format!("psql {arguments}")).await;
        assert_eq!((ended.code, ended.stdout.as_str()), (code, stdout), "{arguments}: {ended:?}");
    }
    host.write("ca.pem", &rcgen::generate_simple_self_signed([]).expect("a certificate").cert.pem());
    let without_tls = host.both(&format!("psql {at} 'sslmode=verify-full sslrootcert=ca.pem' -c 'SELECT 1'")).await;
    assert_eq!(without_tls.code, 2, "{without_tls:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_statement_is_sent_once_and_ends_with_its_client() {
    let Some(pair) = Pair::start().await else { return };
    let (server, host) = (&pair.primary, Host::new(&[]));
    host.write("password", &format!("{PASSWORD}\n"));
    let (agent, relay) = (agent("[programs.psql]", host.directory.path()).await, Relay::start(server.address()).await);
    let psql = |address| format!("psql 'postgresql://{APP}@{address}/postgres?password_file=password' -tAc");
    let (relayed, direct) = (psql(relay.address), psql(server.address()));
    let (run, check) = (format!("{relayed} 'INSERT INTO ledger VALUES (4711)'"), format!("{direct} 'TABLE ledger'"));
    let step = job(&run, &check, Some("4711"));
    assert!(matches!(agent.observe(&step, None).await, Observation::Ready { .. }));

    relay.lose_reply_to("INSERT");
    let CallResult::Rejected { reason } = agent.call(&step, "{}").await else { panic!("a person decides") };
    assert!(reason.contains("exit code 2") && reason.contains("may have been carried out"), "{reason}");
    until(server, "SELECT count(*) FROM ledger", "1").await;
    assert!(matches!(agent.observe(&step, None).await, Observation::Satisfied { .. }));
    let CallResult::Rejected { reason } = agent.call(&step, "{}").await else { panic!("the key exists") };
    assert!(reason.contains("duplicate key") && !reason.contains("4711"), "no row is quoted: {reason}");

    let sleeping =
        "SELECT count(*) FROM pg_stat_activity WHERE application_name = 'mesh-step' AND wait_event = 'PgSleep'";
    let mut client =
        host.command(AGENT).args(split(&format!("{direct} 'SELECT pg_sleep(600)'"))).spawn().expect("it starts");
    until(server, sleeping, "1").await;
    client.kill().await.expect("it is killed");
    until(server, sleeping, "0").await;
}
