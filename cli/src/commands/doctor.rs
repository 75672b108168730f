//! `doctor`: checks everything in the order in which it would have to be fixed, and continues after failures.

use std::path::{Path, PathBuf};
use std::time::Duration;

use futures::future::join_all;
use mesh_core::diagnostics::Diagnostic;
use mesh_core::state::Service;
use mesh_proto::v1;
use mesh_runtime::client::CallLimits;
use mesh_runtime::clock::unix_now;
use mesh_runtime::tls::Identities;

use super::shift::measure_traffic;
use super::{Context, manifest};
use crate::args::onboarding::DoctorArgs;
use crate::doctor::{DoctorReport, agents, approvers, collect_diagnostics, coordinators, services, user};
use crate::exit::Exit;
use crate::failure::{CommandResult, Failure};
use crate::mesh::Mesh;
use crate::profile::{self, Profile};
use crate::render::status::MeshStatus;

/// The limits for querying one coordinator's status, which it serves from memory.
const PER_COORDINATOR_LIMITS: CallLimits =
    CallLimits { per_try: Duration::from_secs(3), total: Duration::from_secs(3) };

pub async fn doctor(context: &Context, args: &DoctorArgs) -> CommandResult {
    let report = run_checks(context, args).await;
    context.output.emit(&report.json(), || report.render(args.verbose, context.output.style))?;
    Ok(report.exit())
}

async fn run_checks(context: &Context, args: &DoctorArgs) -> DoctorReport {
    let mut report = DoctorReport::default();
    let draft = args.file.as_deref().map(|path| (path, manifest::load(path)));
    let (profile, diagnostics) = check_profile(context);
    report.add("You", diagnostics);
    let mesh = profile.as_ref().and_then(|_| context.mesh().ok());
    let (Some(profile), Some(mesh)) = (profile, mesh) else {
        report.add("Manifest", draft.map(|(path, parsed)| check_manifest_offline(path, parsed)).unwrap_or_default());
        return report;
    };
    let node_status = join_all(profile.coordinators.iter().map(|address| query_coordinator(&profile, address))).await;
    let quorum_status = mesh.status(false).await;
    let mut diagnostics = coordinators::check_each(&node_status);
    diagnostics.extend(coordinators::quorum(&node_status, &quorum_status));
    report.add("Coordinators", diagnostics);
    // Without a quorum, fall back to the newest local state.
    let newest = node_status
        .into_iter()
        .filter_map(|node_status| node_status.response.ok())
        .max_by_key(|status| status.applied_index);
    let has_quorum = quorum_status.is_ok();
    let Some(status) = quorum_status.ok().or(newest) else {
        report.add("Manifest", draft.map(|(path, parsed)| check_manifest_offline(path, parsed)).unwrap_or_default());
        return report;
    };
    check_mesh(&mut report, &mesh, status, has_quorum, args, draft).await;
    report
}

fn check_profile(context: &Context) -> (Option<Profile>, Vec<Diagnostic>) {
    let path = context.profile.clone().or_else(profile::default_path).unwrap_or_else(|| PathBuf::from("(none)"));
    let profile = match profile::load(context.profile.as_deref()) {
        Ok(profile) => profile,
        Err(failure) => return (None, vec![user::without_profile(&path, &failure)]),
    };
    let mut diagnostics = vec![user::check_profile(&path, profile.coordinators.len())];
    match Identities::load(&profile.tls, &profile.mesh) {
        Ok(identities) => {
            diagnostics.extend(user::check_certificate(&identities.identity(), identities.not_after(), unix_now()));
        }
        Err(error) => {
            let failure = Failure::new(Exit::NotAllowed, format!("cannot be used: {error}"));
            diagnostics.push(user::without_certificate(&failure));
        }
    }
    (Some(profile), diagnostics)
}

async fn query_coordinator(profile: &Profile, address: &str) -> coordinators::CoordinatorStatus {
    let single_node = Profile { coordinators: vec![address.to_owned()], ..profile.clone() };
    let sent_at = unix_now();
    let response = match Mesh::open(&single_node) {
        Ok(mesh) => mesh.with_limits(PER_COORDINATOR_LIMITS).status(true).await,
        Err(failure) => Err(failure),
    };
    coordinators::CoordinatorStatus { address: address.to_owned(), response, sent_at, received_at: unix_now() }
}

type Draft<'a> = (&'a Path, Result<(mesh_core::manifest::Manifest, String), Failure>);

async fn check_mesh(
    report: &mut DoctorReport,
    mesh: &Mesh,
    status: v1::GetStatusResponse,
    has_quorum: bool,
    args: &DoctorArgs,
    draft: Option<Draft<'_>>,
) {
    let view = match MeshStatus::from_proto(status.clone()).map_err(Failure::from) {
        Ok(view) => view,
        Err(failure) => {
            let remediation = failure.hint.clone().unwrap_or_default();
            report.add("Services", vec![Diagnostic::unknown("state", failure.message, remediation)]);
            return;
        }
    };
    let conditions =
        view.alert_conditions.iter().filter(|item| args.service.as_ref().is_none_or(|id| *id == item.service));
    report.add("Action required", conditions.map(services::from_alert).collect());
    let selected: Vec<&Service> = match (&args.service, &draft) {
        (_, Some(_)) => Vec::new(),
        (Some(id), None) => view.services.get(id).into_iter().collect(),
        (None, None) => view.services.values().collect(),
    };
    // Only the leader knows who is connected.
    if has_quorum {
        let draft_manifest = draft.as_ref().and_then(|(_, parsed)| parsed.as_ref().ok()).map(|(manifest, _)| manifest);
        let regions = draft_manifest.into_iter().chain(selected.iter().map(|service| &service.manifest));
        report.add("Agents", agents::check(&status, regions));
    }
    if !has_quorum {
        check_without_quorum(report, &selected, draft);
        return;
    }
    let keys = mesh.keys().await.map(|keys| approvers::keys(&keys)).unwrap_or_else(not_checked("approval keys"));
    report.add("People", vec![keys]);
    if let Some((path, parsed)) = draft {
        report.add(format!("Manifest {}", path.display()), check_draft(mesh, path, parsed).await);
        return;
    }
    match &args.service {
        Some(id) if selected.is_empty() => {
            let remediation = "meshctl status lists the services; meshctl apply -f FILE adds one";
            report.add("Services", vec![Diagnostic::problem(id.as_str(), "is not stored", remediation)]);
        }
        None if selected.is_empty() => report.add("Services", vec![services::no_services()]),
        _ => {}
    }
    for service in selected {
        let mut diagnostics = services::check_state(service);
        diagnostics.extend(services::check_standby(
            service,
            view.readiness_checks.get(&service.manifest.service),
            view.now,
        ));
        diagnostics.extend(services::advice(&service.manifest));
        diagnostics.extend(services::check_drill(service, view.now));
        diagnostics.extend(diagnose(mesh, service).await);
        if !service.shares.is_empty() {
            diagnostics.extend(measure_traffic(mesh, &service.manifest.service).await);
        }
        report.add(format!("Service {}", service.manifest.service), diagnostics);
    }
}

/// Reports what one coordinator knows about the services locally. The other checks need a leader and are skipped.
fn check_without_quorum(report: &mut DoctorReport, selected: &[&Service], draft: Option<Draft<'_>>) {
    let not_checked = || {
        let text = "agents, keys and resources were not checked: the mesh has no leader";
        Diagnostic::unknown("remaining checks", text, "restore the quorum first")
    };
    for service in selected {
        let diagnostics = [services::check_state(service), services::advice(&service.manifest)].concat();
        report.add(format!("Service {}", service.manifest.service), diagnostics);
    }
    report.add("Manifest", draft.map(|(path, parsed)| check_manifest_offline(path, parsed)).unwrap_or_default());
    report.add("Not checked", vec![not_checked()]);
}

/// Runs the agents' diagnostics for a stored service.
pub async fn diagnose(mesh: &Mesh, service: &Service) -> Vec<Diagnostic> {
    match mesh.diagnose(&service.manifest.service).await {
        Ok(responses) => collect_diagnostics(responses),
        Err(failure) => vec![not_checked("diagnostics")(failure)],
    }
}

async fn check_draft(
    mesh: &Mesh,
    path: &Path,
    parsed: Result<(mesh_core::manifest::Manifest, String), Failure>,
) -> Vec<Diagnostic> {
    let (manifest, source) = match parsed {
        Ok(parsed) => parsed,
        Err(failure) => return manifest_errors(&failure),
    };
    let file_name = path.display().to_string();
    // The cluster-wide status omits manifest sources.
    let mut diagnostics = match mesh.find_service(&manifest.service).await {
        Ok(stored) => vec![services::check_draft(&manifest, &source, stored.as_ref(), &file_name)],
        Err(failure) => vec![not_checked("manifest")(failure)],
    };
    diagnostics.extend(services::advice(&manifest));
    match mesh.diagnose_draft(&manifest).await {
        Ok(responses) => diagnostics.extend(collect_diagnostics(responses)),
        Err(failure) => diagnostics.push(not_checked("diagnostics")(failure)),
    }
    diagnostics
}

/// Checks a manifest without the mesh.
fn check_manifest_offline(
    path: &Path,
    parsed: Result<(mesh_core::manifest::Manifest, String), Failure>,
) -> Vec<Diagnostic> {
    match parsed {
        Ok((manifest, _)) => {
            let valid = Diagnostic::ok(path.display().to_string(), format!("{} is valid", manifest.service));
            std::iter::once(valid).chain(services::advice(&manifest)).collect()
        }
        Err(failure) => manifest_errors(&failure),
    }
}

fn manifest_errors(failure: &Failure) -> Vec<Diagnostic> {
    let summary = || Diagnostic::problem("manifest", failure.message.clone(), failure.hint.clone().unwrap_or_default());
    let per_detail =
        failure.details.iter().map(|detail| Diagnostic::problem("manifest", detail.clone(), "correct the file"));
    let diagnostics: Vec<Diagnostic> = per_detail.collect();
    if diagnostics.is_empty() { vec![summary()] } else { diagnostics }
}

fn not_checked(subject: &'static str) -> impl Fn(Failure) -> Diagnostic {
    move |failure| {
        let remediation = failure.hint.clone().unwrap_or_else(|| "fix the problems above first".to_owned());
        Diagnostic::unknown(subject, failure.message, remediation)
    }
}
