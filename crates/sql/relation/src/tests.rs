#![allow(clippy::unwrap_used)]

pub mod decoding;
mod keys;
mod log;
mod parsing;
mod scanning;
