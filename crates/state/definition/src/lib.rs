//! What people have defined in SQL: tables and views, each as the text that made it. What a text means, only the SQL engine knows.
//!
//! The progress of a source is stored here as well, for as long as the source is defined.
//!
//! Invariants: a name is taken once; what a definition uses exists; nothing is made of itself, however indirectly.

mod definition;
mod definitions;
mod source_progress;

pub use daybook_command::DefinitionKind;
pub use definition::Definition;
pub use definitions::{DEFINITIONS_MAX, Definitions};
pub use source_progress::{Progress, SourceProgress};

#[cfg(test)]
mod tests;
