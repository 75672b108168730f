//! The rules for `patroni` and `pgbouncers`.

use crate::support::example;

#[test]
fn unusable_pools_are_refused() {
    for (old, new, message) in [
        ("- region: us-east-1", "- region: eu-west-1", "is not a region of the service"),
        ("[orders]", "['*']", "unsupported name"),
        ("/etc/pgbouncer/", "/etc/../", "is not a plain absolute path"),
        ("drain-timeout: 5s", "drain-timeout: 61s", "out of range"),
        ("tls: { ca-file: orders-pgbouncer-ca.pem }", "", "unverified connection"),
        ("writer: single", "writer: multi", "no single writer"),
        ("us-west-2\n          host: pool.us-west-2", "us-east-1\n          host: pool.us-east-1", "listed twice"),
        ("data-directory: /var/lib/postgresql/15/main", "patroni: { other-members: [pg2] }", "at one member"),
    ] {
        assert_refused("pgbouncer.yaml", old, new, message);
    }
}

#[test]
fn unsafe_patroni_settings_are_refused() {
    for (old, new, message) in [
        ("data-directory: /var/lib/postgresql/15/main", "fence: connection-limit", "Patroni would undo"),
        ("orders-patroni.auth", "../auth", "is not a file name"),
        ("tls: { ca-file: orders-patroni-ca.pem }", "", "unverified connection"),
        ("pg2.us-west-2", "pg2.us-east-1", "the same server"),
    ] {
        assert_refused("patroni.yaml", old, new, message);
    }
}

#[test]
fn the_demote_fence_needs_a_data_directory() {
    assert_refused(
        "postgres.yaml",
        "data-directory: /var/lib/postgresql/15/main",
        "fence: demote",
        "its data directory",
    );
}

#[test]
fn an_error_in_a_resource_is_not_repeated_for_the_check_that_names_it() {
    let name = "postgres-synchronous.yaml";
    let problems =
        mesh_manifest::parse(&example(name).replace("loss: continue", "loss: go"), name).expect_err("refused");
    let paths: Vec<&str> = problems.iter().map(|problem| problem.path.as_str()).collect();
    assert_eq!(paths, ["resources[0].postgresql.synchronous.on-standby-loss"]);
}

fn assert_refused(name: &str, old: &str, new: &str, message: &str) {
    let problems = mesh_manifest::parse(&example(name).replacen(old, new, 1), name).expect_err(message);
    assert!(problems.iter().any(|problem| problem.to_string().contains(message)), "{message}: {problems:?}");
}
