//! What people have defined in SQL: tables and views, each as the text that made it. What a text means, only the SQL engine knows.
//!
//! Invariants: a name is taken once; what a definition uses exists; nothing is made of itself, however indirectly.

mod definition;
mod definitions;

pub use daybook_command::DefinitionKind;
pub use definition::Definition;
pub use definitions::{DEFINITIONS_MAX, Definitions};

#[cfg(test)]
mod tests;
