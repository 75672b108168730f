//! The rules of the lease protocol (docs/internals/invariants.md), each of which can be broken.

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Rules {
    Kept,
    /// The agent counts its lease from the answer, not from its own sending.
    LeaseFromTheAnswer,
    /// A leader answers a nonce from what it knows, without asking the others whether it still leads.
    AnsweredWithoutReadIndex,
    /// A new leader takes the leases that its predecessor answered for ended.
    NoWaitAfterElection,
    /// The leader's wait is over when the leases that it knows of have ended, whatever was promised.
    PromisesNotWaitedFor,
    /// A giver reports that it never promised anything.
    PromisesDenied,
    /// A giver forgets its promise when it restarts.
    PromiseNotOnDisk,
    /// A giver promises at a generation below its minimum generation.
    FloorNotChecked,
    /// One promise is enough for a lease extension.
    OnePromiseIsEnough,
    /// Only the newest lease peer list is checked when a region is fenced.
    LeasePeersNotVersioned,
    /// A giver takes a newer lease while its promise runs.
    TakesNewerWhilePromised,
    /// A call that lets a region write is sent whether or not the agent's write lease outlasts it.
    CallWithoutLease,
    /// The dead-man fence is given no time to close.
    NoTimeToReact,
    /// A region with data-loss approval counts as fenced without acknowledgements from the agents that may have
    /// extended its lease.
    ReturnedUnasked,
    /// A giver promises at a generation that no leader has told it of.
    PromisesUnreported,
    /// An agent that lost its disk is spoken with under its former name.
    EmptyDiskAdmitted,
    /// An agent is retired while its last promise may still run.
    RetiredTooSoon,
    /// An agent that is gone permanently has no write lease from the moment on at which the others have acknowledged.
    GoneNotWaitedFor,
    /// After a restore the region of the backup gets leases, though nobody has said that it still writes.
    BackupNamesTheWriter,
    /// Whoever a person names after a restore writes at once, whatever write leases others have from before.
    NamedWritesAtOnce,
    /// Lease peer lists that became one count as one list: a single refusal is enough.
    MergedListsAsOne,
    /// A new leader takes what was granted before it for never used.
    GrantsForgotten,
    /// An agent keeps its write lease when it acknowledges that it has ended.
    RightKeptAfterAck,
    /// After an outage the old region gets leases, though an agent that could have carried out an order is silent.
    OrdersNotRuledOut,
}
