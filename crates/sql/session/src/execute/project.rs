//! Helps `APPLY PROJECT` to find out how the server differs from a *project*, a folder of SQL files.
//!
//! Suppose that a team keeps its `CREATE` statements in git, edits one view, and deletes another. `daybook apply` sends
//! all statements of the folder in one `APPLY PROJECT`. The server must then replace the first view, drop the second,
//! and leave the rest unchanged. `session/apply_project.rs` has that procedure, and uses these modules:
//!
//! - `declaration`: what each statement declares, and the order in which they run.
//! - `managed`: what a project has declared when it was last applied.
//! - `changes`: whether a statement has changed anything, and the list of changes that the client gets.
//! - `connectors`: gives connections, sources and topics their declared options.

pub(crate) mod changes;
pub(crate) mod connectors;
pub(crate) mod declaration;
pub(crate) mod managed;
