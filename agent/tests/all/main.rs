//! Tests of the agent: its session, promises, guard and process. They are one program, because each further one is linked separately.

mod binary;
mod guard;
mod promises;
mod reached;
mod session;
mod support;
