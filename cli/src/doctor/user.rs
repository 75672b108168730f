//! Checks the user's own profile, certificate and role.

use std::path::Path;
use std::time::Duration;

use mesh_core::auth::{AccessRole, Identity};
use mesh_core::diagnostics::Diagnostic;
use mesh_core::model::time::Timestamp;
use mesh_view::text;

use crate::failure::Failure;

/// People's certificates live for weeks: this is time enough to ask for the next.
const EXPIRY_WARNING: Duration = Duration::from_secs(7 * 24 * 60 * 60);

/// No profile, or none that can be read.
pub fn without_profile(path: &Path, failure: &Failure) -> Diagnostic {
    let remediation = if path.exists() {
        "correct it; docs/reference/scripting.md shows its three entries"
    } else {
        "write it: name of the mesh, its coordinators, [tls] with certificate, key and authorities (docs/reference/scripting.md); \
         a new mesh starts with: meshctl admin pki init --dir DIR --mesh NAME; to try it without a cloud: mesh-demo up"
    };
    Diagnostic::problem(format!("profile {}", path.display()), failure.message.clone(), remediation)
}

pub fn check_profile(path: &Path, coordinators: usize) -> Diagnostic {
    let subject = format!("profile {}", path.display());
    match coordinators {
        1 => Diagnostic::warning(
            subject,
            "names only one coordinator: if it is down, you cannot use the mesh",
            "name all of them under `coordinators`; `meshctl admin cluster members` lists them",
        ),
        n => Diagnostic::ok(subject, format!("names {n} coordinators")),
    }
}

pub fn without_certificate(failure: &Failure) -> Diagnostic {
    let remediation = failure.hint.clone().unwrap_or_else(|| "meshctl admin pki issue makes certificates".to_owned());
    Diagnostic::problem("your certificate", failure.message.clone(), remediation)
}

pub fn check_certificate(identity: &Identity, not_after: Timestamp, now: Timestamp) -> Vec<Diagnostic> {
    let subject = "your certificate";
    let remediation = format!(
        "ask the CA's administrator for a new one: meshctl admin pki issue --dir DIR --role {} --region {} \
         --name {} --out DIR",
        identity.role, identity.region, identity.name
    );
    let until = text::time(not_after);
    let validity = if not_after <= now {
        Diagnostic::problem(subject, format!("expired at {until}"), remediation)
    } else if not_after.since(now) < EXPIRY_WARNING {
        Diagnostic::warning(subject, format!("expires soon, at {until}"), remediation)
    } else {
        Diagnostic::ok(
            subject,
            format!("is {} ({}) of mesh {}, until {until}", identity.name, identity.role, identity.mesh),
        )
    };
    vec![validity, check_role(identity)]
}

fn check_role(identity: &Identity) -> Diagnostic {
    let subject = "your role";
    let permissions = match identity.role {
        AccessRole::Admin => "may apply manifests, enable and move services, and change the mesh",
        AccessRole::Operator => "may move services; applying a manifest needs an admin",
        AccessRole::Approver => "may approve; moving a service needs an operator",
        AccessRole::Viewer => "may only read; moving a service needs an operator, applying a manifest an admin",
        AccessRole::Agent | AccessRole::Coordinator => {
            return Diagnostic::problem(
                subject,
                format!("is {}, a certificate for programs: people cannot use it", identity.role),
                "use a certificate of your own: meshctl admin pki issue --role operator",
            );
        }
    };
    Diagnostic::ok(subject, format!("{} {permissions}", identity.role))
}

#[cfg(test)]
mod tests {
    use mesh_core::diagnostics::DiagnosticLevel;

    use super::*;

    fn identity(role: &str) -> Identity {
        format!("spiffe://demo/region/us-east-1/{role}/ann").parse().expect("an identity")
    }

    fn worst(role: &str, days_left: i64) -> DiagnosticLevel {
        const DAY: u64 = 24 * 60 * 60 * 1000;
        let now = Timestamp::from_millis(100 * DAY);
        let end = Timestamp::from_millis((100 + days_left).unsigned_abs() * DAY);
        check_certificate(&identity(role), end, now).iter().map(|diagnostic| diagnostic.level).max().expect("findings")
    }

    #[test]
    fn a_certificate_is_reported_before_it_expires() {
        assert_eq!(worst("admin", 30), DiagnosticLevel::Ok);
        assert_eq!(worst("admin", 3), DiagnosticLevel::Warning);
        assert_eq!(worst("admin", -1), DiagnosticLevel::Problem);
    }

    #[test]
    fn an_agent_certificate_is_not_valid_for_a_user() {
        assert_eq!(worst("agent", 30), DiagnosticLevel::Problem);
        assert_eq!(worst("viewer", 30), DiagnosticLevel::Ok);
    }

    #[test]
    fn without_a_profile_the_first_step_is_named() {
        let failure = Failure::usage("no profile at /nowhere");
        let diagnostic = without_profile(Path::new("/nowhere"), &failure);
        assert!(
            diagnostic.remediation.contains("meshctl admin pki init") && diagnostic.remediation.contains("mesh-demo"),
            "{}",
            diagnostic.remediation
        );
    }
}
