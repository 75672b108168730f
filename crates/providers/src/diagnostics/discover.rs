//! Discovers the resources in this region.

use std::sync::{Mutex, MutexGuard, PoisonError};

use mesh_core::diagnostics::{Diagnostic, DiscoveredResource, Inventory, ResourceListing};
use mesh_core::model::ids::RegionId;

use super::{DiagnosticContext, read_failure, with_timeout};
use crate::aws::error::ReadError;
use crate::aws::lists::{self, Listing, truncation_warning};
use crate::aws::sts::Sts;

/// One request to list a region's resources. The kinds add to its inventory concurrently, so that a slow service does not
/// delay the others.
pub struct Discovery<'a> {
    pub context: &'a DiagnosticContext<'a>,
    /// Whether this agent lists the DNS zones, which are the same for all regions.
    pub include_dns: bool,
    pub service: &'a str,
    inventory: Mutex<Inventory>,
}

impl Discovery<'_> {
    pub fn inventory(&self) -> MutexGuard<'_, Inventory> {
        self.inventory.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Reads a list under the time limit of one part.
    pub async fn list<T>(
        &self,
        kind: &str,
        read: impl Future<Output = Result<Listing<T>, ReadError>>,
    ) -> ResourceListing<Vec<T>> {
        to_listing(self.context.region, kind, with_timeout(kind, read).await)
    }

    /// Adds the resources of the kind with this key.
    pub async fn add(&self, key: &str, read: impl Future<Output = Result<Listing<DiscoveredResource>, ReadError>>) {
        let resources = self.list(key, read).await;
        self.inventory().resources.insert(key.to_owned(), resources);
    }
}

pub(super) async fn discover(context: &DiagnosticContext<'_>, include_dns: bool, service: &str) -> Inventory {
    let discovery = Discovery { context, include_dns, service, inventory: Mutex::default() };
    let sts = Sts::new(&context.aws);
    let (caller, topics, ()) = tokio::join!(
        sts.caller(),
        discovery.list("sns", lists::sns::topics(&context.aws)),
        context.providers.discover(&discovery)
    );
    let mut inventory = Inventory { topics, ..std::mem::take(&mut *discovery.inventory()) };
    match caller {
        Ok(caller) => inventory.account = caller.account,
        Err(error) => inventory.gaps.push(read_failure("aws credentials", error)),
    }
    inventory
}

/// Marks a list that was denied or timed out as incomplete, so that it is not mistaken for an empty one.
fn to_listing<T>(
    region: &RegionId,
    kind: &str,
    listed: Result<Result<Listing<T>, ReadError>, Diagnostic>,
) -> ResourceListing<Vec<T>> {
    let subject = format!("{region} {kind}");
    match listed {
        Ok(Ok(Listing { items, truncated })) => {
            let gap = truncated.then(|| truncation_warning(&subject, items.len()));
            ResourceListing::new(items, gap)
        }
        Ok(Err(error)) => ResourceListing::partial(Vec::new(), read_failure(&subject, error)),
        Err(finding) => ResourceListing::partial(Vec::new(), Diagnostic { subject, ..finding }),
    }
}
