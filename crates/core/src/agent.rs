//! An agent's state machines: one intent, the journal, the permission to call, the route to the leader, and emergency orders.

pub mod emergency;
pub mod execute;
pub mod executor;
pub mod gate;
pub mod journal;
pub mod leader_discovery;
