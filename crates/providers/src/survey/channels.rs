//! Checks that this agent has the secrets of the notices' webhooks and mail servers, and reaches them. Nothing is sent.

use mesh_core::diagnostics::{Examination, Finding};
use mesh_core::manifest::{Notice, Outlet};

use super::{Scene, not_probed};
use crate::dns::Resolver;
use crate::outlets::{Obstacle, Outlets};
use crate::probe::Dialer;

pub(super) async fn look(scene: &Scene<'_>, examination: &Examination) -> Vec<Finding> {
    let config = scene.config;
    let dialer = Dialer::new(config, Resolver::new(config.nameservers.clone()));
    let outlets = Outlets::new(dialer, config.aws.call_timeout);
    let notices = examination.manifest.notices.iter();
    let notices = notices.filter_map(|notice| notice.outlet().map(|outlet| (notice, outlet)));
    // A draft may name any mail server, and any file of credentials to send there.
    if !examination.probe {
        return notices.map(|(notice, _)| not_probed(subject(scene, notice))).collect();
    }
    futures::future::join_all(notices.map(|(notice, outlet)| one(scene, &outlets, notice, outlet))).await
}

fn subject(scene: &Scene<'_>, notice: &Notice) -> String {
    format!("{} notice {}", scene.region, notice.label())
}

async fn one(scene: &Scene<'_>, outlets: &Outlets, notice: &Notice, outlet: &Outlet) -> Finding {
    let subject = subject(scene, notice);
    match outlets.check(outlet).await {
        Ok(text) => Finding::ok(&subject, text),
        Err(Obstacle::Secret(reason)) => {
            let remedy = format!(
                "put the file {} into `credentials_dir` of {} and of every other agent",
                outlet.secret(),
                scene.agent
            );
            Finding::problem(&subject, reason, remedy)
        }
        Err(Obstacle::Way(reason)) => {
            let remedy = "let the agents reach it; another region's agents send the notice meanwhile";
            Finding::warning(&subject, reason, remedy)
        }
    }
}
