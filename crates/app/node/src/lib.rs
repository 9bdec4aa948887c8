//! One node: starts the engine and its listeners, and stops them in order. Wiring only.

mod event_routes;
pub mod inspect;
mod node;
mod node_metrics;
mod sql_frontend;

pub use node::{Node, serve};
