//! Tests against a real PostgreSQL: the captured data must equal the upstream data despite interruptions.
#![allow(clippy::unwrap_used)]

mod changes;
mod harness;
mod history;
mod outbox;
mod recopy;
mod upstream;
mod values;
