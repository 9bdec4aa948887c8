//! Traversal of syntax trees and plans, for all stages.

pub(crate) mod ast;
pub(crate) mod node_rule;
pub(crate) mod plan;
