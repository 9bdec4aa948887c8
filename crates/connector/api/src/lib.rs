//! The traits that a kind of source or sink implements, and the code that all kinds share.
//!
//! A *source* copies the data of another system into the log. A *sink* sends a table, a view or a topic to another
//! system, its *target*. See `docs/design/sources.md` and `docs/design/sinks.md`.
//!
//! - `source`: the trait that a source implements, and the service that runs sources.
//! - `sink`: the trait that the target of a sink implements.
//! - `lifecycle`: when sources and sinks run, and when they try again.

pub mod lifecycle;
pub mod sink;
pub mod source;
