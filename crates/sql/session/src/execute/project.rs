//! The parts of `APPLY PROJECT` that do not execute statements. `session/apply_project.rs` has the procedure.
//!
//! - `declaration`: what each statement declares, and the order in which they run.
//! - `managed`: what a project has declared when it was last applied.
//! - `changes`: whether a statement has changed anything, and the list of changes that the client gets.
//! - `connectors`: gives connections, sources and topics their declared options.

pub(crate) mod changes;
pub(crate) mod connectors;
pub(crate) mod declaration;
pub(crate) mod managed;
