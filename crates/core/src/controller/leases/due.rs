//! What the leader proposes about leases: the end of a right, the proof that it has ended, whom to ask for promises.
//! As with the engine, every command is checked again when it is applied.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use crate::controller::engine::{View, first_change};
use crate::controller::leases::Ledger;
use crate::controller::leases::closing::{Case, Closing, FenceSeen, closing};
use crate::controller::leases::naming::{Naming, naming};
use crate::lease::{ASK_MEMBERS_MAX, ASK_WITNESSES_MAX, Ack, LEASE_MAX, Mono, Proof, Terms};
use crate::manifest::Fencing;
use crate::model::ids::{AgentId, Generation, RegionId, ServiceId};
use crate::model::time::Timestamp;
use crate::plan::{Direction, Plan, Step};
use crate::planner::plan_closing;
use crate::policy::progress::fence::{
    closing_steps, declared_fences_seen, fence_seen, looks_done, needs_a_proof, opens_target_hook, unanswered_fence,
};
use crate::policy::progress::write_pause;
use crate::state::run::{Cause, Need, Run, RunState, WorkState};
use crate::state::{AgentRecord, AuthorityState, Command, Fleet, Service};

/// An agent that has been silent for this long is removed from the ask lists, so that the others can get a hold without
/// it. It gets no lease until it is back on them.
pub const ASK_SILENCE: Duration = Duration::from_secs(60);

/// The commands that are due, and the time until more may be due.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Due {
    pub commands: Vec<Command>,
    pub again_in: Option<Duration>,
    /// What the proof of a closed region still lacks, for people.
    pub missing: Vec<(ServiceId, RegionId, String)>,
}

/// The leader passes the result through [`crate::controller::evaluation::last_look::check`] before it proposes anything.
pub fn due(fleet: &Fleet, view: &View, ledger: &Ledger, now: Mono) -> Due {
    let mut due = Due::default();
    for (id, service) in &fleet.services {
        // For a service without leases, agents report only the emergency orders that they carried out.
        let leased = service.manifest.fence.is_leased();
        match ledger.newer(id, service, &fleet.agents) {
            None if leased => due.named(fleet, view, ledger, id, service, now),
            None => due.confirm(id, service, BTreeMap::new()),
            Some((generation, _)) if service.newer.as_ref().is_some_and(|known| known.generation >= generation) => {}
            Some((generation, agent)) => {
                due.commands.push(Command::NoteNewer { service: id.clone(), agent, generation });
                continue;
            }
        }
        if !leased {
            continue;
        }
        due.ask_list(fleet, view, ledger, id, service, now);
        due.returned(fleet, ledger, id, service, now);
        let run = service.current_run.as_ref().and_then(|run| fleet.runs.get(run));
        let moves = |run: &&Run| run.plan.kind.moves() && fleet.halted(run, view.now).is_none();
        let Some(run) = run.filter(moves) else { continue };
        due.transition(fleet, view, ledger, id, service, run, now);
    }
    due
}

impl Due {
    #[expect(clippy::too_many_arguments, reason = "each is looked at")]
    fn transition(
        &mut self,
        fleet: &Fleet,
        view: &View,
        ledger: &Ledger,
        id: &ServiceId,
        service: &Service,
        run: &Run,
        now: Mono,
    ) {
        let region = if run.unwind.is_some() { &run.plan.to } else { &run.plan.from };
        let wanted = run.generation();
        match service.authority.get(region).map(|authority| &authority.state) {
            Some(AuthorityState::Ending { wanted: ending }) if *ending == wanted => {}
            Some(AuthorityState::Granted | AuthorityState::Ending { .. }) if run.unwind.is_none() => {
                if let Some(call) = write_pause::awaited_call(service, run, view.now).filter(|it| it.until > view.now) {
                    self.again(Some(now.saturating_add(call.until.since(view.now))), now);
                    return;
                }
                let due = first_change::is_due(service, run, view) && looks_done(run);
                if run.state == RunState::Running && run.plan.from != run.plan.to && due {
                    self.commands.push(Command::Revoke { run: run.id.clone() });
                }
                return;
            }
            _ => return,
        }
        let case = case(fleet, ledger, id, service, run, region, wanted);
        let stuck = !can_be_fenced(run, region, view);
        let deserted = deserted_at(run, region, case.terms, view);
        match closing(&case, ledger, now) {
            // While its agents carry out the fence, nothing is skipped. One that gets no answer is not carried out.
            Closing::Proven(Proof::LeaseEnded { .. })
                if case.fence == FenceSeen::Open
                    && !stuck
                    && view.now < deserted
                    && unanswered_fence(run).is_none() =>
            {
                self.again(Some(now.saturating_add(deserted.since(view.now))), now);
            }
            Closing::Proven(proof) => self.prove(run, region, proof),
            Closing::Waiting { .. } if stuck && service.manifest.fence.accepts_unfenced() => {
                self.prove(run, region, Proof::Accepted);
            }
            Closing::Waiting { until, missing } => {
                self.again(until, now);
                self.missing.push((id.clone(), region.clone(), missing));
            }
        }
        if !stuck {
            self.again_in = Some(self.again_in.map_or(view.agent_silence, |again| again.min(view.agent_silence)));
        }
    }

    /// A person has named the active region as the writer.
    fn named(&mut self, fleet: &Fleet, view: &View, ledger: &Ledger, id: &ServiceId, service: &Service, now: Mono) {
        if !service.is_named() {
            return;
        }
        let led = view.now.since(view.led_since);
        match naming(service, &fleet.agents, ledger, LEASE_MAX, now) {
            Naming::Closed(closed) => self.confirm(id, service, closed),
            // The region's agents may be writing, and may not have reported to this leader yet.
            Naming::EndOthers { .. } if led < view.agent_silence => {
                self.again(Some(now.saturating_add(view.agent_silence.saturating_sub(led))), now);
            }
            Naming::EndOthers { wanted } => self.commands.push(Command::EndOthers { service: id.clone(), wanted }),
            Naming::Waiting { until, missing } => {
                self.again(until, now);
                self.missing.extend(missing.into_iter().map(|(region, what)| (id.clone(), region, what)));
            }
        }
    }

    /// Confirms the writer, and closes the databases of the other regions unless they are proven closed: the person who
    /// named the writer may not have reached them.
    fn confirm(&mut self, id: &ServiceId, service: &Service, closed: BTreeMap<RegionId, Proof>) {
        if !service.is_named() {
            return;
        }
        let fencing = &service.manifest.fence;
        let is_closed = fencing.is_leased() && fencing.closes_without_agents();
        let others = service.others().into_iter().filter(|_| !is_closed);
        let closing: Vec<Plan> = others.filter_map(|region| plan_closing(service, &region)).collect();
        self.commands.push(Command::ConfirmWriter { service: id.clone(), closed, closing });
    }

    /// A region that was given up by consent, and that only its own fence closes.
    fn returned(&mut self, fleet: &Fleet, ledger: &Ledger, id: &ServiceId, service: &Service, now: Mono) {
        let runs = service.unclosed().filter_map(|(region, closing)| Some((region, fleet.runs.get(&closing.run)?)));
        for (region, run) in runs.filter(|(_, run)| needs_a_proof(&run.plan)) {
            let case = case_of_returned(id, region, run.plan.generation, &fleet.agents, &service.manifest.fence);
            match closing(&case, ledger, now) {
                Closing::Proven(proof) => self.prove(run, region, proof),
                Closing::Waiting { until, missing } => {
                    self.again(until, now);
                    self.missing.push((id.clone(), region.clone(), missing));
                }
            }
        }
    }

    fn prove(&mut self, run: &Run, region: &RegionId, proof: Proof) {
        self.commands.push(Command::ProveClosed { run: run.id.clone(), region: region.clone(), proof });
    }

    fn ask_list(&mut self, fleet: &Fleet, view: &View, ledger: &Ledger, id: &ServiceId, service: &Service, now: Mono) {
        let wanted = members(fleet, view, service);
        let Some(newest) = service.asks.last().filter(|list| list.members == wanted) else {
            if !wanted.is_empty() {
                self.commands.push(Command::SetAskList { service: id.clone(), members: wanted });
            }
            return;
        };
        let uses = |agent: &AgentId, version: u64| may_use(fleet, ledger, id, service, agent, version);
        let older = service.asks.iter().filter(|list| list.version != newest.version);
        let unused = older.filter(|list| !list.members.iter().any(|agent| uses(agent, list.version)));
        let mut unused: Vec<u64> = unused.map(|list| list.version).collect();
        if let Some(merged) = &service.merged_asks {
            let is_used = match merged.anybody {
                true => fleet.agents.keys().any(|agent| uses(agent, merged.version)),
                false => merged.members.iter().any(|agent| uses(agent, merged.version)),
            };
            unused.extend((!is_used).then_some(merged.version));
        }
        if service.asks.len() > 1 || service.merged_asks.is_some() {
            self.again(Some(now.saturating_add(ASK_SILENCE)), now);
        }
        let retire = |version| Command::RetireAskLists { service: id.clone(), version };
        self.commands.extend(unused.into_iter().map(retire));
    }

    fn again(&mut self, until: Option<Mono>, now: Mono) {
        let Some(until) = until else { return };
        let rest = until.saturating_sub(now).max(Duration::from_millis(1));
        self.again_in = Some(self.again_in.map_or(rest, |again| again.min(rest)));
    }
}

/// Whether the agent may still use the ask list of this version, which includes it. It may not once it has received a
/// newer list with its current right.
fn may_use(fleet: &Fleet, ledger: &Ledger, id: &ServiceId, service: &Service, agent: &AgentId, version: u64) -> bool {
    let region = fleet.agents.get(agent).map(|record| &record.region);
    let authority = region.and_then(|region| service.authority.get(region));
    let Some(authority) = authority.filter(|authority| authority.state.may_write()) else { return false };
    let knows_newer = |ack: &Ack| ack.floor >= authority.generation && ack.asks > version;
    !ledger.acked(id, agent).is_some_and(|acked| knows_newer(&acked.ack))
}

/// The region that the run has to close, as the leader knows it.
pub fn case<'a>(
    fleet: &Fleet,
    ledger: &Ledger,
    id: &'a ServiceId,
    service: &Service,
    run: &Run,
    region: &'a RegionId,
    wanted: Generation,
) -> Case<'a> {
    let fencing = &service.manifest.fence;
    let forward = run.unwind.is_none();
    let fence = match closing_steps(&run.plan).next() {
        // A database that was never promoted is still a replica, and an abort is refused once a promotion may have been
        // sent.
        _ if !forward && has_promotion(run) => FenceSeen::Closed,
        _ if !forward => seen_closed_again(run),
        None => FenceSeen::NoSteps,
        Some(_) if fence_seen(run) => FenceSeen::Closed,
        Some(_) => FenceSeen::Open,
    };
    let never_opened = !forward && has_promotion(run);
    let dead_man = if never_opened { Some(Duration::ZERO) } else { fencing.dead_man() };
    Case {
        service: id,
        region,
        wanted,
        holders: holders(fleet, service, region),
        lists: givers(service, region, &fleet.agents, |agent| fleet.retired.contains_key(agent)),
        terms: service.lease_terms(),
        dead_man,
        fence,
        needs_agent: if forward { !declared_fences_seen(run, fencing) } else { fence == FenceSeen::Open },
        is_written: ledger.is_written(id, region),
    }
}

/// A region that was given up by consent. The ask lists of that time are gone, so that every agent that may have held or
/// prolonged a lease there has to say that it has ended.
pub fn case_of_returned<'a>(
    service: &'a ServiceId,
    region: &'a RegionId,
    wanted: Generation,
    agents: &BTreeMap<AgentId, AgentRecord>,
    fencing: &Fencing,
) -> Case<'a> {
    let (there, elsewhere): (Vec<_>, Vec<_>) = agents.iter().partition(|(_, record)| record.region == *region);
    Case {
        service,
        region,
        wanted,
        holders: there.into_iter().map(|(agent, _)| agent.clone()).collect(),
        lists: elsewhere.into_iter().map(|(agent, _)| BTreeSet::from([agent.clone()])).collect(),
        terms: Terms { length: LEASE_MAX, margin: fencing.margin },
        dead_man: fencing.dead_man(),
        fence: FenceSeen::NoSteps,
        needs_agent: false,
        is_written: true,
    }
}

/// The fence state of a target that the run opened and has to close again.
fn seen_closed_again(run: &Run) -> FenceSeen {
    let mut steps = run.plan.steps.iter().filter(|step| opens_target_hook(&run.plan, step)).peekable();
    if steps.peek().is_none() {
        return FenceSeen::NoSteps;
    }
    let is_closed = |step: &Step| match run.work(&step.id, Direction::Undo) {
        // Only two people can skip it.
        Some(undo) => matches!(undo.state, WorkState::Done | WorkState::Skipped { .. }),
        None => run.work(&step.id, Direction::Forward).is_some_and(|work| work.intents.is_empty()),
    };
    if steps.all(is_closed) { FenceSeen::Closed } else { FenceSeen::Open }
}

/// The agents of the region that may have had a lease since it was granted: all that were on a list.
fn holders(fleet: &Fleet, service: &Service, region: &RegionId) -> BTreeSet<AgentId> {
    let is_there = |agent: &&AgentId| fleet.agents.get(*agent).is_some_and(|record| record.region == *region);
    let Some(merged) = &service.merged_asks else {
        return service.asks.iter().flat_map(|list| &list.members).filter(is_there).cloned().collect();
    };
    if merged.anybody {
        return fleet.agents.keys().filter(is_there).cloned().collect();
    }
    service.asks.iter().flat_map(|list| &list.members).chain(&merged.members).filter(is_there).cloned().collect()
}

/// Sets of agents such that, once one agent of each set refuses its promise, no ask list of `region` can give a hold.
pub fn givers(
    service: &Service,
    region: &RegionId,
    agents: &BTreeMap<AgentId, AgentRecord>,
    is_retired: impl Fn(&AgentId) -> bool,
) -> Vec<BTreeSet<AgentId>> {
    let elsewhere = |members: &BTreeSet<AgentId>| -> BTreeSet<AgentId> {
        let is_there = |agent: &AgentId| agents.get(agent).is_some_and(|record| record.region == *region);
        members.iter().filter(|agent| !is_there(agent) && !is_retired(agent)).cloned().collect()
    };
    let mut givers: Vec<BTreeSet<AgentId>> = service.asks.iter().map(|list| elsewhere(&list.members)).collect();
    let Some(merged) = &service.merged_asks else { return givers };
    let all = if merged.anybody { agents.keys().cloned().collect() } else { merged.members.clone() };
    match elsewhere(&merged.common) {
        // Nobody knows which of the agents were on one list.
        common if common.is_empty() => {
            givers.extend(elsewhere(&all).into_iter().map(|agent| BTreeSet::from([agent])));
        }
        common => givers.push(common),
    }
    givers
}

/// Can the steps that close the region still be carried out there, or are they done?
fn can_be_fenced(run: &Run, region: &RegionId, view: &View) -> bool {
    if matches!(&run.state, RunState::Held { need: Need::Consent { .. }, .. }) {
        return false;
    }
    let heard = |last| view.now.since(last) < view.agent_silence;
    let mut agents = view.agents.values().filter(|agent| agent.region == *region);
    agents.any(|agent| heard(agent.last_heard)) || view.now.since(view.led_since) < view.agent_silence
}

/// When the fence counts as abandoned, unless an agent of the region is heard before then. An automatic failover leaves
/// a region that was seen down, so it waits for a silent agent no longer than a lease lasts.
fn deserted_at(run: &Run, region: &RegionId, terms: Terms, view: &View) -> Timestamp {
    let silence = match run.cause {
        Cause::Automatic { .. } if run.unwind.is_none() => terms.waited_out().min(view.agent_silence),
        Cause::Automatic { .. } | Cause::Asked | Cause::DespiteFreeze { .. } => view.agent_silence,
    };
    let heard = view.agents.values().filter(|agent| agent.region == *region).map(|agent| agent.last_heard);
    heard.max().unwrap_or_default().max(view.led_since).plus(silence)
}

fn has_promotion(run: &Run) -> bool {
    run.plan.steps.iter().any(|step| step.action.is_promotion())
}

/// All agents that matter to the service, except those that have long been silent. The first list includes those too.
fn members(fleet: &Fleet, view: &View, service: &Service) -> BTreeSet<AgentId> {
    let heard = |agent: &AgentId| {
        view.agents.get(agent).is_some_and(|seen| view.now.since(seen.last_heard) < view.agent_silence)
    };
    let Some(newest) = service.asks.last() else {
        let (present, absent): (Vec<_>, Vec<_>) = fleet.agents.keys().partition(|agent| heard(agent));
        return choose(fleet, service, present.into_iter().chain(absent));
    };
    let led_long = view.now.since(view.led_since) >= ASK_SILENCE;
    let silent = |agent: &AgentId| {
        view.agents.get(agent).map_or(led_long, |seen| led_long && view.now.since(seen.last_heard) >= ASK_SILENCE)
    };
    let staying = newest.members.iter().filter(|agent| !silent(agent));
    let coming = fleet.agents.keys().filter(|agent| !newest.members.contains(*agent) && heard(agent));
    choose(fleet, service, staying.chain(coming))
}

/// One agent of each region in turn, those of the service first, until the list is full. In a region the first of `agents` go
/// first.
fn choose<'f>(fleet: &Fleet, service: &Service, agents: impl Iterator<Item = &'f AgentId>) -> BTreeSet<AgentId> {
    let mut chosen = BTreeMap::new();
    let mut known: BTreeMap<&RegionId, usize> = BTreeMap::new();
    for agent in agents {
        let Some(region) = fleet.agents.get(agent).map(|record| &record.region) else { continue };
        let nth = known.entry(region).or_default();
        let witnesses = !service.manifest.regions.contains_key(region);
        if !witnesses || *nth < ASK_WITNESSES_MAX {
            chosen.insert((*nth, witnesses, region), agent);
        }
        *nth += 1;
    }
    chosen.into_values().take(ASK_MEMBERS_MAX).cloned().collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixtures::{EAST, WEST, at, fleet, region, service, start, view};
    use crate::model::ids::RunId;
    use crate::state::evaluation::Conclusion;
    use crate::state::evaluation::record::JudgementRecord;

    #[test]
    fn an_automatic_failover_waits_for_a_silent_region_no_longer_than_its_leases_last() {
        let fleet = fleet();
        let Command::StartRun { plan, plan_hash, .. } = start(&fleet, WEST) else { panic!("a start") };
        let seen = view(&fleet, at(100), &[]);
        let after = |cause: &Cause, seconds: u64| {
            let id = RunId::new("maip-g1").expect("a name");
            let run = Run::new(id, &plan, plan_hash, "mesh", cause, at(100));
            let terms = Terms { length: Duration::from_secs(seconds), margin: Duration::from_millis(500) };
            deserted_at(&run, &region(EAST), terms, &seen).since(at(100))
        };
        let judgement = JudgementRecord {
            service: service("maip"),
            at: at(100),
            regions: BTreeMap::new(),
            rules: Vec::new(),
            conclusion: Conclusion::Nothing { text: String::new() },
            next_look: None,
        };
        let automatic = Cause::Automatic { judgement: Box::new(judgement) };
        assert_eq!(after(&automatic, 2), Duration::from_millis(2_520));
        assert_eq!(after(&automatic, 15), seen.agent_silence);
        assert_eq!(after(&Cause::Asked, 2), seen.agent_silence, "people may move a region that is well");
    }
}
