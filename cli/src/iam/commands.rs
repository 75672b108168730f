//! The permissions for a manifest's own commands: `steps`, `procedures` and `migration`.

use std::collections::{BTreeMap, BTreeSet};

use clap::Parser;
use mesh_core::manifest::Manifest;
use mesh_core::manifest::infrastructure::Environment;
use mesh_core::model::aws::partition;
use mesh_core::model::command_line;
use mesh_core::plan::Action;
use mesh_core::planner;

use super::{IamPrincipal, operations};
use crate::args::copy::{BucketPair, CopyCommand, SecretSelector, TablePair, VerifyCommand};
use crate::args::{Cli, Command, ToolsCommand};

/// Options that name the resource of a command: IAM prefix, option, and the ARN's last part before the name.
const RESOURCE_OPTIONS: [(&str, &str, &str); 5] = [
    ("dynamodb", "--table-name", "table/"),
    ("firehose", "--delivery-stream-name", "deliverystream/"),
    ("kinesis", "--stream-name", "stream/"),
    ("lambda", "--function-name", "function:"),
    ("sns", "--topic-arn", ""),
];
/// Options of the AWS command line that take a value and may precede the service.
const GLOBAL_OPTIONS: [&str; 5] = ["--region", "--output", "--query", "--profile", "--endpoint-url"];
const ANY: &str = "*";

/// The permissions that the agents of one region need for the commands that they run.
#[derive(Debug, Default)]
pub struct CommandPermissions {
    /// Actions, by the resources that they are allowed on.
    pub actions: BTreeMap<BTreeSet<String>, BTreeSet<String>>,
    /// The first words of commands whose permissions are not known, such as `terraform apply`.
    pub unknown: BTreeSet<String>,
}

pub fn required_permissions(manifest: &Manifest, principal: &IamPrincipal<'_>) -> CommandPermissions {
    let mut permissions = CommandPermissions::default();
    for command in commands(manifest, principal) {
        let argv: Vec<&str> = command.iter().map(String::as_str).collect();
        let recognized = match argv.as_slice() {
            [] => Some(()),
            ["aws", rest @ ..] => permissions.aws(rest, principal),
            // They call no AWS API: the token for an EKS cluster is signed locally.
            ["curl" | "kubectl" | "psql", ..] => Some(()),
            ["meshctl", ..] => permissions.meshctl(&argv, manifest, principal),
            [..] => None,
        };
        if recognized.is_none() {
            let length = if argv.starts_with(&["meshctl", "tools"]) { 4 } else { 3 };
            let first = argv.iter().take(length).take_while(|word| !word.starts_with('-') && !word.contains('/'));
            permissions.unknown.insert(first.copied().collect::<Vec<_>>().join(" "));
        }
    }
    permissions
}

/// Every command that can run in the holder's region, whichever region is active.
fn commands(manifest: &Manifest, principal: &IamPrincipal<'_>) -> BTreeSet<Vec<String>> {
    // A migration starts only from the primary region.
    let without_migration = Manifest { migration: None, ..manifest.clone() };
    let mut commands = BTreeSet::new();
    for active in manifest.regions.keys() {
        let applicable = if manifest.primary() == Some(active) { manifest } else { &without_migration };
        let steps =
            planner::custom_steps(applicable, active).into_iter().filter(|step| step.region == *principal.region);
        for action in steps.flat_map(|step| std::iter::once(step.action).chain(step.undo)) {
            if let Action::RunProgram { program } = action {
                commands.extend([program.run, program.check]);
            }
        }
        if active != principal.region && manifest.regions.contains_key(principal.region) {
            // Each planned move copies, in the region that gets the data.
            let copies = manifest.data_copies().iter();
            let lines =
                copies.flat_map(|data| [Some(data.command_for(manifest, principal.region)), data.verify.as_deref()]);
            let expand =
                |line: &str| line.replace("{source}", active.as_str()).replace("{target}", principal.region.as_str());
            commands.extend(lines.flatten().filter_map(|line| command_line::split(&expand(line)).ok()));
        }
    }
    commands
}

impl CommandPermissions {
    /// Actions that change something and are allowed on every resource, since their command does not name one.
    pub fn wildcard_writes(&self) -> Vec<&str> {
        let reads = ["Describe", "Get", "GET", "List"];
        let changes = |action: &&str| !reads.iter().any(|verb| action.contains(&format!(":{verb}")));
        let wildcard_actions = self.actions.get(&BTreeSet::from([ANY.to_owned()]));
        wildcard_actions.into_iter().flatten().map(String::as_str).filter(changes).collect()
    }

    fn allow(&mut self, prefix: &str, names: &[&str], resources: impl IntoIterator<Item = String>) {
        let actions = self.actions.entry(resources.into_iter().collect()).or_default();
        actions.extend(names.iter().map(|name| format!("{prefix}:{name}")));
    }

    fn aws(&mut self, argv: &[&str], principal: &IamPrincipal<'_>) -> Option<()> {
        let mut rest = argv;
        while let [option, others @ ..] = rest
            && option.starts_with("--")
        {
            rest = others.get(usize::from(GLOBAL_OPTIONS.contains(option))..)?;
        }
        let actions = match rest {
            [service, "wait", waiter, ..] => operations::actions(service, waiter, true)?,
            [service, command, ..] => operations::actions(service, command, false)?,
            [..] => return None,
        };
        for action in actions {
            let (prefix, name) = action.split_once(':')?;
            let resources = resources(prefix, name, argv, principal).unwrap_or_else(|| vec![ANY.to_owned()]);
            self.allow(prefix, &[name], resources);
        }
        Some(())
    }

    fn meshctl(&mut self, argv: &[&str], manifest: &Manifest, principal: &IamPrincipal<'_>) -> Option<()> {
        // A saved value can be any name.
        if argv.iter().any(|word| word.contains('$')) {
            return None;
        }
        let Command::Tools(command) = Cli::try_parse_from(argv).ok()?.command else { return None };
        if let ToolsCommand::Check(check) = &command {
            let declared = manifest.infrastructure.as_ref()?.environments.iter();
            for environment in
                declared.filter(|candidate| check.environment.is_empty() || check.environment.contains(&candidate.name))
            {
                match environment.role.clone().filter(|_| !check.no_assume_role) {
                    Some(role) => self.allow("sts", &["AssumeRole"], [role]),
                    None => self.check(manifest, environment, !check.read_only, principal),
                }
            }
            return Some(());
        }
        let ToolsCommand::Copy(copy) = command else { return None };
        match copy {
            CopyCommand::Table(copy) => self.table(&copy.table, true, principal),
            CopyCommand::Bucket(copy) => self.bucket(&copy.bucket, true, principal),
            CopyCommand::Secrets(copy) => {
                self.secrets(&copy.secrets, true, principal);
                if copy.replicate {
                    let source = secret(copy.secrets.from.as_str(), &copy.secrets, principal);
                    self.allow("secretsmanager", &["ReplicateSecretToRegions"], [source]);
                }
            }
            CopyCommand::Verify { verify: VerifyCommand::Table(verify) } => self.table(&verify.table, false, principal),
            CopyCommand::Verify { verify: VerifyCommand::Bucket(verify) } => {
                self.bucket(&verify.bucket, false, principal)
            }
            CopyCommand::Verify { verify: VerifyCommand::Secrets(secrets) } => self.secrets(&secrets, false, principal),
        }
        Some(())
    }

    fn table(&mut self, table: &TablePair, writes: bool, principal: &IamPrincipal<'_>) {
        let source = principal.arn_in("dynamodb", table.from.as_str(), &format!("table/{}", table.name));
        let name = table.to_name.as_ref().unwrap_or(&table.name);
        let target = principal.arn_in("dynamodb", table.to.as_str(), &format!("table/{name}"));
        self.allow("dynamodb", &["DescribeTable", "GetItem", "Scan"], [source.clone(), target.clone()]);
        if writes {
            self.allow(
                "dynamodb",
                &["DescribeStream", "GetRecords", "GetShardIterator"],
                [format!("{source}/stream/*")],
            );
            self.allow("dynamodb", &["DeleteItem", "PartiQLInsert", "PutItem"], [target]);
        } else {
            self.allow("dynamodb", &["DescribeTimeToLive"], [source, target]);
        }
    }

    fn bucket(&mut self, bucket: &BucketPair, writes: bool, principal: &IamPrincipal<'_>) {
        let both = [&bucket.source, &bucket.target].map(|name| with_objects(name, principal));
        self.allow("s3", &["GetObject", "GetObjectTagging", "ListBucket"], both.concat());
        if writes {
            let changes = ["AbortMultipartUpload", "DeleteObject", "PutObject", "PutObjectTagging"];
            self.allow("s3", &changes, with_objects(&bucket.target, principal));
        } else {
            let settings = [
                "GetBucketCORS",
                "GetBucketObjectLockConfiguration",
                "GetBucketPublicAccessBlock",
                "GetBucketVersioning",
                "GetEncryptionConfiguration",
                "GetLifecycleConfiguration",
            ];
            self.allow("s3", &settings, both.concat());
        }
    }

    fn secrets(&mut self, secrets: &SecretSelector, writes: bool, principal: &IamPrincipal<'_>) {
        let [source, target] = [&secrets.from, &secrets.to].map(|region| secret(region.as_str(), secrets, principal));
        self.allow("secretsmanager", &["ListSecrets"], [ANY.to_owned()]);
        self.allow("secretsmanager", &["DescribeSecret", "GetSecretValue"], [source, target.clone()]);
        if writes {
            let changes = ["CreateSecret", "DeleteSecret", "PutSecretValue", "TagResource", "UpdateSecretVersionStage"];
            self.allow("secretsmanager", &changes, [target]);
        }
    }

    fn check(&mut self, manifest: &Manifest, environment: &Environment, probes: bool, principal: &IamPrincipal<'_>) {
        const SETTINGS: [&str; 5] = [
            "GetBucketPublicAccessBlock",
            "GetBucketVersioning",
            "GetEncryptionConfiguration",
            "GetReplicationConfiguration",
            "ListBucket",
        ];
        let Some(infrastructure) = &manifest.infrastructure else { return };
        self.allow("account", &["GetRegionOptStatus"], [ANY.to_owned()]);
        for region in &environment.regions {
            let fill = |name: &String| {
                let name = name.replace("{environment}", &environment.name).replace("{account}", &environment.account);
                name.replace("{region}", region.as_str())
            };
            for bucket in &infrastructure.buckets {
                for name in std::iter::once(&bucket.name).chain(&bucket.replica) {
                    self.allow("s3", &SETTINGS, with_objects(&fill(name), principal));
                    // The replication status of an object is read like the object.
                    if bucket.replica.is_some() {
                        self.allow("s3", &["GetObject"], with_objects(&fill(name), principal));
                    }
                    if probes && bucket.probe {
                        let probe = ["DeleteObject", "DeleteObjectVersion", "GetObject", "PutObject"];
                        self.allow("s3", &probe, with_objects(&fill(name), principal));
                    }
                }
            }
            for table in &infrastructure.tables {
                let arn = principal.arn_in("dynamodb", region.as_str(), &format!("table/{}", fill(&table.name)));
                self.allow("dynamodb", &["DescribeTable"], [arn.clone()]);
                if probes && table.probe {
                    self.allow("dynamodb", &["DeleteItem", "GetItem", "PutItem"], [arn]);
                }
            }
        }
    }
}

/// The ARNs that an `aws` command names. `None` if it names no resource, or IAM does not limit the action to them.
fn resources(prefix: &str, action: &str, argv: &[&str], principal: &IamPrincipal<'_>) -> Option<Vec<String>> {
    if action == "GetObject" && argv.iter().any(|word| word.starts_with("--copy-source")) {
        let source = option(argv, "--copy-source").filter(|source| !source.starts_with("arn:"))?;
        return Some(with_objects(source.trim_start_matches('/').split('/').next()?, principal).to_vec());
    }
    if prefix == "s3" {
        return Some(with_objects(option(argv, "--bucket")?, principal).to_vec());
    }
    if action.starts_with("List") || action.contains("EventSourceMapping") {
        return None;
    }
    let (_, name, kind) = RESOURCE_OPTIONS.iter().find(|(service, _, _)| *service == prefix)?;
    let name = option(argv, name)?;
    if name.starts_with("arn:") {
        return Some(vec![name.to_owned()]);
    }
    let has_region_option = argv.iter().any(|word| word.starts_with("--region"));
    let region = if has_region_option { option(argv, "--region").unwrap_or(ANY) } else { principal.region.as_str() };
    let arn = principal.arn_in(prefix, region, &format!("{kind}{name}"));
    // Indexes and backups of a table, versions of a function.
    let parts = format!("{arn}{}*", if prefix == "lambda" { ':' } else { '/' });
    Some(vec![arn, parts])
}

/// None also if the value is known only when the step runs.
fn option<'w>(argv: &[&'w str], name: &str) -> Option<&'w str> {
    let joined = argv.iter().find_map(|word| word.strip_prefix(name)?.strip_prefix('='));
    let value = joined.or_else(|| argv.iter().skip_while(|word| **word != name).nth(1).copied())?;
    (!value.contains('$')).then_some(value)
}

fn with_objects(bucket: &str, principal: &IamPrincipal<'_>) -> [String; 2] {
    let arn = format!("arn:{}:s3:::{bucket}", partition::of_region(principal.region.as_str()).id);
    [format!("{arn}/*"), arn]
}

fn secret(region: &str, secrets: &SecretSelector, principal: &IamPrincipal<'_>) -> String {
    principal.arn_in("secretsmanager", region, &format!("secret:{}*", secrets.prefix))
}

#[cfg(test)]
mod tests {
    use mesh_core::model::ids::RegionId;

    use super::*;

    const MIGRATION: &str = include_str!("../../../examples/region-migration.yaml");
    const CHECKPOINTS: &str = include_str!("../../../examples/checkpoints.yaml");

    fn permissions_for(source: &str, region: &str) -> CommandPermissions {
        let manifest = mesh_manifest::parse(source, "example").expect("it is valid");
        required_permissions(
            &manifest,
            &IamPrincipal { region: &RegionId::new(region).expect("a region"), account: "123456789012" },
        )
    }

    fn allowed_on(permissions: &CommandPermissions, action: &str) -> Vec<String> {
        let statements = permissions.actions.iter().filter(|(_, actions)| actions.contains(action));
        statements.flat_map(|(resources, _)| resources.clone()).collect()
    }

    #[test]
    fn a_copy_may_write_only_in_the_region_of_its_agents() {
        for region in ["us-west-1", "us-west-2"] {
            let table = format!("arn:aws:dynamodb:{region}:123456789012:table/serverless_app_primary_prod");
            assert_eq!(allowed_on(&permissions_for(MIGRATION, region), "dynamodb:PutItem"), [table]);
            let secrets = format!("arn:aws:secretsmanager:{region}:123456789012:secret:serverless-app*");
            assert_eq!(allowed_on(&permissions_for(MIGRATION, region), "secretsmanager:DeleteSecret"), [secrets]);
        }
    }

    #[test]
    fn a_step_is_allowed_only_in_the_region_that_runs_it() {
        let table = "arn:aws:dynamodb:us-west-1:123456789012:table/serverless_app_primary_prod";
        assert_eq!(
            allowed_on(&permissions_for(MIGRATION, "us-west-1"), "dynamodb:CreateBackup"),
            [table, &format!("{table}/*")]
        );
        assert_eq!(allowed_on(&permissions_for(MIGRATION, "us-west-2"), "dynamodb:CreateBackup"), [""; 0]);
        assert!(permissions_for(MIGRATION, "eu-central-1").actions.is_empty(), "a witness runs no commands");
    }

    #[test]
    fn a_copied_object_is_read_in_its_source_and_kubectl_needs_no_permission() {
        let steps = "procedures:\n  own:\n    steps:\n      \
            - { name: a, run: aws s3api copy-object --copy-source old/k --bucket new --key k, repeatable: true }\n      \
            - { name: b, check: kubectl --context shop get nodes }\n      \
            - { name: c, check: 'curl -f https://example.com' }\n";
        let head = CHECKPOINTS.split("\nprocedures:").next().expect("the example's head");
        let permissions = permissions_for(&format!("{head}\n{steps}"), "us-west-1");
        assert_eq!(allowed_on(&permissions, "s3:GetObject"), ["arn:aws:s3:::old", "arn:aws:s3:::old/*"]);
        assert_eq!(allowed_on(&permissions, "s3:PutObject"), ["arn:aws:s3:::new", "arn:aws:s3:::new/*"]);
        assert_eq!(allowed_on(&permissions, "eks:DescribeCluster"), [""; 0]);
        assert_eq!(permissions.unknown, BTreeSet::new());
    }

    #[test]
    fn commands_with_unknown_permissions_are_named() {
        let unknown = permissions_for(MIGRATION, "us-west-2").unknown;
        assert_eq!(Vec::from_iter(unknown), ["meshctl tools terraform apply", "meshctl tools terraform check"]);
    }

    #[test]
    fn a_change_that_is_allowed_on_every_resource_is_named() {
        let permissions = permissions_for(CHECKPOINTS, "us-west-2");
        assert_eq!(permissions.unknown, BTreeSet::new());
        assert_eq!(permissions.wildcard_writes(), ["ssm:SendCommand", "states:StartExecution"]);
        let function = "arn:aws:lambda:us-west-2:123456789012:function:serverless-app-processor-prod";
        assert_eq!(allowed_on(&permissions, "lambda:InvokeFunction"), [function, &format!("{function}:*")]);
    }
}
