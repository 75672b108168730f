//! A failover: most of its commands are steps of the plan that the mesh makes of a manifest. The others become custom steps.

use super::chapters::{Chapters, Part};
use super::commands::{Commands, OPEN_TEST, Outcome, PLAN, WORKSPACE};
use super::names::Taken;
use super::procedures::Left;
use super::prose::Kind;
use super::{Import, Run, Said, Source, Step as Made, Work, inventory, records, spell};
use crate::runbook::Step;
use crate::session::Value;

/// Titles with one of these words describe a move to a standby region.
const TITLES: [&str; 5] = ["failover", "fail over", "disaster recovery", "switchover", "evacuat"];

/// What the plan does in place of a command.
struct Replaced {
    /// The kind of step, after which a custom step can stand.
    kind: &'static str,
    how: &'static str,
}

pub fn is_one(source: &Source<'_>) -> bool {
    let titles =
        source.prose.headings.iter().filter(|heading| heading.level == 1).map(|heading| heading.text.to_lowercase());
    let is_titled = titles.into_iter().any(|title| TITLES.iter().any(|word| title.contains(word)));
    let on_the_way = || there(source);
    on_the_way().any(promotes) || (is_titled && on_the_way().any(|step| !step.changes.is_empty()))
}

/// Where replicas are promoted.
pub fn promoted(source: &Source<'_>) -> Vec<Said> {
    let steps = there(source).filter(|step| promotes(step));
    steps.filter_map(|step| Some(Said::new(step.region()?, step.call.line))).collect()
}

fn promotes(step: &Step) -> bool {
    step.is("rds", "promote-read-replica")
}

/// The commands of the way there, not of the way back.
fn there<'a>(source: &Source<'a>) -> impl Iterator<Item = &'a Step> {
    let chapters = Chapters::from_prose(source.prose);
    let is_there = move |line: usize| match chapters.part(line) {
        Part::Procedure(start) => start == 0 || !chapters.is_way_back(line),
        Part::Trouble(_) => false,
    };
    let lines: std::collections::BTreeSet<usize> =
        source.runbook.steps.iter().map(|step| step.call.line).filter(|line| is_there(*line)).collect();
    source.runbook.steps.iter().filter(move |step| lines.contains(&step.call.line))
}

pub fn fill(source: &Source<'_>, import: &mut Import) {
    import.inventory = inventory::find(source, there(source), &import.regions);
    import.records = records::find(source, there(source));
    import.pages = records::pages(there(source));
    let mut commands = Commands::from_source(source);
    let (mut left, mut replaced) = (Left::default(), Left::default());
    let (mut taken, mut after) = (Taken::default(), "look");
    let mut printed: Vec<String> = Vec::new();
    // Preconditions of later commands, each with the reason to omit it if no command follows.
    let mut tests: Vec<(Made, &str)> = Vec::new();
    let way_there: Vec<usize> = there(source).map(|step| step.number).collect();
    for step in source.runbook.steps.iter() {
        let line = step.call.line;
        if !way_there.contains(&step.number) {
            continue;
        }
        commands.record_cluster(step);
        if let Some(Replaced { kind, how }) = replacement(step) {
            if kind != "look" {
                after = kind;
            }
            replaced.extend(Some((how.to_owned(), line)));
            continue;
        }
        match commands.convert(step) {
            Outcome::Nothing(why) => left.extend(why.map(|why| (why, line))),
            Outcome::Steps(steps) => {
                for mut made in steps {
                    if made.name == PLAN || made.notes.first().is_some_and(|note| note == OPEN_TEST) {
                        tests.push((to_be_written(made, line), OPEN_TEST));
                        continue;
                    }
                    // A plan has waits and approvals of its own.
                    let Work::Run(run) = &mut made.work else {
                        left.extend(
                            made.notes
                                .first()
                                .filter(|_| !matches!(made.work, Work::Wait(_)))
                                .map(|why| (why.clone(), line)),
                        );
                        continue;
                    };
                    // The steps of a failover cannot pass outputs on.
                    if let Some(name) = &run.save {
                        left.extend(Some((format!("it finds {name}, which a step of a failover has to know"), line)));
                        printed.push(name.clone());
                        continue;
                    }
                    without(run, &printed);
                    if run.words.is_empty() && made.name != WORKSPACE && !awaits_job(step) {
                        let (why, is_test) = ("it only shows something", run.expect.is_some());
                        if is_test {
                            tests.push((made, why));
                        } else {
                            left.extend(Some((why.to_owned(), line)));
                        }
                        continue;
                    }
                    for mut step in tests.drain(..).map(|(test, _)| test).chain([made]) {
                        step.name = taken.take(&step.name);
                        step.after = Some(after);
                        import.steps.push(step);
                    }
                }
            }
        }
    }
    tests.into_iter().for_each(|(test, why)| left.extend(Some((why.to_owned(), test.lines.0))));
    import.notice_line = source
        .prose
        .phrases
        .iter()
        .find(|phrase| phrase.text.to_lowercase().starts_with("notify"))
        .map(|phrase| phrase.line);
    // Some of them are steps of the plan. Only a person can decide which.
    let tasks = source.prose.phrases.iter().filter(|phrase| phrase.kind == Kind::Task);
    for task in tasks.filter(|task| Some(task.line) != import.notice_line) {
        left.extend(Some((format!("for a person to check: {}", task.text), task.line)));
    }
    import.programs = std::mem::take(&mut commands.terraform.programs);
    import.replaced = replaced.said().collect();
    import.replaced.sort_by_key(|said| said.line);
    import.left.extend(left.said());
    let mut back = source.runbook.steps.iter().filter(|step| !way_there.contains(&step.number));
    let chapters = Chapters::from_prose(source.prose);
    if let Some(step) = back.find(|step| chapters.is_way_back(step.call.line)) {
        import
            .left
            .push(Said::new("the way back: `meshctl failback` makes a new replica and switches over", step.call.line));
    }
}

/// A failover asks nobody in the middle. So the draft is not accepted until a person has written the test, or left it out.
fn to_be_written(mut test: Made, line: usize) -> Made {
    let instruction = match test.work {
        Work::Approve(instruction) => instruction,
        Work::Run(_) | Work::Wait(_) => String::new(),
    };
    let what = if test.name == PLAN { "Terraform may apply the plan of" } else { "the commands may continue after" };
    let command = spell::blank(&format!("command that exits with 0 if {what} line {line}"));
    test.work = Work::Run(Run { check: Some(vec![command]), ..Run::default() });
    test.name = format!("test-of-line-{line}");
    test.notes = vec![instruction, "leave this step out if the mesh's plan makes sure of the same".to_owned()];
    test
}

/// Blanks in place of outputs that no step hands on.
pub fn without(run: &mut Run, names: &[String]) {
    for word in run.words.iter_mut().chain(run.check.iter_mut().flatten()) {
        for name in names {
            // Behind it stands a quote, or nothing: letters would belong to the name.
            let variable = format!("${name}");
            let ends = |rest: &str| !rest.starts_with(|letter: char| letter.is_ascii_alphanumeric() || letter == '_');
            while let Some(at) = word
                .match_indices(&variable)
                .map(|(at, _)| at)
                .find(|at| word.get(at + variable.len()..).is_some_and(ends))
            {
                word.replace_range(at..at + variable.len(), &format!("'<{name}>'"));
            }
        }
    }
}

fn replacement(step: &Step) -> Option<Replaced> {
    let made = |kind: &'static str, how: &'static str| Some(Replaced { kind, how });
    let Some(aws) = &step.aws else {
        let is_scaling = step.has("scale") || (step.has("rollout") && step.has("status"));
        return match step.program() {
            "kubectl" if is_scaling => made("capacity", "`kubernetes-scale`"),
            // The plan waits for nodes and deployments, not for jobs.
            "kubectl" if awaits_job(step) => None,
            "kubectl" if ["get", "wait", "top", "cluster-info"].iter().any(|word| step.has(word)) => {
                made("look", "`kubernetes-check`")
            }
            "curl" if asks(step) => made("verify", "`checks` and `verify`"),
            "dig" | "host" | "nslookup" => made("verify", "`checks` and `verify`"),
            _ => None,
        };
    };
    let reads = ["describe", "list", "get", "wait"].iter().any(|start| aws.command.starts_with(start));
    match (aws.service.as_str(), aws.command.as_str()) {
        ("rds", "promote-read-replica") => made("promotion", "`rds-promote`, after the fence"),
        ("rds", "create-db-instance-read-replica") => made("look", "`meshctl protect`, once the failover has ended"),
        // Other settings than the security groups have nothing to do with the fence.
        ("rds", "modify-db-instance") if aws.option("vpc-security-group-ids").is_none() => None,
        ("rds", "modify-db-instance" | "reboot-db-instance" | "stop-db-instance") => {
            made("fence", "`rds-fence` and `rds-reboot`")
        }
        ("rds", _) if reads => made("look", "`rds-check-replica` and `rds-promote`, which read the state back"),
        ("route53", "change-resource-record-sets") => made("traffic", "`route53-replace`, once the target is ready"),
        ("route53", _) if reads => made("look", "`route53-check` and `route53-replace`"),
        ("eks", "update-nodegroup-config") => made("capacity", "`eks-scale-nodegroup`"),
        ("eks", "update-kubeconfig") => made("look", "the agents' own access to the clusters"),
        ("eks", _) if reads => made("look", "`eks-check-nodegroup`"),
        ("ecs", "update-service") if aws.option("desired-count").is_some() => made("capacity", "`ecs-scale`"),
        ("ecs", _) if reads => made("look", "`ecs-check` and `ecs-scale`"),
        ("kafka", _) if reads => made("look", "`msk-check`"),
        ("dynamodb", "describe-table" | "list-tables" | "describe-global-table") => made("look", "`dynamodb-check`"),
        ("cloudwatch", "get-metric-statistics") if step.call.words.iter().any(|word| word.is("ReplicationLatency")) => {
            made("data", "`dynamodb-await-lag`")
        }
        ("sns", "publish") => made("notice", "`sns-notify`"),
        _ => None,
    }
}

fn awaits_job(step: &Step) -> bool {
    let is_job = |word: &Value| matches!(word.raw().split(['/', '.']).next(), Some("job" | "jobs"));
    step.program() == "kubectl" && step.has("wait") && step.call.words.iter().any(is_job)
}

/// Does it only ask?
fn asks(step: &Step) -> bool {
    let sends = step
        .call
        .words
        .iter()
        .map(Value::raw)
        .any(|word| matches!(word, "-d" | "--data" | "-F" | "POST" | "PUT" | "DELETE" | "PATCH"));
    !sends
}
