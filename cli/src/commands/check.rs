//! `tools check`: asks AWS about buckets and tables, with the person's own credentials or as a role of each environment.

use std::path::Path;

use futures::future::join_all;
use mesh_copy::inspect::{Account, Bucket};
use mesh_core::diagnostics::{Finding, Level};
use mesh_core::manifest::Manifest;
use mesh_core::manifest::infrastructure::{self, Environment, Infrastructure, approvals};
use mesh_core::model::ids::{RegionId, ServiceId};

use super::{Context, manifest};
use crate::args::check::Check;
use crate::check::{Named, unknown};
use crate::doctor::Report;
use crate::exit::Exit;
use crate::failure::{Failure, Outcome};
use crate::prompt;

/// Objects that are looked for in the other bucket: a thousand with each call.
const OBJECTS_LOOKED_AT: usize = 100_000;

pub async fn check(context: &Context, args: &Check) -> Outcome {
    let manifest = find(context, &args.what).await?;
    let none = || {
        Failure::usage(format!(
            "the manifest of {} has no `infrastructure`, so there is nothing to check",
            manifest.service
        ))
        .hint("list your buckets, tables and environments there: docs/check.md has an example")
    };
    let infrastructure = manifest.infrastructure.as_ref().ok_or_else(none)?;
    let known: Vec<&str> = infrastructure.environments.iter().map(|one| one.name.as_str()).collect();
    if let Some(other) = args.environment.iter().find(|name| !known.contains(&name.as_str())) {
        return Err(Failure::usage(format!("there is no environment {other}: {}", known.join(", "))));
    }
    let is_wanted = |name: &String| args.environment.is_empty() || args.environment.contains(name);
    let mut report = Report::default();
    for environment in infrastructure.environments.iter().filter(|one| is_wanted(&one.name)) {
        let looks = Looks { args, manifest: &manifest, infrastructure, environment };
        let title = format!("{} (account {})", environment.name, environment.account);
        report.add(title, looks.findings().await?);
    }
    context.output.either(&report.json(), || report.render(true, context.output.paint))?;
    // Exit code 2 lets scripts distinguish unknown results from known problems.
    Ok(match (report.count(Level::Problem), report.count(Level::Unknown)) {
        (0, 0) => Exit::Ok,
        (0, _) => Exit::Usage,
        (_, _) => Exit::Failed,
    })
}

async fn find(context: &Context, what: &str) -> Result<Manifest, Failure> {
    let path = Path::new(what);
    let is_file = path.extension().is_some_and(|end| end == "yaml" || end == "yml") || path.exists() || what == "-";
    if is_file {
        return manifest::load(path).map(|(manifest, _)| manifest);
    }
    let id = ServiceId::new(what).map_err(|error| Failure::usage(format!("{what}: {error}")))?;
    let service = context.mesh()?.find_service(&id).await?;
    service.map(|service| service.manifest).ok_or_else(|| {
        Failure::refused(format!("there is no file and no service {what}")).hint("`meshctl status` lists the services")
    })
}

struct Looks<'a> {
    args: &'a Check,
    manifest: &'a Manifest,
    infrastructure: &'a Infrastructure,
    environment: &'a Environment,
}

impl Looks<'_> {
    async fn findings(&self) -> Result<Vec<Finding>, Failure> {
        let environment = self.environment;
        let mut found = self.approvals();
        let Some(serving) = environment.regions.first() else { return Ok(found) };
        let account = match self.account(serving).await? {
            Ok(account) => account,
            Err(finding) => {
                found.push(finding);
                return Ok(found);
            }
        };
        match account.number().await {
            Ok(number) if number == environment.account => found.push(Finding::ok("account", number)),
            Ok(number) => {
                let text = format!("your credentials belong to account {number}");
                found.push(Finding::problem(
                    "account",
                    text,
                    "name its `role` in the manifest, or use another AWS_PROFILE",
                ));
                return Ok(found);
            }
            Err(error) => {
                found.push(unknown("account", &error));
                return Ok(found);
            }
        }
        for region in &environment.regions {
            found.push(match account.has_enabled(region).await {
                Ok(true) => Finding::ok(format!("region {region}"), "enabled"),
                Ok(false) => Finding::problem(
                    format!("region {region}"),
                    "the region is not enabled for this account",
                    format!("aws account enable-region --region-name {region}"),
                ),
                Err(error) => unknown(format!("region {region}"), &error),
            });
        }
        let buckets = self.infrastructure.buckets.iter().map(|bucket| self.bucket(&account, serving, bucket));
        found.extend(join_all(buckets).await.into_iter().flatten());
        let tables = self.infrastructure.tables.iter();
        let tables = tables.flat_map(|table| environment.regions.iter().map(move |region| (table, region)));
        let tables = tables.map(|(table, region)| self.table(&account, region, table));
        found.extend(join_all(tables).await.into_iter().flatten());
        Ok(found)
    }

    /// Reports how many approvals the procedure asks for. A manifest with too few was already refused.
    fn approvals(&self) -> Vec<Finding> {
        let named = self.environment.procedure.as_ref();
        let procedure = named.and_then(|name| self.manifest.procedures.iter().find(|one| one.name == *name));
        let people = |people| match people {
            0 => "asks nobody before its last command".to_owned(),
            people => format!("asks {people} before its last command"),
        };
        procedure
            .map(|deploys| Finding::ok(format!("procedure {}", deploys.name), people(approvals(deploys))))
            .into_iter()
            .collect()
    }

    /// The outer error is a mistake of the user; the inner one comes from AWS.
    async fn account(&self, region: &RegionId) -> Result<Result<Account, Finding>, Failure> {
        let own = match Account::load(region).await {
            Ok(own) => own,
            Err(error) => return Ok(Err(unknown("credentials", &error))),
        };
        let Some(role) = self.environment.role.as_ref().filter(|_| !self.args.as_i_am) else { return Ok(Ok(own)) };
        let code = if self.environment.mfa { Some(self.code()?) } else { None };
        let mfa = code.as_ref().map(|(device, code)| (device.as_str(), code.as_str()));
        Ok(own.assume(role, mfa).await.map_err(|error| unknown(format!("role {role}"), &error)))
    }

    fn code(&self) -> Result<(String, String), Failure> {
        let name = &self.environment.name;
        let device = self.args.mfa.clone().ok_or_else(|| {
            Failure::usage(format!("the role of {name} requires a code of your MFA device"))
                .hint("name the device: --mfa arn:aws:iam::ACCOUNT:mfa/NAME")
        })?;
        let code = match &self.args.mfa_code {
            Some(code) => code.clone(),
            None => prompt::ask(&format!("MFA code for {name}:"), "--mfa-code gives it")?,
        };
        Ok((device, code))
    }

    fn deploy(&self) -> String {
        match &self.environment.procedure {
            Some(procedure) => format!("meshctl run start {} {procedure}", self.manifest.service),
            None => "deploy it".to_owned(),
        }
    }

    async fn bucket(&self, account: &Account, region: &RegionId, wanted: &infrastructure::Bucket) -> Vec<Finding> {
        let (name, deploy) = (self.environment.fill(&wanted.name, region), self.deploy());
        let named = Named { kind: "bucket", name: &name, region, deploy: &deploy };
        let bucket = match account.bucket(&name).await {
            Ok(bucket) => bucket,
            Err(error) => return vec![named.failed("", &error)],
        };
        let mut found = vec![
            named.versioning(bucket.has_versions().await),
            named.public_access(bucket.blocked().await),
            named.encryption(bucket.encryption().await),
        ];
        found.extend(named.place(bucket.region()));
        let other = self.environment.regions.get(1).zip(wanted.replica.as_ref());
        let may_write = wanted.probe && !self.args.read_only;
        let Some((region, replica)) = other else {
            if may_write {
                found.extend(named.probe(bucket.probe(None, self.args.within).await, ""));
            }
            return found;
        };
        let replica = self.environment.fill(replica, region);
        let there = Named { name: &replica, region, ..named };
        match account.bucket(&replica).await {
            Ok(other) => {
                // Without versions on both sides, S3 refuses the rule.
                found.push(there.versioning(other.has_versions().await));
                found.extend(there.place(other.region()));
                found.extend(self.replicated(&named, &bucket, &replica, &other, may_write).await);
            }
            Err(error) => found.push(there.failed("", &error)),
        }
        found
    }

    async fn replicated(
        &self,
        named: &Named<'_>,
        bucket: &Bucket,
        replica: &str,
        other: &Bucket,
        may_write: bool,
    ) -> Vec<Finding> {
        let rules = bucket.replication().await;
        let mut found = vec![named.replication(rules.as_deref().map_err(Clone::clone), replica)];
        let rule = rules.as_deref().unwrap_or_default().iter().find(|rule| rule.target == replica);
        // Check older objects only if there is a rule; without one, all would be missing for the same reason.
        if let Some(rule) = rule {
            let missing = bucket.missing_in(other, &rule.prefix, OBJECTS_LOOKED_AT).await;
            found.push(named.older_objects(missing, replica));
        }
        if may_write {
            let other = rule.map(|_| other);
            found.extend(named.probe(bucket.probe(other, self.args.within).await, replica));
        }
        found
    }

    async fn table(&self, account: &Account, region: &RegionId, wanted: &infrastructure::Table) -> Vec<Finding> {
        let (name, deploy) = (self.environment.fill(&wanted.name, region), self.deploy());
        let named = Named { kind: "table", name: &name, region, deploy: &deploy };
        let table = account.table(region, &name);
        let described = table.describe().await;
        let mut found = vec![named.billing(described.as_ref().map_err(Clone::clone), wanted.on_demand)];
        if let Ok(described) = described.as_ref()
            && wanted.probe
            && !self.args.read_only
        {
            found.extend(named.item(table.probe(described).await));
        }
        found
    }
}
