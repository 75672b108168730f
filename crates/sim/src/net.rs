//! Links between the parts of regions, each direction for itself.

use crate::rng::Rng;
use crate::{MILLI, Micros};

/// What of a region has addresses of its own.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Component {
    Coordinator,
    Agents,
    Workload,
}

pub const COMPONENTS: [Component; 3] = [Component::Coordinator, Component::Agents, Component::Workload];

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Endpoint {
    pub region: usize,
    pub component: Component,
}

pub type Direction = (Endpoint, Endpoint);

#[derive(Clone, Copy, Debug, Default)]
struct Link {
    /// Faults that cut it now.
    cuts: u32,
    /// What slow links add.
    extra_delay: Micros,
    /// Of a thousand packets.
    loss_rate: u64,
    /// Packets that are duplicated, per thousand. Packets can also be reordered.
    duplicate_rate: u64,
    /// What its faults met.
    hits: u64,
}

pub struct Net {
    regions: usize,
    links: Vec<Link>,
    /// One way between two regions.
    latency: Micros,
    /// What faults met.
    pub hits: u64,
}

/// Inside a region.
const LOCAL_LATENCY: Micros = 400;
/// A lost packet is sent again after this, then twice as late.
const RESEND: Micros = 200 * MILLI;
/// A second copy, or one that was overtaken, comes at most this much later.
const REORDER_DELAY_MAX: Micros = 3_000 * MILLI;

impl Net {
    pub fn new(regions: usize, latency: Micros) -> Self {
        let endpoints = regions * COMPONENTS.len();
        Self { regions, links: vec![Link::default(); endpoints * endpoints], latency, hits: 0 }
    }

    fn link_index(&self, (from, to): Direction) -> usize {
        let endpoint = |endpoint: Endpoint| endpoint.region * COMPONENTS.len() + endpoint.component as usize;
        endpoint(from) * self.regions * COMPONENTS.len() + endpoint(to)
    }

    pub fn cut(&mut self, direction: Direction) {
        let link_index = self.link_index(direction);
        self.links[link_index].cuts += 1;
    }

    pub fn heal(&mut self, direction: Direction) {
        let link_index = self.link_index(direction);
        self.links[link_index].cuts -= 1;
    }

    pub fn slow(&mut self, direction: Direction, by: i64) {
        let link_index = self.link_index(direction);
        self.links[link_index].extra_delay = self.links[link_index].extra_delay.saturating_add_signed(by);
    }

    pub fn lose(&mut self, direction: Direction, more: i64) {
        let link_index = self.link_index(direction);
        self.links[link_index].loss_rate = self.links[link_index].loss_rate.saturating_add_signed(more);
    }

    pub fn duplicate(&mut self, direction: Direction, more: i64) {
        let link_index = self.link_index(direction);
        self.links[link_index].duplicate_rate = self.links[link_index].duplicate_rate.saturating_add_signed(more);
    }

    /// What was met so far by faults of these links.
    pub fn hits_on(&self, directions: &[Direction]) -> u64 {
        directions.iter().map(|direction| self.links[self.link_index(*direction)].hits).sum()
    }

    fn record_hit(&mut self, direction: Direction) {
        let link_index = self.link_index(direction);
        self.hits += 1;
        self.links[link_index].hits += 1;
    }

    /// A message that no connection keeps in order: does it come a second time, and how much later?
    pub fn duplicate_delay(&mut self, from: Endpoint, to: Endpoint, rng: &mut Rng) -> Option<Micros> {
        let rate = self.links[self.link_index((from, to))].duplicate_rate;
        if !rng.per_mille(rate) {
            return None;
        }
        self.record_hit((from, to));
        Some(rng.below(REORDER_DELAY_MAX))
    }

    /// Such a message may overtake those before it.
    pub fn reorder_delay(&mut self, from: Endpoint, to: Endpoint, rng: &mut Rng) -> Micros {
        let rate = self.links[self.link_index((from, to))].duplicate_rate;
        if !rng.per_mille(rate) {
            return 0;
        }
        self.record_hit((from, to));
        rng.below(REORDER_DELAY_MAX)
    }

    pub fn passes(&self, from: Endpoint, to: Endpoint) -> bool {
        self.links[self.link_index((from, to))].cuts == 0
    }

    /// A connection needs both directions.
    pub fn try_connect(&mut self, one: Endpoint, other: Endpoint) -> bool {
        let (outbound, inbound) = (self.passes(one, other), self.passes(other, one));
        if !outbound {
            self.record_hit((one, other));
        }
        if !inbound {
            self.record_hit((other, one));
        }
        outbound && inbound
    }

    /// As [`Net::try_connect`], asked by a checker.
    pub fn is_connected(&self, one: Endpoint, other: Endpoint) -> bool {
        self.passes(one, other) && self.passes(other, one)
    }

    /// How long a message of a connection is in flight; what is lost is sent again.
    pub fn delay(&mut self, from: Endpoint, to: Endpoint, rng: &mut Rng) -> Micros {
        let link = self.links[self.link_index((from, to))];
        let base = if from.region == to.region { LOCAL_LATENCY } else { self.latency };
        let mut delay = base + rng.below(base / 8 + 1) + link.extra_delay;
        if link.extra_delay > 0 {
            self.record_hit((from, to));
            delay += rng.below(link.extra_delay);
        }
        let mut resend = RESEND;
        while rng.per_mille(link.loss_rate) && resend < 30 * RESEND {
            self.record_hit((from, to));
            delay += resend;
            resend *= 2;
        }
        delay
    }

    /// No fault touches the link, in either direction.
    pub fn is_fault_free(&self, one: Endpoint, other: Endpoint) -> bool {
        let clear =
            |link: Link| link.cuts == 0 && link.extra_delay == 0 && link.loss_rate == 0 && link.duplicate_rate == 0;
        clear(self.links[self.link_index((one, other))]) && clear(self.links[self.link_index((other, one))])
    }

    /// As [`Net::round_trip`] where the link is clear, with one draw.
    pub fn fault_free_round_trip(&self, from: Endpoint, to: Endpoint, rng: &mut Rng) -> Micros {
        let base = if from.region == to.region { LOCAL_LATENCY } else { self.latency };
        let random = rng.next_u64();
        let jitter: Micros = (0..4).map(|packet| ((random >> (16 * packet) & 0xffff) * (base / 8 + 1)) >> 16).sum();
        4 * base + jitter
    }

    /// A question and its answer over a new connection: how long, or `None` if it does not come through in time.
    pub fn round_trip(&mut self, from: Endpoint, to: Endpoint, timeout: Micros, rng: &mut Rng) -> Option<Micros> {
        if self.is_fault_free(from, to) {
            return Some(self.fault_free_round_trip(from, to, rng)).filter(|elapsed| *elapsed <= timeout);
        }
        if !self.try_connect(from, to) {
            return None;
        }
        // SYN, SYN-ACK, question, answer.
        let mut elapsed = 0;
        for _ in 0..2 {
            elapsed += self.delay(from, to, rng) + self.delay(to, from, rng);
        }
        (elapsed <= timeout).then_some(elapsed)
    }
}

/// All parts of a region.
pub fn endpoints_of(region: usize) -> Vec<Endpoint> {
    COMPONENTS.iter().map(|component| Endpoint { region, component: *component }).collect()
}

/// From one region to another, one way.
pub fn one_way(from: usize, to: usize) -> Vec<Direction> {
    endpoints_of(from).into_iter().flat_map(|a| endpoints_of(to).into_iter().map(move |b| (a, b))).collect()
}

pub fn both_ways(one: usize, other: usize) -> Vec<Direction> {
    [one_way(one, other), one_way(other, one)].concat()
}

/// Between a region and all others.
pub fn region_links(region: usize, regions: usize) -> Vec<Direction> {
    (0..regions).filter(|other| *other != region).flat_map(|other| both_ways(region, other)).collect()
}

/// Between a part of a region and everything else, its own region included.
pub fn component_links(region: usize, component: Component, regions: usize) -> Vec<Direction> {
    let endpoint = Endpoint { region, component };
    let others = (0..regions).flat_map(endpoints_of).filter(|other| *other != endpoint);
    others.flat_map(|other| [(endpoint, other), (other, endpoint)]).collect()
}
