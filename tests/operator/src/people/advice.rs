//! The commands that the mesh advises, in its alerts and in its refusals.

use mesh_core::alerts;
use mesh_core::model::ids::RunId;
use mesh_core::state::run::Run;

use super::Line;
use crate::simulation::Simulation;

/// Commands that have subcommands.
const GROUPS: [&str; 13] = [
    "admin",
    "admin audit",
    "admin cluster",
    "admin key",
    "admin pki",
    "alert",
    "generate",
    "migrate",
    "run",
    "service",
    "tools",
    "traffic",
    "traffic rollout",
];

/// Advice that changes nothing in the mesh.
const READ_ONLY: [&str; 13] = [
    "status",
    "doctor",
    "why",
    "run watch",
    "run show",
    "run list",
    "explain",
    "import",
    "tools check",
    "alert list",
    "admin key list",
    "admin key sign",
    "admin pki issue",
];

/// The first word of a line, with its subcommands.
pub fn verb(line: &str) -> &str {
    line.match_indices(' ').map(|(end, _)| &line[..end]).find(|start| !GROUPS.contains(start)).unwrap_or(line)
}

fn is_read_only(command: &str) -> bool {
    READ_ONLY.contains(&verb(command)) || command.contains("--show-plan") || command.contains("--dry-run")
}

impl Simulation {
    /// The lines that `status` and the last refusal advise. `region` takes the place of the word `REGION`.
    pub fn advice(&self, region: &str) -> Vec<String> {
        let items = alerts::conditions(&self.cluster, self.now());
        let remedies = items.iter().flat_map(|item| &item.remediations).map(|remedy| remedy.command.as_str());
        let texts = items.iter().map(|item| &item.text).chain([&self.people.refusal]);
        // A long text is clipped, and may end within a command.
        let quoted = texts
            .flat_map(|text| text.split_inclusive('`').skip(1).step_by(2))
            .filter_map(|part| part.strip_suffix('`'));
        let commands = remedies.chain(quoted).filter_map(|command| command.strip_prefix("meshctl "));
        let line = |command: &str| {
            let command = command.split(" --reason").next().unwrap_or_default();
            let words =
                command.split(' ').map(|word| if word == "REGION" { region.to_owned() } else { self.role_of(word) });
            format!("meshctl {}", words.collect::<Vec<_>>().join(" "))
        };
        commands.filter(|command| !is_read_only(command)).map(line).collect()
    }

    /// The role of the run that has this id. Any other word stays as it is.
    fn role_of(&self, word: &str) -> String {
        let Some(run) = RunId::new(word).ok().and_then(|id| self.cluster.runs.get(&id)) else { return word.to_owned() };
        let service = self.cluster.services.get(&run.plan.service);
        let role = match service {
            Some(service) if service.procedure.as_ref() == Some(&run.id) => "PROCEDURE",
            Some(service) if service.fence_runs.values().any(|fencing| fencing.run == run.id) => "FENCE",
            Some(service) if service.active_rollout().is_some_and(|(rollout, _)| rollout.run == run.id) => "ROLLOUT",
            Some(service) if service.drill().is_some_and(|drill| drill.run == run.id) => "DRILL",
            Some(service) if service.workflows.contains(&run.id) => "WORKFLOW",
            _ => "RUN",
        };
        format!("{role}:{}", run.plan.service)
    }

    pub(super) fn run_of(&self, line: &Line<'_>) -> Result<&Run, &'static str> {
        let service = self.service(line.service).ok_or("no such service")?;
        let id = match line.words.get(2).and_then(|word| word.split(':').next()) {
            Some("PROCEDURE") => service.procedure.as_ref(),
            Some("ROLLOUT") => service.active_rollout().map(|(rollout, _)| &rollout.run),
            Some("DRILL") => service.drill().map(|drill| &drill.run),
            Some("WORKFLOW") => service.workflows.last(),
            Some("FENCE") => service.fence_runs.values().next().map(|fencing| &fencing.run),
            _ => service.current_run.as_ref(),
        };
        id.and_then(|id| self.cluster.runs.get(id)).ok_or("no such run")
    }
}
