//! A command without the mistakes that the linter finds in it, and without what an agent does not have: profiles, pipes, files.

use mesh_core::facts::elb;

use super::acts::Proof;
use super::{Source, spell};
use crate::aws::{Aws, Mistake};
use crate::finding::{Finding, Rule};
use crate::runbook::Step;
use crate::session::Value;

/// The command line's options that only mean something to a person's shell.
const PERSONAL: [&str; 2] = ["--profile", "--no-cli-pager"];
/// A step that is rebuilt does not have them.
const SOLVED: [Rule; 8] = [
    Rule::BrokenLine,
    Rule::ChangeNotAwaited,
    Rule::CurlHidesErrors,
    Rule::NotBase64,
    Rule::RegionNotExported,
    Rule::StrayWord,
    Rule::TerraformOption,
    Rule::UncheckedWorkspace,
];

pub struct Corrected {
    pub words: Vec<Value>,
    pub proof: Option<Proof>,
    /// The corrections that were made.
    pub rules: Vec<Rule>,
    pub notes: Vec<String>,
}

/// What the linter says about a command, as far as it still holds.
pub fn remarks(source: &Source<'_>, step: &Step, solved: &[Rule]) -> Vec<String> {
    let holds = |finding: &&Finding| !SOLVED.contains(&finding.rule) && !solved.contains(&finding.rule);
    let mut remarks: Vec<String> = findings(source, step)
        .filter(holds)
        .map(|finding| format!("mistake in line {}: {}. Instead: {}", finding.line, finding.problem, finding.instead))
        .collect();
    remarks.dedup();
    remarks
}

pub fn finding<'s>(source: &'s Source<'_>, step: &Step, rule: Rule) -> Option<&'s Finding> {
    findings(source, step).find(|finding| finding.rule == rule)
}

fn findings<'s>(source: &'s Source<'_>, step: &Step) -> impl Iterator<Item = &'s Finding> {
    let lines = step.call.line..=step.call.last_line;
    source.findings.iter().filter(move |finding| lines.contains(&finding.line))
}

pub fn correct(source: &Source<'_>, step: &Step) -> Corrected {
    let mut corrected = Corrected { words: own_words(step), proof: None, rules: Vec::new(), notes: Vec::new() };
    let has = |rule: Rule| findings(source, step).any(|finding| finding.rule == rule);
    if step.program() == "curl" {
        let fails = |word: &Value| {
            word.is("--fail")
                || (word.raw().starts_with('-') && !word.raw().starts_with("--") && word.raw().contains('f'))
        };
        if !corrected.words.iter().any(fails) {
            corrected.words.insert(1, Value::of_text("--fail"));
        }
        // The status decides, not what is printed of it.
        if let Some(at) = corrected.words.iter().position(|word| word.is("-w") || word.is("--write-out")) {
            corrected.words.drain(at..(at + 2).min(corrected.words.len()));
        }
    }
    let Some(aws) = &step.aws else { return corrected };
    for change in &step.changes {
        let alias = change.alias.as_ref();
        if let Some((alias, right)) = alias
            .and_then(|alias| Some((alias, elb::zone_of(&alias.name)?)))
            .filter(|(alias, right)| !alias.zone.is_empty() && alias.zone != *right)
        {
            corrected.words.iter_mut().for_each(|word| *word = word.replaced(&alias.zone, right));
            corrected.rules.push(Rule::AliasZone);
            corrected.notes.push(format!("corrected: the zone of {} is {right}, not {}", alias.name, alias.zone));
        }
    }
    if let Some(words) = counted(aws) {
        corrected.words = words.iter().map(|word| Value::of_text(word)).collect();
        corrected.notes.push("corrected: `ItemCount` is up to six hours old, so the items are counted".to_owned());
        return corrected;
    }
    let rebuilt = [
        (Rule::LegacyGlobalTable, with_replicas(aws)),
        (Rule::HttpApi, http_stage(aws)),
        (Rule::ThrottlePath, rest_stage(aws)),
        (Rule::ThrottleBurst, rest_stage(aws)),
    ];
    for (rule, words) in rebuilt {
        if let Some(words) = words.filter(|_| has(rule) && corrected.proof.is_none()) {
            corrected.words = words;
            corrected.rules.push(rule);
            let problem =
                findings(source, step).find(|finding| finding.rule == rule).map(|finding| finding.problem.clone());
            corrected.notes.extend(problem.map(|problem| format!("corrected: {problem}")));
            // What is said about the old words does not hold for the new ones.
            corrected.rules.extend([Rule::ThrottlePath, Rule::ThrottleBurst, Rule::UnknownOption]);
            corrected.proof = Some(Proof::Again);
        }
    }
    if corrected.rules.is_empty() {
        fix_options(aws, &mut corrected);
    }
    let state = [("get-function", "Configuration.State"), ("get-function-configuration", "State")];
    if let Some((_, query)) = state.iter().find(|(command, _)| aws.is("lambda", command))
        && aws.option("query").is_none()
        && !step.call.place.is_captured
    {
        corrected.words.extend(["--query", *query].map(Value::of_text));
        corrected.notes.push("added: --query, since the function's variables may hold secrets".to_owned());
    }
    if aws.is("lambda", "invoke") {
        corrected.notes.push("this succeeds even if the function fails: add a check of its effect".to_owned());
    }
    if aws.is("lambda", "invoke")
        && let Some(file) = corrected
            .words
            .iter_mut()
            .skip(3)
            .rfind(|word| word.raw().contains(['/', '.']) && !word.raw().contains(['{', ' ']))
    {
        *file = Value::of_text("/dev/stdout");
    }
    corrected
}

/// Without the options of a person's own shell.
fn own_words(step: &Step) -> Vec<Value> {
    let mut words = Vec::new();
    let mut given = step.call.words.iter();
    while let Some(word) = given.next() {
        let name = word.raw().split('=').next().unwrap_or_default();
        // The step says in which region it runs.
        let is_place = name == "--region" && step.region().is_some();
        if step.aws.is_none() || !(is_place || PERSONAL.contains(&name)) {
            words.push(word.clone());
        } else if name != "--no-cli-pager" && !word.raw().contains('=') {
            given.next();
        }
    }
    words
}

/// Options that the command line would refuse.
fn fix_options(aws: &Aws, corrected: &mut Corrected) {
    let at = |words: &[Value], name: &str| {
        words.iter().position(|word| word.raw().trim_start_matches('-').split('=').next() == Some(name))
    };
    for mistake in &aws.mistakes {
        match mistake {
            Mistake::NotBase64 { .. } => {
                corrected.words.extend(["--cli-binary-format", "raw-in-base64-out"].map(Value::of_text));
            }
            Mistake::Missing { names } => {
                for name in names {
                    corrected.words.extend([format!("--{name}"), spell::blank(name)].map(|word| Value::of_text(&word)));
                }
                corrected.rules.push(Rule::MissingOption);
                corrected.notes.push(format!("added: --{}, which the command needs", names.join(", --")));
            }
            Mistake::NoOption { name, near: Some(near) } if at(&corrected.words, name).is_some() => {
                if let Some(word) = at(&corrected.words, name).and_then(|at| corrected.words.get_mut(at)) {
                    *word = Value::of_text(&word.raw().replace(name.as_str(), near));
                }
                corrected.rules.push(Rule::UnknownOption);
                corrected.notes.push(format!("corrected: the option is `--{near}`, not `--{name}`"));
            }
            Mistake::NoOption { .. } | Mistake::NoCommand { .. } | Mistake::NoValue { .. } | Mistake::Stray { .. } => {
                let what = format!("the right form of aws {} {}", aws.service, aws.command);
                corrected.words = vec![Value::of_text(&spell::blank(&what))];
                return;
            }
        }
    }
}

/// `ItemCount` is up to six hours old.
fn counted(aws: &Aws) -> Option<Vec<String>> {
    let table = aws
        .text("table-name")
        .filter(|_| aws.option("query").is_some_and(|query| query.raw().ends_with("ItemCount")))?;
    let words = [
        "aws",
        "dynamodb",
        "scan",
        "--table-name",
        table,
        "--select",
        "COUNT",
        "--consistent-read",
        "--query",
        "Count",
    ];
    Some(words.into_iter().map(str::to_owned).collect())
}

/// `create-global-table` makes a table of the old version.
fn with_replicas(aws: &Aws) -> Option<Vec<Value>> {
    let table = aws.text("global-table-name")?;
    let mut regions =
        aws.options.get("replication-group")?.iter().filter_map(|word| word.raw().strip_prefix("RegionName="));
    // The first has the table.
    let first = regions.next()?;
    let updates = regions.map(|region| Value::of_text(&format!("Create={{RegionName={region}}}")));
    let words = ["aws", "dynamodb", "update-table", "--region", first, "--table-name", table, "--replica-updates"]
        .map(Value::of_text);
    Some(words.into_iter().chain(updates).collect())
}

/// The throttle of an HTTP API.
fn http_stage(aws: &Aws) -> Option<Vec<Value>> {
    let (rate, burst) = throttle(aws)?;
    let mut words = ["aws", "apigatewayv2", "update-stage", "--api-id"].map(Value::of_text).to_vec();
    words.push(aws.option("rest-api-id")?.clone());
    words.extend([Value::of_text("--stage-name"), aws.option("stage-name")?.clone()]);
    let limits = format!("ThrottlingRateLimit={rate},ThrottlingBurstLimit={burst}");
    words.extend(["--default-route-settings", &limits].map(Value::of_text));
    Some(words)
}

/// The throttle of a REST API: rate and burst, for all methods.
fn rest_stage(aws: &Aws) -> Option<Vec<Value>> {
    let (rate, burst) = throttle(aws)?;
    let mut words = ["aws", "apigateway", "update-stage", "--rest-api-id"].map(Value::of_text).to_vec();
    words.push(aws.option("rest-api-id")?.clone());
    words.extend([
        Value::of_text("--stage-name"),
        aws.option("stage-name")?.clone(),
        Value::of_text("--patch-operations"),
    ]);
    let operation =
        |name: &str, value: &str| Value::of_text(&format!("op=replace,path=/*/*/throttling/{name},value={value}"));
    words.extend([operation("rateLimit", &rate), operation("burstLimit", &burst)]);
    Some(words)
}

fn throttle(aws: &Aws) -> Option<(String, String)> {
    let operation = aws.options.get("patch-operations")?.iter().find(|word| word.raw().contains("rateLimit"))?;
    let rate = operation.raw().rsplit_once("value=")?.1.to_owned();
    let burst = if rate == "0" { rate.clone() } else { spell::blank("burst limit") };
    Some((rate, burst))
}

/// The same output without the commands behind it. `None`: only a shell works it out.
pub fn without_pipe(step: &Step, chain: &[&Step]) -> Option<Vec<Value>> {
    let aws = step.aws.as_ref()?;
    let [_, next, rest @ ..] = chain else { return None };
    let mut words = own_words(step);
    let text = |text: &str| Value::of_text(text);
    if aws.is("s3", "ls")
        && next.program() == "grep"
        && next.call.words.iter().any(|word| word.raw().contains("Total Objects"))
    {
        let place = words.iter().find_map(|word| word.raw().strip_prefix("s3://"))?;
        let (bucket, prefix) = place.split_once('/').unwrap_or((place, ""));
        let mut count =
            ["aws", "s3api", "list-objects-v2", "--bucket", bucket, "--query", "length(Contents[])"].map(text).to_vec();
        count.extend((!prefix.is_empty()).then(|| ["--prefix", prefix].map(text)).into_iter().flatten());
        return Some(count);
    }
    let path = next.call.words.iter().skip(1).map(Value::raw).find(|word| !word.starts_with('-'))?;
    let is_path = |letter: char| letter.is_ascii_alphanumeric() || matches!(letter, '.' | '_' | '[' | ']');
    let is_simple = next.program() == "jq" && path.starts_with('.') && path.len() > 1 && path.chars().all(is_path);
    if !is_simple || !rest.is_empty() || aws.option("query").is_some() {
        return None;
    }
    words.extend(["--query", path.trim_start_matches('.'), "--output", "text"].map(text));
    Some(words)
}
