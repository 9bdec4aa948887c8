//! What a new kind of source or sink implements, and what all of them share.
//!
//! - `source`: the trait that a source implements, and the service that runs sources.
//! - `sink`: the trait that the target of a sink implements (decision 93).
//! - `lifecycle`: when sources and sinks run, and when they try again (decision 108).

pub mod lifecycle;
pub mod sink;
pub mod source;
