//! Commands and faults, and their text: `leased; cut active; wait; recover; meshctl failback orders`.

use std::fmt;
use std::str::FromStr;

use crate::orders::FenceMethod;

/// A region by its role when the action is performed, so that a sequence keeps its meaning when it is shrunk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Role {
    Active,
    Standby,
    Witness,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fault {
    /// Nothing passes between the region and the others. Its processes and its clients continue.
    Cut,
    /// The same, and its processes and its database are killed.
    Lose,
    KillCoordinator,
    /// The agent that cannot restart the server.
    KillAgent,
    /// The agent on the server's host. The other one can still fence, with a connection limit.
    KillHostAgent,
    KillAgents,
    StopDatabase,
    StartDatabase,
    Promote,
    /// A demoted server is promoted, or a connection limit is lifted.
    ReopenFence,
    /// The DNS record is pointed at the region.
    MoveRecord,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Action {
    /// The arguments. `ACTIVE` and `STANDBY` are replaced by regions, `RUN` by the current or newest run, and `FAILOVER`
    /// and `DRILL` by the newest of that kind.
    Meshctl(String),
    /// The nth command, in a circle, of those that the last command's output and `meshctl status` advise.
    Advice(usize),
    /// Applies the manifest with this key and value under `policy`.
    Policy(String, String),
    Fault(Fault, Role),
    KillLeader,
    /// Ends all cuts, and starts killed processes and the databases of lost regions.
    Recover,
    /// Until no run makes progress and the checker waits for nothing.
    Wait,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Sequence {
    /// The manifest has a `lease-endpoint` fence, and the application writes through proxies.
    pub leased: bool,
    /// `demote`, unless the text has `connection-limit` before its first action and after any `leased`.
    pub fence: FenceMethod,
    pub actions: Vec<Action>,
}

const LEASED: &str = "leased";
const CONNECTION_LIMIT: &str = "connection-limit";
const ROLES: [(Role, &str); 3] = [(Role::Active, "active"), (Role::Standby, "standby"), (Role::Witness, "witness")];
const FAULTS: [(Fault, &str); 11] = [
    (Fault::Cut, "cut"),
    (Fault::Lose, "lose"),
    (Fault::KillCoordinator, "kill-coordinator"),
    (Fault::KillAgent, "kill-agent"),
    (Fault::KillHostAgent, "kill-host-agent"),
    (Fault::KillAgents, "kill-agents"),
    (Fault::StopDatabase, "stop-database"),
    (Fault::StartDatabase, "start-database"),
    (Fault::Promote, "promote"),
    (Fault::ReopenFence, "reopen-fence"),
    (Fault::MoveRecord, "move-record"),
];

impl FromStr for Action {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let words: Vec<&str> = text.split_whitespace().collect();
        let action = match words.as_slice() {
            ["meshctl", arguments @ ..] => Some(Self::Meshctl(arguments.join(" "))),
            ["advice", nth] => nth.parse().ok().map(Self::Advice),
            ["policy", key, value] => Some(Self::Policy((*key).to_owned(), (*value).to_owned())),
            ["kill-leader"] => Some(Self::KillLeader),
            ["recover"] => Some(Self::Recover),
            ["wait"] => Some(Self::Wait),
            [fault, role] => named(&FAULTS, fault).zip(named(&ROLES, role)).map(|(fault, at)| Self::Fault(fault, at)),
            _ => None,
        };
        action.ok_or_else(|| format!("`{text}` is not an action: see docs/internals/testing.md"))
    }
}

impl fmt::Display for Action {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Meshctl(arguments) => write!(f, "meshctl {arguments}"),
            Self::Advice(nth) => write!(f, "advice {nth}"),
            Self::Policy(key, value) => write!(f, "policy {key} {value}"),
            Self::Fault(fault, role) => write!(f, "{} {}", name(&FAULTS, *fault), name(&ROLES, *role)),
            Self::KillLeader => f.write_str("kill-leader"),
            Self::Recover => f.write_str("recover"),
            Self::Wait => f.write_str("wait"),
        }
    }
}

impl FromStr for Sequence {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let mut parts = text.split(';').map(str::trim).filter(|part| !part.is_empty()).peekable();
        let leased = parts.next_if_eq(&LEASED).is_some();
        let fence = parts.next_if_eq(&CONNECTION_LIMIT).map_or(FenceMethod::Demote, |_| FenceMethod::ConnectionLimit);
        Ok(Self { leased, fence, actions: parts.map(str::parse).collect::<Result<_, _>>()? })
    }
}

impl fmt::Display for Sequence {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let leased = self.leased.then(|| LEASED.to_owned());
        let fence = (self.fence == FenceMethod::ConnectionLimit).then(|| CONNECTION_LIMIT.to_owned());
        let parts: Vec<String> =
            leased.into_iter().chain(fence).chain(self.actions.iter().map(Action::to_string)).collect();
        f.write_str(&parts.join("; "))
    }
}

fn named<T: Copy>(table: &[(T, &str)], name: &str) -> Option<T> {
    table.iter().find(|(_, own)| *own == name).map(|(value, _)| *value)
}

fn name<T: Copy + PartialEq>(table: &[(T, &'static str)], value: T) -> &'static str {
    table.iter().find(|(own, _)| *own == value).map(|(_, name)| *name).expect("the table names every value")
}
