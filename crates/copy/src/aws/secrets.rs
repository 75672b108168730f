//! Secrets, by Secrets Manager's JSON protocol. A value stays the bytes that it came as, and they are zeroed after use.

use std::collections::BTreeMap;

use bytes::Bytes;
use mesh_core::ids::RegionId;
use serde::Deserialize;
use serde_json::value::RawValue;
use serde_json::{Value, json};
use zeroize::Zeroizing;

use super::dynamodb::read;
use super::{Aws, CallError, Outgoing, Service};

const PROTOCOL: &str = "1.1";
/// An account has 500,000 secrets at most, and each page names a hundred.
const PAGES_MAX: usize = 5001;
const CURRENT: &str = "AWSCURRENT";
/// The tag of a secret that a copy has created. Its value is a [`mark`].
const MARK: &str = "mesh:copied-from";
/// The limit of AWS for one secret.
const TAGS_MAX: usize = 50;
/// The longest time for which AWS can restore a deleted secret.
const RECOVERY_DAYS: u32 = 30;

#[derive(Clone)]
pub(crate) struct Secrets {
    service: Service,
}

/// What may be shown of a secret.
#[derive(Clone, Debug, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct Secret {
    pub name: String,
    pub description: Option<String>,
    #[serde(default)]
    pub tags: Vec<Value>,
    #[serde(alias = "SecretVersionsToStages", default)]
    pub version_ids_to_stages: BTreeMap<String, Vec<String>>,
    /// Owned by another service, such as a password that RDS manages. Only that service can create it.
    pub owning_service: Option<String>,
    /// Another region's for a replica.
    pub primary_region: Option<String>,
    pub deleted_date: Option<f64>,
    #[serde(default)]
    pub replication_status: Vec<Replica>,
}

#[derive(Clone, Debug, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct Replica {
    pub region: String,
    #[serde(default)]
    pub status: String,
    #[serde(default)]
    pub status_message: String,
}

/// The answer with a secret's value.
pub(crate) struct Opened(Zeroizing<Vec<u8>>);

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Content<'a> {
    version_id: String,
    #[serde(borrow)]
    secret_string: Option<&'a RawValue>,
    #[serde(borrow)]
    secret_binary: Option<&'a RawValue>,
}

impl Secret {
    pub fn current(&self) -> Option<&String> {
        let has = |stages: &Vec<String>| stages.iter().any(|stage| stage == CURRENT);
        self.version_ids_to_stages.iter().find(|(_, stages)| has(stages)).map(|(id, _)| id)
    }

    fn mark(&self) -> Option<&str> {
        self.tags.iter().find(|tag| is_mark(tag))?.get("Value")?.as_str()
    }

    /// Has a copy from this region created it?
    pub fn is_copy_from(&self, region: &RegionId) -> bool {
        self.mark().and_then(|mark| mark.split_once(' ')).is_some_and(|(from, _)| from == region.as_str())
    }

    /// Has a copy from this region created it, and written its current value?
    pub fn is_as_copied_from(&self, region: &RegionId) -> bool {
        self.current().is_some_and(|version| self.mark() == Some(&mark(region, version)))
    }

    pub fn is_replica_in(&self, region: &RegionId) -> bool {
        self.primary_region.as_deref().is_some_and(|primary| primary != region.as_str())
    }
}

/// The source's region and the version that was copied last, in the characters that a tag may have.
fn mark(from: &RegionId, version: &str) -> String {
    format!("{from} {}", version.replace(|letter: char| !letter.is_ascii_alphanumeric() && letter != '-', "_"))
}

fn is_mark(tag: &Value) -> bool {
    tag.get("Key").is_some_and(|key| key == MARK)
}

impl Opened {
    fn content(&self) -> Result<Content<'_>, CallError> {
        // The text of this error is made without the value.
        serde_json::from_slice(&self.0).map_err(|_| CallError::Unreadable {
            action: "secretsmanager:GetSecretValue",
            reason: "the answer cannot be read".to_owned(),
        })
    }

    pub fn version(&self) -> Result<String, CallError> {
        self.content().map(|content| content.version_id)
    }

    pub fn has_value_of(&self, other: &Self) -> Result<bool, CallError> {
        let (one, other) = (self.content()?, other.content()?);
        let same =
            |one: Option<&RawValue>, other: Option<&RawValue>| one.map(RawValue::get) == other.map(RawValue::get);
        Ok(same(one.secret_string, other.secret_string) && same(one.secret_binary, other.secret_binary))
    }
}

impl Secrets {
    pub fn new(aws: &Aws, region: &RegionId) -> Self {
        Self { service: aws.service("secretsmanager", "secretsmanager", region) }
    }

    pub fn region(&self) -> &RegionId {
        self.service.region()
    }

    /// Those whose name begins with the prefix, by name.
    pub async fn list(&self, prefix: &str) -> Result<Vec<Secret>, CallError> {
        #[derive(Deserialize)]
        #[serde(rename_all = "PascalCase")]
        struct Listed {
            #[serde(default)]
            secret_list: Vec<Secret>,
            next_token: Option<String>,
        }
        let action = "secretsmanager:ListSecrets";
        let (mut all, mut token) = (Vec::new(), None::<String>);
        for _ in 0..PAGES_MAX {
            let mut input = json!({ "MaxResults": 100 });
            if let Some(input) = input.as_object_mut() {
                input.extend(token.map(|token| ("NextToken".to_owned(), json!(token))));
                if !prefix.is_empty() {
                    input.insert("Filters".to_owned(), json!([{ "Key": "name", "Values": [prefix] }]));
                }
            }
            let answer = self.call(action, input.to_string().into()).await?;
            let page: Listed = read(action, &answer)?;
            // AWS also finds names in which a later word begins like this.
            all.extend(page.secret_list.into_iter().filter(|secret| secret.name.starts_with(prefix)));
            token = page.next_token;
            if token.is_none() {
                all.sort_by(|one: &Secret, other| one.name.cmp(&other.name));
                return Ok(all);
            }
        }
        Err(CallError::Unreadable { action, reason: "the list of secrets has no end".to_owned() })
    }

    pub async fn describe(&self, name: &str) -> Result<Option<Secret>, CallError> {
        let action = "secretsmanager:DescribeSecret";
        match self.call(action, json!({ "SecretId": name }).to_string().into()).await {
            Err(error) if error.is("ResourceNotFoundException") => Ok(None),
            answered => read(action, &answered?).map(Some),
        }
    }

    pub async fn open(&self, name: &str) -> Result<Opened, CallError> {
        let answer = self.call("secretsmanager:GetSecretValue", json!({ "SecretId": name }).to_string().into()).await?;
        Ok(Opened(Zeroizing::new(answer.to_vec())))
    }

    /// Also one without a label, which a listing does not show.
    pub async fn has_version(&self, name: &str, version: &str) -> Result<bool, CallError> {
        let input = json!({ "SecretId": name, "VersionId": version });
        match self.call("secretsmanager:GetSecretValue", input.to_string().into()).await {
            Err(error) if error.is("ResourceNotFoundException") => Ok(false),
            answered => answered.map(|_| true),
        }
    }

    /// Under the same version id as in the source, so that a repetition changes nothing, and the two can be compared without
    /// their values.
    pub async fn create(
        &self,
        (from, secret): (&RegionId, &Secret),
        value: &Opened,
        key: Option<&str>,
    ) -> Result<(), CallError> {
        let mut members = vec![("Name", json!(secret.name))];
        let description = secret.description.as_ref().filter(|text| !text.is_empty());
        members.extend(description.map(|text| ("Description", json!(text))));
        members.extend(key.map(|key| ("KmsKeyId", json!(key))));
        let mut tags: Vec<Value> = secret.tags.iter().filter(|tag| !is_mark(tag)).cloned().collect();
        if tags.len() < TAGS_MAX {
            tags.push(json!({ "Key": MARK, "Value": mark(from, &value.version()?) }));
        }
        members.push(("Tags", json!(tags)));
        self.call("secretsmanager:CreateSecret", sealed(&members, value)?).await.map(drop)
    }

    /// The same for a secret that exists.
    pub async fn put(&self, name: &str, value: &Opened) -> Result<(), CallError> {
        self.call("secretsmanager:PutSecretValue", sealed(&[("SecretId", json!(name))], value)?).await.map(drop)
    }

    /// Makes a version that the secret has already its current one: to put the same value again would change nothing.
    pub async fn promote(&self, name: &str, version: &str, instead_of: &str) -> Result<(), CallError> {
        let input = json!({
            "SecretId": name, "VersionStage": CURRENT, "MoveToVersionId": version, "RemoveFromVersionId": instead_of,
        });
        self.call("secretsmanager:UpdateSecretVersionStage", input.to_string().into()).await.map(drop)
    }

    /// Notes on a secret that a copy has created which version it has copied last.
    pub async fn mark(&self, name: &str, from: &RegionId, version: &str) -> Result<(), CallError> {
        let input = json!({ "SecretId": name, "Tags": [{ "Key": MARK, "Value": mark(from, version) }] });
        self.call("secretsmanager:TagResource", input.to_string().into()).await.map(drop)
    }

    /// Schedules the deletion. Nobody can read the secret from now on, but it can be restored.
    pub async fn delete(&self, name: &str) -> Result<(), CallError> {
        let input = json!({ "SecretId": name, "RecoveryWindowInDays": RECOVERY_DAYS });
        match self.call("secretsmanager:DeleteSecret", input.to_string().into()).await {
            // An earlier attempt may have done it.
            Err(error) if self.is_gone(name, &error).await? => Ok(()),
            answered => answered.map(drop),
        }
    }

    /// Did a call about this secret fail because the secret is deleted?
    pub async fn is_gone(&self, name: &str, error: &CallError) -> Result<bool, CallError> {
        let may_be = error.is("InvalidRequestException") || error.is("ResourceNotFoundException");
        Ok(may_be && self.lacks(name).await?)
    }

    /// True also while the secret waits for its deletion.
    pub async fn lacks(&self, name: &str) -> Result<bool, CallError> {
        Ok(self.describe(name).await?.is_none_or(|secret| secret.deleted_date.is_some()))
    }

    /// AWS copies the secret itself, and keeps the replica as it is here.
    pub async fn replicate(&self, name: &str, to: &RegionId, key: Option<&str>) -> Result<(), CallError> {
        let mut region = json!({ "Region": to });
        if let (Some(key), Some(region)) = (key, region.as_object_mut()) {
            region.insert("KmsKeyId".to_owned(), json!(key));
        }
        let input = json!({ "SecretId": name, "AddReplicaRegions": [region] });
        self.call("secretsmanager:ReplicateSecretToRegions", input.to_string().into()).await.map(drop)
    }

    async fn call(&self, action: &'static str, body: Bytes) -> Result<Bytes, CallError> {
        let operation = action.rsplit(':').next().unwrap_or(action);
        let outgoing = Outgoing::json(action, PROTOCOL, &format!("secretsmanager.{operation}"), body);
        self.service.call(&outgoing).await.map(|answer| answer.body)
    }
}

/// A request with a value. Its bytes are zeroed once it is sent, and there is no other copy of them: the buffer never grows.
fn sealed(members: &[(&str, Value)], value: &Opened) -> Result<Bytes, CallError> {
    /// Two quotes, a colon, a comma or a brace.
    const SIGNS: usize = 4;
    let Content { version_id, secret_string, secret_binary } = value.content()?;
    let mut plain: Vec<(&str, String)> = members.iter().map(|(name, value)| (*name, value.to_string())).collect();
    plain.push(("ClientRequestToken", json!(version_id).to_string()));
    let secret = [("SecretString", secret_string), ("SecretBinary", secret_binary)];
    let secret = secret.into_iter().filter_map(|(name, value)| Some((name, value?.get())));
    let all: Vec<(&str, &str)> = plain.iter().map(|(name, value)| (*name, value.as_str())).chain(secret).collect();
    let length = 1 + all.iter().map(|(name, value)| name.len() + value.len() + SIGNS).sum::<usize>();
    let mut body = Zeroizing::new(Vec::with_capacity(length));
    for (at, (name, value)) in all.into_iter().enumerate() {
        for part in [if at == 0 { "{\"" } else { ",\"" }, name, "\":", value] {
            body.extend_from_slice(part.as_bytes());
        }
    }
    body.push(b'}');
    Ok(Bytes::from_owner(body))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn opened(text: &str) -> Opened {
        Opened(Zeroizing::new(text.as_bytes().to_vec()))
    }

    #[test]
    fn a_value_travels_as_it_is_and_no_error_shows_it() {
        let value = opened(r#"{"ARN":"x","VersionId":"0123","SecretString":"{\"password\":\"p\u00e4ss\"}"}"#);
        let body = sealed(&[("SecretId", json!("a/b"))], &value).expect("readable");
        let sent: Value = serde_json::from_slice(&body).expect("JSON");
        let value = "{\"password\":\"päss\"}";
        assert_eq!(sent, json!({"SecretId": "a/b", "ClientRequestToken": "0123", "SecretString": value}));
        let broken = opened(r#"{"VersionId": 7, "SecretString": "hunter2"}"#);
        let error = broken.version().expect_err("no version id");
        assert!(!error.to_string().contains("hunter2"), "{error}");
    }

    #[test]
    fn equal_values_are_equal_whatever_their_version() {
        let of =
            |version: &str, value: &str| opened(&format!(r#"{{"VersionId":"{version}","SecretString":"{value}"}}"#));
        assert!(of("1", "a").has_value_of(&of("2", "a")).expect("readable"));
        assert!(!of("1", "a").has_value_of(&of("1", "b")).expect("readable"));
    }
}
