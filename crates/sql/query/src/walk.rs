//! Functions that visit or rewrite every node of a syntax tree (`ast`) or of a logical plan (`plan`), and a short way
//! to write an optimizer rule (`node_rule`). All stages use these instead of the libraries' generic traversals, which
//! would be compiled again for each caller.

pub(crate) mod ast;
pub(crate) mod node_rule;
pub(crate) mod origin;
pub(crate) mod plan;
