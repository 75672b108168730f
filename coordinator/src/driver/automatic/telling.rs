//! Logs each change of a verdict or a conclusion once.

use mesh_core::controller::evaluation::{Conclusion, Judgement, RuleState};
use mesh_core::health::{RegionVerdict, Verdict};
use mesh_core::model::ids::{RegionId, ServiceId};
use tracing::{info, warn};

use super::meters;
use crate::node::Node;

pub fn log_changes(before: Option<&Judgement>, node: &Node, service: &ServiceId) {
    let Some(now) = node.judgements.for_service(service) else { return };
    for (region, verdict) in &now.regions {
        let former = before.and_then(|before| before.regions.get(region));
        if is_news(former, verdict) {
            log_verdict(&now, region, former, verdict);
            meters::verdict(service, region, verdict);
        }
    }
    let gist = gist(&now);
    if before.map(self::gist).as_ref() != Some(&gist) {
        log_conclusion(&now);
        meters::conclusion(&now, gist.kind);
    }
}

/// Whether to log a verdict. A new leader's first verdict is logged only if it is not healthy.
fn is_news(former: Option<&RegionVerdict>, now: &RegionVerdict) -> bool {
    match former {
        Some(former) => (former.verdict, former.pattern) != (now.verdict, now.pattern),
        None => now.verdict != Verdict::Healthy,
    }
}

fn log_verdict(judged: &Judgement, region: &RegionId, former: Option<&RegionVerdict>, now: &RegionVerdict) {
    let before = former.map_or("none", |former| former.verdict.name());
    let (service, verdict, pattern) = (&judged.service, now.verdict.name(), now.pattern.name());
    let (failing, needed, fresh) = (now.quorum.failing, now.quorum.needed, now.quorum.fresh);
    let since_ms = now.since.map(|since| judged.at.since(since).as_millis());
    match now.verdict {
        Verdict::Down => {
            warn!(%service, %region, verdict, pattern, before, failing, needed, fresh, since_ms, "verdict");
        }
        Verdict::Healthy | Verdict::Suspect | Verdict::Unknown => {
            info!(%service, %region, verdict, pattern, before, failing, needed, fresh, since_ms, "verdict");
        }
    }
}

/// The part of a conclusion that stays the same from one pass to the next.
#[derive(Debug, PartialEq, Eq)]
struct Gist {
    kind: &'static str,
    blocking: Vec<&'static str>,
}

fn gist(judged: &Judgement) -> Gist {
    let kind = match judged.conclusion {
        Conclusion::Nothing { .. } => "nothing",
        Conclusion::Blocked { .. } => "blocked",
        Conclusion::Notify { .. } => "notify",
        Conclusion::Act { .. } => "act",
    };
    let blocking = match judged.conclusion {
        Conclusion::Blocked { .. } => judged
            .rules
            .iter()
            .filter(|rule| matches!(rule.state, RuleState::Blocks | RuleState::Missing))
            .map(|rule| rule.rule)
            .collect(),
        Conclusion::Nothing { .. } | Conclusion::Notify { .. } | Conclusion::Act { .. } => Vec::new(),
    };
    Gist { kind, blocking }
}

fn log_conclusion(judged: &Judgement) {
    let service = &judged.service;
    match &judged.conclusion {
        Conclusion::Nothing { text } => info!(%service, reason = text, "nothing to do"),
        Conclusion::Blocked { text } => {
            warn!(%service, reason = text, blocking = ?gist(judged).blocking, "automatic failover is due, but blocked");
        }
        Conclusion::Notify { to, text } => warn!(%service, %to, reason = text, "a person should act"),
        Conclusion::Act { to, mode } => warn!(%service, %to, ?mode, "starting an automatic failover"),
    }
}
