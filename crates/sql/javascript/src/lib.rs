//! Runs the functions of `LANGUAGE javascript`, so that a result depends only on the arguments.
//! The design is in `docs/design/functions.md`.
//!
//! Members and replays must compute the same rows, and a retraction must equal its insertion. So the code has no clock, no
//! randomness and no I/O, and one call cannot leave anything for the next. Arguments and results are texts in PostgreSQL's
//! formats, which hold every value exactly.
//!
//! Where to look:
//!
//! - `script`: the definition of a function, and its calls.
//! - `engine`: one instance of QuickJS for one function.
//! - `idle_engines`: the engines that are kept for later calls.
//! - `limits`: the limits of work, memory and stack, and how they are noticed even if the code catches their errors.
//! - `math`: the functions of `Math`, and the operator `**`.
//! - `collation`: the order of `localeCompare`.
//! - `built_ins.js`: removes what is not deterministic, and freezes the rest.
//! - `values.js`: converts arguments and results.

mod collation;
mod engine;
mod idle_engines;
mod limits;
mod math;
mod script;
#[cfg(test)]
mod tests;

pub use limits::Limit;
pub use script::{CallError, Caller, Output, Script, ScriptDefinition, ValueKind};
