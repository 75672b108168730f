//! Defects that are planted in the programs' environment, for the checkers to find.

use clap::ValueEnum;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, ValueEnum)]
pub enum PlantedBug {
    #[default]
    Nothing,
    /// The coordinators' disks report that they have synced, and have not.
    LyingDisks,
    /// So do the agents' disks: a power cut takes what the journal had.
    LyingJournals,
    /// An agent that lost its journal starts again under its name.
    LostJournals,
    /// A call is in the journal once it has ended, not before.
    JournalAfterCall,
    /// What had no answer is sent again at once, beneath the step engine.
    HiddenRetries,
    /// What had no answer is taken as refused.
    UnknownIsRefused,
    /// What was accepted is taken as done.
    AcceptedIsDone,
    /// A batch is made in two halves, the deletion first.
    BatchInTwo,
    /// The preflight check of the DNS names always passes.
    DnsPreflightSkipped,
    /// Probes of the primary's region fail though it is healthy.
    FalseAlarms,
    /// The agents' clocks go at a third of their speed.
    SlowClocks,
    /// The wall clocks of all coordinators are hours ahead, and then all start at once.
    MostClocksWrong,
    /// Coordinators of an older version report that they are of the new one.
    VersionMisread,
    /// A coordinator has another state than the others, and nobody is to expect it.
    StateUncompared,
}

impl PlantedBug {
    /// As the command line has it.
    pub fn name(self) -> String {
        self.to_possible_value().map(|value| value.get_name().to_owned()).unwrap_or_default()
    }
}
