//! Tests of command-line parsing.

mod input;
mod output;
mod typed;
