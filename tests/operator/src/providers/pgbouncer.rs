//! PgBouncer. Any agent of its region reaches its console, and only the one on its host has its file.

use mesh_core::kinds::postgres::PoolAction;
use mesh_core::plan::job::ResourceObservation;

use super::{blocked, done_if, other_host, unreadable};
use crate::setup::region_in;
use crate::world::Pool;

pub fn observe(pool: Pool, action: &PoolAction, accepted: bool, has_host: bool) -> ResourceObservation {
    match action {
        _ if pool.stopped => unreadable(),
        PoolAction::Check { host, .. } if region_in(host) != Some(pool.server) => {
            blocked("it does not lead to the writer")
        }
        PoolAction::Repoint { host, .. } if region_in(host) == Some(pool.server) => done_if(true),
        PoolAction::Check { .. } | PoolAction::Repoint { .. } if !has_host => other_host(),
        // The console does not show a global pause.
        PoolAction::Check { .. } => done_if(true),
        PoolAction::Repoint { .. } => done_if(false),
        PoolAction::Pause | PoolAction::Resume => done_if(accepted),
    }
}

pub fn call(pool: &mut Pool, action: &PoolAction) {
    match action {
        PoolAction::Check { .. } => panic!("a check makes no call"),
        PoolAction::Pause => pool.paused = true,
        PoolAction::Repoint { host, kill, .. } => {
            pool.server = region_in(host).expect("a server of the model");
            pool.paused |= *kill;
        }
        PoolAction::Resume => pool.paused = false,
    }
}
