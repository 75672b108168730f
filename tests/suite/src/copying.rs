//! An AWS double in this process, and the real `meshctl tools copy` and `meshctl tools check` against it. No mesh is needed.

use std::ffi::OsStr;
use std::net::{IpAddr, Ipv4Addr};
use std::path::Path;
use std::process::Stdio;
use std::sync::Arc;
use std::time::Duration;

use mesh_double::control::data;
use mesh_double::double::Double;
use mesh_double::wire::Node;
use mesh_double::wire::request::{Call, Protocol, Service};
use mesh_double::{RunningDouble, WorldFile};
use serde_json::{Value, json};
use tempfile::TempDir;
use tokio::process::{Child, Command};

use crate::CommandOutput;

pub const EAST: &str = "us-east-1";
pub const WEST: &str = "us-west-2";
pub const TABLE: &str = "orders";
pub const FROM: &str = "data-east";
pub const TO: &str = "data-west";
/// Longer than any copy of these tests takes.
const TIMEOUT: Duration = Duration::from_secs(1800);

pub struct CopyHarness {
    running: RunningDouble,
    home_dir: TempDir,
}

impl CopyHarness {
    /// A table of that name and a bucket in each of two regions. `overrides` replaces settings of the double.
    pub async fn create(capacity: Option<(i64, i64)>, overrides: &Value) -> Self {
        let mut settings = json!({ "dynamodb_item_count_ms": 3_600_000, "log_items": false });
        settings.as_object_mut().expect("an object").extend(overrides.as_object().expect("an object").clone());
        let table = |region| json!({ "table": TABLE, "regions": [region], "stream": "NEW_AND_OLD_IMAGES", "capacity": capacity });
        let world = json!({
            "account": "123456789012",
            "access_keys": [{ "id": "test", "secret": "test", "name": "test" }],
            "regions": [EAST, WEST],
            "dynamodb": [table(EAST), table(WEST)],
            "buckets": [{ "name": FROM, "region": EAST }, { "name": TO, "region": WEST }],
            "settings": settings,
        });
        let world: WorldFile = serde_json::from_value(world).expect("a world");
        let running = RunningDouble::start(&world, IpAddr::V4(Ipv4Addr::LOCALHOST)).await.expect("the double starts");
        Self { running, home_dir: tempfile::tempdir().expect("a directory") }
    }

    pub fn double(&self) -> Arc<Double> {
        self.running.double.clone()
    }

    pub fn home_dir(&self) -> &Path {
        self.home_dir.path()
    }

    pub fn endpoint(&self) -> &str {
        &self.running.addresses.aws
    }

    fn command(&self, args: &[&str]) -> Command {
        self.program(&crate::binaries().join("meshctl"), args)
    }

    fn program(&self, program: &Path, args: &[&str]) -> Command {
        let mut command = Command::new(program);
        command.args(args).env("AWS_ENDPOINT_URL", self.endpoint()).env("AWS_REGION", EAST);
        command.env("AWS_ACCESS_KEY_ID", "test").env("AWS_SECRET_ACCESS_KEY", "test").env_remove("AWS_SESSION_TOKEN");
        command.env_remove("AWS_PROFILE").env_remove("XDG_STATE_HOME").env("HOME", self.home_dir.path());
        command.env("AWS_DEFAULT_REGION", EAST);
        command.env("NO_PROXY", "127.0.0.1,localhost").env("NO_COLOR", "1").stdin(Stdio::null()).kill_on_drop(true);
        command
    }

    pub async fn run(&self, args: &[&str]) -> CommandOutput {
        Self::run_to_completion(self.command(args), args).await
    }

    /// With these environment variables in place of `AWS_ENDPOINT_URL`.
    pub async fn run_with(
        &self,
        variables: impl IntoIterator<Item = (impl AsRef<OsStr>, impl AsRef<OsStr>)>,
        args: &[&str],
    ) -> CommandOutput {
        let mut command = self.command(args);
        command.env_remove("AWS_ENDPOINT_URL").envs(variables);
        Self::run_to_completion(command, args).await
    }

    /// A line as a person copies it into a shell: `aws` or `meshctl`. Files are in [`Self::home_dir`].
    pub async fn shell(&self, line: &str) -> CommandOutput {
        let words = mesh_core::model::command_line::split(line).unwrap_or_else(|reason| panic!("{line}: {reason}"));
        let words: Vec<&str> = words.iter().map(String::as_str).collect();
        let mut command = match words.as_slice() {
            ["meshctl", args @ ..] => self.command(args),
            ["aws", args @ ..] => self.program(&crate::aws_command().expect("it is installed"), args),
            _ => panic!("no command of ours: {line}"),
        };
        command.current_dir(self.home_dir());
        Self::run_to_completion(command, &words).await
    }

    async fn run_to_completion(mut command: Command, args: &[&str]) -> CommandOutput {
        let result = tokio::time::timeout(TIMEOUT, command.output()).await;
        let output = result.unwrap_or_else(|_| panic!("{args:?} did not end")).expect("it runs");
        CommandOutput {
            code: output.status.code().unwrap_or(-1),
            stdout: String::from_utf8_lossy(&output.stdout).into_owned(),
            stderr: String::from_utf8_lossy(&output.stderr).into_owned(),
        }
    }

    /// Continues until it is killed.
    pub fn spawn(&self, args: &[&str]) -> Child {
        self.command(args).stdout(Stdio::null()).spawn().expect("meshctl starts")
    }

    pub fn fill(&self, items: usize, objects: usize) {
        self.running.double.world(|world| {
            data::fill_table(world, EAST, TABLE, data::FillSpec { count: items, bytes: 200 })
                .expect("the table takes them");
            data::fill_bucket(world, FROM, data::FillSpec { count: objects, bytes: 100 })
                .expect("the bucket takes them");
        });
    }

    /// Keys that are not the same on both sides, of the tables and of the buckets.
    pub fn differing_keys(&self) -> Vec<String> {
        self.running.double.world(|world| {
            let mut differing_keys = data::differing_items(world, TABLE, EAST, WEST).expect("both tables are there");
            differing_keys.extend(data::differing_objects(world, FROM, TO).expect("both buckets are there"));
            differing_keys
        })
    }

    /// Writes an item as an application does; None deletes it.
    pub fn write(&self, region: &str, key: &str, value: Option<&str>) {
        write_item(&self.running.double, region, key, value);
    }

    pub fn read(&self, region: &str, key: &str) -> Option<String> {
        let input = Node::map().with("TableName", TABLE).with("Key", item_key(key)).with("ConsistentRead", true);
        let response = call(&self.running.double, Service::DynamoDb, region, "GetItem", input);
        response.get("Item").and_then(|item| item.get("value")).and_then(|value| value.str("S"))
    }

    /// Any call, as the caller `test`.
    pub fn call(&self, service: Service, region: &str, operation: &str, input: Node) -> Node {
        call(&self.running.double, service, region, operation, input)
    }
}

pub fn write_item(double: &Double, region: &str, key: &str, value: Option<&str>) {
    let input = Node::map().with("TableName", TABLE);
    match value {
        Some(value) => {
            let item = item_key(key).with("value", Node::map().with("S", value));
            call(double, Service::DynamoDb, region, "PutItem", input.with("Item", item));
        }
        None => drop(call(double, Service::DynamoDb, region, "DeleteItem", input.with("Key", item_key(key)))),
    }
}

pub fn write_object(double: &Double, bucket: &str, key: &str, value: Option<&str>) {
    let region = if bucket == FROM { EAST } else { WEST };
    let input = Node::map().with("Bucket", bucket).with("Key", key);
    match value {
        Some(value) => {
            let body = Node::Blob(value.as_bytes().to_vec().into());
            call(double, Service::S3, region, "PutObject", input.with("Body", body));
        }
        None => drop(call(double, Service::S3, region, "DeleteObject", input)),
    }
}

fn item_key(key: &str) -> Node {
    Node::map().with("pk", Node::map().with("S", key))
}

fn call(double: &Double, service: Service, region: &str, operation: &str, input: Node) -> Node {
    let call = Call {
        service,
        region: region.to_owned(),
        protocol: Protocol::Json,
        operation: operation.to_owned(),
        input: input.into(),
        access_key: "test".to_owned(),
    };
    double.world(|world| world.call(&call)).unwrap_or_else(|error| panic!("{operation}: {error}"))
}
