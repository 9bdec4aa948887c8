//! The HTTP port: its listener, signing in, and the routes for operators, topics, schemas and telemetry. The routes for
//! events, SQL and the cluster are in the crates of those protocols. See `docs/design/monitoring.md`,
//! `docs/design/security.md` and `docs/design/schemas.md`.
//!
//! `/healthz` reports that no shard has crashed; `/readyz` reports whether it accepts writes, and if not, why; `/metrics`
//! uses Prometheus' text format. The node merges the routes of other APIs with `routes` and passes them to
//! [`HttpPort::run`], so that HTTP/1.1, HTTP/2 and gRPC share one port.
//!
//! Where to look:
//!
//! - Connections: `listener.rs`, `paced_stream.rs`, `unread_body.rs`.
//! - Signing in, and the permission of each route: `sign_in_and_authorize.rs`, `browser_session.rs`, `refusal.rs`.
//! - Signing in to the console by OpenID Connect: `oidc.rs`, `oidc/provider.rs`, `oidc/staff_session.rs`.
//! - The listener for end users: `end_users.rs`.
//! - Pages of other origins: `allowed_origins.rs`, `origin_and_host.rs`.
//! - Users, roles, tokens and access rules: `access.rs`.
//! - Health and metrics: `health_and_metrics.rs`, `metric_help.rs`.
//! - The tools for AI agents: `mcp.rs`, `mcp/tools.rs`.
//! - Unknown paths: `not_found.rs`.
//! - Topics, records and groups: `topic/`.
//! - The schema registry: `registry/`.
//! - The routes below `/distances`: `distance/`.
//! - OpenTelemetry's traces and logs: `otlp/`.

pub mod distance;
pub mod otlp;
pub mod registry;
pub mod topic;

pub mod access;
mod allowed_origins;
mod browser_session;
mod end_users;
mod health_and_metrics;
mod listener;
mod mcp;
mod metric_help;
mod not_found;
mod oidc;
mod origin_and_host;
mod paced_stream;
mod refusal;
mod sign_in_and_authorize;
mod unread_body;

pub use allowed_origins::{AllowedOrigins, InvalidOrigin};
pub use browser_session::Addresses;
pub use health_and_metrics::{OperatorOptions, ShardView, routes};
pub use listener::{HttpPort, PortOptions};
pub use mcp::{McpOptions, with_mcp};
pub use oidc::{InvalidOidcOptions, OidcOptions, OidcProvider};

#[cfg(test)]
mod tests;
