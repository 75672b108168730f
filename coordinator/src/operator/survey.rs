//! `Survey`: has agents inspect their regions, read-only, and returns their answers.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use mesh_core::auth::{Identity, Role, is_allowed};
use mesh_core::diagnostics::shares::Measure;
use mesh_core::diagnostics::{Answer, Depth, Examination, Question};
use mesh_core::manifest::Manifest;
use mesh_core::model::ids::RegionId;
use mesh_core::planner::validation;
use mesh_core::state::Service;
use mesh_proto::v1;
use prost::Message;
use tokio::time::{Instant, sleep};
use tonic::Status;
use v1::agent_survey::Answer as Said;
use v1::survey_report::Result as Reported;
use v1::survey_request::About;

use super::looking::{BACK_WITHIN, Silence, look, settle};
use super::reads;
use crate::node::Node;
use crate::sessions::Session;

/// An agent's survey takes at most 40 s; this adds time for the network.
const ANSWER_WITHIN: Duration = Duration::from_secs(45);
/// The longest time that a survey takes. A forwarding coordinator and its client must wait at least this long.
pub const SURVEY_MAX: Duration = Duration::from_secs(50);
/// How often a viewer checks whether the survey of another viewer has ended.
const TURN_POLL: Duration = Duration::from_millis(250);
/// Agents that are asked in one survey.
const ASKED_MAX: usize = 64;
/// If a request names no regions, the answer also reports on regions whose agents were connected within this time.
const LATELY: Duration = Duration::from_secs(600);
/// Answers of this size together fit one message, of 4 MiB, with room.
const ANSWERS_BYTES_MAX: usize = 3 * 1024 * 1024;

struct Ask {
    session: Arc<Session>,
    question: Question,
}

/// The service that is examined.
struct Subject {
    manifest: Manifest,
    active: RegionId,
    armed: bool,
    probe: bool,
}

struct Asks {
    asks: Vec<Ask>,
    /// Regions that have no agent to ask.
    silent: Vec<RegionId>,
}

pub async fn survey(node: &Node, caller: &Identity, request: v1::SurveyRequest) -> Result<v1::SurveyResponse, Status> {
    let about = request.about.ok_or_else(|| Status::invalid_argument("SurveyRequest.about: is missing"))?;
    let deadline = Instant::now() + ANSWER_WITHIN;
    settle(node, BACK_WITHIN).await;
    let Asks { mut asks, silent } = match about {
        About::Discover(regions) => discoveries(node, regions)?,
        About::Service(name) => {
            let id = reads::service_id(&name)?;
            // The watched manifest includes a current shift and changed TTLs, so these are not reported as wrong.
            let found = node.replica.with_fleet(|fleet| {
                let service = fleet.services.get(&id)?;
                Some((service.watched_manifest(), service.active.clone(), service.armed))
            });
            let (manifest, active, armed) = found.ok_or_else(|| reads::no_service(&id))?;
            examinations(node, &Subject { manifest, active, armed, probe: true })
        }
        About::Draft(draft) => {
            let manifest = Manifest::try_from(draft).map_err(|error| Status::invalid_argument(error.to_string()))?;
            if let Some(problem) = validation::check(&manifest).first() {
                let text = format!("{}: {} ({})", problem.path, problem.message, problem.hint);
                return Err(Status::invalid_argument(text));
            }
            let (active, armed) = as_stored(node, &manifest)?;
            examinations(node, &Subject { manifest, active, armed, probe: may_probe(caller.role) })
        }
        About::Traffic(name) => {
            let id = reads::service_id(&name)?;
            let found = node.replica.with_fleet(|fleet| {
                let measure =
                    |service: &Service| Measure { manifest: service.manifest.clone(), shares: service.shares_now() };
                fleet.services.get(&id).map(measure)
            });
            measurement(node, found.ok_or_else(|| reads::no_service(&id))?)
        }
    };
    asks.truncate(ASKED_MAX);
    let mut agents = join_all(asks.into_iter().map(|one| ask(node, one, caller.role, deadline))).await;
    agents.extend(silent.into_iter().map(|region| v1::AgentSurvey {
        answer: Some(Said::Failed(format!("no agent of {region} is connected to the leader"))),
        region: region.to_string(),
        agent: String::new(),
    }));
    bound(&mut agents);
    Ok(v1::SurveyResponse { agents })
}

/// Whether this role may have a draft probed. Agents connect from inside their network to any URL and database that a
/// draft names, so only roles that could apply it may ask.
fn may_probe(role: Role) -> bool {
    is_allowed(role, "/mesh.v1.Operator/ApplyManifest")
}

/// The active region and whether the service is armed. A stored service may have moved from its primary region.
fn as_stored(node: &Node, manifest: &Manifest) -> Result<(RegionId, bool), Status> {
    let stored = node.replica.with_fleet(|fleet| {
        fleet.services.get(&manifest.service).map(|service| (service.active.clone(), service.armed))
    });
    let known = stored.filter(|(active, _)| manifest.regions.contains_key(active));
    let new = || manifest.primary().map(|primary| (primary.clone(), false));
    known.or_else(new).ok_or_else(|| Status::invalid_argument("regions: none is primary"))
}

fn by_region(node: &Node) -> BTreeMap<RegionId, Vec<Arc<Session>>> {
    let mut regions: BTreeMap<RegionId, Vec<Arc<Session>>> = BTreeMap::new();
    for session in node.sessions.live() {
        regions.entry(session.region.clone()).or_default().push(session);
    }
    regions
}

fn discoveries(node: &Node, about: v1::SurveyRegions) -> Result<Asks, Status> {
    let wanted: Result<BTreeSet<RegionId>, _> = about.regions.into_iter().map(RegionId::new).collect();
    let wanted = wanted.map_err(|error| Status::invalid_argument(error.to_string()))?;
    let present = by_region(node);
    let silent = match wanted.is_empty() {
        true => node.sessions.lately_silent(LATELY),
        false => wanted.iter().filter(|region| !present.contains_key(region)).cloned().collect(),
    };
    let asked = present.iter().filter(|(region, _)| wanted.is_empty() || wanted.contains(region));
    let asks = asked.zip(0..).filter_map(|((_, sessions), nth)| {
        let session = sessions.first().cloned()?;
        Some(Ask { session, question: Question::Discover { names: nth == 0, service: about.service.clone() } })
    });
    Ok(Asks { asks: asks.collect(), silent })
}

/// Every agent of the service's regions examines itself, and one agent per region examines the region. An agent in a
/// standby region also checks the names, because a failover is carried out from there.
fn examinations(node: &Node, subject: &Subject) -> Asks {
    let Subject { manifest, active, armed, probe } = subject;
    let present = by_region(node);
    let judge = present
        .keys()
        .filter(|region| manifest.regions.contains_key(region))
        .min_by_key(|region| **region == *active)
        .cloned();
    let question = |region: &RegionId, first: bool| {
        Question::Examine(Box::new(Examination {
            manifest: manifest.clone(),
            active: active.clone(),
            depth: if first { Depth::Region } else { Depth::Agent },
            names: first && judge.as_ref() == Some(region),
            armed: *armed,
            probe: *probe,
        }))
    };
    let asks = present.iter().flat_map(|(region, sessions)| {
        let of_service = manifest.regions.contains_key(region);
        let asked = sessions.iter().zip(0..).filter(move |(_, nth)| of_service || *nth == 0);
        asked.map(move |(session, nth)| (region, session, nth == 0))
    });
    let asks = asks
        .map(|(region, session, first)| Ask { session: Arc::clone(session), question: question(region, first) })
        .collect();
    let silent = manifest.regions.keys().filter(|region| !present.contains_key(region)).cloned().collect();
    Asks { asks, silent }
}

/// One agent is enough, because each can read CloudWatch in every region.
fn measurement(node: &Node, measure: Measure) -> Asks {
    let present = by_region(node);
    let own = present.iter().find(|(region, _)| measure.manifest.regions.contains_key(region));
    let session = own.or_else(|| present.iter().next()).and_then(|(_, sessions)| sessions.first().cloned());
    let Some(session) = session else {
        return Asks { asks: Vec::new(), silent: measure.manifest.regions.into_keys().collect() };
    };
    Asks { asks: vec![Ask { session, question: Question::Measure(Box::new(measure)) }], silent: Vec::new() }
}

async fn ask(node: &Node, ask: Ask, role: Role, deadline: Instant) -> v1::AgentSurvey {
    let Ask { session, question } = ask;
    let (agent, region) = (session.agent.to_string(), session.region.to_string());
    let question = v1::SurveyQuestion::from(&question);
    let by_viewer = !is_allowed(role, "/mesh.v1.Operator/StartRun");
    let looked = loop {
        let looked = look(node, Arc::clone(&session), deadline, |session| session.survey(question.clone(), by_viewer));
        match looked.await {
            Err(Silence::Busy) if by_viewer && Instant::now() + TURN_POLL < deadline => sleep(TURN_POLL).await,
            looked => break looked,
        }
    };
    let said = match looked {
        Ok(report) => checked(report.result, &agent),
        Err(Silence::Busy) => Said::Failed(format!("{agent} is busy with other surveys")),
        Err(Silence::Gone) => Said::Failed(format!("the session of {agent} ended")),
        Err(Silence::Late) => Said::Failed(format!("{agent} did not answer within {} s", ANSWER_WITHIN.as_secs())),
    };
    v1::AgentSurvey { region, agent, answer: Some(said) }
}

/// An agent's answer is untrusted input, so only the parts that this version understands are passed on.
fn checked(result: Option<Reported>, agent: &str) -> Said {
    match result {
        Some(Reported::Answer(answer)) => match Answer::try_from(answer) {
            Ok(answer) => Said::Answered(answer.into()),
            Err(error) => Said::Failed(format!("the answer of {agent} cannot be read: {error}")),
        },
        Some(Reported::Failed(reason)) => {
            Said::Failed(format!("{agent}: {}", reason.chars().take(1024).collect::<String>()))
        }
        None => Said::Failed(format!("this version does not understand the answer of {agent}")),
    }
}

fn bound(agents: &mut [v1::AgentSurvey]) {
    let mut left = ANSWERS_BYTES_MAX;
    for agent in agents {
        let size = agent.encoded_len();
        if size > left {
            agent.answer =
                Some(Said::Failed(format!("left out: its answer of {size} bytes does not fit; ask for fewer regions")));
        } else {
            left -= size;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_who_may_apply_a_manifest_has_agents_ask_its_urls() {
        let probing: Vec<Role> = Role::ALL.into_iter().filter(|role| may_probe(*role)).collect();
        assert_eq!(probing, [Role::Admin]);
    }

    #[test]
    fn answers_beyond_one_message_are_left_out_and_say_so() {
        let of = |size: usize| v1::AgentSurvey {
            region: "us-east-1".to_owned(),
            agent: "a".to_owned(),
            answer: Some(Said::Failed("x".repeat(size))),
        };
        let mut agents = [of(2_000_000), of(2_000_000), of(10)];
        bound(&mut agents);
        let said: Vec<bool> = agents
            .iter()
            .map(|agent| matches!(&agent.answer, Some(Said::Failed(text)) if text.starts_with("left out")))
            .collect();
        assert_eq!(said, [false, true, false]);
    }

    #[test]
    fn an_answer_that_no_agent_of_this_version_gives_is_not_passed_on() {
        let wrong = v1::SurveyAnswer {
            answer: Some(v1::survey_answer::Answer::Findings(v1::Findings {
                findings: vec![v1::Finding { level: 9, ..v1::Finding::default() }],
            })),
        };
        assert!(matches!(checked(Some(Reported::Answer(wrong)), "use1-a"), Said::Failed(_)));
        assert!(matches!(checked(None, "use1-a"), Said::Failed(_)));
    }
}
