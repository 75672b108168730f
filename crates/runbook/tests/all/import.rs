//! What becomes of each kind of command: one rule a test. Whole drafts are in `cli/tests/all/runbook_import.rs`.

#![allow(
    clippy::expect_used,
    clippy::panic,
    clippy::indexing_slicing,
    reason = "a test that finds something else fails"
)]

use mesh_runbook::import::{Import, Run, Step, Work, import};

fn read(script: &str) -> Import {
    import(&format!("# Work\n\n```sh\n{script}\n```\n"))
}

fn steps(script: &str) -> Vec<Step> {
    read(script).procedures.into_iter().flat_map(|procedure| procedure.steps).collect()
}

/// Each command on a line, with `NAME =` before it if its output is saved, and `approve` for a person's work.
fn shown(script: &str) -> Vec<String> {
    let one = |step: &Step| match &step.work {
        Work::Run(Run { words, save, check, .. }) => {
            let save = save.as_ref().map(|name| format!("{name} = ")).unwrap_or_default();
            let looks = check.as_ref().filter(|_| words.is_empty());
            format!("{save}{}", looks.unwrap_or(words).join(" "))
        }
        Work::Wait(seconds) => format!("wait {seconds}"),
        Work::Approve(_) => "approve".to_owned(),
    };
    steps(script).iter().map(one).collect()
}

#[test]
fn an_output_that_a_later_command_needs_is_saved_under_its_name() {
    let script = "KEY=$(aws kms describe-key --key-id alias/a --query KeyMetadata.Arn --output text)\n\
                  UNUSED=$(date +%s)\n\
                  aws s3api put-bucket-encryption --bucket b --server-side-encryption-configuration \"$KEY\"";
    let expected = [
        "KEY = aws kms describe-key --key-id alias/a --query KeyMetadata.Arn --output text",
        "aws s3api put-bucket-encryption --bucket b --server-side-encryption-configuration $KEY",
    ];
    assert_eq!(shown(script), expected);
}

#[test]
fn a_test_that_ends_the_script_becomes_one_that_must_hold() {
    let count = |name: &str| format!("{name}=$(aws dynamodb scan --table-name {name} --select COUNT --query Count)\n");
    let counts = format!("{}{}", count("A"), count("B"));
    for (test, holds) in [
        ("if [ \"$A\" -ne \"$B\" ]; then echo no; exit 1; fi", "test $A -eq $B"),
        ("if [ \"$A\" -eq \"$B\" ]; then echo yes; else echo no; exit 1; fi", "test $A -eq $B"),
        ("if [ $A -lt $B ]; then exit 1; fi", "test $A -ge $B"),
    ] {
        assert_eq!(shown(&format!("{counts}{test}")).last().map(String::as_str), Some(holds), "{test}");
    }
}

#[test]
fn a_test_that_ends_the_script_is_kept_whatever_else_its_branch_does() {
    let state =
        "STATE=$(aws cloudwatch describe-alarms --alarm-names a --query 'MetricAlarms[0].StateValue' --output text)\n";
    let delete = "\naws dynamodb delete-table --table-name a";
    let exit = "aws sns publish --topic-arn b --message \"$(date)\"; exit 1";
    for test in [
        format!("if [ \"$STATE\" = ALARM ]; then {exit}; fi"),
        format!("if [ \"$STATE\" != ALARM ]; then echo fine; else {exit}; fi"),
    ] {
        let shown = shown(&format!("{state}{test}{delete}"));
        assert!(shown[0].starts_with("STATE = aws cloudwatch describe-alarms"), "{test}: {shown:?}");
        assert_eq!(shown[1..], ["test $STATE '!=' ALARM", "aws dynamodb delete-table --table-name a"], "{test}");
    }
}

#[test]
fn a_test_that_no_step_can_make_is_a_person_s() {
    for test in [
        "if [ -z \"$TABLE\" ]; then exit 1; fi",
        "[ -f /tmp/backup ] || exit 1",
        "if ! [ \"$(aws s3 ls)\" = a ]; then exit 1; fi",
        "if aws cloudwatch describe-alarms | grep -q ALARM; then exit 1; fi",
        "if [ \"$(aws s3 ls)\" = a ] || [ -f b ]; then exit 1; fi",
        "if (( LAG > 5 )); then exit 1; fi",
        "if ! grep -q ready /tmp/status; then exit 1; fi",
        "if aws dynamodb describe-table --table-name b; then exit 1; fi",
        "aws dynamodb describe-table --table-name b && exit 1",
        "if [ \"$(aws s3 ls)\" = a ]; then if [ -f b ]; then exit 1; fi; exit 1; fi; [ -f c ] || exit 1",
    ] {
        let shown = shown(&format!("{test}\naws dynamodb delete-table --table-name a"));
        assert!(shown.iter().rev().nth(1).is_some_and(|before| before == "approve"), "{test}: {shown:?}");
    }
}

#[test]
fn a_look_that_has_to_succeed_holds_the_run_itself() {
    let look = "aws dynamodb describe-table --table-name b";
    for test in [
        format!("if ! {look}; then exit 1; fi"),
        format!("if {look}; then echo fine; else exit 1; fi"),
        format!("{look} || exit 1"),
    ] {
        let shown = shown(&format!("{test}\naws dynamodb delete-table --table-name a"));
        assert_eq!(shown, [look, "aws dynamodb delete-table --table-name a"], "{test}");
    }
}

#[test]
fn what_is_done_if_a_check_passes_is_not_lost() {
    let script = "if [ \"$(aws s3 ls)\" = a ]; then\n  aws dynamodb delete-table --table-name a\nelse\n  exit 1\nfi";
    assert_eq!(shown(script).last().map(String::as_str), Some("approve"));
}

#[test]
fn no_secret_gets_into_a_manifest_or_into_a_record() {
    for script in [
        "P=$(aws secretsmanager get-secret-value --secret-id a --query SecretString)\naws ecs update-service --service $P",
        "aws rds modify-db-instance --db-instance-identifier a --master-user-password hunter2",
        "T=$(aws ssm get-parameter --name a --with-decryption)\naws ecs update-service --service $T",
        "aws secretsmanager put-secret-value --secret-id a --secret-string hunter2",
    ] {
        let steps = steps(script);
        assert!(
            !steps.is_empty() && steps.iter().all(|step| matches!(step.work, Work::Approve(_))),
            "{script}: {steps:?}"
        );
        assert!(!format!("{steps:?}").contains("hunter2"), "{script}");
    }
}

#[test]
fn a_secret_in_a_header_or_in_a_variable_of_terraform_is_left_out() {
    for script in [
        "export TF_VAR_db_password=hunter2\nterraform apply -auto-approve",
        "export TF_VAR_api_token=hunter2 TF_VAR_zone=a\nterraform apply -auto-approve",
        "terraform plan -var db_token=hunter2 -out=plan\nterraform apply plan",
        "curl -H \"X-Api-Key: hunter2\" https://example.org/health",
    ] {
        let import = read(script);
        assert!(!import.procedures.is_empty() && !format!("{import:?}").contains("hunter2"), "{script}: {import:?}");
    }
    let import = read("export TF_VAR_db_password=hunter2\nterraform apply -auto-approve");
    assert_eq!(import.programs[0].name, "terraform-vars");
    let value = "<value of TF_VAR_db_password>".to_owned();
    assert_eq!(import.programs[0].environment, [("TF_VAR_db_password".to_owned(), value)]);
}

#[test]
fn a_profile_becomes_a_look_at_the_account_before_its_first_command() {
    let script = "export AWS_PROFILE=shop-dev\naws sts get-caller-identity --profile shop-dev\naws s3 rm s3://a\n\
                  aws s3 rm s3://b --profile shop-live";
    let account = "aws sts get-caller-identity --query Account --output text";
    assert_eq!(shown(script), [account, "aws s3 rm s3://a", account, "aws s3 rm s3://b"]);
    let expected: Vec<String> = steps(script)
        .into_iter()
        .filter_map(|step| match step.work {
            Work::Run(run) => run.expect,
            Work::Wait(_) | Work::Approve(_) => None,
        })
        .collect();
    assert_eq!(expected, ["<account id of shop-dev>", "<account id of shop-live>"]);
}

#[test]
fn a_person_checks_out_what_terraform_applies_where_the_agents_have_it() {
    let text = |script: &str| match &steps(script)[0].work {
        Work::Approve(text) => text.clone(),
        other @ (Work::Run(_) | Work::Wait(_)) => panic!("{other:?}"),
    };
    let place = "In the agents' Terraform directory: ";
    assert!(text("git pull origin main\nterraform apply -auto-approve").starts_with(place));
    assert!(!text("git pull origin main").contains("Terraform"));
}

#[test]
fn kubectl_goes_to_the_region_of_its_cluster() {
    let regions = |script: &str| -> Vec<String> {
        let kubectl = |step: &Step| matches!(&step.work, Work::Run(run) if run.words[0] == "kubectl");
        steps(script).into_iter().filter(kubectl).filter_map(|step| step.region).collect()
    };
    let exported = "export AWS_REGION=us-west-2";
    let old = "aws eks update-kubeconfig --name shop-old --region us-east-1 --alias old";
    let new = "aws eks update-kubeconfig --name shop-new --alias new";
    let delete = "kubectl delete deployment --all -n shop";
    assert_eq!(regions(&format!("{exported}\n{old}\n{delete}")), ["us-east-1"]);
    assert_eq!(regions(&format!("{exported}\n{delete}")), ["us-west-2"]);
    let both = format!("{exported}\n{old}\n{new}\n{delete}\n{delete} --context old");
    assert_eq!(regions(&both), ["us-west-2", "us-east-1"]);
    assert_eq!(regions(&format!("{exported}\n{old}\n{new}\nkubectl config use-context old\n{delete}")), ["us-east-1"]);
}

#[test]
fn a_failover_keeps_what_the_plan_of_the_mesh_does_not_do() {
    let import = import(
        "# Failover\n\n```sh\naws rds promote-read-replica --db-instance-identifier a\n\
         aws rds modify-db-instance --db-instance-identifier a --db-instance-class db.r6g.large\n\
         kubectl rollout restart deployment/web\nkubectl rollout status deployment/web\n```\n\n\
         - [ ] Call the bank\n- [ ] Notify support\n",
    );
    let commands: Vec<String> = import
        .steps
        .iter()
        .filter_map(|step| match &step.work {
            Work::Run(run) => Some(run.words[..3].join(" ")),
            Work::Wait(_) | Work::Approve(_) => None,
        })
        .collect();
    assert_eq!(commands, ["aws rds modify-db-instance", "kubectl rollout restart"]);
    let left: Vec<&str> = import.left.iter().map(|said| said.text.as_str()).collect();
    assert_eq!(left, ["for a person to check: Call the bank"]);
}

#[test]
fn a_failover_does_nothing_unchecked_that_the_document_checks_first() {
    let promote = "aws rds promote-read-replica --db-instance-identifier a";
    let delete = "aws dynamodb delete-table --table-name a";
    let import = |script: &str| import(&format!("# Failover\n\n```sh\n{promote}\n{script}\n```\n"));
    let domain = "aws opensearch describe-domain --domain-name a --query DomainStatus.Processing --output text";
    for (test, check) in [
        (
            "[ -f /tmp/backup ] || exit 1".to_owned(),
            "<command that exits with 0 if the commands may continue after line 5>",
        ),
        (format!("while [ \"$({domain})\" != False ]; do sleep 10; done"), "aws opensearch describe-domain"),
    ] {
        let found = import(&format!("{test}\n{delete}"));
        let [Step { work: Work::Run(checked), .. }, Step { work: Work::Run(deleted), .. }] = found.steps.as_slice()
        else {
            panic!("{test}: {found:?}");
        };
        let words = checked.check.as_ref().map(|words| words.join(" ")).unwrap_or_default();
        assert!(checked.words.is_empty() && words.starts_with(check), "{test}: {checked:?}");
        assert_eq!(deleted.words.join(" "), delete);
        let alone = import(&test);
        assert!(alone.steps.is_empty() && !alone.left.is_empty(), "nothing depends on it: {alone:?}");
    }
    // The draft is refused until a person has written the test, or left it out.
    let planned = import("terraform plan -out=a.plan\nterraform apply a.plan");
    let checks = planned.steps.iter().filter_map(|step| match &step.work {
        Work::Run(run) => run.check.as_ref().map(|words| words.join(" ")),
        Work::Wait(_) | Work::Approve(_) => None,
    });
    let checks: Vec<String> = checks.collect();
    assert!(checks.first().is_some_and(|check| check.contains("Terraform may apply the plan of line 6")), "{checks:?}");
}

#[test]
fn only_a_request_that_says_it_is_a_test_may_run_twice() {
    let is_repeatable = |script: &str| match &steps(script)[0].work {
        Work::Run(run) => run.is_repeatable,
        other @ (Work::Wait(_) | Work::Approve(_)) => panic!("{other:?}"),
    };
    let invoke = "aws lambda invoke --cli-binary-format raw-in-base64-out --function-name";
    assert!(!is_repeatable(&format!("{invoke} charge-latest-invoices out.json")));
    assert!(is_repeatable(&format!("{invoke} charge --payload '{{\"test\": \"a\"}}' out.json")));
}

#[test]
fn a_failover_does_not_make_the_replica_for_the_way_back() {
    for (heading, says) in [("Move back", "meshctl failback"), ("Afterwards", "meshctl protect")] {
        let import = import(&format!(
            "# Failover\n\n```sh\naws rds promote-read-replica --db-instance-identifier a\n```\n\n## {heading}\n\n```sh\n\
             aws rds create-db-instance-read-replica --db-instance-identifier b --source-db-instance-identifier a\n```\n"
        ));
        assert!(import.steps.is_empty(), "{heading}: {import:?}");
        let mut said = import.replaced.iter().chain(&import.left);
        assert!(said.any(|said| said.text.contains(says)), "{heading}: {import:?}");
    }
}

#[test]
fn what_only_a_comment_tells_is_a_person_s_work() {
    let script = "# Move the data\n\n# Copy the files\naws s3 sync s3://a s3://b\n\n# Import the rest\n# (with the script of phase 2)\n\n\
                  python3 <<'END'\n# Run it\n\nEND\n# Remove the source\naws s3 rm s3://a";
    let all = steps(script);
    let [_, Step { work: Work::Approve(text), .. }, Step { work: Work::Run(_), .. }] = all.as_slice() else {
        panic!("{all:?}")
    };
    assert!(text.starts_with("Import the rest; (with the script of phase 2)"), "{text}");
    assert!(!text.contains("Run it"), "{text}");
}

#[test]
fn a_loop_over_names_is_a_step_for_each_and_any_other_loop_is_a_person_s() {
    let each = "for zone in a b; do\n  aws s3 rm s3://logs-$zone\ndone";
    assert_eq!(shown(each), ["aws s3 rm s3://logs-a", "aws s3 rm s3://logs-b"]);
    assert_eq!(
        shown("aws s3 ls | while read -r name; do\n  aws s3 rm \"s3://$name\"\ndone").last().map(String::as_str),
        Some("approve")
    );
    let until = "while [ \"$(aws rds describe-db-instances --query State)\" != available ]; do sleep 9; done";
    let steps = steps(until);
    let [Step { work: Work::Run(run), .. }] = steps.as_slice() else { panic!("{steps:?}") };
    assert!(run.words.is_empty() && run.check.is_some(), "{run:?}");
    assert_eq!(run.expect.as_deref(), Some("available"));
}

#[test]
fn what_is_done_only_under_a_condition_is_never_done_without_it() {
    assert_eq!(
        shown("if ! aws s3api head-bucket --bucket a; then\n  aws s3api create-bucket --bucket a\nfi"),
        ["approve"]
    );
    let undone =
        read("aws s3 sync s3://a s3://b\nif ! aws s3 ls s3://b; then\n  aws s3 rm s3://b --recursive\n  exit 1\nfi");
    let shown = format!("{:?}", undone.procedures);
    assert!(!shown.contains("\"rm\"") && undone.left.iter().any(|said| said.line == 6), "{undone:?}");
}

#[test]
fn of_two_options_one_is_taken_and_the_other_is_listed() {
    let script = "# Option A: keep it\naws s3 sync s3://a s3://b\n\n# Option B: the fast way\naws dynamodb delete-table --table-name a";
    assert_eq!(shown(script), ["aws s3 sync s3://a s3://b"]);
    assert_eq!(read(script).left.first().map(|said| said.line), Some(8));
}

#[test]
fn a_command_that_fails_as_it_stands_is_corrected_and_the_comment_says_so() {
    let script = "aws s3 sync s3://a s3://b --dry-run";
    assert_eq!(shown(script), ["aws s3 sync s3://a s3://b --dryrun"]);
    let notes: Vec<String> = steps(script).into_iter().flat_map(|step| step.notes).collect();
    assert!(notes.iter().any(|note| note.contains("--dryrun")), "{notes:?}");
}

#[test]
fn terraform_finds_its_workspace_and_its_variables_in_each_step() {
    let script = "cd /srv/network\nexport TF_VAR_zone=a\nterraform workspace select blue\nterraform apply -target=x -auto-approve\n\
                  terraform apply -target=y -auto-approve";
    let expected = [
        "terraform-blue -chdir=/srv/network workspace show",
        "terraform-blue -chdir=/srv/network apply -input=false -auto-approve -target=x -target=y",
    ];
    assert_eq!(shown(script), expected);
    let all = steps(script);
    let Work::Run(look) = &all[0].work else { panic!("{all:?}") };
    assert_eq!(look.expect.as_deref(), Some("blue"));
    let programs = read(script).programs;
    let variables: Vec<(&str, &str)> =
        programs[0].environment.iter().map(|(name, value)| (name.as_str(), value.as_str())).collect();
    assert_eq!(programs[0].name, "terraform-blue");
    assert_eq!(variables, [("TF_WORKSPACE", "blue"), ("TF_VAR_zone", "a")]);
}

#[test]
fn terraform_gets_its_options_before_any_name() {
    let script = "cd /srv/a\nterraform output api_host -raw\nterraform state show aws_vpc.main -no-color";
    let expected =
        ["terraform -chdir=/srv/a output -raw api_host", "terraform -chdir=/srv/a state show -no-color aws_vpc.main"];
    assert_eq!(shown(script), expected);
}

#[test]
fn who_approves_a_plan_is_told_how_to_read_it() {
    let script = "export TF_VAR_zone=a TF_VAR_db_password=hunter2\ncd /srv/network\nterraform plan -var size=2 -out=plan\n\
                  terraform apply plan";
    let all = steps(script);
    let [Step { work: Work::Run(plan), .. }, Step { work: Work::Approve(text), .. }, _] = all.as_slice() else {
        panic!("{all:?}")
    };
    assert!(plan.check.iter().flatten().any(|word| word == "-lock=false"), "{plan:?}");
    let command = "TF_VAR_zone=a terraform -chdir=/srv/network plan -lock=false -var=size=2";
    assert_eq!(text, &format!("You have read the plan, and it is right: {command}"));
}

#[test]
fn a_file_that_the_document_writes_is_put_in_and_another_one_is_a_blank() {
    let script = "cat > a.json <<E\n{\"Status\":\n  \"Enabled\"}\nE\n\
                  aws s3api put-bucket-versioning --bucket b --versioning-configuration file://a.json\n\
                  aws s3api put-bucket-policy --bucket b --policy file://other.json";
    let shown = shown(script);
    assert!(
        shown[0].ends_with("--versioning-configuration '{\"Status\": \"Enabled\"}\n'")
            || shown[0].ends_with("\"Enabled\"}'"),
        "{shown:?}"
    );
    assert!(shown[1].ends_with("--policy '<content of other.json>'"), "{shown:?}");
}

#[test]
fn a_failover_still_waits_for_a_job() {
    let script = "aws rds promote-read-replica --db-instance-identifier a --region us-west-2\n\
                  kubectl wait --for=condition=complete job/migrate\n\
                  kubectl wait --for=condition=Ready nodes --all";
    let steps = read(script).steps;
    let [Step { work: Work::Run(run), after: Some("promotion"), .. }] = steps.as_slice() else { panic!("{steps:?}") };
    assert!(run.check.iter().flatten().any(|word| word == "job/migrate"), "{run:?}");
}
