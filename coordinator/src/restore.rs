//! `mesh-coordinator restore`: makes this node the first of a new group, from a backup, and prints the consequences.

use std::path::Path;
use std::process::ExitCode;
use std::time::Duration;

use anyhow::{Context, bail};
use mesh_core::apply::CALL_LIFETIME;
use mesh_core::model::time::{Timestamp, duration_millis};
use mesh_runtime::clock::unix_now;
use mesh_runtime::tls::Identities;

use crate::config::Config;
use crate::consensus::find_survivors;
use crate::store::backup::{self, BackupInfo, NewMember, RestoreParams};
use crate::store::offline_backup::{self, OfflineBackup};

/// `force` asserts that the old group is gone, even if something answers at its addresses.
pub fn restore(config: &Config, from: &Path, lost_ago: Duration, force: bool) -> anyhow::Result<ExitCode> {
    let consensus = config.consensus();
    let Some(own) = consensus.bootstrap.iter().find(|member| member.id == config.node_id) else {
        bail!(
            "[[bootstrap]] does not list node {}: list every coordinator of the new group there, with new ids, the same \
             list on each",
            config.node_id
        );
    };
    if !force {
        check_no_survivors(config, from)?;
    }
    let by = format!("restore on {} as node {}", config.advertise, config.node_id);
    let now = unix_now();
    let lost_at = Timestamp::from_millis(now.as_millis().saturating_sub(duration_millis(lost_ago)));
    let params = RestoreParams {
        file: from,
        data_dir: &config.data_dir,
        mesh: &config.mesh,
        own: NewMember { id: own.id, address: own.address.clone(), region: own.region.clone() },
        initial_members: consensus.bootstrap.iter().map(|member| member.id).collect(),
        by,
        now,
        lost_at,
        options: consensus.store,
    };
    let contents = backup::restore(&params).with_context(|| format!("restoring {}", from.display()))?;
    print!("{}", describe_restore(config, &contents, &params));
    Ok(ExitCode::SUCCESS)
}

/// Refuses to restore while old coordinators answer. Two groups would each direct the agents that they reach, and could
/// let different regions write.
fn check_no_survivors(config: &Config, from: &Path) -> anyhow::Result<()> {
    let (_, contents) = backup::read(from, |_| Ok(())).with_context(|| format!("reading {}", from.display()))?;
    let identities = Identities::load(&config.tls_files(), &config.mesh)
        .context("without a certificate this node cannot check whether old coordinators still run")?;
    let initial_members = config.consensus().bootstrap;
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let survivors = runtime.block_on(find_survivors(&identities, &contents.summary.membership, &initial_members));
    if survivors.is_empty() {
        return Ok(());
    }
    bail!(
        "coordinators of the old group still answer at {}. If a majority of them is left, the mesh is not lost: \
         replace the others with `meshctl admin cluster add`. Otherwise stop them all permanently first, so that they \
         cannot direct agents beside the new group. If something else answers there, use --force",
        survivors.into_iter().collect::<Vec<_>>().join(", ")
    )
}

/// `mesh-coordinator backup`: writes the content of this node's disk to one file.
pub fn backup_offline(config: &Config, to: &Path) -> anyhow::Result<ExitCode> {
    let backup = offline_backup::create_backup(&config.data_dir, &config.mesh, to, config.consensus().store);
    let OfflineBackup { contents, log_error } =
        backup.with_context(|| format!("saving {}", config.data_dir.display()))?;
    println!(
        "{}: {} services, {} runs and {} older ones, decided until {}.\nchecksum {}",
        to.display(),
        contents.services,
        contents.runs,
        contents.retired,
        contents.made_at,
        contents.checksum
    );
    if let Some(reason) = log_error {
        println!("The log is damaged ({reason}): what was decided after the newest snapshot is missing.");
    }
    println!(
        "Do the same on the other coordinators' disks, and restore the backup that was decided until the latest time:\n  \
         mesh-coordinator restore --config FILE --from {}",
        to.display()
    );
    Ok(ExitCode::SUCCESS)
}

fn describe_restore(config: &Config, contents: &BackupInfo, params: &RestoreParams<'_>) -> String {
    let minutes = params.now.since(contents.made_at).as_secs() / 60;
    let wait = CALL_LIFETIME.saturating_sub(params.now.since(params.lost_at)).as_secs().div_ceil(60);
    let others: Vec<String> = config
        .bootstrap
        .iter()
        .filter(|member| member.id != config.node_id)
        .map(|member| format!("node {} at {}", member.id, member.address))
        .collect();
    let others = if others.is_empty() { "none is listed".to_owned() } else { others.join(", ") };
    format!(
        "Restored to {dir}: {services} services, {runs} runs and {retired} older ones, {records} audit records up to \
         index {index}.\n\
         Checksum of the backup: {checksum}\n\
         \n\
         The backup is {minutes} minutes old. What the mesh did after it is NOT KNOWN here:\n\
         - A service may have moved since. No service is enabled: the mesh watches and changes nothing.\n\
         - Runs that were in progress have been ended as refused. They may have gone further than they show.\n\
         - Generations and intents were raised far above any that the old group can have issued.\n\
         - For {wait} minutes from now no change is made outside: until then an old call may still arrive.\n\
         - Denied certificates, keys and manifests are those of the backup. A certificate that was denied after it, and a key that \
         was revoked after it, ARE ACCEPTED AGAIN.\n\
         \n\
         Next, in this order:\n\
         1. Make sure that no coordinator of the old group runs any more, or ever will with its old disk.\n\
         2. Start this node. Start the others with EMPTY data directories and the same [[bootstrap]] list: {others}.\n\
         \u{20}  They join automatically; `meshctl admin cluster members` shows three voters.\n\
         3. At once, repeat every later `meshctl admin pki revoke` and `meshctl admin key revoke`; then every later `admin key enroll` and `apply`.\n\
         4. Retire agents that are gone permanently: `meshctl admin cluster retire-agent NAME`. The others reconnect automatically.\n\
         5. For each service find out which region's database accepts writes. If several do, fence all but the one with the \
         newest writes.\n\
         6. `meshctl service enable NAME --writer REGION`, with that region. It may write once no other can; until then no region gets a \
         lease.\n",
        dir = config.data_dir.display(),
        services = contents.services,
        runs = contents.runs,
        retired = contents.retired,
        records = contents.summary.audit.records,
        index = contents.summary.audit.index,
        checksum = contents.checksum,
    )
}
