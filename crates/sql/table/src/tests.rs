#![allow(clippy::unwrap_used)]

mod chunks;
pub mod decoding;
#[path = "../../../base/format/src/examples.rs"]
mod examples;
mod formats;
mod keys;
mod log;
mod parsing;
mod registry;
mod scanning;
mod stored_rows;
