//! Compares dataflows with DataFusion's batch result over the accumulated inputs.

mod bounded_state;
mod clock;
mod harness;
mod operators;
mod property;
mod query;
mod recursion;
mod scalar_comparison;
mod stored_state;
mod traps;
