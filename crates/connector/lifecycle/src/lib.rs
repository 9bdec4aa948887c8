//! The lifecycle that sources and sinks share: when they run, and when they try again (decision 108).

mod attempts;
mod blocking;
mod supervisor;

pub use attempts::Attempts;
pub use blocking::block_on;
pub use supervisor::{Connectors, DefinitionVersions, Leases, Supervisor};
