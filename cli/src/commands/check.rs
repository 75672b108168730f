//! `tools check`: queries AWS for buckets and tables, with the user's credentials or the role of each environment.

use std::path::Path;

use futures::future::join_all;
use mesh_copy::inspect::{Account, Bucket};
use mesh_core::diagnostics::{Diagnostic, DiagnosticLevel};
use mesh_core::manifest::Manifest;
use mesh_core::manifest::infrastructure::{self, Environment, Infrastructure, approvals};
use mesh_core::model::ids::{RegionId, ServiceId};

use super::{Context, manifest};
use crate::args::check::CheckArgs;
use crate::check::{CheckedResource, unknown};
use crate::doctor::DoctorReport;
use crate::exit::Exit;
use crate::failure::{CommandResult, Failure};
use crate::prompt;

/// Maximum number of objects checked in the replica bucket. Each call lists a thousand.
const OBJECTS_CHECKED_MAX: usize = 100_000;

pub async fn check(context: &Context, args: &CheckArgs) -> CommandResult {
    let manifest = load_manifest(context, &args.file_or_service).await?;
    let no_infrastructure = || {
        Failure::usage(format!(
            "the manifest of {} has no `infrastructure`, so there is nothing to check",
            manifest.service
        ))
        .hint("list your buckets, tables and environments there: docs/tools/check.md has an example")
    };
    let infrastructure = manifest.infrastructure.as_ref().ok_or_else(no_infrastructure)?;
    let names: Vec<&str> = infrastructure.environments.iter().map(|candidate| candidate.name.as_str()).collect();
    if let Some(other) = args.environment.iter().find(|name| !names.contains(&name.as_str())) {
        return Err(Failure::usage(format!("there is no environment {other}: {}", names.join(", "))));
    }
    let is_selected = |name: &String| args.environment.is_empty() || args.environment.contains(name);
    let mut report = DoctorReport::default();
    for environment in infrastructure.environments.iter().filter(|candidate| is_selected(&candidate.name)) {
        let checker = EnvironmentChecker { args, manifest: &manifest, infrastructure, environment };
        let title = format!("{} (account {})", environment.name, environment.account);
        report.add(title, checker.diagnostics().await?);
    }
    context.output.emit(&report.json(), || report.render(true, context.output.style))?;
    // Exit code 2 lets scripts distinguish unknown results from known problems.
    Ok(match (report.count(DiagnosticLevel::Problem), report.count(DiagnosticLevel::Unknown)) {
        (0, 0) => Exit::Ok,
        (0, _) => Exit::Usage,
        (_, _) => Exit::Failed,
    })
}

async fn load_manifest(context: &Context, file_or_service: &str) -> Result<Manifest, Failure> {
    let path = Path::new(file_or_service);
    let is_file = path.extension().is_some_and(|extension| extension == "yaml" || extension == "yml")
        || path.exists()
        || file_or_service == "-";
    if is_file {
        return manifest::load(path).map(|(manifest, _)| manifest);
    }
    let id = ServiceId::new(file_or_service).map_err(|error| Failure::usage(format!("{file_or_service}: {error}")))?;
    let service = context.mesh()?.find_service(&id).await?;
    service.map(|service| service.manifest).ok_or_else(|| {
        Failure::refused(format!("there is no file and no service {file_or_service}"))
            .hint("`meshctl status` lists the services")
    })
}

struct EnvironmentChecker<'a> {
    args: &'a CheckArgs,
    manifest: &'a Manifest,
    infrastructure: &'a Infrastructure,
    environment: &'a Environment,
}

impl EnvironmentChecker<'_> {
    async fn diagnostics(&self) -> Result<Vec<Diagnostic>, Failure> {
        let environment = self.environment;
        let mut diagnostics = self.approvals();
        let Some(primary) = environment.regions.first() else { return Ok(diagnostics) };
        let account = match self.account(primary).await? {
            Ok(account) => account,
            Err(diagnostic) => {
                diagnostics.push(diagnostic);
                return Ok(diagnostics);
            }
        };
        match account.id().await {
            Ok(number) if number == environment.account => diagnostics.push(Diagnostic::ok("account", number)),
            Ok(number) => {
                let text = format!("your credentials belong to account {number}");
                diagnostics.push(Diagnostic::problem(
                    "account",
                    text,
                    "name its `role` in the manifest, or use another AWS_PROFILE",
                ));
                return Ok(diagnostics);
            }
            Err(error) => {
                diagnostics.push(unknown("account", &error));
                return Ok(diagnostics);
            }
        }
        for region in &environment.regions {
            diagnostics.push(match account.has_enabled(region).await {
                Ok(true) => Diagnostic::ok(format!("region {region}"), "enabled"),
                Ok(false) => Diagnostic::problem(
                    format!("region {region}"),
                    "the region is not enabled for this account",
                    format!("aws account enable-region --region-name {region}"),
                ),
                Err(error) => unknown(format!("region {region}"), &error),
            });
        }
        let buckets = self.infrastructure.buckets.iter().map(|bucket| self.check_bucket(&account, primary, bucket));
        diagnostics.extend(join_all(buckets).await.into_iter().flatten());
        let tables = self.infrastructure.tables.iter();
        let tables = tables.flat_map(|table| environment.regions.iter().map(move |region| (table, region)));
        let tables = tables.map(|(table, region)| self.check_table(&account, region, table));
        diagnostics.extend(join_all(tables).await.into_iter().flatten());
        Ok(diagnostics)
    }

    /// Reports how many approvals the procedure asks for. A manifest with too few was already refused.
    fn approvals(&self) -> Vec<Diagnostic> {
        let procedure_name = self.environment.procedure.as_ref();
        let procedure =
            procedure_name.and_then(|name| self.manifest.procedures.iter().find(|candidate| candidate.name == *name));
        let people = |people| match people {
            0 => "requires no approval before its last command".to_owned(),
            people => format!("approvals required before its last command: {people}"),
        };
        procedure
            .map(|deployment| Diagnostic::ok(format!("procedure {}", deployment.name), people(approvals(deployment))))
            .into_iter()
            .collect()
    }

    /// The outer error is a mistake of the user; the inner one comes from AWS.
    async fn account(&self, region: &RegionId) -> Result<Result<Account, Diagnostic>, Failure> {
        let caller = match Account::load(region).await {
            Ok(caller) => caller,
            Err(error) => return Ok(Err(unknown("credentials", &error))),
        };
        let Some(role) = self.environment.role.as_ref().filter(|_| !self.args.no_assume_role) else {
            return Ok(Ok(caller));
        };
        let code = if self.environment.mfa { Some(self.mfa_credentials()?) } else { None };
        let mfa = code.as_ref().map(|(device, code)| (device.as_str(), code.as_str()));
        Ok(caller.assume(role, mfa).await.map_err(|error| unknown(format!("role {role}"), &error)))
    }

    fn mfa_credentials(&self) -> Result<(String, String), Failure> {
        let name = &self.environment.name;
        let device = self.args.mfa.clone().ok_or_else(|| {
            Failure::usage(format!("the role of {name} requires a code of your MFA device"))
                .hint("name the device: --mfa arn:aws:iam::ACCOUNT:mfa/NAME")
        })?;
        let code = match &self.args.mfa_code {
            Some(code) => code.clone(),
            None => prompt::read_input(&format!("MFA code for {name}:"), "--mfa-code gives it")?,
        };
        Ok((device, code))
    }

    fn deploy_command(&self) -> String {
        match &self.environment.procedure {
            Some(procedure) => format!("meshctl run start {} {procedure}", self.manifest.service),
            None => "deploy it".to_owned(),
        }
    }

    async fn check_bucket(
        &self,
        account: &Account,
        region: &RegionId,
        spec: &infrastructure::Bucket,
    ) -> Vec<Diagnostic> {
        let (name, deploy) = (self.environment.expand(&spec.name, region), self.deploy_command());
        let resource = CheckedResource { kind: "bucket", name: &name, region, deploy_command: &deploy };
        let bucket = match account.bucket(&name).await {
            Ok(bucket) => bucket,
            Err(error) => return vec![resource.call_failed("", &error)],
        };
        let mut diagnostics = vec![
            resource.versioning(bucket.has_versioning().await),
            resource.public_access(bucket.public_access_settings().await),
            resource.encryption(bucket.encryption().await),
        ];
        diagnostics.extend(resource.location(bucket.region()));
        let other = self.environment.regions.get(1).zip(spec.replica.as_ref());
        let may_write = spec.probe && !self.args.read_only;
        let Some((region, replica)) = other else {
            if may_write {
                diagnostics.extend(resource.probe_object(bucket.probe(None, self.args.within).await, ""));
            }
            return diagnostics;
        };
        let replica = self.environment.expand(replica, region);
        let replica_resource = CheckedResource { name: &replica, region, ..resource };
        match account.bucket(&replica).await {
            Ok(other) => {
                // Without versions on both sides, S3 refuses the rule.
                diagnostics.push(replica_resource.versioning(other.has_versioning().await));
                diagnostics.extend(replica_resource.location(other.region()));
                diagnostics.extend(self.check_replication(&resource, &bucket, &replica, &other, may_write).await);
            }
            Err(error) => diagnostics.push(replica_resource.call_failed("", &error)),
        }
        diagnostics
    }

    async fn check_replication(
        &self,
        resource: &CheckedResource<'_>,
        bucket: &Bucket,
        replica: &str,
        other: &Bucket,
        may_write: bool,
    ) -> Vec<Diagnostic> {
        let rules = bucket.replication().await;
        let mut diagnostics = vec![resource.replication(rules.as_deref().map_err(Clone::clone), replica)];
        let rule = rules.as_deref().unwrap_or_default().iter().find(|rule| rule.target == replica);
        // Check older objects only if there is a rule; without one, all would be missing for the same reason.
        if let Some(rule) = rule {
            let missing = bucket.missing_in(other, &rule.prefix, OBJECTS_CHECKED_MAX).await;
            diagnostics.push(resource.older_objects(missing, replica));
        }
        if may_write {
            let other = rule.map(|_| other);
            diagnostics.extend(resource.probe_object(bucket.probe(other, self.args.within).await, replica));
        }
        diagnostics
    }

    async fn check_table(&self, account: &Account, region: &RegionId, spec: &infrastructure::Table) -> Vec<Diagnostic> {
        let (name, deploy) = (self.environment.expand(&spec.name, region), self.deploy_command());
        let resource = CheckedResource { kind: "table", name: &name, region, deploy_command: &deploy };
        let table = account.table(region, &name);
        let description = table.describe().await;
        let mut diagnostics = vec![resource.billing(description.as_ref().map_err(Clone::clone), spec.on_demand)];
        if let Ok(description) = description.as_ref()
            && spec.probe
            && !self.args.read_only
        {
            diagnostics.extend(resource.probe_item(table.probe(description).await));
        }
        diagnostics
    }
}
