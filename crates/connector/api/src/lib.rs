//! What a new kind of source or sink implements, and what all of them share.
//!
//! - `lifecycle`: the lifecycle that sources and sinks share: when they run, and when they try again (decision 108).
//! - `sink`: the interface between the runtime of sinks and the systems to which they write (decision 93).
//! - `source`: runs the sources that are defined in the log.

pub mod lifecycle;
pub mod sink;
pub mod source;
