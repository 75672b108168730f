//! The role of a Patroni cluster. It changes only through `standby_cluster` in Patroni's configuration, since Patroni
//! undoes any other change. Each result is then read from the servers themselves.
//!
//! A fenced cluster is a standby cluster without a source. With one, Patroni would at once rewind the writes that only
//! this cluster has.

use futures::future::try_join_all;
use mesh_core::kinds::postgres::PostgresInstance;
use mesh_core::model::ids::Token;
use mesh_core::model::problem::Problem;
use mesh_core::plan::job::{CallResult, Job, ResourceObservation};
use mesh_provider_api::permit;
use mesh_providers::kind::{blocked, pending, ready, satisfied};
use serde::Deserialize;
use serde_json::{Map, Value, json};

use super::connect::{ConnectError, SessionPool};
use super::demote::{check_token, final_state, not_applied, observe_position};
use super::patroni_api::PatroniApi;
use super::state::{FENCE_MARK, ServerState};

/// Older releases demote a cluster by an immediate shutdown, which does not send the last WAL.
const VERSION_MIN: [u32; 2] = [4, 1];

#[derive(Deserialize)]
struct ClusterConfig {
    standby_cluster: Option<Map<String, Value>>,
    #[serde(default)]
    mesh: MeshRecord,
}

/// The key `mesh` of the configuration, which Patroni ignores.
#[derive(Default, Deserialize)]
struct MeshRecord {
    token: Option<Token>,
    /// The cluster's settings from its last time as a standby.
    standby_cluster: Option<Map<String, Value>>,
}

#[derive(Deserialize)]
struct ClusterStatus {
    members: Vec<Value>,
    #[serde(default)]
    pause: bool,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum ClusterRole {
    Primary,
    Fenced,
    Standby,
}

/// One reading of a cluster.
pub(super) struct PatroniCluster {
    api: PatroniApi,
    sessions: SessionPool,
    members: Vec<PostgresInstance>,
    /// The leader, or any member if there is none.
    contact: PostgresInstance,
    config: ClusterConfig,
    status: ClusterStatus,
}

impl PatroniCluster {
    pub(super) async fn read(sessions: &SessionPool, instance: &PostgresInstance) -> Result<Self, ConnectError> {
        let api = sessions.patroni(instance).await?;
        // This request reads the configuration store, and so refreshes what `/config` returns.
        let (contact, status) = match sessions.find_leader(instance).await {
            Ok(leader) => api.get_from(&leader, "/cluster").await.map(|status| (leader, status)),
            Err(_) => api.get("/cluster").await,
        }
        .map_err(ConnectError::target)?;
        let config = api.get_from(&contact, "/config").await.map_err(ConnectError::target)?;
        Ok(Self { api, sessions: sessions.clone(), members: instance.members(), contact, config, status })
    }

    /// The configured role. The servers may not have it yet.
    pub(super) fn role(&self) -> ClusterRole {
        let setting = |key| self.config.standby_cluster.as_ref()?.get(key).filter(|value| !value.is_null());
        match (setting("host").or(setting("port")), setting("restore_command")) {
            (None, None) => ClusterRole::Primary,
            (None, Some(command)) if *command == fence_command() => ClusterRole::Fenced,
            _ => ClusterRole::Standby,
        }
    }

    /// Why this intent can neither change the cluster's role nor prove it.
    pub(super) fn refusal(&self, job: &Job) -> Option<ResourceObservation> {
        if let Some(newer) = self.config.mesh.token.filter(|token| *token > job.token) {
            return Some(ResourceObservation::Superseded { current: newer.to_string() });
        }
        if self.status.pause {
            return Some(blocked(Problem::new("Patroni is paused, so it changes no roles", "run `patronictl resume`")));
        }
        let (actual, listed) = (self.status.members.len(), self.members.len());
        let message = format!("the Patroni cluster has {actual} members, and the manifest names {listed}");
        (actual > listed).then(|| blocked(Problem::new(message, "list them under `patroni.other-members`")))
    }

    /// Checks that Patroni would carry out a change of role.
    pub(super) async fn check(&self) -> Result<(), Problem> {
        let node: Value = self.api.get_from(&self.contact, "/patroni").await?;
        let version = node.pointer("/patroni/version").and_then(Value::as_str).unwrap_or("of an unknown version");
        if version.split('.').map_while(|part| part.parse::<u32>().ok()).lt(VERSION_MIN) {
            return Err(Problem::new(
                format!("Patroni {version} cannot demote a cluster cleanly"),
                "upgrade to 4.1 or later",
            ));
        }
        // Removing a key that does not exist changes nothing, but needs the permission.
        match self.api.patch(&self.contact, &json!({ "mesh_permission_check": null })).await {
            Err(CallResult::Rejected { reason }) => {
                Err(Problem::new(reason, "check `patroni.auth-file`, and Patroni's `restapi.allowlist`"))
            }
            Ok(()) | Err(_) => Ok(()),
        }
    }

    /// The state of every member: `None` for one that is a primary or still replays. Fails if one does not answer.
    pub(super) async fn final_states(&self) -> Result<Vec<Option<ServerState>>, ConnectError> {
        try_join_all(self.members.iter().map(|member| self.final_state_of(member))).await
    }

    async fn final_state_of(&self, member: &PostgresInstance) -> Result<Option<ServerState>, ConnectError> {
        final_state(&*self.sessions.open(member).await?).await
    }

    /// The member with the most WAL, once all members are in recovery and have replayed theirs.
    pub(super) async fn most_advanced(&self) -> Result<Option<(PostgresInstance, ServerState)>, ConnectError> {
        let states: Option<Vec<ServerState>> = self.final_states().await?.into_iter().collect();
        let members = self.members.iter().cloned().zip(states.unwrap_or_default());
        Ok(members.max_by_key(|(_, state)| (state.received_timeline, state.replay_lsn)))
    }

    pub(super) async fn observe_fence(
        &self,
        replica_ok: bool,
        accepted: bool,
    ) -> Result<ResourceObservation, ConnectError> {
        Ok(match self.role() {
            ClusterRole::Primary => ready(&json!({ "role": "primary" }), accepted),
            ClusterRole::Standby if !replica_ok => {
                blocked("the cluster is a standby cluster, not the primary: somebody demoted it")
            }
            ClusterRole::Standby => match self.most_advanced().await? {
                Some(_) => satisfied(&json!({ "in_recovery": true })),
                None => pending("a member of the standby cluster is not in recovery, or is replaying"),
            },
            ClusterRole::Fenced => match self.final_states().await.map(Option::<Vec<ServerState>>::from_iter) {
                // During an election all members are in recovery, too. Only the new setting shows that Patroni has seen the fence.
                Ok(Some(states)) if states.iter().any(ServerState::is_demoted) => {
                    observe_position(states.iter().max_by_key(|state| (state.received_timeline, state.replay_lsn)))
                }
                Ok(_) => pending("Patroni is demoting the cluster"),
                Err(error) => pending(format!("waiting for every member to answer as a standby ({})", error.text())),
            },
        })
    }

    pub(super) async fn observe_unfence(&self, accepted: bool) -> Result<ResourceObservation, ConnectError> {
        Ok(match self.role() {
            ClusterRole::Standby => {
                blocked("the cluster is a standby cluster: it accepts writes only after a promotion")
            }
            ClusterRole::Fenced => ready(&json!({ "role": "fenced" }), accepted),
            ClusterRole::Primary => match ServerState::read(&*self.sessions.open(&self.contact).await?).await? {
                state if state.in_recovery => pending("Patroni is promoting the leader"),
                state => satisfied(&json!({ "timeline": state.timeline })),
            },
        })
    }

    pub(super) async fn fence(&self, job: &Job) -> Result<(), CallResult> {
        self.configure(job, json!({ "restore_command": fence_command() })).await
    }

    pub(super) async fn promote(&self, job: &Job) -> Result<(), CallResult> {
        self.configure(job, Value::Null).await
    }

    /// Patroni then rewinds the cluster, if it has diverged.
    pub(super) async fn follow(&self, job: &Job, source: &PostgresInstance) -> Result<(), CallResult> {
        let hosts: Vec<String> = source.members().into_iter().map(|member| member.host).collect();
        let mut settings = self.standby_settings().cloned().unwrap_or_default();
        settings.entry("restore_command").or_insert(Value::Null);
        settings.extend([("host".to_owned(), json!(hosts.join(","))), ("port".to_owned(), json!(source.port))]);
        self.configure(job, settings.into()).await
    }

    fn standby_settings(&self) -> Option<&Map<String, Value>> {
        let current = self.config.standby_cluster.as_ref().filter(|_| self.role() == ClusterRole::Standby);
        current.or(self.config.mesh.standby_cluster.as_ref())
    }

    async fn configure(&self, job: &Job, standby_cluster: Value) -> Result<(), CallResult> {
        check_token(self.config.mesh.token, job)?;
        if !permit::is_valid() {
            return Err(not_applied(permit::PermitExpired.to_string()));
        }
        let record = json!({ "token": job.token, "standby_cluster": self.standby_settings() });
        self.api.patch(&self.contact, &json!({ "standby_cluster": standby_cluster, "mesh": record })).await
    }
}

/// A `restore_command` that never finds a file. Patroni needs a host or a command to treat a cluster as a standby.
fn fence_command() -> String {
    format!("false {FENCE_MARK}")
}
