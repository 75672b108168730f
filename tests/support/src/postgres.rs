//! Real PostgreSQL servers, one pair a test: started from nothing under a temporary directory, never as root, on an own
//! loopback address, and ended with the test.

mod binaries;
mod pair;
mod patroni;
mod pgbouncer;
mod proxy;
mod relay;
mod server;
mod writer;

pub use binaries::{bin_dir, wrappers, wrappers_in};
pub use pair::{Pair, Settings};
pub use patroni::PatroniRegion;
pub use pgbouncer::Bouncer;
pub use proxy::{LeasePolling, Proxy};
pub use relay::Relay;
pub use server::{APP, MESH, PASSWORD, Server, ServerLocation};
pub use writer::{RowIds, Writer, WriterOptions};
