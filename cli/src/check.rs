//! Checks buckets and tables against the manifest. Each function turns an AWS response into a diagnostic, with the
//! command that fixes it. Anything that could not be read is reported as unknown.

use mesh_copy::CallError;
use mesh_copy::inspect::{BucketReplicationRule, MissingObjects, PublicAccessBlock, ReplicationResult, TableSummary};
use mesh_core::diagnostics::Diagnostic;
use mesh_core::model::ids::RegionId;
use mesh_view::text;

/// The error codes with which AWS reports that a resource does not exist.
const NOT_FOUND_CODES: [&str; 3] = ["NoSuchBucket", "NotFound", "ResourceNotFoundException"];

/// A bucket or a table, for people and for commands.
#[derive(Clone, Copy, Debug)]
pub struct CheckedResource<'a> {
    pub kind: &'static str,
    pub name: &'a str,
    pub region: &'a RegionId,
    /// The command that deploys it, if the manifest names one.
    pub deploy_command: &'a str,
}

impl CheckedResource<'_> {
    fn subject(&self, aspect: &str) -> String {
        format!("{} {} {aspect}", self.kind, self.name).trim_end().to_owned()
    }

    /// The diagnostic for a failed call: a problem if AWS reports that the resource does not exist, otherwise unknown.
    pub fn call_failed(&self, aspect: &str, error: &CallError) -> Diagnostic {
        if NOT_FOUND_CODES.contains(&error.code()) {
            return Diagnostic::problem(
                self.subject(aspect),
                format!("there is no such {}", self.kind),
                self.deploy_command,
            );
        }
        unknown(self.subject(aspect), error)
    }

    /// Checks the bucket's region. Bucket names are global, so a bucket in the wrong region answers too.
    pub fn location(&self, actual_region: &RegionId) -> Option<Diagnostic> {
        let text = format!("is in {actual_region}, not in {}", self.region);
        (actual_region != self.region).then(|| Diagnostic::problem(self.subject(""), text, self.deploy_command))
    }

    fn evaluate<T>(
        &self,
        aspect: &str,
        response: Result<T, CallError>,
        evaluate: impl FnOnce(T) -> CheckResult,
    ) -> Diagnostic {
        match response.map(evaluate) {
            Err(error) => self.call_failed(aspect, &error),
            Ok(Ok(text)) => Diagnostic::ok(self.subject(aspect), text),
            Ok(Err((text, remediation))) => Diagnostic::problem(self.subject(aspect), text, remediation),
        }
    }

    fn s3_command(&self, operation: &str, extra_args: &str) -> String {
        format!("aws s3api {operation} --bucket {} --region {} {extra_args}", self.name, self.region)
            .trim_end()
            .to_owned()
    }

    pub fn versioning(&self, response: Result<bool, CallError>) -> Diagnostic {
        self.evaluate("versioning", response, |is_on| match is_on {
            true => Ok("enabled".to_owned()),
            false => Err((
                "not enabled: overwritten or deleted objects are lost".to_owned(),
                self.s3_command("put-bucket-versioning", "--versioning-configuration Status=Enabled"),
            )),
        })
    }

    pub fn public_access(&self, response: Result<PublicAccessBlock, CallError>) -> Diagnostic {
        self.evaluate(
            "public access",
            response,
            |PublicAccessBlock { public_acls, ignores_acls, public_policy, restricts }| {
                let settings = [
                    ("BlockPublicAcls", public_acls),
                    ("IgnorePublicAcls", ignores_acls),
                    ("BlockPublicPolicy", public_policy),
                    ("RestrictPublicBuckets", restricts),
                ];
                let disabled: Vec<&str> = settings.iter().filter(|(_, is_on)| !is_on).map(|(name, _)| *name).collect();
                if disabled.is_empty() {
                    return Ok("blocked".to_owned());
                }
                let desired = settings.map(|(name, _)| format!("{name}=true")).join(",");
                let extra_args = format!("--public-access-block-configuration {desired}");
                Err((
                    format!("not blocked: {} is off", disabled.join(", ")),
                    self.s3_command("put-public-access-block", &extra_args),
                ))
            },
        )
    }

    pub fn encryption(&self, response: Result<Option<String>, CallError>) -> Diagnostic {
        self.evaluate("encryption", response, |algorithm| match algorithm {
            Some(algorithm) => Ok(format!("{algorithm} by default")),
            None => {
                let rule = r#"{"Rules":[{"ApplyServerSideEncryptionByDefault":{"SSEAlgorithm":"AES256"}}]}"#;
                let extra_args = format!("--server-side-encryption-configuration '{rule}'");
                Err((
                    "new objects are not encrypted by default".to_owned(),
                    self.s3_command("put-bucket-encryption", &extra_args),
                ))
            }
        })
    }

    /// Is there a rule to the other bucket?
    pub fn replication(&self, response: Result<&[BucketReplicationRule], CallError>, replica: &str) -> Diagnostic {
        self.evaluate("replication", response, |rules| match rules.iter().find(|rule| rule.target == replica) {
            Some(rule) if rule.prefix.is_empty() => Ok(format!("to {replica}")),
            Some(rule) => Ok(format!("to {replica}, of keys that begin with {}", rule.prefix)),
            None => Err((
                format!("no enabled rule to {replica}"),
                self.s3_command("put-bucket-replication", "--replication-configuration file://replication.json"),
            )),
        })
    }

    /// Checks for older objects that the replica lacks. A replication rule applies only to objects written after it.
    pub fn older_objects(&self, response: Result<MissingObjects, CallError>, replica: &str) -> Diagnostic {
        let aspect = "older objects";
        match response {
            Err(error) => self.call_failed(aspect, &error),
            Ok(MissingObjects { checked, missing, keys, .. }) if missing > 0 => Diagnostic::problem(
                self.subject(aspect),
                format!("{missing} of {checked} are not in {replica}, such as {}", keys.join(", ")),
                format!("meshctl tools copy bucket {} {replica}", self.name),
            ),
            Ok(MissingObjects { checked, is_complete: true, .. }) => {
                Diagnostic::ok(self.subject(aspect), format!("all {checked} are in {replica}"))
            }
            Ok(MissingObjects { checked, .. }) => Diagnostic::warning(
                self.subject(aspect),
                format!("the first {checked} are in {replica}; the others were not checked"),
                format!("meshctl tools copy verify bucket {} {replica}", self.name),
            ),
        }
    }

    /// A test object, here and in the other region.
    pub fn probe_object(
        &self,
        response: Result<(Option<ReplicationResult>, Vec<String>), CallError>,
        replica: &str,
    ) -> Vec<Diagnostic> {
        let (arrival, leftover) = match response {
            Ok(response) => response,
            Err(error) => return vec![self.call_failed("test object", &error)],
        };
        let mut diagnostics = vec![Diagnostic::ok(self.subject("test object"), "written, read and deleted")];
        let subject = self.subject("replication of the test object");
        diagnostics.extend(arrival.map(|arrival| match arrival {
            ReplicationResult::Replicated(time) => {
                Diagnostic::ok(subject, format!("in {replica} after {}", text::duration(time)))
            }
            ReplicationResult::Failed(status) => Diagnostic::problem(
                subject,
                match status {
                    Some(status) => format!("S3 reports {status}"),
                    None => "no replication rule covers it".to_owned(),
                },
                format!(
                    "{} shows the rule and its role, which must be allowed to write to {replica}",
                    self.s3_command("get-bucket-replication", "")
                ),
            ),
            ReplicationResult::TimedOut(time) => Diagnostic::unknown(
                subject,
                format!("not in {replica} after {}", text::duration(time)),
                "S3 may need up to 15 minutes: `--within 15m` waits longer",
            ),
        }));
        diagnostics.extend(
            leftover
                .into_iter()
                .map(|leftover| Diagnostic::warning(self.subject("test object"), leftover, "delete it")),
        );
        diagnostics
    }

    pub fn billing(&self, response: Result<&TableSummary, CallError>, wants_on_demand: bool) -> Diagnostic {
        self.evaluate("billing", response, |table| {
            let name = |is_on_demand| if is_on_demand { "on demand" } else { "provisioned" };
            if table.status != "ACTIVE" {
                let wait_command =
                    format!("aws dynamodb wait table-exists --table-name {} --region {}", self.name, self.region);
                return Err((format!("the table has the status {}", table.status), wait_command));
            }
            if table.is_on_demand == wants_on_demand {
                return Ok(name(table.is_on_demand).to_owned());
            }
            let mode = match wants_on_demand {
                true => "PAY_PER_REQUEST",
                false => "PROVISIONED --provisioned-throughput ReadCapacityUnits=READS,WriteCapacityUnits=WRITES",
            };
            let change = format!(
                "aws dynamodb update-table --table-name {} --billing-mode {mode} --region {}",
                self.name, self.region
            );
            Err((format!("{}, and should be {}", name(table.is_on_demand), name(wants_on_demand)), change))
        })
    }

    pub fn probe_item(&self, response: Result<Option<String>, CallError>) -> Vec<Diagnostic> {
        let (aspect, leftover) = ("test item", response.as_ref().ok().cloned().flatten());
        let written = self.evaluate(aspect, response, |_| Ok("written, read and deleted".to_owned()));
        let leftover = leftover.map(|leftover| Diagnostic::warning(self.subject(aspect), leftover, "delete it"));
        std::iter::once(written).chain(leftover).collect()
    }
}

/// The finding's text, or the problem and its remedy.
type CheckResult = Result<String, (String, String)>;

/// The diagnostic for a call that was denied, throttled or not answered: the resource's state is unknown.
pub fn unknown(subject: impl Into<String>, error: &CallError) -> Diagnostic {
    let remediation = match error.missing_permission() {
        Some(permission) => format!("your credentials need the permission {permission}"),
        None if error.is_credentials_error() => "AWS does not accept your credentials: are they expired?".to_owned(),
        None => "run the command again".to_owned(),
    };
    Diagnostic::unknown(subject, error.to_string(), remediation)
}
