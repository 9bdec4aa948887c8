//! One node: starts the engine and its listeners, and stops them in order. Wiring only.

mod event_door;
pub mod inspect;
mod node;
mod sql_door;

pub use node::{Node, serve};
