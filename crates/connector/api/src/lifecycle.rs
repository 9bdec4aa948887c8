//! The lifecycle that sources and sinks share: when they run, and when they try again (decision 108).
//!
//! - Starting and stopping with a lease: `supervisor`
//! - The pauses between connections: `attempts`
//! - Clients that block their thread: `blocking`

mod attempts;
mod blocking;
mod supervisor;

pub use attempts::Attempts;
pub use blocking::block_on;
pub use supervisor::{Connectors, DefinitionVersions, Leases, Supervisor};
