//! Checks the agents: two in each region of a service, and one in another region that observes both.

use std::collections::{BTreeMap, BTreeSet};

use mesh_core::diagnostics::Diagnostic;
use mesh_core::manifest::Manifest;
use mesh_core::model::ids::RegionId;
use mesh_core::model::time::Timestamp;
use mesh_proto::v1;

/// With only one agent, nothing can be done in its region while it restarts.
const AGENTS_PER_REGION: usize = 2;

pub fn check<'a>(status: &v1::GetStatusResponse, manifests: impl Iterator<Item = &'a Manifest>) -> Vec<Diagnostic> {
    let mut service_regions: BTreeSet<String> = BTreeSet::new();
    for manifest in manifests {
        service_regions.extend(manifest.regions.keys().map(ToString::to_string));
    }
    let mut diagnostics: Vec<Diagnostic> =
        status.agents.iter().filter(|agent| !agent.connected).map(disconnected).collect();
    diagnostics.extend(status.agents.iter().filter_map(check_forwarding));
    diagnostics.extend(status.agents.iter().filter_map(check_certificate));
    let connected = by_region(status);
    for region in service_regions.iter().map(String::as_str).chain(connected.keys().copied()).collect::<BTreeSet<_>>() {
        let count = connected.get(region).map_or(0, |agents| agents.len());
        diagnostics.push(check_region(region, count, service_regions.contains(region)));
    }
    if !service_regions.is_empty() && connected.keys().all(|region| service_regions.contains(*region)) {
        diagnostics.push(Diagnostic::warning(
            "witness",
            "no agent is connected outside the services' own regions: without one, a region outage cannot be \
             distinguished from a network partition",
            "start an agent in a third region",
        ));
    }
    diagnostics.extend(check_versions(status));
    diagnostics
}

/// The regions of a manifest that have no connected agent.
pub fn regions_without_agent(status: &v1::GetStatusResponse, manifest: &Manifest) -> Vec<RegionId> {
    let connected = by_region(status);
    manifest.regions.keys().filter(|region| !connected.contains_key(region.as_str())).cloned().collect()
}

fn by_region(status: &v1::GetStatusResponse) -> BTreeMap<&str, Vec<&v1::AgentStatus>> {
    let mut regions: BTreeMap<&str, Vec<&v1::AgentStatus>> = BTreeMap::new();
    for agent in status.agents.iter().filter(|agent| agent.connected) {
        regions.entry(agent.region.as_str()).or_default().push(agent);
    }
    regions
}

fn disconnected(agent: &v1::AgentStatus) -> Diagnostic {
    let since = agent.last_seen_ms_ago.map_or_else(
        || "not yet seen by the leader".to_owned(),
        |ms| format!("last seen {} ago", mesh_view::text::duration(std::time::Duration::from_millis(ms))),
    );
    Diagnostic::warning(
        format!("{} agent {}", agent.region, agent.agent),
        format!("is not connected; {since}"),
        "start it (systemctl start mesh-agent) and check its log",
    )
}

fn check_forwarding(agent: &v1::AgentStatus) -> Option<Diagnostic> {
    let via = agent.via.as_ref().filter(|_| agent.connected)?;
    Some(Diagnostic::warning(
        format!("{} agent {}", agent.region, agent.agent),
        format!("cannot reach the leader directly, and is connected via coordinator {via}"),
        format!(
            "repair the network from {} to the leader's region: with one more failure, its leases end",
            agent.region
        ),
    ))
}

fn check_certificate(agent: &v1::AgentStatus) -> Option<Diagnostic> {
    let until = Timestamp::from_millis(agent.overdue_certificate_until?);
    Some(Diagnostic::warning(
        format!("{} agent {}", agent.region, agent.agent),
        format!("its certificate expires at {} and was not renewed", mesh_view::text::time(until)),
        "check its log. A coordinator with [tls] issuing_certificate must be up; or issue a new certificate: \
         meshctl admin pki issue --role agent",
    ))
}

fn check_region(region: &str, connected: usize, hosts_service: bool) -> Diagnostic {
    let subject = format!("{region} agents");
    let text = match connected {
        0 => "none is connected".to_owned(),
        1 => "one is connected".to_owned(),
        n => format!("{n} are connected"),
    };
    match connected {
        0 => Diagnostic::problem(
            subject,
            text,
            format!("start two agents in {region}: without them the mesh can do nothing there"),
        ),
        n if n < AGENTS_PER_REGION && hosts_service => {
            Diagnostic::warning(subject, text, format!("run two in {region}, so that one can restart"))
        }
        _ => Diagnostic::ok(subject, text),
    }
}

fn check_versions(status: &v1::GetStatusResponse) -> Option<Diagnostic> {
    let versions: BTreeSet<&str> = status
        .agents
        .iter()
        .filter(|agent| agent.connected)
        .map(|agent| agent.version.as_str())
        .chain(Some(env!("CARGO_PKG_VERSION")))
        .collect();
    (versions.len() > 1).then(|| {
        let text = format!("several versions run: {} (this meshctl is {})", join(&versions), env!("CARGO_PKG_VERSION"));
        Diagnostic::warning("versions", text, "upgrade all to the newest version, agents last")
    })
}

fn join(texts: &BTreeSet<&str>) -> String {
    texts.iter().copied().collect::<Vec<_>>().join(", ")
}

#[cfg(test)]
mod tests {
    use mesh_core::diagnostics::DiagnosticLevel;

    use super::*;

    fn status(agents: &[(&str, &str, bool)]) -> v1::GetStatusResponse {
        let agent = |(name, region, connected): &(&str, &str, bool)| v1::AgentStatus {
            agent: (*name).to_owned(),
            region: (*region).to_owned(),
            connected: *connected,
            version: env!("CARGO_PKG_VERSION").to_owned(),
            last_seen_ms_ago: Some(100),
            open_intents: 0,
            via: None,
            overdue_certificate_until: None,
        };
        v1::GetStatusResponse { agents: agents.iter().map(agent).collect(), ..v1::GetStatusResponse::default() }
    }

    #[test]
    fn an_agent_that_has_not_renewed_its_certificate_is_named() {
        let mut status = status(&[("a", "r", true), ("b", "r", true)]);
        status.agents[1].overdue_certificate_until = Some(1);
        let diagnostics = check(&status, std::iter::empty());
        let overdue = diagnostics.iter().filter(|diagnostic| diagnostic.text.contains("was not renewed"));
        assert_eq!(overdue.map(|diagnostic| diagnostic.subject.as_str()).collect::<Vec<_>>(), ["r agent b"]);
    }

    #[test]
    fn one_disconnected_agent_of_two_is_a_warning_and_both_are_a_problem() {
        let diagnostics = check(&status(&[("a", "r", true), ("b", "r", false)]), std::iter::empty());
        assert_eq!(diagnostics.iter().map(|diagnostic| diagnostic.level).max(), Some(DiagnosticLevel::Warning));
        assert_eq!(check_region("r", 0, true).level, DiagnosticLevel::Problem);
        assert_eq!(check_region("r", 1, true).level, DiagnosticLevel::Warning);
        assert_eq!(check_region("r", 1, false).level, DiagnosticLevel::Ok, "a witness may be one");
        assert_eq!(check_region("r", 2, true).level, DiagnosticLevel::Ok);
    }

    #[test]
    fn a_forwarded_agent_is_a_warning() {
        let mut response = status(&[("a", "r", true)]);
        assert!(check_forwarding(&response.agents[0]).is_none());
        response.agents[0].via = Some("c2 of us-west-2".to_owned());
        let diagnostics = check(&response, std::iter::empty());
        let diagnostic =
            diagnostics.iter().find(|diagnostic| diagnostic.text.contains("c2 of us-west-2")).expect("reported");
        assert_eq!(diagnostic.level, DiagnosticLevel::Warning);
    }

    #[test]
    fn agent_version_skew_is_reported() {
        let mut response = status(&[("a", "r", true), ("b", "r", true)]);
        response.agents[0].version = "0.0.1".to_owned();
        assert!(check_versions(&response).is_some_and(|diagnostic| diagnostic.text.contains("0.0.1")));
        assert!(check_versions(&status(&[("a", "r", true)])).is_none());
    }
}
