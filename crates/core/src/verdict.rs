//! How a region of a service stands, and who sees it so. [`crate::detect`] finds that out.

use serde::{Deserialize, Serialize};

use crate::ids::{AgentId, RegionId};
use crate::time::Timestamp;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Verdict {
    Healthy,
    Suspect,
    Down,
    /// No fresh data: never `Down`.
    Unknown,
}

impl Verdict {
    pub const fn name(self) -> &'static str {
        match self {
            Self::Healthy => "healthy",
            Self::Suspect => "suspect",
            Self::Down => "down",
            Self::Unknown => "unknown",
        }
    }
}

/// What it looks like.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Pattern {
    Well,
    /// It fails for those outside.
    Outage,
    /// It fails for its own region alone.
    LocalOnly,
    /// It fails for those outside and passes for its own region.
    OutsideOnly,
    /// It fails for some outside and passes for others: a link between regions.
    Asymmetric,
    /// Some of its checks fail and others pass, or its requests fail and its probes pass.
    Grey,
    /// It alternates: it has to fail for longer than usual before it counts as down.
    Flapping,
    /// Nobody outside can say.
    Blind,
    /// Most regions of the service look dead, which is rather ourselves: nothing counts as down.
    MostRegionsDown,
}

impl Pattern {
    pub const fn name(self) -> &'static str {
        match self {
            Self::Well => "well",
            Self::Outage => "outage",
            Self::LocalOnly => "local-only",
            Self::OutsideOnly => "outside-only",
            Self::Asymmetric => "asymmetric",
            Self::Grey => "grey",
            Self::Flapping => "flapping",
            Self::Blind => "blind",
            Self::MostRegionsDown => "most-regions-down",
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RegionVerdict {
    pub verdict: Verdict,
    pub pattern: Pattern,
    /// Of a failure: when as many as are needed (or as there are) had begun to see it.
    pub since: Option<Timestamp>,
    /// Of the check that decides.
    pub quorum: Quorum,
    /// Observers that must yet have seen it fail for the whole of the time before it can be down; none if it does not fail,
    /// or is down. For the leader's own next look: nobody else is told.
    #[serde(skip)]
    pub short: Option<usize>,
    /// At most [`VIEWS_MAX`], those that fail first.
    pub views: Vec<View>,
    /// What is wanted yet for `down`, in words; empty when it is down, or when nothing fails.
    pub missing: Vec<String>,
}

/// Observers outside the region, of one check.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Quorum {
    pub needed: usize,
    /// That have a vote.
    pub fresh: usize,
    /// That see it fail now, for however long.
    pub failing: usize,
    /// Regions of those.
    pub regions_failing: usize,
    pub regions_needed: usize,
}

/// What one observer sees of one check.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct View {
    pub observer: AgentId,
    /// The observer's region.
    pub region: RegionId,
    pub subject: String,
    pub sees: Sees,
    /// Does it have a vote on whether the region is down?
    pub counts: bool,
    /// Why it counts or not.
    pub because: String,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case", tag = "sees")]
pub enum Sees {
    Passing,
    Failing { since: Timestamp, reason: String },
    Unknown { reason: String },
}
