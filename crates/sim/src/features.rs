//! The optional features of a seed: DNS names, stateless services, operators, external edits, a region outage. They are
//! drawn first, like the fault kinds, so that each seed has its own mix.

use crate::lifecycle::Lifecycle;
use crate::nemesis::targeted_fault::TargetedFault;
use crate::rng::Rng;
use crate::{Micros, SECOND};

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Features {
    /// Published names and notifications.
    pub traffic: bool,
    /// Services beside the first: no database, a name each, and dependencies among them.
    pub stateless_services: usize,
    /// People do something this often, in the mean.
    pub people: Option<Micros>,
    /// `policy.automatic: fence`.
    pub needs_approval: bool,
    /// A safety rule about the loss to expect.
    pub safety_rule: bool,
    /// Critical moments (a start, an intent, a grant, a call) that a fault hits, per thousand.
    pub targeted_fault_rate: u64,
    /// Somebody else edits what is published.
    pub external_edits: bool,
    /// The active region is lost for a while.
    pub region_outage: bool,
    /// What meets the critical points, and nothing else does.
    pub targeted_fault: Option<TargetedFault>,
    /// Calls are late all the time.
    pub late_calls: bool,
    /// Agents are paused meanwhile.
    pub agent_pauses: bool,
    /// It is lost again, wherever it is active then, and its leader with it.
    pub second_outage: bool,
    /// Its agents lose the leader while they may still write, and others forget what they promised them.
    pub lease_faults: bool,
    /// The active region flaps at the probe interval.
    pub flaps: bool,
    /// The observers are cut off in turn.
    pub isolated: bool,
    /// Those who may have promised it something lose what they had not written.
    pub lost_promises: bool,
    /// Two regions have no way to the first; others find each new leader late.
    pub late_reconnects: bool,
    /// Or all observers at once see no workload.
    pub workloads_unreachable: bool,
    /// Nothing but its own agents can fence it: without them, two people give it up.
    pub no_lease_fence: bool,
    /// Its replica had fallen behind before.
    pub replica_lag: bool,
    /// Everything is without power once.
    pub cold_start: bool,
    /// After everything has healed, the active region is lost permanently.
    pub final_outage: bool,
    pub lifecycle: Lifecycle,
}

impl Features {
    pub fn sample(rng: &mut Rng) -> Self {
        let mut chance = |share| rng.per_mille(share);
        let (traffic, many_services, has_people) = (chance(600), chance(150), chance(600));
        let (needs_approval, safety_rule, external_edits) = (has_people && chance(150), chance(100), chance(300));
        let (region_outage, replica_lag, cold_start, final_outage) =
            (chance(350), chance(400), chance(200), chance(250));
        let (agent_pauses, second_outage, lease_faults) = (chance(300), chance(300), chance(200));
        let (flaps, isolated) = (chance(50), chance(50));
        let no_lease_fence = region_outage && has_people && chance(250);
        Self {
            traffic,
            stateless_services: if many_services { 6 } else { 0 },
            people: has_people.then(|| rng.between(20, 120) * SECOND),
            needs_approval,
            safety_rule,
            targeted_fault_rate: rng.pick(&[0, 0, 100, 300]),
            external_edits: traffic && external_edits,
            region_outage,
            targeted_fault: None,
            late_calls: false,
            agent_pauses: region_outage && agent_pauses,
            lease_faults: region_outage && lease_faults && !no_lease_fence,
            no_lease_fence,
            flaps,
            isolated,
            lost_promises: false,
            late_reconnects: false,
            workloads_unreachable: false,
            second_outage: region_outage && second_outage,
            replica_lag: region_outage && replica_lag,
            cold_start,
            final_outage: final_outage && !no_lease_fence,
            lifecycle: Lifecycle::default(),
        }
    }

    /// Are there others than the first service, or anything that is published?
    pub const fn publishes(&self) -> bool {
        self.traffic || self.stateless_services > 0
    }
}
