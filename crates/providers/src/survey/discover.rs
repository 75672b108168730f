//! Discovers the resources in this region.

use std::sync::{Mutex, MutexGuard, PoisonError};

use mesh_core::diagnostics::{Finding, Inventory, Sight, Thing};
use mesh_core::model::ids::RegionId;

use super::{Scene, bounded, failed};
use crate::aws::error::ReadError;
use crate::aws::lists::{self, Listed, cut};
use crate::aws::sts::Sts;

/// One request to list a region's resources. The kinds add to its inventory concurrently, so that a slow service does not
/// delay the others.
pub struct Discovery<'a> {
    pub scene: &'a Scene<'a>,
    /// Whether this agent lists the DNS zones, which are the same for all regions.
    pub names: bool,
    pub service: &'a str,
    inventory: Mutex<Inventory>,
}

impl Discovery<'_> {
    pub fn inventory(&self) -> MutexGuard<'_, Inventory> {
        self.inventory.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Reads a list under the time limit of one part.
    pub async fn list<T>(&self, what: &str, read: impl Future<Output = Result<Listed<T>, ReadError>>) -> Sight<Vec<T>> {
        sight(self.scene.region, what, bounded(what, read).await)
    }

    /// Adds the resources of the kind with this key.
    pub async fn add(&self, key: &str, read: impl Future<Output = Result<Listed<Thing>, ReadError>>) {
        let things = self.list(key, read).await;
        self.inventory().declared.insert(key.to_owned(), things);
    }
}

pub(super) async fn discover(scene: &Scene<'_>, names: bool, service: &str) -> Inventory {
    let discovery = Discovery { scene, names, service, inventory: Mutex::default() };
    let sts = Sts::new(&scene.aws);
    let (caller, topics, ()) = tokio::join!(
        sts.caller(),
        discovery.list("sns", lists::sns::topics(&scene.aws)),
        scene.kinds.discover(&discovery)
    );
    let mut inventory = Inventory { topics, ..std::mem::take(&mut *discovery.inventory()) };
    match caller {
        Ok(caller) => inventory.account = caller.account,
        Err(error) => inventory.gaps.push(failed("aws credentials", error)),
    }
    inventory
}

/// Marks a list that was denied or timed out as incomplete, so that it is not mistaken for an empty one.
fn sight<T>(region: &RegionId, what: &str, listed: Result<Result<Listed<T>, ReadError>, Finding>) -> Sight<Vec<T>> {
    let subject = format!("{region} {what}");
    match listed {
        Ok(Ok(Listed { items, more })) => {
            let gap = more.then(|| cut(&subject, items.len()));
            Sight::new(items, gap)
        }
        Ok(Err(error)) => Sight::partial(Vec::new(), failed(&subject, error)),
        Err(finding) => Sight::partial(Vec::new(), Finding { subject, ..finding }),
    }
}
