//! Are buckets and tables as the manifest says? Each function turns an answer of AWS into a finding, with the command
//! that fixes it. Anything that could not be read is reported as unknown, not as wrong or right.

use mesh_copy::CallError;
use mesh_copy::inspect::{Arrival, Blocked, Described, Missing, Rule};
use mesh_core::diagnostics::Finding;
use mesh_core::model::ids::RegionId;
use mesh_view::text;

/// The error codes with which AWS reports that a resource does not exist.
const NONE: [&str; 3] = ["NoSuchBucket", "NotFound", "ResourceNotFoundException"];

/// A bucket or a table, for people and for commands.
#[derive(Clone, Copy, Debug)]
pub struct Named<'a> {
    pub kind: &'static str,
    pub name: &'a str,
    pub region: &'a RegionId,
    /// The command that deploys it, if the manifest names one.
    pub deploy: &'a str,
}

impl Named<'_> {
    fn subject(&self, what: &str) -> String {
        format!("{} {} {what}", self.kind, self.name).trim_end().to_owned()
    }

    /// The finding for a failed call: a problem if AWS says that the resource does not exist, otherwise unknown.
    pub fn failed(&self, what: &str, error: &CallError) -> Finding {
        if NONE.contains(&error.code()) {
            return Finding::problem(self.subject(what), format!("there is no such {}", self.kind), self.deploy);
        }
        unknown(self.subject(what), error)
    }

    /// Checks the bucket's region. Bucket names are global, so a bucket in the wrong region answers too.
    pub fn place(&self, found: &RegionId) -> Option<Finding> {
        let text = format!("is in {found}, not in {}", self.region);
        (found != self.region).then(|| Finding::problem(self.subject(""), text, self.deploy))
    }

    fn judge<T>(&self, what: &str, answer: Result<T, CallError>, judge: impl FnOnce(T) -> Verdict) -> Finding {
        match answer.map(judge) {
            Err(error) => self.failed(what, &error),
            Ok(Ok(text)) => Finding::ok(self.subject(what), text),
            Ok(Err((text, mend))) => Finding::problem(self.subject(what), text, mend),
        }
    }

    fn s3(&self, operation: &str, more: &str) -> String {
        format!("aws s3api {operation} --bucket {} --region {} {more}", self.name, self.region).trim_end().to_owned()
    }

    pub fn versioning(&self, answer: Result<bool, CallError>) -> Finding {
        self.judge("versioning", answer, |is_on| match is_on {
            true => Ok("enabled".to_owned()),
            false => Err((
                "not enabled: what is overwritten or deleted is lost".to_owned(),
                self.s3("put-bucket-versioning", "--versioning-configuration Status=Enabled"),
            )),
        })
    }

    pub fn public_access(&self, answer: Result<Blocked, CallError>) -> Finding {
        self.judge("public access", answer, |Blocked { public_acls, ignores_acls, public_policy, restricts }| {
            let all = [
                ("BlockPublicAcls", public_acls),
                ("IgnorePublicAcls", ignores_acls),
                ("BlockPublicPolicy", public_policy),
                ("RestrictPublicBuckets", restricts),
            ];
            let open: Vec<&str> = all.iter().filter(|(_, is_on)| !is_on).map(|(name, _)| *name).collect();
            if open.is_empty() {
                return Ok("blocked".to_owned());
            }
            let wanted = all.map(|(name, _)| format!("{name}=true")).join(",");
            let more = format!("--public-access-block-configuration {wanted}");
            Err((format!("not blocked: {} is off", open.join(", ")), self.s3("put-public-access-block", &more)))
        })
    }

    pub fn encryption(&self, answer: Result<Option<String>, CallError>) -> Finding {
        self.judge("encryption", answer, |algorithm| match algorithm {
            Some(algorithm) => Ok(format!("{algorithm} by default")),
            None => {
                let rule = r#"{"Rules":[{"ApplyServerSideEncryptionByDefault":{"SSEAlgorithm":"AES256"}}]}"#;
                let more = format!("--server-side-encryption-configuration '{rule}'");
                Err(("new objects are not encrypted by default".to_owned(), self.s3("put-bucket-encryption", &more)))
            }
        })
    }

    /// Is there a rule to the other bucket?
    pub fn replication(&self, answer: Result<&[Rule], CallError>, replica: &str) -> Finding {
        self.judge("replication", answer, |rules| match rules.iter().find(|rule| rule.target == replica) {
            Some(rule) if rule.prefix.is_empty() => Ok(format!("to {replica}")),
            Some(rule) => Ok(format!("to {replica}, of keys that begin with {}", rule.prefix)),
            None => Err((
                format!("no enabled rule to {replica}"),
                self.s3("put-bucket-replication", "--replication-configuration file://replication.json"),
            )),
        })
    }

    /// Checks for older objects that the replica lacks. A replication rule applies only to objects written after it.
    pub fn older_objects(&self, answer: Result<Missing, CallError>, replica: &str) -> Finding {
        let what = "older objects";
        match answer {
            Err(error) => self.failed(what, &error),
            Ok(Missing { looked_at, missing, keys, .. }) if missing > 0 => Finding::problem(
                self.subject(what),
                format!("{missing} of {looked_at} are not in {replica}, such as {}", keys.join(", ")),
                format!("meshctl tools copy bucket {} {replica}", self.name),
            ),
            Ok(Missing { looked_at, is_whole: true, .. }) => {
                Finding::ok(self.subject(what), format!("all {looked_at} are in {replica}"))
            }
            Ok(Missing { looked_at, .. }) => Finding::warning(
                self.subject(what),
                format!("the first {looked_at} are in {replica}; the others were not checked"),
                format!("meshctl tools copy verify bucket {} {replica}", self.name),
            ),
        }
    }

    /// A test object, here and in the other region.
    pub fn probe(&self, answer: Result<(Option<Arrival>, Vec<String>), CallError>, replica: &str) -> Vec<Finding> {
        let (arrival, left) = match answer {
            Ok(answer) => answer,
            Err(error) => return vec![self.failed("test object", &error)],
        };
        let mut found = vec![Finding::ok(self.subject("test object"), "written, read and deleted")];
        let subject = self.subject("replication of the test object");
        found.extend(arrival.map(|arrival| match arrival {
            Arrival::After(time) => Finding::ok(subject, format!("in {replica} after {}", text::duration(time))),
            Arrival::Failed(status) => Finding::problem(
                subject,
                match status {
                    Some(status) => format!("S3 reports {status}"),
                    None => "no replication rule covers it".to_owned(),
                },
                format!(
                    "{} shows the rule and its role, which must be allowed to write to {replica}",
                    self.s3("get-bucket-replication", "")
                ),
            ),
            Arrival::Late(time) => Finding::unknown(
                subject,
                format!("not in {replica} after {}", text::duration(time)),
                "S3 may need up to 15 minutes: `--within 15m` waits longer",
            ),
        }));
        found.extend(left.into_iter().map(|left| Finding::warning(self.subject("test object"), left, "delete it")));
        found
    }

    pub fn billing(&self, answer: Result<&Described, CallError>, wants_on_demand: bool) -> Finding {
        self.judge("billing", answer, |found| {
            let name = |is_on_demand| if is_on_demand { "on demand" } else { "provisioned" };
            if found.status != "ACTIVE" {
                let look =
                    format!("aws dynamodb wait table-exists --table-name {} --region {}", self.name, self.region);
                return Err((format!("the table has the status {}", found.status), look));
            }
            if found.is_on_demand == wants_on_demand {
                return Ok(name(found.is_on_demand).to_owned());
            }
            let mode = match wants_on_demand {
                true => "PAY_PER_REQUEST",
                false => "PROVISIONED --provisioned-throughput ReadCapacityUnits=READS,WriteCapacityUnits=WRITES",
            };
            let change = format!(
                "aws dynamodb update-table --table-name {} --billing-mode {mode} --region {}",
                self.name, self.region
            );
            Err((format!("{}, and should be {}", name(found.is_on_demand), name(wants_on_demand)), change))
        })
    }

    pub fn item(&self, answer: Result<Option<String>, CallError>) -> Vec<Finding> {
        let (what, left) = ("test item", answer.as_ref().ok().cloned().flatten());
        let written = self.judge(what, answer, |_| Ok("written, read and deleted".to_owned()));
        let left = left.map(|left| Finding::warning(self.subject(what), left, "delete it"));
        std::iter::once(written).chain(left).collect()
    }
}

/// The finding's text, or the problem and its remedy.
type Verdict = Result<String, (String, String)>;

/// The finding for a call that was denied, throttled or not answered, which says nothing about the resource.
pub fn unknown(subject: impl Into<String>, error: &CallError) -> Finding {
    let mend = match error.missing_permission() {
        Some(permission) => format!("your credentials need the permission {permission}"),
        None if error.is_of_credentials() => "AWS does not accept your credentials: are they expired?".to_owned(),
        None => "run the command again".to_owned(),
    };
    Finding::unknown(subject, error.to_string(), mend)
}
