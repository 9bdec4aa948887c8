//! Captures of a real PostgreSQL: what is taken must be what is there, whatever happens in between.
#![allow(clippy::unwrap_used)]

mod changes;
mod harness;
mod history;
mod outbox;
mod recopy;
mod upstream;
mod values;
