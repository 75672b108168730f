//! The rows of docs/concepts/failure-model.md that must move nothing, though the service would move automatically: links are
//! cut, slowed or lossy, processes are paused; the mesh responds, reports health, and changes no resource.
//!
//! `make test` runs the rows that are marked so, one mesh going through them one after the other; `MESH_SOAK_ROWS=all`, or
//! names of rows with semicolons between them, runs others, each for longer, and each with a mesh of its own: agents remember
//! for minutes what has alternated. Clients write all the time, where the lease endpoint lets them.

#![allow(
    clippy::expect_used,
    clippy::indexing_slicing,
    clippy::panic,
    reason = "a helper that finds something else fails its test"
)]

use std::time::{Duration, Instant};

use mesh_demo::shop::SERVICE;
use mesh_demo::writers::Writers;
use mesh_runtime::client::CallLimits;
use mesh_suite::WanHarness;
use mesh_suite::auto_failover::blocking_rules;
use mesh_suite::clocks::{self, Clocks};
use mesh_suite::fault::{ActiveFault, WanFault};
use mesh_suite::harness::LONG_TIMEOUT;
use mesh_suite::wan_harness::{
    AWS, Component, DNS, PRIMARY, REGIONS, STANDBY, WAN_ROUND_TRIPS, WITNESS, agent_links, bidirectional,
    component_links, directions, lease_policy, policy_by_name, region_links,
};
use mesh_suite::writing::{LeaseRequest, WRITES, assert_nothing_is_written, until_written};
use serde_json::Value;

/// The policy's `sustained`, and for how long a row is held, which is longer than that and than a lease; in `make test`,
/// and when rows are chosen.
const QUICK: [Duration; 2] = [Duration::from_secs(4), Duration::from_secs(8)];
const SOAK: [Duration; 2] = [Duration::from_secs(15), Duration::from_secs(25)];
const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// Longer than any answer of one that could answer, over the slowest link of these rows.
const CALL_LIMITS: CallLimits = CallLimits { per_try: Duration::from_secs(3), total: Duration::from_secs(6) };
/// Lease requests to an agent that has resumed and is isolated.
const LEASE_REQUESTS: usize = 10;
/// Of a clock, either way: longer than any wait of the mesh, shorter than a certificate's life.
const STEP_SECONDS: i64 = 600;

struct Row {
    name: &'static str,
    fault: WanFault,
    /// The allowed final health of the primary region.
    allowed_health: &'static [&'static str],
    /// Where a coordinator has no quorum meanwhile.
    without_quorum: Option<&'static str>,
    /// Where the leader is when it begins.
    leader_region: &'static str,
    /// Whether those that write in the primary's region may continue.
    writes: Writes,
    /// Part of `make test`.
    always: bool,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Writes {
    Continue,
    /// All the time, where a row is alone on its machine: their leases are renewed by way of another coordinator.
    Uninterrupted,
    /// None of its agents has a lease.
    Stop,
    /// As it happens: they stop for as long as the leader is out of reach.
    Vary,
}

const fn row(name: &'static str, fault: WanFault) -> Row {
    Row {
        name,
        fault,
        allowed_health: &["healthy"],
        without_quorum: None,
        leader_region: WITNESS,
        writes: Writes::Continue,
        always: false,
    }
}

impl Row {
    const fn with_health(mut self, allowed_health: &'static [&'static str]) -> Self {
        self.allowed_health = allowed_health;
        self
    }

    const fn without_quorum(mut self, region: &'static str) -> Self {
        self.without_quorum = Some(region);
        self
    }

    /// The primary's region is partitioned from the leader's alone.
    const fn partitioned_from_leader_in(mut self, region: &'static str) -> Self {
        self.allowed_health = DISPUTED;
        self.leader_region = region;
        self.writes = Writes::Uninterrupted;
        self
    }

    const fn writes(mut self, writes: Writes) -> Self {
        self.writes = writes;
        self
    }

    const fn always(mut self) -> Self {
        self.always = true;
        self
    }
}

/// Some see it fail, and others see it well.
const DISPUTED: &[&str] = &["suspect"];
/// The final health depends on timing.
const UNSTEADY: &[&str] = &["healthy", "suspect"];
/// Nobody knows.
const UNKNOWN: &[&str] = &["unknown"];

const ROWS: &[Row] = &[
    row("the standby's region is isolated", WanFault::Cut(|| region_links(STANDBY))).without_quorum(STANDBY).always(),
    row("the witness's region is isolated", WanFault::Cut(|| region_links(WITNESS))).without_quorum(WITNESS),
    row("primary and standby are parted", WanFault::Cut(|| bidirectional(directions(PRIMARY, STANDBY))))
        .with_health(DISPUTED),
    row("primary and witness are parted", WanFault::Cut(|| bidirectional(directions(PRIMARY, WITNESS))))
        .partitioned_from_leader_in(WITNESS)
        .always(),
    row(
        "primary and standby are parted, and the leader is there",
        WanFault::Cut(|| bidirectional(directions(PRIMARY, STANDBY))),
    )
    .partitioned_from_leader_in(STANDBY),
    row("primary to standby is cut, and the leader is there", WanFault::Cut(|| directions(PRIMARY, STANDBY)))
        .partitioned_from_leader_in(STANDBY),
    row("standby to primary is cut, and the leader is there", WanFault::Cut(|| directions(STANDBY, PRIMARY)))
        .partitioned_from_leader_in(STANDBY),
    row("standby and witness are parted", WanFault::Cut(|| bidirectional(directions(STANDBY, WITNESS)))),
    row("primary to standby is cut", WanFault::Cut(|| directions(PRIMARY, STANDBY))).with_health(DISPUTED).always(),
    row("standby to primary is cut", WanFault::Cut(|| directions(STANDBY, PRIMARY))).with_health(DISPUTED),
    row("primary to witness is cut", WanFault::Cut(|| directions(PRIMARY, WITNESS)))
        .partitioned_from_leader_in(WITNESS),
    row("witness to primary is cut", WanFault::Cut(|| directions(WITNESS, PRIMARY)))
        .partitioned_from_leader_in(WITNESS),
    row("standby to witness is cut", WanFault::Cut(|| directions(STANDBY, WITNESS))),
    row("witness to standby is cut", WanFault::Cut(|| directions(WITNESS, STANDBY))),
    row("the primary's coordinator is cut off", WanFault::Cut(|| component_links(PRIMARY, Component::Coordinator)))
        .without_quorum(PRIMARY),
    row("the primary's agents are cut off", WanFault::Cut(|| component_links(PRIMARY, Component::Agents)))
        .writes(Writes::Stop),
    row(
        "the primary's coordinator and agents are cut off",
        WanFault::Cut(|| {
            [Component::Coordinator, Component::Agents]
                .iter()
                .flat_map(|part| component_links(PRIMARY, *part))
                .collect()
        }),
    )
    .without_quorum(PRIMARY)
    .writes(Writes::Stop),
    row("the standby's workload is cut off", WanFault::Cut(|| component_links(STANDBY, Component::Workload))),
    row("the primary's links are slow", WanFault::Slow(|| region_links(PRIMARY), Duration::from_millis(100))),
    row("the primary's agents have no name server", WanFault::Cut(|| agent_links(&[PRIMARY], DNS))),
    row("no agent has a name server", WanFault::Cut(|| agent_links(&REGIONS, DNS))).with_health(UNKNOWN),
    row("the primary's agents do not reach AWS", WanFault::Cut(|| agent_links(&[PRIMARY], AWS))),
    row("no agent reaches AWS", WanFault::Cut(|| agent_links(&REGIONS, AWS))),
    row("the primary's agents are paused", WanFault::Stopped(agents_of_primary)).writes(Writes::Stop).always(),
    row("the leader is paused", WanFault::Stopped(|_, leader| vec![leader.to_owned()])),
    row("the primary's links lose a tenth", WanFault::Lossy(|| region_links(PRIMARY), 100))
        .with_health(UNSTEADY)
        .writes(Writes::Vary),
    row("the primary flaps at 1 s", WanFault::Flapping(|| region_links(PRIMARY), Duration::from_secs(1)))
        .with_health(UNSTEADY)
        .writes(Writes::Vary),
    row("the primary flaps at 10 s", WanFault::Flapping(|| region_links(PRIMARY), Duration::from_secs(10)))
        .with_health(UNSTEADY)
        .writes(Writes::Vary),
];

const CLOCKS: &[Row] = &[
    row("the leader's clock goes ahead", WanFault::ClockStep(|_, leader| vec![leader.to_owned()], STEP_SECONDS)),
    row("the leader's clock goes back", WanFault::ClockStep(|_, leader| vec![leader.to_owned()], -STEP_SECONDS)),
    row("the clocks of the primary's agents go ahead", WanFault::ClockStep(agents_of_primary, STEP_SECONDS)),
    row("the clocks of the primary's agents go back", WanFault::ClockStep(agents_of_primary, -STEP_SECONDS)),
    row("the clocks of the standby's agents go ahead", WanFault::ClockStep(agents_of_standby, STEP_SECONDS)),
    row("the clocks of the standby's agents go back", WanFault::ClockStep(agents_of_standby, -STEP_SECONDS)),
];

fn agents_of_primary(wan_harness: &WanHarness, _leader: &str) -> Vec<String> {
    wan_harness.processes(PRIMARY).split_off(1)
}

fn agents_of_standby(wan_harness: &WanHarness, _leader: &str) -> Vec<String> {
    wan_harness.processes(STANDBY).split_off(1)
}

/// Which of these rows, those that share a mesh together; the policy's `sustained`, and how long each row is held.
fn selected_rows(rows: &'static [Row]) -> (Vec<Vec<&'static Row>>, [Duration; 2]) {
    let without_quorum =
        |predicate: &dyn Fn(&Row) -> bool| rows.iter().filter(|row| predicate(row)).map(|row| vec![row]).collect();
    let named = |names: &str| {
        let names: Vec<&str> = names.split(';').map(str::trim).collect();
        let exists = |name: &&str| ROWS.iter().chain(CLOCKS).any(|row| row.name == *name);
        assert!(names.iter().all(exists), "no such row: {names:?}");
        without_quorum(&|row| names.contains(&row.name))
    };
    match std::env::var("MESH_SOAK_ROWS").as_deref() {
        Err(_) => (vec![rows.iter().filter(|row| row.always).collect()], QUICK),
        Ok("all") => (without_quorum(&|_| true), SOAK),
        Ok(names) => (named(names), SOAK),
    }
}

/// What is made of it, and that a rule reports it.
async fn assert_health(wan_harness: &WanHarness, row: &Row) -> Value {
    let of = |evaluation: &Value| evaluation["regions"][PRIMARY]["health"].as_str().unwrap_or_default().to_owned();
    let description = format!("{}: {:?} of {PRIMARY}", row.name, row.allowed_health);
    let observed = wan_harness
        .harness
        .until_evaluated(SERVICE, &description, |evaluation| row.allowed_health.contains(&of(evaluation).as_str()))
        .await;
    assert!(blocking_rules(&observed).contains(&"health".to_owned()), "{}: {observed}", row.name);
    observed
}

/// Coordinators with a quorum respond. Those without one serve only stale reads.
async fn assert_answers(wan_harness: &WanHarness, row: &Row) {
    let deadline = Instant::now() + LONG_TIMEOUT;
    while let Err(failure) = wan_harness.harness.mesh().with_limits(CALL_LIMITS).status(false).await {
        assert!(Instant::now() < deadline, "{}: nobody answers: {failure}", row.name);
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    let Some(region) = row.without_quorum else { return };
    let without_quorum = wan_harness.harness.mesh_at(&wan_harness.coordinator(region)).with_limits(CALL_LIMITS);
    assert!(without_quorum.status(false).await.is_err(), "{}: a minority serves the status", row.name);
    let stale = without_quorum.status(true).await;
    let stale = stale.unwrap_or_else(|failure| panic!("{}: a stale read fails: {failure}", row.name));
    assert!(stale.stale, "{}: what it knows automatically is no truth", row.name);
}

async fn assert_writes(writers: &Writers, row: &Row) {
    match row.writes {
        Writes::Continue | Writes::Uninterrupted => until_written(writers, PRIMARY, WRITES).await,
        Writes::Stop => assert_nothing_is_written(writers, PRIMARY, row.name).await,
        Writes::Vary => {}
    }
    assert_eq!(writers.accepted_in(STANDBY), 0, "OneWriter: {}", row.name);
}

/// Agents that were paused for longer than their lease resume in isolation. They deny every lease request, including
/// those sent during the pause, whatever messages from the leader were queued.
async fn assert_resumes_without_lease(wan_harness: &WanHarness, row: &Row, active_fault: &ActiveFault) {
    let mut requests = Vec::new();
    for url in &wan_harness.harness.deployment.leases[PRIMARY] {
        requests.push(LeaseRequest::send(url).await.expect("the kernel of a paused agent accepts connections"));
    }
    let disconnected = wan_harness.inject(WanFault::Cut(|| component_links(PRIMARY, Component::Agents))).await;
    wan_harness.heal(active_fault);
    for request in requests {
        let (status, text) = request.response().await.expect("an answer");
        assert_eq!(status, 503, "{}: {text}", row.name);
    }
    for url in wan_harness.harness.deployment.leases[PRIMARY].iter().cycle().take(LEASE_REQUESTS) {
        let (status, text) = LeaseRequest::send(url).await.expect("asked").response().await.expect("an answer");
        assert_eq!(status, 503, "{}: {text}", row.name);
    }
    assert!(wan_harness.fired(&disconnected) > 0, "{}: they asked nobody", row.name);
    wan_harness.heal(&disconnected);
}

/// Polls the lease endpoints where writes must never stop: in each round, at least one permits writes. On a machine
/// that plays other meshes beside this one a lease may end before the other way is found, so there it is enough that they
/// write again while the link is still cut ([`assert_writes`]).
async fn sustain_fault(wan_harness: &WanHarness, row: &Row, active_fault: &ActiveFault, duration: Duration) {
    if row.writes != Writes::Uninterrupted {
        return wan_harness.sustain(active_fault, duration).await;
    }
    let (mut requests, mut refused) = (0u32, 0u32);
    let request = async {
        loop {
            requests += 1;
            refused += u32::from(!has_lease(wan_harness).await);
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    };
    tokio::select! {
        () = request => {}
        () = wan_harness.sustain(active_fault, duration) => {}
    }
    let is_alone = std::env::var_os("MESH_SOAK_ROWS").is_some();
    let text = format!("{}: no agent of {PRIMARY} has a lease at {refused} of {requests} times", row.name);
    eprintln!("{text}");
    assert!(requests > 0 && (refused == 0 || !is_alone), "{text}");
    let status = wan_harness.harness.mesh().status(false).await.expect("there is a quorum");
    let forwarded = status.agents.iter().filter(|agent| agent.region == PRIMARY && agent.via.is_some()).count();
    // Another may lead by now, where processors are scarce, and then nobody has to.
    assert!(forwarded > 0 || !is_alone, "{}: nobody passes anything on: {:?}", row.name, status.agents);
}

/// Does one of the primary's agents let its region write?
async fn has_lease(wan_harness: &WanHarness) -> bool {
    for url in &wan_harness.harness.deployment.leases[PRIMARY] {
        let (status, _) = LeaseRequest::send(url).await.expect("asked").response().await.expect("an answer");
        if status == 200 {
            return true;
        }
    }
    false
}

async fn run_rows(wan_harness: &WanHarness, rows: &[&Row], duration: Duration) {
    wan_harness.until_every_region_is_healthy().await;
    let writers = wan_harness.writers().await;
    let before = wan_harness.harness.applied_mutations().await;
    for row in rows {
        wan_harness.harness.move_leader_to(row.leader_region).await;
        let started_at = Instant::now();
        let active_fault = wan_harness.inject(row.fault).await;
        sustain_fault(wan_harness, row, &active_fault, duration).await;
        assert_answers(wan_harness, row).await;
        let observed = assert_health(wan_harness, row).await;
        assert_writes(&writers, row).await;
        let fired = wan_harness.fired(&active_fault);
        assert!(fired > 0, "{}: the fault met nothing", row.name);
        match row.fault {
            WanFault::Stopped(_) if row.writes == Writes::Stop => {
                assert_resumes_without_lease(wan_harness, row, &active_fault).await
            }
            _ => wan_harness.heal(&active_fault),
        }
        wan_harness.harness.until_all_connected().await;
        wan_harness.harness.until_replicas_agree().await;
        until_written(&writers, PRIMARY, WRITES).await;
        assert_eq!(wan_harness.harness.failovers(SERVICE).await, [], "{}: the service was moved", row.name);
        assert_eq!(
            wan_harness.harness.applied_mutations().await,
            before,
            "{}: something outside was changed",
            row.name
        );
        assert!(
            wan_harness.harness.accepts_writes(PRIMARY).await && !wan_harness.harness.accepts_writes(STANDBY).await,
            "{}: who writes",
            row.name
        );
        eprintln!("{}: the fault met {fired}; {}; {:?} in all", row.name, observed["text"], started_at.elapsed());
    }
    let accepted = writers.stop().await;
    assert!(accepted.iter().all(|write| write.region == PRIMARY), "OneWriter");
    wan_harness.harness.ctl(&["admin", "audit", "verify"]).await.expect(0);
}

async fn run_all_rows(rows: &'static [Row], clocks: Clocks) {
    let (meshes, [sustained, duration]) = selected_rows(rows);
    for rows in meshes {
        let policy = |ready: &_| policy_by_name(ready, &lease_policy("full", sustained));
        let Some(wan_harness) = WanHarness::start_with(WAN_ROUND_TRIPS, clocks, policy).await else { return };
        run_rows(&wan_harness, &rows, duration).await;
    }
}

#[tokio::test]
async fn a_fault_that_spares_the_primary_moves_nothing() {
    run_all_rows(ROWS, Clocks::System).await;
}

#[tokio::test]
async fn a_clock_that_is_stepped_moves_nothing() {
    if std::env::var_os("MESH_SOAK_ROWS").is_none() {
        eprintln!("not part of `make test`: clocks that are stepped; MESH_SOAK_ROWS=all runs them");
    } else if let Some(reason) = clocks::skip_reason() {
        eprintln!("SKIPPED: clocks that are stepped: {reason}");
    } else {
        run_all_rows(CLOCKS, Clocks::Fake).await;
    }
}
