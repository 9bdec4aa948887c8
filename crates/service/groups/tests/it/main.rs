//! The rules as scripts against the pure core, and the driver under a paused clock.

// A panic is the right way for a test to fail.
#![allow(clippy::unwrap_used)]

mod consumer_script;
mod driver;
mod on_a_shard;
mod script;
