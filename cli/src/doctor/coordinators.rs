//! Checks the coordinators: each one alone, then as a group.

use std::time::Duration;

use mesh_core::diagnostics::Diagnostic;
use mesh_core::model::time::Timestamp;
use mesh_proto::v1;
use mesh_view::text;

use crate::exit::Exit;
use crate::failure::Failure;

/// A larger clock difference puts wrong times into the audit. The wait for in-flight AWS requests allows five minutes.
const SKEW_WARNING: Duration = Duration::from_secs(2);
const SKEW_MAX: Duration = Duration::from_secs(60);
/// A member that has not responded to the leader for this long counts as down.
const UNRESPONSIVE_AFTER: Duration = Duration::from_secs(10);
/// A lag of this many entries is more than can be in transit from the leader.
const LAG_ENTRIES_MAX: u64 = 1000;

/// One coordinator's own status, and the local times of the request and the response.
pub struct CoordinatorStatus {
    pub address: String,
    pub response: Result<v1::GetStatusResponse, Failure>,
    pub sent_at: Timestamp,
    pub received_at: Timestamp,
}

pub fn check_each(coordinators: &[CoordinatorStatus]) -> Vec<Diagnostic> {
    coordinators.iter().flat_map(check_coordinator).collect()
}

fn check_coordinator(coordinator: &CoordinatorStatus) -> Vec<Diagnostic> {
    let subject = format!("coordinator {}", coordinator.address);
    match &coordinator.response {
        Err(failure) => {
            let text = failure.details.first().unwrap_or(&failure.message);
            let text = text.trim_start_matches(coordinator.address.as_str()).trim_start_matches(": ").to_owned();
            let remediation =
                "start it (systemctl start mesh-coordinator) and check its log, or allow connections to its port";
            let remediation = failure
                .hint
                .clone()
                .filter(|_| failure.exit == Exit::NotAllowed)
                .unwrap_or_else(|| remediation.to_owned());
            vec![Diagnostic::problem(subject, text, remediation)]
        }
        Ok(status) => {
            let node = format!("node {} answers, applied Raft index {}", status.answered_by, status.applied_index);
            let checks = [
                check_clock(&subject, coordinator, status),
                check_certificate(&subject, status),
                check_ca_expiry(&subject, coordinator.received_at, status),
                check_version(&subject, status),
            ];
            Some(Diagnostic::ok(&subject, node)).into_iter().chain(checks.into_iter().flatten()).collect()
        }
    }
}

/// Its clock against ours. A coordinator's clock is never behind the time of the last commit.
fn check_clock(subject: &str, coordinator: &CoordinatorStatus, status: &v1::GetStatusResponse) -> Option<Diagnostic> {
    let now = Timestamp::from_millis(status.now);
    let skew = now.since(coordinator.received_at).max(coordinator.sent_at.since(now));
    let remediation = "synchronise all clocks, also that of your machine: timedatectl set-ntp true";
    let text = format!("its clock and yours are {} apart", text::duration(skew));
    if skew > SKEW_MAX {
        Some(Diagnostic::problem(subject, text, remediation))
    } else if skew > SKEW_WARNING {
        Some(Diagnostic::warning(subject, text, remediation))
    } else {
        None
    }
}

fn check_certificate(subject: &str, status: &v1::GetStatusResponse) -> Option<Diagnostic> {
    let until = Timestamp::from_millis(status.certificate_until);
    status.certificate_overdue.then(|| {
        let text = format!("its certificate expires at {} and was not renewed", text::time(until));
        let remediation = "check its log. A coordinator with [tls] issuing_certificate must be up; or issue a new certificate: \
         meshctl admin pki issue --role coordinator";
        Diagnostic::warning(subject, text, remediation)
    })
}

/// The issuing CA is valid for a year. This leaves time to retrieve the offline root key.
const CA_EXPIRY_WARNING: Duration = Duration::from_secs(60 * 24 * 60 * 60);
/// Once the CA has expired, all certificates expire within a day, and no coordinator can be reached.
const CA_EXPIRY_CRITICAL: Duration = Duration::from_secs(7 * 24 * 60 * 60);

/// Checks whether the issuing CA expires soon.
pub fn check_ca_expiry(subject: &str, now: Timestamp, status: &v1::GetStatusResponse) -> Option<Diagnostic> {
    let until = Timestamp::from_millis(status.ca_until);
    let remaining = until.since(now);
    // An older coordinator does not report this.
    if status.ca_until == 0 || remaining >= CA_EXPIRY_WARNING {
        return None;
    }
    let text =
        format!("the issuing CA expires at {}: a day later all connections within the mesh fail", text::time(until));
    let remediation = "where ca.key is kept: meshctl admin pki renew --dir DIR; then copy issuing.pem and issuing.key to \
                every coordinator ([tls] issuing_certificate and issuing_key). Nothing has to be restarted";
    Some(if remaining < CA_EXPIRY_CRITICAL {
        Diagnostic::problem(subject, text, remediation)
    } else {
        Diagnostic::warning(subject, text, remediation)
    })
}

fn check_version(subject: &str, status: &v1::GetStatusResponse) -> Option<Diagnostic> {
    let cli_version = env!("CARGO_PKG_VERSION");
    (!status.version.is_empty() && status.version != cli_version).then(|| {
        let text = format!("runs version {}, and this meshctl is {cli_version}", status.version);
        Diagnostic::warning(
            subject,
            text,
            "upgrade all to the newest version: coordinators one after the other, then agents",
        )
    })
}

/// Checks that the coordinators agree. `quorum` is the result of a quorum read from the leader.
pub fn quorum(coordinators: &[CoordinatorStatus], quorum: &Result<v1::GetStatusResponse, Failure>) -> Vec<Diagnostic> {
    let subject = "quorum";
    let status = match quorum {
        Ok(status) => status,
        Err(failure) => {
            let up = coordinators.iter().filter(|coordinator| coordinator.response.is_ok()).count();
            let text = format!("{}; {up} of {} coordinators answer", failure.message, coordinators.len());
            let remediation = match failure.exit {
                Exit::NotAllowed => failure.hint.clone().unwrap_or_default(),
                _ if up * 2 > coordinators.len() => {
                    "wait for the leader election, then retry; if no leader is elected, check the coordinators' \
                     logs"
                        .to_owned()
                }
                Exit::Ok
                | Exit::Failed
                | Exit::Usage
                | Exit::Refused
                | Exit::Unreachable
                | Exit::Blocked
                | Exit::Interrupted => {
                    "start coordinators until a majority runs; until then nothing changes and traffic stays as it is"
                        .to_owned()
                }
            };
            return vec![Diagnostic::problem(subject, text, remediation)];
        }
    };
    let membership = status.membership.clone().unwrap_or_default();
    let mut diagnostics = vec![Diagnostic::ok(
        subject,
        format!("node {} leads term {}, {} voters", membership.leader, membership.term, voters(&membership)),
    )];
    diagnostics.extend(check_size(&membership));
    diagnostics.extend(check_region_spread(&membership));
    diagnostics.extend(
        membership
            .members
            .iter()
            .filter(|member| member.id != membership.leader)
            .filter_map(|member| check_follower(member, leader_index(&membership, status.applied_index))),
    );
    diagnostics
}

fn voters(membership: &v1::Membership) -> usize {
    membership.members.iter().filter(|member| member.voter).count()
}

fn leader_index(membership: &v1::Membership, applied: u64) -> u64 {
    let matched = membership.members.iter().filter_map(|member| member.matched_index).max();
    matched.unwrap_or(applied).max(applied)
}

fn check_size(membership: &v1::Membership) -> Option<Diagnostic> {
    match voters(membership) {
        3 | 5 | 7 => None,
        n => Some(Diagnostic::warning(
            "quorum",
            format!(
                "{n} voters: {}",
                if n < 3 { "the loss of one stops the mesh" } else { "an even number adds no safety" }
            ),
            "use 3 or 5: meshctl admin cluster add",
        )),
    }
}

fn check_region_spread(membership: &v1::Membership) -> Option<Diagnostic> {
    let majority = voters(membership) / 2 + 1;
    let voters_in =
        |region: &str| membership.members.iter().filter(|member| member.voter && member.region == region).count();
    let dominant =
        membership.members.iter().find(|member| voters(membership) > 1 && voters_in(&member.region) >= majority)?;
    let text = format!(
        "{} of {} voters are in {}: its loss stops the mesh",
        voters_in(&dominant.region),
        voters(membership),
        dominant.region
    );
    Some(Diagnostic::warning("quorum", text, "move coordinators: no region may hold a majority"))
}

fn check_divergence(subject: &str, member: &v1::Member) -> Option<Diagnostic> {
    let (text, remediation) = match (member.state_diverged, member.state_unclear) {
        (false, _) => return None,
        (true, false) => (
            "has a different state than the majority",
            "restart it: it then takes the state of the majority. Keep its log, and report this",
        ),
        (true, true) => (
            "has a different state than the leader, and no majority has the same state",
            "start the coordinators that are down: a restart of this one does not help until a majority agrees. If all \
             of them run, keep their disks, restore a backup, and report this",
        ),
    };
    Some(Diagnostic::problem(subject, text, remediation))
}

fn check_follower(member: &v1::Member, newest: u64) -> Option<Diagnostic> {
    let subject = format!("node {} ({}, {})", member.id, member.address, member.region);
    if let Some(diagnostic) = check_divergence(&subject, member) {
        return Some(diagnostic);
    }
    let since_contact =
        member.last_seen_ms_ago.map(Duration::from_millis).filter(|since_contact| *since_contact > UNRESPONSIVE_AFTER);
    if let Some(since_contact) = since_contact {
        let text = format!("has not answered the leader for {}", text::duration(since_contact));
        return Some(Diagnostic::problem(subject, text, "start it, or check the network between them"));
    }
    let lag =
        member.matched_index.map(|matched| newest.saturating_sub(matched)).filter(|lag| *lag > LAG_ENTRIES_MAX)?;
    let text = format!("is {lag} entries behind the leader");
    Some(Diagnostic::warning(subject, text, "wait until it has caught up; if it does not, check its disk and its log"))
}

#[cfg(test)]
mod tests {
    use mesh_core::diagnostics::DiagnosticLevel;

    use super::*;

    fn status(now: u64) -> v1::GetStatusResponse {
        let member = |id: u64, region: &str| v1::Member {
            id,
            address: format!("10.0.0.{id}:7001"),
            region: region.to_owned(),
            voter: true,
            matched_index: Some(5000),
            last_seen_ms_ago: Some(100),
            state_diverged: false,
            state_unclear: false,
            certificates: Vec::new(),
            overdue_certificate_until: None,
        };
        v1::GetStatusResponse {
            now,
            applied_index: 5000,
            membership: Some(v1::Membership {
                leader: 1,
                term: 4,
                members: vec![member(1, "us-east-1"), member(2, "us-west-2"), member(3, "eu-central-1")],
            }),
            ..v1::GetStatusResponse::default()
        }
    }

    fn coordinator(response: Result<v1::GetStatusResponse, Failure>) -> CoordinatorStatus {
        let at = Timestamp::from_millis(1_000_000);
        CoordinatorStatus {
            address: "10.0.0.1:7001".to_owned(),
            response,
            sent_at: at,
            received_at: at.plus(Duration::from_millis(20)),
        }
    }

    fn worst(diagnostics: &[Diagnostic]) -> DiagnosticLevel {
        diagnostics.iter().map(|diagnostic| diagnostic.level).max().expect("findings")
    }

    #[test]
    fn three_coordinators_in_sync_pass() {
        let response = Ok(status(1_000_010));
        assert_eq!(worst(&quorum(&[coordinator(Ok(status(1_000_010)))], &response)), DiagnosticLevel::Ok);
        assert_eq!(worst(&check_each(&[coordinator(response)])), DiagnosticLevel::Ok);
    }

    #[test]
    fn clock_skew_is_reported_in_both_directions() {
        for (now, expected) in [
            (1_000_015, DiagnosticLevel::Ok),
            (1_010_000, DiagnosticLevel::Warning),
            (990_000, DiagnosticLevel::Warning),
            (1_100_000, DiagnosticLevel::Problem),
            (900_000, DiagnosticLevel::Problem),
        ] {
            assert_eq!(worst(&check_each(&[coordinator(Ok(status(now)))])), expected, "{now}");
        }
    }

    #[test]
    fn version_skew_and_an_unrenewed_certificate_are_reported() {
        let level_after = |edit: &dyn Fn(&mut v1::GetStatusResponse)| {
            let mut response = status(1_000_010);
            edit(&mut response);
            worst(&check_each(&[coordinator(Ok(response))]))
        };
        assert_eq!(
            level_after(&|status: &mut v1::GetStatusResponse| status.version = env!("CARGO_PKG_VERSION").to_owned()),
            DiagnosticLevel::Ok
        );
        assert_eq!(
            level_after(&|status: &mut v1::GetStatusResponse| status.version = "0.0.1".to_owned()),
            DiagnosticLevel::Warning
        );
        assert_eq!(
            level_after(&|status: &mut v1::GetStatusResponse| status.certificate_until = 1_000_010 + 3_600_000),
            DiagnosticLevel::Ok,
            "a short certificate that is renewed on time"
        );
        assert_eq!(
            level_after(&|status: &mut v1::GetStatusResponse| status.certificate_overdue = true),
            DiagnosticLevel::Warning
        );
        let days = |days: u64| 1_000_010 + days * 24 * 3_600_000;
        assert_eq!(level_after(&|status: &mut v1::GetStatusResponse| status.ca_until = days(90)), DiagnosticLevel::Ok);
        assert_eq!(
            level_after(&|status: &mut v1::GetStatusResponse| status.ca_until = days(30)),
            DiagnosticLevel::Warning
        );
        assert_eq!(
            level_after(&|status: &mut v1::GetStatusResponse| status.ca_until = days(1)),
            DiagnosticLevel::Problem
        );
    }

    #[test]
    fn quorum_loss_is_reported_with_the_reachable_count_and_a_remediation() {
        let unreachable = || Err(Failure::new(Exit::Unreachable, "the mesh could not answer"));
        let minority = quorum(
            &[coordinator(Ok(status(1))), coordinator(unreachable()), coordinator(unreachable())],
            &unreachable(),
        );
        assert!(minority[0].text.contains("1 of 3"), "{}", minority[0].text);
        assert!(minority[0].remediation.contains("majority"), "{}", minority[0].remediation);
        let majority = quorum(
            &[coordinator(Ok(status(1))), coordinator(Ok(status(1))), coordinator(unreachable())],
            &unreachable(),
        );
        assert!(majority[0].remediation.contains("election"), "{}", majority[0].remediation);
    }

    #[test]
    fn a_restart_is_advised_only_if_a_majority_agrees_on_the_state() {
        let remediation = |unclear: bool| {
            let mut status = status(1);
            let member = &mut status.membership.as_mut().expect("members").members[2];
            (member.state_diverged, member.state_unclear) = (true, unclear);
            let diagnostics = quorum(&[], &Ok(status));
            diagnostics
                .into_iter()
                .find(|diagnostic| diagnostic.level == DiagnosticLevel::Problem)
                .expect("it is a problem")
                .remediation
        };
        assert!(remediation(false).starts_with("restart it"), "{}", remediation(false));
        assert!(remediation(true).starts_with("start the coordinators that are down"), "{}", remediation(true));
    }

    #[test]
    fn unresponsive_or_lagging_members_and_a_majority_in_one_region_are_reported() {
        let mut degraded = status(1);
        let members = &mut degraded.membership.as_mut().expect("members").members;
        members[1].last_seen_ms_ago = Some(60_000);
        members[2].matched_index = Some(1);
        members[2].region = "us-east-1".to_owned();
        let diagnostics = quorum(&[], &Ok(degraded));
        let texts: Vec<&str> = diagnostics.iter().map(|diagnostic| diagnostic.text.as_str()).collect();
        assert!(texts.iter().any(|text| text.contains("not answered the leader")), "{texts:?}");
        assert!(texts.iter().any(|text| text.contains("4999 entries behind")), "{texts:?}");
        assert!(texts.iter().any(|text| text.contains("2 of 3 voters are in us-east-1")), "{texts:?}");
    }
}
