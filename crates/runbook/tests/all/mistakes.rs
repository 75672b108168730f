//! Each rule finds its mistake, and reports nothing for the corrected commands.

#![allow(clippy::panic, reason = "a rule without an example fails its test")]

use std::collections::BTreeSet;

use mesh_runbook::{Rule, lint};

/// A change of a CNAME, then other commands.
macro_rules! concat_change {
    ($name:expr, $value:expr, $then:expr) => {
        concat!(
            "aws route53 change-resource-record-sets --hosted-zone-id Z --change-batch '{\"Changes\": [{\"Action\": \"UPSERT\", ",
            "\"ResourceRecordSet\": {\"Name\": \"", $name, "\", \"Type\": \"CNAME\", \"TTL\": 60, ",
            "\"ResourceRecords\": [{\"Value\": \"", $value, "\"}]}}]}'\n", $then
        )
    };
}
macro_rules! lag {
    ($region:expr) => {
        concat!(
            "aws cloudwatch get-metric-statistics --namespace AWS/DynamoDB --metric-name ReplicationLatency --period 60 ",
            "--start-time A --end-time B --dimensions Name=TableName,Value=a Name=ReceivingRegion,Value=us-west-2 --region ", $region
        )
    };
}
macro_rules! metric {
    ($rest:expr) => {
        concat!("aws cloudwatch get-metric-statistics --period 60 --start-time A --end-time B ", $rest)
    };
}
macro_rules! health_check {
    ($rest:expr) => {
        concat!("aws route53 update-health-check --health-check-id a ", $rest, "\n")
    };
}
macro_rules! batch {
    ($($batch:expr),+) => {
        concat!("aws route53 change-resource-record-sets --hosted-zone-id Z --change-batch ", $($batch),+, "\n")
    };
}
/// A batch of failover records: the identifier and the role of each.
macro_rules! failover {
    ($id:literal $role:literal $(, $other:literal $other_role:literal)?) => {
        batch!(r#"'{"Changes": ["#, failover!(@ $id $role), $(",", failover!(@ $other $other_role),)? "]}'")
    };
    (@ $id:literal $role:literal) => {
        concat!(
            r#"{"Action": "UPSERT", "ResourceRecordSet": {"Name": "a.example.org", "Type": "A", "TTL": 60, "SetIdentifier": ""#, $id,
            r#"", "Failover": ""#, $role, r#"", "ResourceRecords": [{"Value": "192.0.2.1"}]}}"#
        )
    };
}
macro_rules! listing {
    ($rest:expr) => {
        concat!("aws route53 list-resource-record-sets --hosted-zone-id Z ", $rest, "\n", batch!("file://old.json"))
    };
}
/// A rule, commands with its mistake, and the same without.
const EXAMPLES: &[(Rule, &str, &str)] = &[
    (Rule::UnknownCommand, "aws rds promote-replica", "aws rds promote-read-replica-db-cluster help"),
    (
        Rule::UnknownOption,
        "aws s3 sync s3://a s3://b --dry-run",
        "aws --profile prod s3 sync s3://a s3://b --dryrun --delete --exclude '*.tmp' --exclude '*.log'\n\
         aws dynamodb update-table --table-name a --cli-input-json --region eu-west-1 '{}'",
    ),
    (
        Rule::MissingOption,
        "aws ecs update-service --cluster web --desired-count 2",
        "aws ecs update-service --cli-input-json file://service.json\naws ecs describe-tasks $OPTIONS",
    ),
    (
        Rule::StrayWord,
        "aws ecs describe-services --cluster web a --services b",
        "aws ec2 describe-instances --instance-ids i-1 i-2 --filters Name=a,Values=b Name=c,Values=d",
    ),
    (
        Rule::BrokenLine,
        "aws ecs describe-tasks --cluster web \\ \n  --tasks 1",
        "aws ecs describe-tasks --cluster web \\\n  --tasks 1",
    ),
    (
        Rule::JoinedStatistics,
        metric!("--namespace AWS/Lambda --metric-name Duration --statistics Average,Maximum"),
        metric!("--namespace AWS/Lambda --metric-name Duration --statistics Average Maximum"),
    ),
    (
        Rule::EmptyMetric,
        metric!("--namespace AWS/DynamoDB --metric-name UserErrors --dimensions Name=TableName,Value=a"),
        metric!("--namespace AWS/DynamoDB --metric-name UserErrors"),
    ),
    (
        Rule::EmptyMetric,
        metric!(
            "--namespace AWS/ApiGateway --metric-name Count --dimensions Name=ApiName,Value=a\naws apigatewayv2 get-apis"
        ),
        metric!("--namespace AWS/ApiGateway --metric-name Count --dimensions Name=ApiName,Value=a"),
    ),
    (Rule::TypographicMark, "aws s3 ls \u{2013}-recursive", "aws s3 ls --recursive s3://a # \u{2013} all of it"),
    (
        Rule::NotBase64,
        "aws lambda invoke --function-name f --payload '{\"a\": 1}' out",
        "aws lambda invoke --function-name f --cli-binary-format raw-in-base64-out --payload '{\"a\": 1}' out",
    ),
    (
        Rule::SeveralFiles,
        "aws s3 cp /tmp/a-*.json s3://b/",
        "aws s3 cp /tmp s3://b/ --recursive --exclude '*' --include 'a-*'",
    ),
    (
        Rule::RegionNotExported,
        "AWS_REGION=eu-west-1\naws s3 ls",
        "AWS_REGION=eu-west-1 aws s3 ls\nexport AWS_REGION=a\nAWS_REGION=b\naws s3 ls",
    ),
    (Rule::AliasZone, ALIAS_WRONG, ALIAS_RIGHT),
    (
        Rule::RecordSet,
        r#"aws route53 change-resource-record-sets --hosted-zone-id Z --change-batch '{"Changes": [{"Action": "UPSERT",
          "ResourceRecordSet": {"Name": "a.example.org", "Type": "A", "TTL": 60, "Weight": 10, "ResourceRecords": [{"Value": "192.0.2.1"}]}}]}'"#,
        r#"aws route53 change-resource-record-sets --hosted-zone-id Z --change-batch '{"Changes": [{"Action": "UPSERT",
          "ResourceRecordSet": {"Name": "a.example.org", "Type": "A", "TTL": '$TTL', "ResourceRecords": [{"Value": "'$IP'"}]}}]}'"#,
    ),
    (
        Rule::ChangeNotAwaited,
        concat_change!("a.example.org", "b.example.org", "dig +short a.example.org"),
        concat_change!(
            "a.example.org",
            "b.example.org",
            "aws route53 wait resource-record-sets-changed --id $C\ndig a.example.org"
        ),
    ),
    (
        Rule::LateTtl,
        concat!(
            "# lower the TTL\n",
            concat_change!("a.example.org", "old.example.org", concat_change!("a.example.org", "new.example.org", ""))
        ),
        concat!(
            "# lower the TTL\n",
            concat_change!(
                "a.example.org",
                "old.example.org",
                concat!("# a day later\n", concat_change!("a.example.org", "new.example.org", ""))
            )
        ),
    ),
    (
        Rule::PromotionWithoutFence,
        "aws rds promote-read-replica --db-instance-identifier b",
        "aws rds stop-db-instance --db-instance-identifier a --region eu-west-1\naws rds promote-read-replica --db-instance-identifier b",
    ),
    (
        Rule::TrafficBeforePromotion,
        concat_change!("a.example.org", "b.example.org", "aws rds promote-read-replica --db-instance-identifier b"),
        concat!(
            "aws rds promote-read-replica --db-instance-identifier b\n",
            concat_change!("a.example.org", "b.example.org", "")
        ),
    ),
    (
        Rule::TrafficBeforeCapacity,
        concat_change!("a.example.org", "b.example.org", "aws ecs update-service --service a --desired-count 9"),
        concat!(
            "aws ecs update-service --service a --desired-count 9\n",
            concat_change!("a.example.org", "b.example.org", "")
        ),
    ),
    (
        Rule::WaitTooEarly,
        "aws rds modify-db-instance --db-instance-identifier a --apply-immediately\naws rds wait db-instance-available --db-instance-identifier a",
        "aws rds create-db-instance-read-replica --db-instance-identifier a\naws rds wait db-instance-available --db-instance-identifier a",
    ),
    (
        Rule::ReplicaSource,
        "aws rds create-db-instance-read-replica --db-instance-identifier b --source-db-instance-identifier a --source-region eu-west-1 --region eu-north-1",
        "aws rds create-db-instance-read-replica --db-instance-identifier b --source-db-instance-identifier arn:aws:rds:eu-west-1:1:db:a \
         --source-region eu-west-1 --region eu-north-1",
    ),
    (
        Rule::KubectlRegion,
        "aws eks update-kubeconfig --name a --region eu-west-1\nexport AWS_REGION=eu-north-1\nkubectl get nodes",
        "aws eks update-kubeconfig --name a --region eu-west-1\nexport AWS_REGION=eu-north-1\nkubectl --context b get nodes\n\
         aws eks update-kubeconfig --name b\nkubectl get nodes",
    ),
    (
        Rule::ScaleAll,
        "kubectl scale deployment --all --replicas=4",
        "kubectl scale deployment --all --replicas=0\nkubectl scale deployment/a --replicas 4",
    ),
    (
        Rule::PodsBeforeNodes,
        "aws eks update-nodegroup-config --cluster-name a --nodegroup-name b\nkubectl scale deployment/a --replicas=4",
        "aws eks update-nodegroup-config --cluster-name a --nodegroup-name b\naws eks wait nodegroup-active --cluster-name a --nodegroup-name b\n\
         kubectl scale deployment/a --replicas=4",
    ),
    (
        Rule::HttpApi,
        "aws apigatewayv2 get-apis\naws apigateway get-stages --rest-api-id a",
        "aws apigatewayv2 get-apis\naws apigateway get-rest-apis\naws apigateway get-stages --rest-api-id a",
    ),
    (
        Rule::ThrottlePath,
        "aws apigateway update-stage --rest-api-id a --stage-name b --patch-operations op=replace,path=/throttle/rateLimit,value=0",
        "aws apigateway update-stage --rest-api-id a --stage-name b --patch-operations op=replace,path=/~1pets/GET/throttling/rateLimit,value=9",
    ),
    (
        Rule::ThrottleBurst,
        "aws apigateway update-stage --rest-api-id a --stage-name b --patch-operations op=replace,path=/*/*/throttling/rateLimit,value=0",
        "aws apigateway update-stage --rest-api-id a --stage-name b --patch-operations op=replace,path=/*/*/throttling/rateLimit,value=0 \
         op=replace,path=/*/*/throttling/burstLimit,value=0",
    ),
    (
        Rule::StaleCount,
        "A=$(aws dynamodb describe-table --table-name a | jq .Table.ItemCount)\n[ \"$A\" -eq \"$B\" ] || exit 1",
        "A=$(aws dynamodb describe-table --table-name a --query Table.ItemCount)\necho \"about $A items\"",
    ),
    (Rule::LagRegion, lag!("us-west-2"), lag!("us-east-1")),
    (
        Rule::SecretInTmp,
        "aws secretsmanager get-secret-value --secret-id a --query SecretString | jq . > /tmp/a",
        "umask 077\naws secretsmanager get-secret-value --secret-id a > /tmp/a\naws ssm get-parameter --name b > /tmp/b",
    ),
    (
        Rule::LegacyGlobalTable,
        "aws dynamodb create-global-table --global-table-name a --replication-group RegionName=eu-west-1",
        "aws dynamodb update-table --table-name a --replica-updates 'Create={RegionName=eu-west-1}'",
    ),
    (
        Rule::TerraformOption,
        "terraform state list -lock=false",
        "terraform state list -id=i-1\nterraform plan -lock=false",
    ),
    (
        Rule::UncheckedWorkspace,
        "terraform workspace select old\nterraform destroy -auto-approve",
        "set -e\nterraform workspace select old\nterraform destroy -auto-approve",
    ),
    (
        Rule::SameState,
        "terraform plan -var region=eu-west-1\nterraform plan -var=\"region=eu-north-1\"",
        "terraform plan -var region=eu-west-1\nterraform workspace select north\nterraform plan -var region=eu-north-1",
    ),
    (
        Rule::CurlHidesErrors,
        "until curl -s https://a; do sleep 1; done",
        "until curl -fsS https://a; do sleep 1; done\ncurl https://a",
    ),
    (
        Rule::AnswerFromAnywhere,
        concat_change!("a.example.org", "b.example.org", "curl -I https://a.example.org/health"),
        concat_change!("a.example.org", "b.example.org", "curl https://a.example.org/region"),
    ),
    (Rule::SwitchValue, health_check!("--inverted=false"), health_check!("--no-inverted")),
    (Rule::SwitchValue, health_check!("--inverted True"), health_check!("--inverted --search-string true")),
    (Rule::SwitchValue, "aws s3 ls --no-paginate=true", "aws s3 ls --no-paginate --region=eu-west-1"),
    (Rule::DisabledHealthCheck, health_check!("--disabled"), health_check!("--disabled --inverted")),
    (
        Rule::DisabledHealthCheck,
        r#"aws route53 update-health-check --cli-input-json '{"HealthCheckId": "a", "Disabled": true}'"#,
        concat!(health_check!("--disabled"), health_check!("--inverted"), health_check!("--no-disabled")),
    ),
    (
        Rule::SwitchoverInOutage,
        "aws rds failover-global-cluster --global-cluster-identifier a --target-db-cluster-identifier b",
        "aws rds failover-global-cluster --global-cluster-identifier a --target-db-cluster-identifier b --allow-data-loss",
    ),
    (
        Rule::LostRegion,
        "# eu-west-1 is down\naws sns publish --message a --region eu-west-1",
        "# eu-west-1 is down\naws sns publish --message a --region eu-north-1",
    ),
    (Rule::RecordSet, failover!("a" "PRIMARY", "b" "PRIMARY"), failover!("a" "SECONDARY", "standby" "PRIMARY")),
    (
        Rule::RecordSet,
        concat!(failover!("a" "PRIMARY", "b" "SECONDARY"), failover!("b" "PRIMARY")),
        concat!(failover!("a" "PRIMARY", "b" "SECONDARY"), failover!("b" "PRIMARY", "a" "SECONDARY")),
    ),
    (Rule::RecordSet, failover!("standby" "PRIMARY"), failover!("primary" "PRIMARY")),
    (Rule::RecordSet, batch!(r#"'{"ResourceRecordSets": []}'"#), batch!(r#"'{"Changes": ['"$CHANGE"']}'"#)),
    (Rule::OutputAsInput, listing!("> old.json"), listing!("| jq '{Changes: [.ResourceRecordSets[]]}' > old.json")),
    (Rule::OutputAsInput, listing!("| jq . | tee ./old.json"), listing!("> old.json\n./convert old.json")),
    (
        Rule::OutputAsInput,
        batch!("\"$(aws route53 list-resource-record-sets --hosted-zone-id Z)\""),
        batch!("\"$(cat a)\""),
    ),
    (
        Rule::OutputAsInput,
        "aws cloudfront get-distribution-config --id a > c\naws cloudfront update-distribution --id a --distribution-config file://c",
        "aws cloudfront get-distribution-config --id a --query DistributionConfig > c\n\
         aws cloudfront update-distribution --id a --distribution-config file://c",
    ),
    (
        Rule::ReplicaSource,
        "aws rds describe-db-instances --db-instance-identifier a --region eu-west-1\n\
         aws rds create-db-instance-read-replica --db-instance-identifier b --source-db-instance-identifier a --region eu-north-1",
        "aws rds describe-db-instances --db-instance-identifier a --region eu-north-1\n\
         aws rds create-db-instance-read-replica --db-instance-identifier b --source-db-instance-identifier a --region eu-north-1",
    ),
    (
        Rule::ReplicaSource,
        "aws rds copy-db-snapshot --source-db-snapshot-identifier a --target-db-snapshot-identifier b --source-region eu-west-1",
        "aws rds copy-db-snapshot --source-db-snapshot-identifier a --target-db-snapshot-identifier b",
    ),
    (
        Rule::KubectlRegion,
        "AWS_REGION=eu-west-1 kubectl get pods",
        "AWS_REGION=eu-west-1 kubectl --context \"$C\" get pods",
    ),
    (
        Rule::KubectlRegion,
        "env AWS_DEFAULT_REGION=$R helm upgrade a b",
        "export AWS_REGION=a KUBECONFIG=b\nkubectl get pods",
    ),
    (
        Rule::KubectlRegion,
        "export AWS_REGION=eu-west-1\nkubectl get pods",
        "export AWS_REGION=eu-west-1\nkubectl config use-context west\nkubectl get pods",
    ),
    (Rule::KubectlRegion, "kubectl get pods --region eu-west-1", "kubectl exec a -- aws s3 ls --region eu-west-1"),
    (
        Rule::NameAndSelector,
        "kubectl cordon node-1 -l zone=a",
        "kubectl cordon -l zone=a\nkubectl drain -l a=b --timeout 5m",
    ),
    (Rule::NameAndSelector, "kubectl -n a get pod/b --selector=c=d", "kubectl -n a get pods -o wide --selector c=d"),
    (Rule::NameAndSelector, "kubectl label nodes a b=c -l d=e", "kubectl label nodes b=c f- -l d=e"),
    (Rule::PsqlOption, "psql --database shop", "psql --db shop --user=a -tAc '--a comment' -v ON_ERROR_STOP=1 -p5432"),
    (Rule::PsqlOption, "kubectl exec db -- psql -u a", "sudo -u postgres psql -U a -h \"$HOST\" -p \"$PORT\""),
    (Rule::PsqlOption, "psql --password=a", "psql --password --help=commands"),
    (
        Rule::PromotionWithoutFence,
        "psql -h b -c 'set default_transaction_read_only = off'\npsql -h b <<END\nSELECT pg_promote();\nEND",
        "ssh a 'sudo systemctl stop postgresql'\nssh b 'sudo -u postgres pg_ctl promote'",
    ),
    (
        Rule::TrafficBeforeCapacity,
        concat!(batch!("file://failover.json"), "kubectl scale deployment/a --replicas=\"$COUNT\""),
        concat!(batch!("file://lower-ttl.json"), "kubectl scale deployment/a --replicas=\"$COUNT\""),
    ),
    (
        Rule::TrafficBeforeCapacity,
        "aws route53-recovery-cluster update-routing-control-state --routing-control-arn a --routing-control-state On\n\
         aws autoscaling update-auto-scaling-group --auto-scaling-group-name a --min-size 4",
        "aws route53-recovery-cluster update-routing-control-state --routing-control-arn a --routing-control-state On\n\
         aws autoscaling update-auto-scaling-group --auto-scaling-group-name a --min-size 0",
    ),
];

const ALIAS_WRONG: &str = r#"aws route53 change-resource-record-sets --hosted-zone-id Z --change-batch '{"Changes": [{"Action": "UPSERT",
  "ResourceRecordSet": {"Name": "a.example.org", "Type": "A", "AliasTarget": {"EvaluateTargetHealth": false,
  "HostedZoneId": "Z35SXDOTRQ7X7K", "DNSName": "a-1.us-west-2.elb.amazonaws.com"}}}]}'"#;
const ALIAS_RIGHT: &str = r#"aws route53 change-resource-record-sets --hosted-zone-id Z --change-batch '{"Changes": [{"Action": "UPSERT",
  "ResourceRecordSet": {"Name": "a.example.org", "Type": "A", "AliasTarget": {"EvaluateTargetHealth": false,
  "HostedZoneId": "Z1H1FL5HABSF5", "DNSName": "a-1.us-west-2.elb.amazonaws.com"}}}]}'"#;

fn violated_rules(commands: &str) -> BTreeSet<Rule> {
    let report = lint(&format!("# Steps\n\n```bash\n{commands}\n```\n"));
    assert!(report.unparsed.is_empty(), "{commands}\n{:?}", report.unparsed);
    report.findings.iter().map(|finding| finding.rule).collect()
}

#[test]
fn each_rule_finds_its_mistake_and_not_the_correct_form() {
    let mut failed = Vec::new();
    for (rule, invalid, valid) in EXAMPLES {
        if !violated_rules(invalid).contains(rule) {
            failed.push(format!("{} is not found in:\n{invalid}", rule.id()));
        }
        if violated_rules(valid).contains(rule) {
            failed.push(format!("{} is found in:\n{valid}", rule.id()));
        }
    }
    assert!(failed.is_empty(), "{}", failed.join("\n"));
}

#[test]
fn a_misspelt_option_is_one_mistake() {
    let typo = violated_rules("aws rds reboot-db-instance --db-instance-identifer shop");
    assert_eq!(typo, BTreeSet::from([Rule::UnknownOption]));
}

#[test]
fn the_advice_fits_the_command() {
    for (command, advice) in [
        ("aws ecs update-service --service a --desired-tasks 3", "`--desired-count`"),
        ("aws autoscaling set-desired-capacity --auto-scaling-group-name a --desired-count 3", "`--desired-capacity`"),
        ("aws rds promote-replica", "`aws rds promote-read-replica`"),
        ("aws s3 ls --colourful", "`aws s3 ls help` lists"),
        (health_check!("--inverted=false"), "--no-inverted"),
        ("aws s3 sync a s3://b --delete false", "without `--delete`"),
        ("psql --database a", "--dbname"),
        ("aws rds promote-read-replica --db-instance-identifier b", "aws rds modify-db-instance"),
        ("aws rds promote-read-replica-db-cluster --db-cluster-identifier b", "aws rds modify-db-cluster"),
        ("aws docdb remove-from-global-cluster", "aws docdb modify-db-cluster"),
        ("sudo -u postgres /usr/lib/postgresql/16/bin/pg_ctl promote", "pg_ctl stop"),
        ("kubectl exec db-0 -- pg_ctl promote", "kubectl scale statefulset"),
        ("mysql -e 'STOP REPLICA; RESET REPLICA ALL'", "super_read_only"),
    ] {
        let findings = lint(&format!("```sh\n{command}\n```\n")).findings;
        assert!(
            matches!(findings.as_slice(), [finding] if finding.suggestion.contains(advice)),
            "{command}\n{findings:?}"
        );
    }
}

#[test]
fn each_rule_has_an_example() {
    let covered: BTreeSet<Rule> = EXAMPLES.iter().map(|(rule, ..)| *rule).collect();
    let all: BTreeSet<Rule> = Rule::ALL.iter().copied().collect();
    assert_eq!(covered, all);
}
