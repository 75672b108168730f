use mesh_core::manifest::steps::OnFailure;
use mesh_core::model::ids::StepId;
use mesh_core::model::time::Timestamp;
use mesh_core::plan::Action;
use mesh_provider_api::config::{ProgramRisk, validate};

use super::*;
use crate::test_jobs::job;

/// A directory in which commands leave their traces.
struct Host {
    dir: tempfile::TempDir,
    programs: Programs,
}

impl Host {
    fn new(allow: &[&str]) -> Self {
        let shell = ProgramConfig {
            path: Some(PathBuf::from("/bin/sh")),
            allow: allow.iter().map(|pattern| (*pattern).to_owned().try_into().expect("a pattern")).collect(),
            allow_any_arguments: allow.is_empty(),
            accepted_risks: vec![ProgramRisk::WildcardCanSelectServerOrProgram],
            environment: BTreeMap::from([("KUBECONFIG".to_owned(), "/etc/mesh/kubeconfig".to_owned())]),
        };
        let programs = Programs {
            programs: BTreeMap::from([("sh".to_owned(), shell)]),
            environment: environment(std::env::vars_os(), &region(), &configured()),
            supervisor: None,
            check_permits: Semaphore::new(CONCURRENT_CHECKS_MAX),
        };
        Self { dir: tempfile::tempdir().expect("a directory"), programs }
    }

    fn file(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }

    fn argv(&self, script: &str) -> Vec<String> {
        if script.is_empty() {
            return Vec::new();
        }
        let script = script.replace("DIR", &self.dir.path().display().to_string()).replace('$', "$$");
        ["sh", "-c", &script].map(str::to_owned).to_vec()
    }

    fn program(&self, run: &str, check: &str, expect: Option<&str>) -> Program {
        Program {
            name: "own".to_owned(),
            run: self.argv(run),
            check: self.argv(check),
            expect: expect.map(str::to_owned),
            repeatable: false,
            saves_output: false,
            is_undo: false,
            inputs: BTreeMap::new(),
            on_failure: OnFailure::Block,
            repeat: None,
        }
    }

    async fn observe(&self, program: &Program, accepted: Option<&str>) -> ResourceObservation {
        self.programs.observe(&job_for(program), program, accepted).await
    }

    async fn call(&self, program: &Program) -> CallResult {
        self.programs.call(&job_for(program), program).await
    }

    /// Observes after an attempt that ended without an outcome, `ago` seconds ago.
    async fn observe_after_lost_agent(&self, program: &Program, ago: u64) -> ResourceObservation {
        let lost = Some(Timestamp::from_millis(1_000_000));
        let now = Some(Timestamp::from_millis(1_000_000 + ago * 1000));
        let job = Job { maybe_sent_since: lost, mesh_time: now, ..job_for(program) };
        self.programs.observe(&job, program, None).await
    }
}

fn region() -> RegionId {
    RegionId::new("us-east-1").expect("a region")
}

fn configured() -> AwsConfig {
    AwsConfig {
        endpoint_url: Some("http://127.0.0.1:4566".to_owned()),
        access_key_id: Some("id".to_owned()),
        secret_access_key: Some("hidden".to_owned()),
        ..AwsConfig::default()
    }
}

fn job_for(program: &Program) -> Job {
    Job { time_left: Duration::from_secs(30), ..job("own", Action::RunProgram { program: program.clone() }) }
}

const STATE: &str = "cat DIR/state 2>/dev/null || echo Enabled";

#[tokio::test]
async fn the_check_runs_first_and_decides_when_it_is_done() {
    let host = Host::new(&[]);
    let program = host.program("echo Disabled > DIR/state", STATE, Some("Disabled"));
    let ResourceObservation::Ready { before } = host.observe(&program, None).await else { panic!("not done yet") };
    assert!(before.contains("Enabled"), "{before}");
    let CallResult::Accepted { reference } = host.call(&program).await else { panic!("it ends well") };
    let ResourceObservation::Satisfied { read_back } = host.observe(&program, Some(&reference)).await else {
        panic!("done")
    };
    assert_eq!(read_back, r#"{"output":"Disabled"}"#);
    assert!(
        matches!(host.observe(&program, None).await, ResourceObservation::Satisfied { .. }),
        "a second run is not needed"
    );
}

#[tokio::test]
async fn an_effect_that_takes_its_time_is_waited_for_and_not_caused_again() {
    let host = Host::new(&[]);
    let program = host.program("true", "echo Disabling", Some("Disabled"));
    let ResourceObservation::Pending { note } = host.observe(&program, Some("{}")).await else {
        panic!("it takes its time")
    };
    assert!(note.contains("Disabling"), "{note}");
}

#[tokio::test]
async fn a_run_s_check_does_not_wait_for_those_of_dry_runs() {
    let host = Host::new(&[]);
    let program = host.program("true", "true", None);
    let _dry_runs = host.programs.check_permits.acquire_many(2).await.expect("never closed");
    let job = Job { mesh_time: Some(Timestamp::from_millis(1)), ..job_for(&program) };
    assert!(matches!(host.programs.observe(&job, &program, None).await, ResourceObservation::Satisfied { .. }));
    let dry_run = tokio::time::timeout(Duration::from_millis(200), host.observe(&program, None)).await;
    assert!(dry_run.is_err(), "a third one waits for its turn");
}

#[tokio::test]
async fn a_command_that_failed_is_not_repeated_without_a_person_unless_it_may_be() {
    let host = Host::new(&[]);
    let program = host.program("echo no such mapping >&2; exit 254", "", None);
    let CallResult::Rejected { reason } = host.call(&program).await else { panic!("a person looks") };
    assert_eq!(reason, "sh ended with exit code 254: no such mapping (it may have taken effect)");
    let again = Program { repeatable: true, ..program };
    assert!(matches!(host.call(&again).await, CallResult::NotApplied { .. }));
}

#[tokio::test]
async fn after_a_lost_agent_no_command_is_repeated_unchecked() {
    let host = Host::new(&[]);
    let unchecked = host.program("true", "", None);
    assert!(
        matches!(host.observe_after_lost_agent(&unchecked, 10).await, ResourceObservation::Pending { .. }),
        "it may still run"
    );
    let ResourceObservation::Ambiguous { reason } = host.observe_after_lost_agent(&unchecked, 61).await else {
        panic!("nobody can tell")
    };
    assert!(reason.contains("meshctl run retry"), "{reason}");
    let repeatable = Program { repeatable: true, ..unchecked };
    assert!(matches!(host.observe_after_lost_agent(&repeatable, 10).await, ResourceObservation::Ready { .. }));

    let checked = host.program("true", STATE, Some("Disabled"));
    assert!(
        matches!(host.observe_after_lost_agent(&checked, 10).await, ResourceObservation::Pending { .. }),
        "it may still run"
    );
    assert!(
        matches!(host.observe_after_lost_agent(&checked, 77).await, ResourceObservation::Ambiguous { .. }),
        "its request may still be in progress at a server"
    );
    let undo = Program { is_undo: true, ..host.program("true", STATE, Some("Enabled")) };
    assert!(
        matches!(host.observe_after_lost_agent(&undo, 77).await, ResourceObservation::Ambiguous { .. }),
        "so may that of an undo"
    );
    let failing = host.program("true", "exit 1", None);
    assert!(
        matches!(host.observe_after_lost_agent(&failing, 61).await, ResourceObservation::Ambiguous { .. }),
        "a check that fails proves nothing"
    );
    let done = host.program("true", "true", None);
    assert!(matches!(host.observe_after_lost_agent(&done, 10).await, ResourceObservation::Satisfied { .. }));
}

#[tokio::test]
async fn an_undo_runs_even_if_the_check_does_not_pass_yet() {
    let host = Host::new(&[]);
    let undo = Program { is_undo: true, ..host.program("echo Enabled > DIR/state", STATE, Some("Disabled")) };
    std::fs::write(host.file("state"), "Disabling").expect("writable");
    assert!(matches!(host.observe(&undo, None).await, ResourceObservation::Ready { .. }));
    std::fs::write(host.file("state"), "Disabled").expect("writable");
    assert!(matches!(host.observe(&undo, Some("{}")).await, ResourceObservation::Pending { .. }));
    assert!(matches!(host.call(&undo).await, CallResult::Accepted { .. }));
    assert!(matches!(host.observe(&undo, Some("{}")).await, ResourceObservation::Satisfied { .. }));
}

#[tokio::test]
async fn a_program_gets_what_aws_needs_and_nothing_else_of_the_agent() {
    let host = Host::new(&[]);
    assert!(matches!(host.call(&host.program("env > DIR/env", "", None)).await, CallResult::Accepted { .. }));
    let observed = std::fs::read_to_string(host.file("env")).expect("it ran");
    for line in [
        "AWS_REGION=us-east-1",
        "AWS_ENDPOINT_URL=http://127.0.0.1:4566",
        "AWS_ACCESS_KEY_ID=id",
        "AWS_SECRET_ACCESS_KEY=hidden",
        "KUBECONFIG=/etc/mesh/kubeconfig",
        "MESH_STEP=own",
    ] {
        assert!(observed.lines().any(|actual| actual == line), "{line}: {observed}");
    }
    assert!(!observed.contains("CARGO"), "{observed}");
}

#[test]
fn a_program_inherits_proxies_and_aws_settings_unless_the_configuration_replaces_them() {
    let inherited = [
        ("HTTP_PROXY", "http://proxy:3128"),
        ("no_proxy", "169.254.170.2"),
        ("AWS_ENDPOINT_URL_DYNAMODB", "http://tables"),
        ("AWS_USE_FIPS_ENDPOINT", "true"),
        ("AWS_SESSION_TOKEN", "token"),
        ("AWS_REGION", "eu-west-1"),
        ("NOTIFY_SOCKET", "/run/notify"),
    ];
    let of = |aws| environment(inherited.iter().map(|(name, value)| (name.into(), value.into())), &region(), &aws);
    let (standard, replaced) = (of(AwsConfig::default()), of(configured()));
    for (name, in_standard, in_replaced) in [
        ("HTTP_PROXY", Some("http://proxy:3128"), Some("http://proxy:3128")),
        ("http_proxy", Some("http://proxy:3128"), Some("http://proxy:3128")),
        ("NO_PROXY", Some("169.254.170.2"), Some("169.254.170.2")),
        ("AWS_USE_FIPS_ENDPOINT", Some("true"), Some("true")),
        ("AWS_ENDPOINT_URL_DYNAMODB", Some("http://tables"), None),
        ("AWS_SESSION_TOKEN", Some("token"), None),
        ("AWS_REGION", Some("us-east-1"), Some("us-east-1")),
        ("NOTIFY_SOCKET", None, None),
    ] {
        let values = [&standard, &replaced].map(|variables| variables.get(name).and_then(|value| value.to_str()));
        assert_eq!(values, [in_standard, in_replaced], "{name}");
    }
}

#[tokio::test]
async fn aws_tools_retry_only_in_checks_and_repeatable_commands() {
    let mut host = Host::new(&[]);
    host.programs.environment.insert("AWS_MAX_ATTEMPTS".to_owned(), "5".into());
    let attempts = |count: u32| format!("test $AWS_MAX_ATTEMPTS = {count}");
    let once = host.program(&attempts(1), &attempts(5), None);
    assert!(matches!(host.call(&once).await, CallResult::Accepted { .. }));
    assert!(matches!(host.observe(&once, None).await, ResourceObservation::Satisfied { .. }));
    let repeatable = Program { repeatable: true, ..host.program(&attempts(5), "", None) };
    assert!(matches!(host.call(&repeatable).await, CallResult::Accepted { .. }));
}

#[tokio::test]
async fn a_saved_output_reaches_a_later_command_as_one_argument() {
    let host = Host::new(&[]);
    let zone = Program { saves_output: true, repeatable: true, ..host.program("echo 'Z1; touch DIR/no'", "", None) };
    let CallResult::Accepted { reference } = host.call(&zone).await else { panic!("it ends well") };
    let mut later = host.program("echo \"x\" > \"DIR/$1\"", "", None);
    later.run.extend(["sh".to_owned(), "${ZONE}".to_owned()]);
    later.inputs = BTreeMap::from([("ZONE".to_owned(), StepId::new("zone").expect("a name"))]);
    let job = Job { evidence: BTreeMap::from([(StepId::new("zone").expect("a name"), reference)]), ..job_for(&later) };
    // The name has slashes, so that the file cannot be made: the text was one argument, and no command.
    assert!(matches!(host.programs.call(&job, &later).await, CallResult::Rejected { .. }));
    assert!(!host.file("no").exists());
    let CallResult::Rejected { reason } = host.call(&later).await else { panic!("there is no output") };
    assert_eq!(reason, "needs the output of zone as ZONE");
    let long = Program { saves_output: true, ..host.program("head -c 2000 /dev/zero | tr '\\0' x", "", None) };
    let CallResult::Rejected { reason } = host.call(&long).await else { panic!("too long") };
    assert!(reason.contains("at most 1024"), "{reason}");
}

#[tokio::test]
async fn a_command_whose_check_lacks_an_output_does_not_run() {
    let host = Host::new(&[]);
    let mut program = host.program("echo ran >> DIR/ran", "test -n \"$1\"", None);
    program.check.extend(["sh".to_owned(), "${ZONE}".to_owned()]);
    program.inputs = BTreeMap::from([("ZONE".to_owned(), StepId::new("zone").expect("a name"))]);
    assert!(
        matches!(host.observe(&program, None).await, ResourceObservation::Ready { .. }),
        "the call says what is wrong"
    );
    let CallResult::Rejected { reason } = host.call(&program).await else {
        panic!("nobody could tell that it is done")
    };
    assert_eq!(reason, "needs the output of zone as ZONE");
    assert!(!host.file("ran").exists());
}

#[tokio::test]
async fn nothing_runs_that_the_configuration_does_not_allow_and_the_refusal_names_what_to_add() {
    let host = Host::new(&["-c 'echo *'", "version"]);
    let refused = host.program("touch DIR/made", "", None);
    let ResourceObservation::Blocked { reason } = host.observe(&refused, None).await else { panic!("refused") };
    assert!(reason.to_string().contains("[programs.sh]") && reason.to_string().contains("`allow`"), "{reason}");
    assert!(matches!(host.call(&refused).await, CallResult::Rejected { .. }));
    assert!(!host.file("made").exists());
    assert!(matches!(host.call(&host.program("echo x", "", None)).await, CallResult::Accepted { .. }));
    let unknown = Program { run: vec!["aws".to_owned(), "s3".to_owned()], ..refused };
    let ResourceObservation::Blocked { reason } = host.observe(&unknown, None).await else { panic!("refused") };
    assert!(reason.to_string().contains("add `[programs.aws]`"), "{reason}");
}

#[tokio::test]
async fn a_saved_output_must_match_the_pattern_too() {
    let host = Host::new(&["-c true --id *"]);
    let (step, mut program) = (StepId::new("zone").expect("a name"), host.program("true", "", None));
    program.run.extend(["--id".to_owned(), "${ZONE}".to_owned()]);
    program.check = program.run.clone();
    program.inputs = BTreeMap::from([("ZONE".to_owned(), step.clone())]);
    for (output, is_allowed) in [("Z1", true), ("file://zone", false), ("--debug", false), ("${ZONE}", false)] {
        let evidence = BTreeMap::from([(step.clone(), json!({ "output": output }).to_string())]);
        let job = Job { evidence, ..job_for(&program) };
        let (observed, called) =
            (host.programs.observe(&job, &program, None).await, host.programs.call(&job, &program).await);
        assert_eq!(matches!(observed, ResourceObservation::Blocked { .. }), !is_allowed, "{output}: {observed:?}");
        assert_eq!(matches!(called, CallResult::Accepted { .. }), is_allowed, "{output}: {called:?}");
    }
}

#[tokio::test]
async fn a_program_without_a_path_is_searched_in_path_and_a_missing_one_blocks_its_step() {
    let mut host = Host::new(&[]);
    std::fs::write(host.file("text"), "").expect("writable");
    let any = |path: Option<PathBuf>| json!({ "path": path, "allow_any_arguments": true });
    let programs = json!({ "sh": any(None), "not-a-program": any(None), "text": any(Some(host.file("text"))) });
    host.programs.programs = serde_json::from_value(programs).expect("tables");
    assert!(matches!(host.call(&host.program("true", "", None)).await, CallResult::Accepted { .. }));
    for name in ["not-a-program", "text"] {
        let program = Program { run: vec![name.to_owned()], ..host.program("", "", None) };
        let ResourceObservation::Blocked { reason } = host.observe(&program, None).await else {
            panic!("{name} is missing")
        };
        assert!(
            reason.to_string().contains(&format!("{name} is not installed")) && reason.to_string().contains("`path`"),
            "{reason}"
        );
    }
}

#[test]
fn a_wildcard_is_refused_unless_its_risk_is_accepted() {
    let validation_error =
        |table: Value| validate::programs(&serde_json::from_value(json!({ "echo": table })).expect("a table"));
    for pattern in ["--name *", "-n a-*", "a/*"] {
        let reason = validation_error(json!({ "allow": ["a", pattern] })).expect("it is refused");
        assert!(reason.contains(WILDCARD_RISK), "{pattern}: {reason}");
        let accepted = json!({ "allow": [pattern], "accepted_risks": ["wildcard-can-select-server-or-program"] });
        assert_eq!(validation_error(accepted), None, "{pattern}");
    }
    assert_eq!(validation_error(json!({ "allow": ["--exclude **.tmp"] })), None, "an asterisk is no wildcard");
}

#[test]
fn a_hint_that_suggests_a_wildcard_names_its_risk() {
    for (line, has_wildcard) in [("echo --id $ZONE", true), ("echo --exclude *.tmp", false)] {
        let refused = refusal(&BTreeMap::new(), &command_line::split(line).expect("words")).expect("it is refused");
        assert_eq!(refused.hint_or("").contains(WILDCARD_RISK), has_wildcard, "{refused}");
    }
}

#[test]
fn a_table_that_could_not_be_used_is_refused() {
    assert_eq!(
        validate::programs(&serde_json::from_value(json!({ "aws": { "allow": ["s3 ls"] } })).expect("a table")),
        None
    );
    for (table, expected) in [
        (json!({ "allow": ["s3 ls"], "path": "aws" }), "absolute path"),
        (json!({ "allow": ["s3 ls"], "environment": { "MESH_KEY": "" } }), "MESH_KEY"),
        (json!({}), "set either"),
        (json!({ "allow": [] }), "set either"),
        (json!({ "allow": ["s3 ls"], "allow_any_arguments": true }), "set either"),
    ] {
        let error = validate::programs(&serde_json::from_value(json!({ "aws": table })).expect("a table"));
        assert!(error.is_some_and(|reason| reason.contains(expected)), "{table}");
    }
}
