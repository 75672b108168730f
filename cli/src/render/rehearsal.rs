//! Renders a rehearsal: what each step of a failover would find now.

use mesh_core::kinds::dns::Mechanism;
use mesh_core::plan::{Action, Plan, PlanKind, Role, Step};
use mesh_proto::v1::CheckVerdict;
use serde_json::Value;

use crate::mesh::StepCheck;
use crate::output::Paint;
use crate::render::{plan, text};

/// Whether a verdict fails the rehearsal. An unknown result does, because it proves nothing.
pub const fn stops(verdict: CheckVerdict) -> bool {
    match verdict {
        CheckVerdict::Ready | CheckVerdict::Satisfied => false,
        CheckVerdict::Blocked | CheckVerdict::Denied | CheckVerdict::Unknown | CheckVerdict::Unspecified => true,
    }
}

/// How a failover would go, by what its steps would meet.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Forecast {
    Goes,
    /// Only the region that is being left is silent. The run closes it by its lease, or asks two people.
    LeavesSilent,
    Stops,
}

pub fn forecast(of: &Plan, checks: &[StepCheck]) -> Forecast {
    let step = |check: &StepCheck| of.steps.iter().find(|step| step.id.as_str() == check.step);
    let unseen = |check: &&StepCheck| check.verdict == CheckVerdict::Unknown;
    let left = |check: &&StepCheck| {
        check.agent.is_empty()
            && of.kind == PlanKind::Failover
            && step(check).is_some_and(|step| step.region == of.from)
    };
    let is_silent = checks.iter().filter(unseen).any(|check| left(&check));
    // A replica of a lost primary cannot catch up, and nobody waits for that once the region is given up.
    let moot = |check: &StepCheck| {
        let action = step(check).map(|step| &step.action);
        let waits = action.is_some_and(|action| action.role() == Role::CatchUp);
        is_silent && waits && check.verdict == CheckVerdict::Blocked
    };
    // Route 53's control plane, or a zone's server, may be lost with the region. The records are then changed later.
    let follows = |check: &&StepCheck| {
        let changes =
            |action: &Action| action.record().is_some_and(|name| name.steer.mechanism() == Mechanism::ZoneUpdate);
        is_silent && step(check).is_some_and(|step| changes(&step.action))
    };
    let silent = |check: &StepCheck| moot(check) || unseen(&check) && (left(&check) || follows(&check));
    let worst = checks
        .iter()
        .filter(|check| {
            stops(check.verdict) && !step(check).is_some_and(|step| is_notice(step) || asks_resolvers(step))
        })
        .map(|check| if silent(check) { Forecast::LeavesSilent } else { Forecast::Stops });
    worst.max().unwrap_or(Forecast::Goes)
}

/// The steps that could stop the run, and cannot be checked in advance.
pub fn unchecked(of: &Plan) -> Vec<&str> {
    of.steps.iter().filter(|step| is_unchecked(step)).map(|step| step.id.as_str()).collect()
}

/// The steps of a reprotect whose failed check proves nothing, because they need the result of a step that has not run.
pub fn premature<'p>(of: &'p Plan, checks: &[StepCheck]) -> Vec<&'p str> {
    if of.kind != PlanKind::Protect {
        return Vec::new();
    }
    let (mut pending, mut found) = (Vec::new(), Vec::new());
    for step in &of.steps {
        let Some(check) = checks.iter().find(|check| step.id.as_str() == check.step) else { continue };
        let waits = step.after.iter().any(|id| pending.contains(&id));
        if waits || check.verdict != CheckVerdict::Satisfied {
            pending.push(&step.id);
        }
        if waits && stops(check.verdict) && !check.agent.is_empty() {
            found.push(step.id.as_str());
        }
    }
    found
}

/// A run that a step starts is planned only when it is due, and gates are evaluated only during their wait.
fn is_unchecked(step: &Step) -> bool {
    matches!(&step.action, Action::OtherRun { .. })
        || matches!(&step.action, Action::Wait { gates, .. } if !gates.is_empty())
}

/// Whether the step queries resolvers, which it also does in regions that the move does not need.
const fn asks_resolvers(step: &Step) -> bool {
    matches!(step.action, Action::ResolversAnswer { .. })
}

/// A run is done without its notices: the service has moved by then.
fn is_notice(step: &Step) -> bool {
    matches!(step.action, Action::SnsNotify { .. })
}

pub const fn verdict_name(verdict: CheckVerdict) -> &'static str {
    match verdict {
        CheckVerdict::Ready => "ready",
        CheckVerdict::Satisfied => "done already",
        CheckVerdict::Blocked | CheckVerdict::Denied => "BLOCKED",
        CheckVerdict::Unknown | CheckVerdict::Unspecified => "UNKNOWN",
    }
}

/// A line for each step; where it would be stopped, all that the agent said.
pub fn render(of: &Plan, checks: &[StepCheck], verbose: bool, paint: Paint) -> String {
    let mut out = format!("{}\n", plan::heading(of, paint));
    for check in checks {
        let step = of.steps.iter().find(|step| step.id.as_str() == check.step);
        let unheard = stops(check.verdict) && step.is_some_and(is_notice);
        let mark = match check.verdict {
            _ if unheard => paint.yellow("!"),
            _ if step.is_some_and(is_unchecked) => paint.yellow("?"),
            CheckVerdict::Ready => paint.green("✓"),
            CheckVerdict::Satisfied => paint.dim("="),
            CheckVerdict::Blocked | CheckVerdict::Denied => paint.red("✗"),
            CheckVerdict::Unknown | CheckVerdict::Unspecified => paint.yellow("?"),
        };
        match step {
            Some(step) => out.push_str(&plan::line(mark, of, step, paint)),
            None => out.push_str(&format!("  {mark} {}\n", check.step)),
        }
        if unheard {
            let why = in_words(&check.detail);
            out.push_str(&format!("      {}: nobody would be notified: {why}\n", paint.yellow("WARNING")));
        } else if verbose || stops(check.verdict) {
            let by = if check.agent.is_empty() { String::new() } else { format!(" ({})", check.agent) };
            out.push_str(&format!("      {}: {}{by}\n", verdict_name(check.verdict), in_words(&check.detail)));
        }
        for warning in text::warnings(&check.detail) {
            out.push_str(&format!("      {}: {warning}\n", paint.yellow("WARNING")));
        }
    }
    out.push_str(&format!("  {}\n", paint.dim("(✓ ready, = done already, ✗ blocked, ? could not be checked)")));
    out
}

/// What an agent saw: the note in its evidence, if it has one.
fn in_words(detail: &str) -> String {
    let evidence = serde_json::from_str::<Value>(detail).ok();
    let note = evidence.as_ref().and_then(|evidence| evidence.get("note")).and_then(Value::as_str);
    note.unwrap_or(detail).to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_step_that_could_not_be_looked_at_counts_as_an_obstacle() {
        assert!(!stops(CheckVerdict::Ready) && !stops(CheckVerdict::Satisfied));
        assert!(stops(CheckVerdict::Blocked) && stops(CheckVerdict::Unknown));
    }
}
