//! The one HTTP port: its listener, what it says to operators, and what is answered where nothing is served.
//!
//! `/healthz` says that the process runs; `/readyz` whether it takes writes, and if not why; `/metrics` is Prometheus'
//! text format. Whoever wires a node merges the routes of other doors with [`routes`] and hands the whole to [`HttpPort::run`], so that
//! HTTP/1.1, HTTP/2 and gRPC meet on one port.

mod health_and_metrics;
mod listener;
mod not_found;

pub use health_and_metrics::{OperatorOptions, ShardView, routes};
pub use listener::{HttpPort, PortOptions};

#[cfg(test)]
mod tests;
