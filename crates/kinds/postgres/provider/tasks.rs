//! Work that lasts longer than a call. The call starts it, and later observations read its progress.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use mesh_core::model::ids::Token;
use mesh_core::plan::job::Job;
use serde_json::Value;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum TaskProgress {
    Running,
    Finished(Value),
    Failed(String),
}

/// The newest task of each server, with the token of its intent. After a restart of the agent, the call is repeated.
#[derive(Clone, Default)]
pub(super) struct Tasks(Arc<Mutex<BTreeMap<String, (Token, TaskProgress)>>>);

impl Tasks {
    pub(super) fn spawn(&self, job: &Job, work: impl Future<Output = Result<Value, String>> + Send + 'static) {
        let (tasks, resource, token, step) =
            (self.clone(), job.action.resource(&job.region), job.token, job.step.clone());
        self.lock().insert(resource.clone(), (token, TaskProgress::Running));
        tokio::spawn(async move {
            let progress = work.await.map_or_else(TaskProgress::Failed, TaskProgress::Finished);
            tracing::info!(%step, resource, ?progress, "the task of a step ended");
            if let Some((_, entry)) = tasks.lock().get_mut(&resource).filter(|(newest, _)| *newest == token) {
                *entry = progress;
            }
        });
    }

    /// `None` if this intent has started no task.
    pub(super) fn progress(&self, job: &Job) -> Option<TaskProgress> {
        let (token, progress) = self.lock().get(&job.action.resource(&job.region))?.clone();
        (token == job.token).then_some(progress)
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<String, (Token, TaskProgress)>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
