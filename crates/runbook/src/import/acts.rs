//! What a command of a runbook becomes: a step, a check, a person's work, or nothing.

use crate::aws::Aws;
use crate::rules::reads_secret;
use crate::runbook::Step;
use crate::session::Value;

/// Programs that say something, or set the shell up.
const SILENT: [&str; 33] = [
    "", "((", ":", "[", "[[", "alias", "awk", "cat", "cd", "clear", "column", "cut", "echo", "exit", "export", "false",
    "grep", "head", "less", "let", "more", "popd", "printf", "pushd", "read", "return", "set", "sort", "source",
    "tail", "test", "true", "unset",
];
/// They work with files or with an account of the person at the keyboard.
const AT_HAND: [&str; 30] = [
    "ab",
    "artillery",
    "chmod",
    "code",
    "cp",
    "docker",
    "gh",
    "git",
    "hey",
    "hub",
    "jq",
    "k6",
    "ls",
    "make",
    "mkdir",
    "mv",
    "nano",
    "node",
    "npm",
    "npx",
    "pnpm",
    "python",
    "python3",
    "rm",
    "scp",
    "shred",
    "tar",
    "vi",
    "vim",
    "yarn",
];
/// Prefixes of commands that change nothing.
const READS: [&str; 17] = [
    "batch-get",
    "decode",
    "describe",
    "detect",
    "estimate",
    "filter-log",
    "get",
    "head",
    "list",
    "lookup",
    "ls",
    "query",
    "scan",
    "search",
    "simulate",
    "tail",
    "wait",
];
/// Prefixes of idempotent commands, which set something to a value.
const SETS: [&str; 19] = [
    "associate",
    "attach",
    "cp",
    "delete-item",
    "delete-object",
    "deregister",
    "detach",
    "disable",
    "enable",
    "modify",
    "put",
    "register",
    "replicate",
    "rm",
    "set",
    "sync",
    "tag",
    "untag",
    "update",
];
/// Commands that are not idempotent.
const ADDS: [&str; 5] = ["put-events", "put-record", "put-records", "update-item", "put-metric-data"];

/// Options of `kubectl` that can stand before what is to be done, and take a value.
const PLACES: [&str; 6] = ["--cluster", "--context", "--kubeconfig", "--namespace", "--user", "-n"];
/// A word with one of these can be followed by a secret, or hold one.
const SECRETS: [&str; 8] =
    ["auth-token", "authorization", "bearer", "from-literal", "passwd", "password", "secret-binary", "secret-string"];
/// The same in a web request and in the name of a variable. In other commands these mostly name a resource.
const SECRET_NAMES: [&str; 6] = ["api-key", "api_key", "apikey", "credential", "secret", "token"];

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Act {
    /// It is not needed. The reason is listed, if a person could miss it.
    Nothing(Option<&'static str>),
    /// A person does it; why.
    Hand(&'static str),
    /// Seconds.
    Wait(u64),
    /// It reads, and may be given again.
    Look,
    Change(Proof),
    /// It asks for a figure that the mesh can watch.
    Watch,
}

/// How it is known that a change is done.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Proof {
    /// The command is idempotent.
    Again,
    /// This command exits with 0 once it is done.
    Command(Vec<Value>),
    Unknown,
}

/// Can this text hold a secret, or name one?
pub fn is_secret(text: &str) -> bool {
    let text = text.to_lowercase();
    SECRETS.iter().chain(&SECRET_NAMES).any(|mark| text.contains(mark))
}

/// Does this option of Terraform give a value to a variable that holds a secret?
pub fn sets_secret(word: &Value) -> bool {
    let text = word.raw();
    let given = match text.strip_prefix('-').map(|option| option.trim_start_matches('-').split_once('=')) {
        Some(Some(("var" | "backend-config", given))) => given,
        Some(_) => return false,
        None => text,
    };
    given.split_once('=').is_some_and(|(name, _)| is_secret(name))
}

/// The first word of a command, after its program, that can hold a secret or be followed by one.
pub fn secret(step: &Step) -> Option<usize> {
    let program = step.program();
    let is_one = |word: &Value| {
        let text = word.raw().to_lowercase();
        SECRETS.iter().any(|mark| text.contains(mark))
            || (program == "curl" && is_secret(&text))
            || (matches!(program, "terraform" | "tofu") && sets_secret(word))
    };
    step.call.words.iter().skip(1).position(is_one).map(|at| at + 1)
}

pub fn of_step(step: &Step) -> Act {
    let program = step.program();
    let to_file = step.call.writes.iter().any(|file| !file.is("/dev/null"));
    if let Some(seconds) = step.sleeps() {
        return Act::Wait(seconds);
    }
    if SILENT.contains(&program) {
        return Act::Nothing(None);
    }
    if program.starts_with('-') {
        return Act::Nothing(Some("it belongs to the command above it, where a backslash is missing"));
    }
    if is_help(step) {
        return Act::Nothing(None);
    }
    if reads_secret(step) || step.is("ecr", "get-login-password") || step.is("rds", "generate-db-auth-token") {
        return Act::Hand("a secret must not appear in a manifest or in a run's record");
    }
    if secret(step).is_some() || (program == "curl" && (step.has("-u") || step.has("--user"))) {
        return Act::Hand("a secret must not appear in a manifest or in a run's record");
    }
    if to_file {
        return Act::Hand("its output goes to a file, and a step has none");
    }
    if step.call.reads_from.is_some() {
        return Act::Hand("it reads what another command prints, and a step has no pipe");
    }
    if let Some(aws) = &step.aws {
        return of_aws(step, aws);
    }
    match program {
        "kubectl" => of_kubectl(step),
        "terraform" | "tofu" => of_terraform(step),
        "curl" => of_curl(step),
        "date" | "dig" | "host" | "nslookup" | "getent" => Act::Look,
        "watch" | "bash" | "sh" | "eval" | "xargs" => Act::Nothing(None),
        name if AT_HAND.contains(&name) || is_script(step) => {
            Act::Hand("it works with files of the person who follows the runbook")
        }
        _ => Act::Change(Proof::Unknown),
    }
}

fn is_help(step: &Step) -> bool {
    ["--version", "--help", "version"].iter().any(|word| step.call.words.get(1).is_some_and(|given| given.is(word)))
}

fn is_script(step: &Step) -> bool {
    let name = step.call.words.first().map(Value::shown).unwrap_or_default();
    name.starts_with("./") || name.starts_with("../") || name.ends_with(".sh") || name.ends_with(".py")
}

fn of_aws(step: &Step, aws: &Aws) -> Act {
    let command = aws.command.as_str();
    match (aws.service.as_str(), command) {
        ("configure" | "sso", _) | ("sts", "get-caller-identity") | ("eks", "update-kubeconfig") => {
            return Act::Nothing(Some("agents have access of their own"));
        }
        ("sts", _) => return Act::Hand("it gives credentials to a person"),
        ("cloudwatch", "get-metric-statistics" | "describe-alarms") => return Act::Watch,
        ("logs", "tail") => return Act::Hand("a person reads these logs"),
        ("secretsmanager", "get-secret-value" | "put-secret-value" | "update-secret" | "create-secret") => {
            return Act::Hand("a secret must not appear in a manifest or in a run's record");
        }
        ("lambda", "invoke") => return Act::Change(if is_test(step) { Proof::Again } else { Proof::Unknown }),
        ("route53", "change-resource-record-sets") => return Act::Change(Proof::Again),
        ("s3", "cp" | "mv" | "sync") if local_places(step) > 0 => {
            return Act::Hand("it works with files of the person who follows the runbook");
        }
        _ => {}
    }
    let begins = |starts: &[&str]| starts.iter().any(|start| command.starts_with(start));
    if begins(&READS) || aws.options.contains_key("dryrun") {
        Act::Look
    } else if begins(&SETS) && !ADDS.contains(&command) {
        Act::Change(Proof::Again)
    } else {
        Act::Change(aws.counterpart().map_or(Proof::Unknown, Proof::Command))
    }
}

/// How many of the two places of a copy are not buckets.
fn local_places(step: &Step) -> usize {
    let places = step.call.words.iter().skip(3).take_while(|word| !word.raw().starts_with("--"));
    places.filter(|word| !word.raw().starts_with("s3://")).count()
}

/// Whether the request is marked as a test. A word that only contains "test", such as "latest", does not count.
fn is_test(step: &Step) -> bool {
    let mut words = step.call.words.iter().flat_map(|word| word.raw().split(|letter: char| !letter.is_alphanumeric()));
    words.any(|word| word.eq_ignore_ascii_case("test"))
}

fn of_kubectl(step: &Step) -> Act {
    let words = |texts: &[&str]| texts.iter().map(|text| Value::of_text(text)).collect::<Vec<_>>();
    let mut given = step.call.words.iter().skip(1).map(Value::raw);
    let mut verb = given.next().unwrap_or_default();
    while verb.starts_with('-') {
        let takes_next = PLACES.contains(&verb);
        verb = given.nth(usize::from(takes_next)).unwrap_or_default();
    }
    match verb {
        "config" => Act::Nothing(Some("agents have access of their own")),
        "get" | "describe" | "logs" | "top" | "wait" | "diff" | "cluster-info" | "auth" => Act::Look,
        "rollout" if step.has("status") || step.has("history") => Act::Look,
        "apply" | "scale" | "set" | "label" | "annotate" | "patch" | "cordon" | "uncordon" | "drain" => {
            Act::Change(Proof::Again)
        }
        "rollout" => {
            let place = step.flag(&["-n", "--namespace"]).map(|name| words(&["-n", name])).unwrap_or_default();
            let what = step.call.words.iter().skip(3).take(1).cloned();
            Act::Change(Proof::Command(
                words(&["kubectl", "rollout", "status"]).into_iter().chain(what).chain(place).collect(),
            ))
        }
        _ => Act::Change(Proof::Unknown),
    }
}

fn of_terraform(step: &Step) -> Act {
    let plain: Vec<&str> =
        step.call.words.iter().skip(1).map(Value::raw).filter(|word| !word.starts_with('-')).collect();
    match plain.as_slice() {
        ["fmt" | "validate" | "version" | "providers" | "graph" | "console", ..] => {
            Act::Nothing(Some("it helps the author of the Terraform code, and changes nothing in AWS"))
        }
        ["show", _, ..] => Act::Nothing(Some("a step has no plan file")),
        ["workspace", "select" | "show", ..] => Act::Nothing(Some("the agents' configuration sets the workspace")),
        ["plan" | "show" | "output" | "state", ..] if !step.has("rm") && !step.has("mv") && !step.has("push") => {
            Act::Look
        }
        ["init" | "get" | "refresh", ..] => Act::Change(Proof::Again),
        // Existing resources are left unchanged.
        ["apply" | "destroy", ..] => Act::Change(Proof::Again),
        _ => Act::Hand("it changes Terraform's own records"),
    }
}

fn of_curl(step: &Step) -> Act {
    let sends = ["-d", "--data", "--data-raw", "--data-binary", "-F", "--form", "-T"].iter().any(|word| step.has(word));
    let method = step.flag(&["-X", "--request"]);
    let is_get = method.map_or(!sends, |method| matches!(method, "GET" | "HEAD"));
    if is_get { Act::Look } else { Act::Change(if is_test(step) { Proof::Again } else { Proof::Unknown }) }
}
