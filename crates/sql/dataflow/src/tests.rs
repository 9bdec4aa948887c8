//! The tests of whole dataflows. Most of them pass changes to the operators of a query, add up the output, and compare
//! it with the result that DataFusion computes from all input at once (the *batch result*).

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
