//! An application that moves with its service. It writes, updates and deletes items and objects without pause: in the old region,
//! then in the new one until the old one is open again. It remembers every write that AWS has acknowledged.

use std::collections::BTreeMap;
use std::fs::File;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant, SystemTime};

use aws_credential_types::Credentials;
use aws_sigv4::http_request::{PayloadChecksumKind, SignableBody, SignableRequest, SigningSettings, sign};
use aws_sigv4::sign::v4;
use rand::rngs::StdRng;
use rand::{Rng as _, SeedableRng as _};
use reqwest::{Method, StatusCode};
use serde_json::{Value, json};
use tokio::task::JoinHandle;

use crate::harness::{LONG_TIMEOUT, POLL_INTERVAL};

const ITEM_BYTES: usize = 200;
const OBJECT_BYTES: usize = 100;
/// Half of the writes go to so few keys.
const HOT_KEYS: usize = 50;
const WRITE_INTERVAL: Duration = Duration::from_millis(20);

/// The table and the buckets of a service in the AWS double.
#[derive(Clone)]
pub struct Dataset {
    pub endpoint: String,
    pub service: String,
    pub table: String,
    /// The old one, then the new one.
    pub regions: [&'static str; 2],
    /// What the old region has at first.
    pub items: usize,
    pub objects: usize,
    pub http: reqwest::Client,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Key {
    Item(usize),
    Object(usize),
}

/// What the application knows.
#[derive(Default)]
pub struct WriteLog {
    /// The last acknowledged write of each key. None: it was deleted.
    written: BTreeMap<Key, Option<String>>,
    /// From its last write in the old region to its first in the new one.
    pub pause: Duration,
}

pub struct MigratingApplication {
    task: JoinHandle<WriteLog>,
    /// In each region.
    writes: Arc<[AtomicUsize; 2]>,
}

impl MigratingApplication {
    /// A region is fenced while `gates` has the file `closed-SERVICE-REGION`. A write in progress holds the lock of
    /// `gates/writing`.
    pub fn start(data: Dataset, gates: PathBuf, seed: u64) -> Self {
        let writes = Arc::new([AtomicUsize::new(0), AtomicUsize::new(0)]);
        Self { task: tokio::spawn(write_continuously(data, gates, seed, writes.clone())), writes }
    }

    /// Waits for so many more writes in the old region (0) or in the new one (1).
    pub async fn until_written(&self, side: usize, more: usize) {
        let (before, deadline) = (self.writes[side].load(Ordering::Relaxed), Instant::now() + LONG_TIMEOUT);
        while self.writes[side].load(Ordering::Relaxed) < before + more {
            assert!(!self.task.is_finished() && Instant::now() < deadline, "the application does not write");
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    /// The service must have returned to the old region.
    pub async fn join(self) -> WriteLog {
        let result = tokio::time::timeout(LONG_TIMEOUT, self.task).await.expect("the old region is open again");
        result.expect("the application has read all that it had written")
    }
}

async fn write_continuously(data: Dataset, gates: PathBuf, seed: u64, writes: Arc<[AtomicUsize; 2]>) -> WriteLog {
    let is_open = |side: usize| !gates.join(format!("closed-{}-{}", data.service, data.regions[side])).exists();
    let writing = File::create(gates.join("writing")).expect("a file");
    let (mut rng, mut write_log) = (StdRng::seed_from_u64(seed), WriteLog::default());
    let (mut side, mut last) = (0, Instant::now());
    loop {
        tokio::time::sleep(WRITE_INTERVAL).await;
        writing.lock().expect("it can be locked");
        match (side, is_open(0), is_open(1)) {
            (_, true, true) => panic!("both regions are open"),
            (0, false, true) => (side, write_log.pause) = (1, last.elapsed()),
            (_, false, false) => {}
            (1, true, false) => return write_log,
            _ => {
                let (region, key) = (data.regions[side], data.random_key(&mut rng));
                let before = data.read(region, key).await;
                assert_eq!(before, data.expected(&write_log, key), "{key:?} in {region} is not as it was written");
                let nth = writes[side].load(Ordering::Relaxed);
                let value = rng.random_bool(0.7).then(|| format!("{nth} in {region}"));
                data.write(region, key, value.as_deref(), before.is_some()).await;
                write_log.written.insert(key, value);
                writes[side].fetch_add(1, Ordering::Relaxed);
                last = Instant::now();
            }
        }
        writing.unlock().expect("it was locked");
    }
}

impl Dataset {
    pub async fn fill(&self) {
        let old = self.regions[0];
        let items = (format!("tables/{old}/{}", self.table), json!({ "count": self.items, "bytes": ITEM_BYTES }));
        let objects =
            (format!("buckets/{}", self.bucket(old)), json!({ "count": self.objects, "bytes": OBJECT_BYTES }));
        for (path, fill) in [items, objects] {
            let sent = self.http.post(format!("{}/_double/{path}", self.endpoint)).json(&fill).send().await;
            sent.and_then(reqwest::Response::error_for_status).expect("the double takes them");
        }
    }

    /// Every item and every object is the same in both regions, and as its last acknowledged write left it.
    pub async fn assert_consistent(&self, write_log: &WriteLog) {
        let [old, new] = self.regions;
        let tables = format!("tables/{}/{old}/{new}", self.table);
        for path in [tables, format!("buckets/{}/{}", self.bucket(old), self.bucket(new))] {
            let response = self.http.get(format!("{}/_double/{path}", self.endpoint)).send().await;
            let compared: Value = response.expect("the double answers").json().await.expect("JSON");
            assert_eq!(compared["equal"], true, "{path}: {compared}");
        }
        for (key, value) in &write_log.written {
            assert_eq!(self.read(old, *key).await, *value, "the last write of {key:?} is lost");
        }
    }

    fn bucket(&self, region: &str) -> String {
        format!("{}-data-{region}", self.service)
    }

    /// Some are written again and again, and some are new.
    fn random_key(&self, rng: &mut StdRng) -> Key {
        let is_item = rng.random_bool(0.5);
        let filled = if is_item { self.items } else { self.objects };
        let key_count = if rng.random_bool(0.5) { HOT_KEYS } else { filled + filled / 5 };
        let at = rng.random_range(0..key_count);
        if is_item { Key::Item(at) } else { Key::Object(at) }
    }

    fn expected(&self, write_log: &WriteLog, key: Key) -> Option<String> {
        write_log.written.get(&key).cloned().unwrap_or_else(|| match key {
            Key::Item(at) => (at < self.items).then(|| "x".repeat(ITEM_BYTES)),
            Key::Object(at) => (at < self.objects).then(|| format!("{at:x<OBJECT_BYTES$}")),
        })
    }

    async fn read(&self, region: &str, key: Key) -> Option<String> {
        match key {
            Key::Item(at) => {
                let input = json!({ "Key": { "pk": { "S": format!("item-{at}") } }, "ConsistentRead": true });
                self.dynamodb(region, "GetItem", input).await["Item"]["text"]["S"].as_str().map(str::to_owned)
            }
            Key::Object(at) => self.s3(region, Method::GET, at, "").await,
        }
    }

    /// None deletes it.
    async fn write(&self, region: &str, key: Key, value: Option<&str>, exists: bool) {
        match (key, value) {
            (Key::Object(at), Some(value)) => drop(self.s3(region, Method::PUT, at, value).await.expect("a bucket")),
            (Key::Object(at), None) => drop(self.s3(region, Method::DELETE, at, "").await.expect("a bucket")),
            (Key::Item(at), value) => {
                let (pk, text) = (json!({ "S": format!("item-{at}") }), json!({ "S": value }));
                let update = json!({
                    "Key": { "pk": pk }, "UpdateExpression": "SET #text = :text",
                    "ExpressionAttributeNames": { "#text": "text" }, "ExpressionAttributeValues": { ":text": text },
                });
                let (operation, input) = match (value, exists) {
                    (None, _) => ("DeleteItem", json!({ "Key": { "pk": pk } })),
                    (Some(_), true) => ("UpdateItem", update),
                    (Some(_), false) => ("PutItem", json!({ "Item": { "pk": pk, "text": text } })),
                };
                self.dynamodb(region, operation, input).await;
            }
        }
    }

    async fn dynamodb(&self, region: &str, operation: &str, mut input: Value) -> Value {
        input["TableName"] = json!(self.table);
        let target = format!("DynamoDB_20120810.{operation}");
        let headers = [("content-type", "application/x-amz-json-1.0"), ("x-amz-target", target.as_str())];
        let response = self.call(("dynamodb", region), (Method::POST, ""), &headers, &input.to_string()).await;
        serde_json::from_str(&response.expect("a table")).expect("JSON")
    }

    async fn s3(&self, region: &str, method: Method, at: usize, body: &str) -> Option<String> {
        let path = format!("{}/folder-{}/object-{at}", self.bucket(region), at % 10);
        self.call(("s3", region), (method, &path), &[], body).await
    }

    /// None: not found.
    async fn call(
        &self,
        (service, region): (&str, &str),
        (method, path): (Method, &str),
        headers: &[(&str, &str)],
        body: &str,
    ) -> Option<String> {
        let url = format!("{}/{path}", self.endpoint);
        let mut settings = SigningSettings::default();
        settings.payload_checksum_kind = PayloadChecksumKind::XAmzSha256;
        let identity = Credentials::new("test", "test", None, None, "the application").into();
        let params = v4::SigningParams::builder().identity(&identity).region(region).name(service);
        let params = params.time(SystemTime::now()).settings(settings).build().expect("all is given").into();
        let content = SignableBody::Bytes(body.as_bytes());
        let signable = SignableRequest::new(method.as_str(), &url, headers.iter().copied(), content);
        let (signed, _) = sign(signable.expect("a request"), &params).expect("it can be signed").into_parts();
        let request = self.http.request(method, &url).body(body.to_owned());
        let all = headers.iter().copied().chain(signed.headers());
        let request = all.fold(request, |request, (name, value)| request.header(name, value));
        let response = request.send().await.expect("the double answers");
        let (status, text) = (response.status(), response.text().await.expect("a body"));
        assert!(status.is_success() || status == StatusCode::NOT_FOUND, "{url}: {status} {text}");
        status.is_success().then_some(text)
    }
}
