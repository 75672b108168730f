//! Objects in flight to another bucket. Only what is written while a rule is there goes.

use super::settings::{REPLICATION, rules, target};
use super::{Bucket, ObjectVersion};
use crate::world::World;

/// As `x-amz-replication-status` has it.
const PENDING: &str = "PENDING";
const COMPLETED: &str = "COMPLETED";
const REPLICA: &str = "REPLICA";

#[derive(Debug)]
pub struct Transfer {
    from: String,
    to: String,
    key: String,
    version: ObjectVersion,
    at_ms: u64,
}

/// After an object was written.
pub fn begin(world: &mut World, name: &str, key: &str, version: &ObjectVersion) {
    let at_ms = world.now_ms + world.settings.s3_replication_ms;
    let Some(bucket) = world.s3.buckets.get_mut(name) else { return };
    let Some(to) = destination(bucket, key) else { return };
    bucket.replicated.insert(version.id.clone(), PENDING);
    let transfer = Transfer { from: name.to_owned(), to, key: key.to_owned(), version: version.clone(), at_ms };
    world.s3.transfers.push(transfer);
}

fn destination(bucket: &Bucket, key: &str) -> Option<String> {
    let is_for = |rule: &&crate::wire::Node| {
        let filter = rule.get("Filter");
        let prefix = filter.and_then(|filter| filter.str("Prefix")).or_else(|| rule.str("Prefix"));
        rule.str("Status").as_deref() == Some("Enabled") && key.starts_with(&prefix.unwrap_or_default())
    };
    rules(bucket.settings.get(REPLICATION.root)?).find(is_for).and_then(target)
}

/// What is due arrives, if its region does.
pub fn deliver(world: &mut World) {
    let transfers = std::mem::take(&mut world.s3.transfers);
    for transfer in transfers {
        let region = |name: &str| world.s3.buckets.get(name).map(|bucket| bucket.region.clone());
        let (Some(from), Some(to)) = (region(&transfer.from), region(&transfer.to)) else { continue };
        if transfer.at_ms > world.now_ms || !world.is_alive(&from) || !world.reaches(Some(&from), &to) {
            world.s3.transfers.push(transfer);
            continue;
        }
        let Some(source) = world.s3.buckets.get_mut(&transfer.from) else { continue };
        let exists = source
            .objects
            .get(&transfer.key)
            .is_some_and(|all| all.iter().any(|version| version.id == transfer.version.id));
        if !exists {
            continue;
        }
        source.replicated.insert(transfer.version.id.clone(), COMPLETED);
        let Some(replica) = world.s3.buckets.get_mut(&transfer.to) else { continue };
        replica.replicated.insert(transfer.version.id.clone(), REPLICA);
        replica.objects.entry(transfer.key).or_default().push(transfer.version);
    }
}
