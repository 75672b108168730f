//! The double's rules, asked directly: the same calls at the same times give the same answers.

#![allow(clippy::indexing_slicing, clippy::panic, reason = "a helper that finds something else fails its test")]

#[path = "rules/clusters.rs"]
mod clusters;
#[path = "rules/databases.rs"]
mod databases;
#[path = "rules/helpers.rs"]
mod helpers;
#[path = "rules/kinds.rs"]
mod kinds;
#[path = "rules/metrics.rs"]
mod metrics;
#[path = "rules/names.rs"]
mod names;
#[path = "rules/notifications.rs"]
mod notifications;
#[path = "rules/permissions.rs"]
mod permissions;
#[path = "rules/read_replicas.rs"]
mod read_replicas;
#[path = "rules/regions.rs"]
mod regions;
#[path = "rules/renaming.rs"]
mod renaming;
#[path = "rules/services.rs"]
mod services;
#[path = "rules/stages.rs"]
mod stages;
#[path = "rules/tables.rs"]
mod tables;
#[path = "rules/workloads.rs"]
mod workloads;
