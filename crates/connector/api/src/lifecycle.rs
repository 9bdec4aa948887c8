//! The lifecycle that sources and sinks share: when they run, and when they try again.
//!
//! A *run* executes one version of a definition on one member. It is cancelled instead of being asked to stop, because
//! it must survive a crash at any point anyway. Within a run, each *attempt* makes a new connection to the other
//! system.
//!
//! - Starting and stopping with a lease: `supervisor`
//! - The pauses between connections: `attempts`

mod attempts;
mod supervisor;

pub use attempts::Attempts;
pub use supervisor::{Connectors, DefinitionVersions, Leases, Supervisor};
