//! A dataflow against DataFusion's batch answer over what its inputs add up to.

mod harness;
mod operators;
mod property;
mod query;
mod traps;
