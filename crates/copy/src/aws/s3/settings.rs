//! How a bucket is configured, and single objects of a test.

use super::{Answer, Bucket, CallError, Element, Headers, Outgoing, request, xml};
use crate::plan::settings::Settings;

const VERSION: &str = "x-amz-version-id";
/// The settings that must be equal on both sides of a copy: permission, part, and the error code for "none".
const COMPARED: [(&str, &str, Option<&str>); 6] = [
    ("s3:GetBucketVersioning", "versioning", None),
    ("s3:GetLifecycleConfiguration", "lifecycle", Some("NoSuchLifecycleConfiguration")),
    ("s3:GetEncryptionConfiguration", "encryption", Some("ServerSideEncryptionConfigurationNotFoundError")),
    ("s3:GetBucketPublicAccessBlock", "publicAccessBlock", Some("NoSuchPublicAccessBlockConfiguration")),
    ("s3:GetBucketCORS", "cors", Some("NoSuchCORSConfiguration")),
    ("s3:GetBucketObjectLockConfiguration", "object-lock", Some("ObjectLockConfigurationNotFoundError")),
];
/// Elements that are not compared: names of rules, a key that belongs to one region, and defaults of AWS that depend on
/// a bucket's age.
const IGNORED: [&str; 4] = ["ID", "KMSMasterKeyID", "BucketKeyEnabled", "BlockedEncryptionTypes"];

/// The content of an element, whatever the order of its children: `Rule(Expiration(Days(30)) Status(Enabled))`.
fn content(element: &Element) -> String {
    let compared = element.children.iter().filter(|child| !IGNORED.contains(&child.name.as_str()));
    let mut parts: Vec<String> = compared.map(|child| format!("{}({})", child.name, content(child))).collect();
    parts.sort();
    if element.children.is_empty() { element.text.trim().to_owned() } else { parts.join(" ") }
}

impl Bucket {
    pub async fn compared_settings(&self) -> Result<Settings, CallError> {
        let mut compared = Settings::new();
        for (action, part, missing) in COMPARED {
            let found = self.setting(action, part, missing).await?.as_ref().map(content);
            compared.extend(found.filter(|found| !found.is_empty()).map(|found| (part.to_owned(), found)));
        }
        Ok(compared)
    }

    /// A part of the configuration, such as `versioning`. None: it has none, which S3 says with the code `missing`, if at all.
    pub async fn setting(
        &self,
        action: &'static str,
        part: &str,
        missing: Option<&str>,
    ) -> Result<Option<Element>, CallError> {
        let path = if self.path.is_empty() { "/" } else { &self.path };
        match self.service.call(&request(action, "GET", format!("{path}?{part}="), Headers::new())).await {
            Err(error) if missing.is_some_and(|missing| error.is(missing)) => Ok(None),
            Err(error) => Err(error),
            Ok(Answer { body, .. }) => {
                let unreadable = || CallError::Unreadable { action, reason: format!("{part} cannot be read") };
                xml::parse(&body).ok_or_else(unreadable).map(Some)
            }
        }
    }

    /// Returns its version, if the bucket has versions.
    pub async fn put(&self, key: &str, content: &'static str) -> Result<Option<String>, CallError> {
        let outgoing = Outgoing {
            body: bytes::Bytes::from_static(content.as_bytes()),
            ..request("s3:PutObject", "PUT", self.target(key), Headers::new())
        };
        Ok(self.service.call(&outgoing).await?.header(VERSION).map(str::to_owned))
    }

    /// With its version, nothing is left of it.
    pub async fn remove(&self, key: &str, version: Option<&str>) -> Result<(), CallError> {
        let (action, query) = match version {
            Some(version) => ("s3:DeleteObjectVersion", format!("?versionId={version}")),
            None => ("s3:DeleteObject", String::new()),
        };
        let target = format!("{}{query}", self.target(key));
        self.service.call(&request(action, "DELETE", target, Headers::new())).await.map(drop)
    }
}
