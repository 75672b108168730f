//! `kubectl` for the EKS clusters of the agent's region, with the agent's AWS role. Reads are repeated; a change is
//! sent once.

use std::time::{Duration, Instant, SystemTime};

use aws_smithy_types::DateTime;
use aws_smithy_types::date_time::Format;
use mesh_core::execute::CallResult;
use mesh_core::ids::RegionId;
use serde_json::{Value, json};
use url::form_urlencoded::Serializer;

use super::{Environment, Failed, MAY_HAVE_RUN, print};
use crate::aws::bearer::Bearer;
use crate::aws::eks::Eks;
use crate::aws::error::ReadError;
use crate::kinds::eks::pods::Api;
use arguments::{Output, Verb};
use state::{Awaited, Rollout};

pub(super) use arguments::{Command, reads_variable};

mod arguments;
mod jsonpath;
mod state;
mod table;

const CALL_MAX: Duration = Duration::from_secs(15);
const POLL: Duration = Duration::from_secs(1);
const READ_ATTEMPTS_MAX: u32 = 3;
const PAGE: &str = "100";
const PAGES_MAX: usize = 20;
const JSON: &str = "application/json";
/// Asks the server for the columns that kubectl prints.
const TABLE: &str = "application/json;as=Table;v=v1;g=meta.k8s.io,application/json";

struct Cluster<'a> {
    api: Api,
    command: &'a Command,
}

pub(super) async fn run(arguments: &[String], environment: &Environment) -> Result<(), Failed> {
    // kubectl has one exit code for all errors.
    carry_out(arguments, environment)
        .await
        .map_err(|reason| Failed { exit_code: 1, message: format!("error: {reason}") })
}

async fn carry_out(arguments: &[String], environment: &Environment) -> Result<(), String> {
    let command = Command::read(arguments, environment)?;
    let region = environment.get("AWS_REGION").and_then(|name| RegionId::new(name.as_str()).ok());
    let region = region.ok_or("the variable AWS_REGION must name the cluster's region")?;
    let config = crate::aws::config::for_command(region.to_string(), None).await;
    let cluster =
        Cluster { api: Api::new(Eks::new(&config), Bearer::new(&config, &region), CALL_MAX), command: &command };
    match &command.verb {
        Verb::Get(output) => cluster.get(output).await.map_err(ReadError::reason),
        Verb::Wait { awaited, timeout } => cluster.wait(awaited, *timeout).await,
        Verb::RolloutStatus { timeout, watches } => cluster.rollout_status(*timeout, *watches).await,
        Verb::Scale { replicas } => {
            cluster.patch(&cluster.existing().await?, &json!({ "spec": { "replicas": replicas } }), "scaled").await
        }
        Verb::Restart => cluster.restart().await,
    }
}

impl Cluster<'_> {
    async fn get(&self, output: &Output) -> Result<(), ReadError> {
        match output {
            Output::Table { has_header } => print(table::format(self.answers(TABLE).await?, *has_header)),
            Output::Names => self.objects().await?.iter().for_each(|object| print(self.named(object) + "\n")),
            Output::JsonPath(template) => {
                let text = match (self.objects().await?.as_slice(), self.command.names.len()) {
                    ([object], 1) => template.text(object),
                    (objects, _) => template.text(&json!({ "kind": "List", "items": objects })),
                };
                print(text.map_err(ReadError::Unreadable)?);
            }
        }
        Ok(())
    }

    async fn wait(&self, awaited: &Awaited, timeout: Duration) -> Result<(), String> {
        let began = Instant::now();
        let is_deletion = matches!(awaited, Awaited::Deletion);
        let mut objects = if is_deletion { self.remaining().await? } else { self.existing().await? };
        let first: Vec<String> = objects.iter().map(|object| self.named(object)).collect();
        let uid = |object: &Value| state::text(object, "/metadata/uid").to_owned();
        let first_uids: Vec<String> = objects.iter().map(uid).collect();
        loop {
            // A StatefulSet creates a new pod under the name of the deleted one.
            objects.retain(|object| !is_deletion || first_uids.contains(&uid(object)));
            let unmet: Vec<_> = objects.iter().filter(|object| !awaited.is_met(object)).map(name).collect();
            if unmet.is_empty() && (is_deletion || !objects.is_empty()) {
                let met = if is_deletion { first } else { objects.iter().map(|object| self.named(object)).collect() };
                met.iter().for_each(|object| print(format!("{object} condition met\n")));
                return Ok(());
            }
            if began.elapsed() >= timeout {
                let plural = self.command.kind.plural;
                return Err(format!("timed out waiting for the condition on {plural}/{}", unmet.join(", ")));
            }
            tokio::time::sleep(POLL).await;
            objects =
                if is_deletion { self.remaining().await? } else { self.objects().await.map_err(ReadError::reason)? };
        }
    }

    async fn rollout_status(&self, timeout: Option<Duration>, watches: bool) -> Result<(), String> {
        let (began, mut printed) = (Instant::now(), String::new());
        loop {
            let objects = self.existing().await?;
            let states: Vec<Rollout> = objects.iter().map(state::rollout).collect::<Result<_, _>>()?;
            let waiting = states.iter().find(|state| !state.is_done);
            let Some(Rollout { line, .. }) = waiting.filter(|_| watches) else {
                states.iter().for_each(|state| print(format!("{}\n", state.line)));
                return Ok(());
            };
            if *line != printed {
                print(format!("{line}\n"));
                printed.clone_from(line);
            }
            if timeout.is_some_and(|timeout| began.elapsed() >= timeout) {
                return Err(format!("timed out waiting for the condition: {line}"));
            }
            tokio::time::sleep(POLL).await;
        }
    }

    async fn restart(&self) -> Result<(), String> {
        let objects = self.existing().await?;
        if let Some(paused) = objects.iter().find(|object| object.pointer("/spec/paused") == Some(&Value::Bool(true))) {
            return Err(format!("{} is paused and cannot be restarted", self.named(paused)));
        }
        let now = DateTime::from_secs(DateTime::from(SystemTime::now()).secs());
        let now = now.fmt(Format::DateTime).map_err(|error| error.to_string())?;
        let metadata = json!({ "annotations": { "kubectl.kubernetes.io/restartedAt": now } });
        self.patch(&objects, &json!({ "spec": { "template": { "metadata": metadata } } }), "restarted").await
    }

    /// Stops at the first failure. Its message names the objects that were changed before.
    async fn patch(&self, objects: &[Value], patch: &Value, done: &str) -> Result<(), String> {
        let mut changed = Vec::new();
        for object in objects {
            let path = format!("{}/{}", self.command.path(), name(object));
            let reason = match self.api.merge(&self.command.cluster, &path, patch).await {
                CallResult::Accepted { .. } => {
                    print(format!("{} {done}\n", self.named(object)));
                    changed.push(name(object));
                    continue;
                }
                CallResult::NotApplied { reason } | CallResult::Rejected { reason } => reason,
                CallResult::Unknown { reason } => format!("{reason}: {MAY_HAVE_RUN}"),
            };
            return Err(if changed.is_empty() { reason } else { format!("{reason} ({done}: {})", changed.join(", ")) });
        }
        Ok(())
    }

    /// At least one object: a selector that matches nothing must not pass as a success.
    async fn existing(&self) -> Result<Vec<Value>, String> {
        let objects = self.objects().await.map_err(ReadError::reason)?;
        if objects.is_empty() { Err("no matching resources found".to_owned()) } else { Ok(objects) }
    }

    /// The objects that are not deleted yet. It lists them, because a missing cluster is "not found", too.
    async fn remaining(&self) -> Result<Vec<Value>, String> {
        let mut objects = items(self.pages(JSON).await.map_err(ReadError::reason)?);
        let names = &self.command.names;
        objects.retain(|object| names.is_empty() || names.iter().any(|wanted| wanted == name(object)));
        Ok(objects)
    }

    async fn objects(&self) -> Result<Vec<Value>, ReadError> {
        self.answers(JSON).await.map(items)
    }

    /// One answer for each name, or the pages of the list.
    async fn answers(&self, accept: &'static str) -> Result<Vec<Value>, ReadError> {
        if self.command.names.is_empty() {
            return self.pages(accept).await;
        }
        let mut answers = Vec::new();
        for name in &self.command.names {
            answers.push(self.read(&format!("{}/{name}", self.command.path()), accept).await?);
        }
        Ok(answers)
    }

    async fn pages(&self, accept: &'static str) -> Result<Vec<Value>, ReadError> {
        let (mut pages, mut next) = (Vec::new(), String::new());
        while pages.len() < PAGES_MAX {
            let Command { labels, fields, .. } = self.command;
            let pairs = [("limit", PAGE), ("labelSelector", labels), ("fieldSelector", fields), ("continue", &next)];
            let given = pairs.into_iter().filter(|(_, value)| !value.is_empty());
            let query = Serializer::new(String::new()).extend_pairs(given).finish();
            let page = self.read(&format!("{}?{query}", self.command.path()), accept).await?;
            next = state::text(&page, "/metadata/continue").to_owned();
            pages.push(page);
            if next.is_empty() {
                return Ok(pages);
            }
        }
        Err(ReadError::Unreadable(format!("more than {PAGES_MAX} pages of {PAGE} objects: use --selector")))
    }

    async fn read(&self, path: &str, accept: &'static str) -> Result<Value, ReadError> {
        for _ in 1..READ_ATTEMPTS_MAX {
            let answer = self.api.read(&self.command.cluster, path, accept).await;
            if !matches!(answer, Err(ReadError::Unreadable(_))) {
                return answer;
            }
            tokio::time::sleep(POLL).await;
        }
        self.api.read(&self.command.cluster, path, accept).await
    }

    /// Such as `deployment.apps/api`.
    fn named(&self, object: &Value) -> String {
        format!("{}/{}", self.command.kind.qualified(), name(object))
    }
}

fn name(object: &Value) -> &str {
    state::text(object, "/metadata/name")
}

/// Returns all objects in these answers. An answer is a list or a single object.
fn items(answers: Vec<Value>) -> Vec<Value> {
    let each = answers.into_iter().flat_map(|mut answer| match answer.get_mut("items") {
        Some(items) => items.as_array_mut().map(std::mem::take).unwrap_or_default(),
        None => vec![answer],
    });
    each.collect()
}
