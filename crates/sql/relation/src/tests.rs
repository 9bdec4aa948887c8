#![allow(clippy::unwrap_used)]

mod decoding;
mod keys;
mod log;
mod parsing;
mod scanning;
