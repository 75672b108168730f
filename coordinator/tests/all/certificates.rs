//! What a new leader reports about certificates, after an earlier leader has notified people.

use std::collections::BTreeSet;

use mesh_coordinator::driver::certificate::{Overdue, Watch};
use mesh_core::model::time::Timestamp;
use mesh_core::state::{Command, Fleet, Reply};

use crate::fixture::{apply_maip, arm_maip};

const AGENT: &str = "agent use1-a";
const NOW: Timestamp = Timestamp::from_millis(1_000);
const NEXT_WEEK: Timestamp = Timestamp::from_millis(7 * 86_400_000);
const NEXT_YEAR: Timestamp = Timestamp::from_millis(365 * 86_400_000);
const ALL_CLEAR: Command = Command::NoteCertificate { until: None, programs: Vec::new() };

/// People were notified of these programs; without any, of the authority.
fn notified(programs: &[&str]) -> Fleet {
    let programs = programs.iter().map(ToString::to_string).collect();
    let mut fleet = Fleet::default();
    for command in [apply_maip(), arm_maip(), Command::NoteCertificate { until: Some(NEXT_WEEK), programs }] {
        let reply = fleet.apply(NOW, &command).reply;
        assert!(!matches!(reply, Reply::Refused(_)), "{reply:?}");
    }
    fleet
}

/// One look in which nobody reports an overdue certificate.
fn look(watch: &mut Watch, fleet: &Fleet, authority: Timestamp, silent: &[&str]) -> Option<Command> {
    let silent: BTreeSet<String> = silent.iter().map(ToString::to_string).collect();
    watch.next(fleet, authority, &Overdue::new(), &silent, NOW)
}

#[test]
fn a_new_leader_gives_no_all_clear_until_it_has_heard_every_program() {
    let (fleet, mut watch) = (notified(&[AGENT]), Watch::default());
    assert_eq!(look(&mut watch, &fleet, NEXT_YEAR, &[AGENT, "coordinator 2"]), None);
    for _ in 0..3 {
        assert_eq!(look(&mut watch, &fleet, NEXT_YEAR, &[AGENT]), None, "the agent may be locked out");
    }
    assert_eq!(look(&mut watch, &fleet, NEXT_YEAR, &[]), None, "it may not have reported its certificate yet");
    let heard = look(&mut watch, &fleet, NEXT_YEAR, &["coordinator 2"]);
    assert_eq!(heard, Some(ALL_CLEAR), "a program that was heard in this term is not waited for again");
}

#[test]
fn a_silent_program_hides_neither_the_end_of_the_authority_nor_its_renewal() {
    let second_look = |fleet: &Fleet, authority| {
        let mut watch = Watch::default();
        look(&mut watch, fleet, authority, &[AGENT]);
        look(&mut watch, fleet, authority, &[AGENT])
    };
    let ends = Command::NoteCertificate { until: Some(NEXT_WEEK), programs: Vec::new() };
    assert_eq!(second_look(&notified(&[AGENT]), NEXT_WEEK), Some(ends));
    assert_eq!(second_look(&notified(&[]), NEXT_YEAR), Some(ALL_CLEAR));
}
