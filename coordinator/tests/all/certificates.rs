//! What a new leader reports about certificates, after an earlier leader has notified people.

use std::collections::BTreeSet;

use mesh_coordinator::driver::certificate::{CertificateMonitor, OverdueCertificates};
use mesh_core::model::time::Timestamp;
use mesh_core::state::{ClusterState, Command, Reply};

use crate::fixture::{apply_shop, enable_shop};

const AGENT: &str = "agent use1-a";
const NOW: Timestamp = Timestamp::from_millis(1_000);
const NEXT_WEEK: Timestamp = Timestamp::from_millis(7 * 86_400_000);
const NEXT_YEAR: Timestamp = Timestamp::from_millis(365 * 86_400_000);
const ALL_CLEAR: Command = Command::RecordCertificateExpiry { until: None, components: Vec::new() };

/// People were notified of these programs; without any, of the CA.
fn notified(programs: &[&str]) -> ClusterState {
    let components = programs.iter().map(ToString::to_string).collect();
    let mut cluster = ClusterState::default();
    for command in
        [apply_shop(), enable_shop(), Command::RecordCertificateExpiry { until: Some(NEXT_WEEK), components }]
    {
        let reply = cluster.apply(NOW, &command).reply;
        assert!(!matches!(reply, Reply::Refused(_)), "{reply:?}");
    }
    cluster
}

/// One check in which no program reports an overdue certificate.
fn check(
    monitor: &mut CertificateMonitor,
    cluster: &ClusterState,
    authority: Timestamp,
    silent: &[&str],
) -> Option<Command> {
    let silent: BTreeSet<String> = silent.iter().map(ToString::to_string).collect();
    monitor.next(cluster, authority, &OverdueCertificates::new(), &silent, NOW)
}

#[test]
fn a_new_leader_resolves_the_alert_only_after_every_program_has_reported() {
    let (cluster, mut monitor) = (notified(&[AGENT]), CertificateMonitor::default());
    assert_eq!(check(&mut monitor, &cluster, NEXT_YEAR, &[AGENT, "coordinator 2"]), None);
    for _ in 0..3 {
        assert_eq!(check(&mut monitor, &cluster, NEXT_YEAR, &[AGENT]), None, "the agent may be locked out");
    }
    assert_eq!(check(&mut monitor, &cluster, NEXT_YEAR, &[]), None, "it may not have reported its certificate yet");
    let command = check(&mut monitor, &cluster, NEXT_YEAR, &["coordinator 2"]);
    assert_eq!(command, Some(ALL_CLEAR), "a program that was seen in this term is not waited for again");
}

#[test]
fn a_silent_program_hides_neither_the_end_of_the_authority_nor_its_renewal() {
    let second_check = |cluster: &ClusterState, authority| {
        let mut monitor = CertificateMonitor::default();
        check(&mut monitor, cluster, authority, &[AGENT]);
        check(&mut monitor, cluster, authority, &[AGENT])
    };
    let ends = Command::RecordCertificateExpiry { until: Some(NEXT_WEEK), components: Vec::new() };
    assert_eq!(second_check(&notified(&[AGENT]), NEXT_WEEK), Some(ends));
    assert_eq!(second_check(&notified(&[]), NEXT_YEAR), Some(ALL_CLEAR));
}
