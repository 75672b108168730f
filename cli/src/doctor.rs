//! Finds what is missing or wrong, starting with the basics. Each part turns observations into findings and makes no
//! requests itself.

use mesh_core::diagnostics::{Diagnostic, DiagnosticLevel, DiagnosticResponse};
use serde_json::{Value, json};

use crate::exit::Exit;
use crate::mesh::AgentResponse;
use crate::output::TextStyle;

pub mod agents;
pub mod approvers;
pub mod coordinators;
pub mod services;
pub mod user;

/// Findings of one kind, under one heading.
pub struct Section {
    pub name: String,
    pub diagnostics: Vec<Diagnostic>,
}

impl Section {
    pub fn new(name: impl Into<String>, diagnostics: Vec<Diagnostic>) -> Self {
        Self { name: name.into(), diagnostics }
    }
}

/// All parts, in the order in which they should be fixed.
#[derive(Default)]
pub struct DoctorReport {
    pub sections: Vec<Section>,
}

impl DoctorReport {
    pub fn add(&mut self, name: impl Into<String>, diagnostics: Vec<Diagnostic>) {
        if !diagnostics.is_empty() {
            self.sections.push(Section::new(name, diagnostics));
        }
    }

    fn all(&self) -> impl Iterator<Item = &Diagnostic> {
        self.sections.iter().flat_map(|section| &section.diagnostics)
    }

    pub fn count(&self, level: DiagnosticLevel) -> usize {
        self.all().filter(|diagnostic| diagnostic.level == level).count()
    }

    pub fn is_ok(&self) -> bool {
        !self.all().any(|diagnostic| diagnostic.level.is_blocking())
    }

    pub fn exit(&self) -> Exit {
        if self.is_ok() { Exit::Ok } else { Exit::Failed }
    }

    pub fn json(&self) -> Value {
        json!({
            "ok": self.is_ok(),
            "problems": self.count(DiagnosticLevel::Problem),
            "unknown": self.count(DiagnosticLevel::Unknown),
            "warnings": self.count(DiagnosticLevel::Warning),
            "parts": self.sections.iter().map(|section| json!({
                "name": section.name,
                "findings": section.diagnostics.iter().map(as_json).collect::<Vec<_>>(),
            })).collect::<Vec<_>>(),
        })
    }

    /// Without `verbose`, the passed checks of a section are summarized in one line.
    pub fn render(&self, verbose: bool, style: TextStyle) -> String {
        let mut out = String::new();
        for section in &self.sections {
            let passed =
                section.diagnostics.iter().filter(|diagnostic| diagnostic.level == DiagnosticLevel::Ok).count();
            let visible =
                section.diagnostics.iter().filter(|diagnostic| verbose || diagnostic.level != DiagnosticLevel::Ok);
            out.push_str(&format!("{}\n", style.bold(&section.name)));
            for diagnostic in visible {
                out.push_str(&line(diagnostic, style));
            }
            if !verbose && passed > 0 {
                let icon = icon(DiagnosticLevel::Ok, style);
                let first_passed =
                    section.diagnostics.iter().find(|diagnostic| diagnostic.level == DiagnosticLevel::Ok);
                match first_passed.filter(|_| passed == 1) {
                    Some(only) => out.push_str(&format!("  {icon} {}: {}\n", only.subject, only.text)),
                    None => {
                        out.push_str(&format!("  {icon} {passed} of {} checks passed\n", section.diagnostics.len()))
                    }
                }
            }
        }
        out.push_str(&format!("\n{}\n", self.summary()));
        out
    }

    fn summary(&self) -> String {
        let count = |level, singular: &str, plural: &str| match self.count(level) {
            0 => None,
            1 => Some(format!("1 {singular}")),
            n => Some(format!("{n} {plural}")),
        };
        let counts: Vec<String> = [
            count(DiagnosticLevel::Problem, "problem", "problems"),
            count(DiagnosticLevel::Unknown, "inconclusive check", "inconclusive checks"),
            count(DiagnosticLevel::Warning, "warning", "warnings"),
        ]
        .into_iter()
        .flatten()
        .collect();
        if counts.is_empty() {
            return "No problems found.".to_owned();
        }
        let blockers =
            || self.all().filter(|diagnostic| diagnostic.level.is_blocking() && !diagnostic.remediation.is_empty());
        // DNS drift comes first, because clients are reaching the fenced region now; a standby matters only for the
        // next failover.
        let first = blockers().find(|diagnostic| diagnostic.is_dns_drift).or_else(|| blockers().next());
        let next = first
            .map(|diagnostic| format!("\nFirst, {}: {}", diagnostic.subject, diagnostic.remediation))
            .unwrap_or_default();
        format!("{}.{next}", counts.join(", "))
    }
}

pub fn as_json(diagnostic: &Diagnostic) -> Value {
    let Diagnostic { level, subject, text, remediation, .. } = diagnostic;
    json!({ "level": level.as_str(), "subject": subject, "text": text, "remediation": remediation })
}

/// One finding with its remedy.
pub fn line(diagnostic: &Diagnostic, style: TextStyle) -> String {
    let mut out = format!("  {} {}: {}\n", icon(diagnostic.level, style), diagnostic.subject, diagnostic.text);
    if !diagnostic.remediation.is_empty() && diagnostic.level != DiagnosticLevel::Ok {
        out.push_str(&format!("      → {}\n", diagnostic.remediation));
    }
    out
}

fn icon(level: DiagnosticLevel, style: TextStyle) -> String {
    match level {
        DiagnosticLevel::Ok => style.green("✓"),
        DiagnosticLevel::Warning => style.yellow("!"),
        DiagnosticLevel::Problem => style.red("✗"),
        DiagnosticLevel::Unknown => style.red("?"),
    }
}

/// The agents' diagnostics, including one for each unreachable agent.
pub fn collect_diagnostics(responses: Vec<AgentResponse>) -> Vec<Diagnostic> {
    let mut diagnostics = Vec::new();
    for AgentResponse { region, agent, result } in responses {
        let subject = if agent.is_empty() { region } else { format!("{region} agent {agent}") };
        match result {
            Ok(DiagnosticResponse::Diagnostics(reported)) => diagnostics.extend(reported),
            Ok(DiagnosticResponse::Inventory(_)) => diagnostics.push(Diagnostic::unknown(
                subject,
                "sent an answer that does not match the request",
                "use agents of the same version as the coordinators",
            )),
            Err(reason) => {
                diagnostics.push(Diagnostic::unknown(
                    subject,
                    reason,
                    "check the agent's log, and start it if it is down",
                ));
            }
        }
    }
    diagnostics
}

#[cfg(test)]
mod tests {
    use super::*;

    fn report(levels: &[DiagnosticLevel]) -> DoctorReport {
        let diagnostic = |level: &DiagnosticLevel| Diagnostic {
            level: *level,
            subject: "it".to_owned(),
            text: "is so".to_owned(),
            remediation: "mend it".to_owned(),
            is_dns_drift: false,
        };
        DoctorReport { sections: vec![Section::new("Part", levels.iter().map(diagnostic).collect())] }
    }

    #[test]
    fn a_warning_passes_and_an_unknown_result_fails() {
        assert_eq!(report(&[DiagnosticLevel::Ok, DiagnosticLevel::Warning]).exit(), Exit::Ok);
        assert_eq!(report(&[DiagnosticLevel::Ok, DiagnosticLevel::Unknown]).exit(), Exit::Failed);
        assert_eq!(report(&[DiagnosticLevel::Problem]).exit(), Exit::Failed);
    }

    #[test]
    fn problems_have_remediations_and_the_summary_repeats_the_first() {
        let text = report(&[DiagnosticLevel::Ok, DiagnosticLevel::Warning, DiagnosticLevel::Problem])
            .render(false, TextStyle::PLAIN);
        assert_eq!(
            text,
            "Part\n  ! it: is so\n      → mend it\n  ✗ it: is so\n      → mend it\n  ✓ it: is so\n\n\
             1 problem, 1 warning.\nFirst, it: mend it\n"
        );
        let passed = report(&[DiagnosticLevel::Ok, DiagnosticLevel::Ok]).render(false, TextStyle::PLAIN);
        assert_eq!(passed, "Part\n  ✓ 2 of 2 checks passed\n\nNo problems found.\n");
    }

    #[test]
    fn dns_drift_is_the_first_problem_to_fix() {
        let mut report = report(&[DiagnosticLevel::Problem]);
        let drift = Diagnostic::problem("route53 api", "answers the old region", "meshctl traffic repair shop");
        let drift = Diagnostic { is_dns_drift: true, ..drift };
        report.sections.push(Section::new("Service", vec![drift]));
        assert!(report.summary().ends_with("First, route53 api: meshctl traffic repair shop"), "{}", report.summary());
    }

    #[test]
    fn a_region_without_an_agent_is_named() {
        let unreachable =
            AgentResponse { region: "us-west-2".to_owned(), agent: String::new(), result: Err("none".to_owned()) };
        let diagnostics = collect_diagnostics(vec![unreachable]);
        assert!(
            matches!(diagnostics.as_slice(), [only] if only.subject == "us-west-2" && only.level == DiagnosticLevel::Unknown)
        );
    }
}
