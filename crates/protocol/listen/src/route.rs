//! Declares each HTTP route once: its method, path, permission and handler.
//!
//! The router, the permission checks, the accepted query parameters, the metrics and the OpenAPI document are all derived
//! from these declarations. The types come from the signature of the handler. See "Add an HTTP route" in `CONTRIBUTING.md`.
//!
//! Where to look:
//!
//! - Declaring and finding routes: `declaration.rs`, `routes.rs`.
//! - Arguments, results and errors of handlers: `extract.rs`, `page.rs`, `problem.rs`.
//! - The OpenAPI document: `openapi.rs`, `signature.rs`.
//! - Requests for the leader or the SQL process: `forward.rs`.
//! - Metrics and limits: `meter.rs`, `user_limit.rs`.

mod declaration;
mod extract;
mod forward;
mod meter;
mod openapi;
mod page;
mod problem;
mod routes;
mod signature;
mod user_limit;

pub use axum::extract::State;
pub use declaration::{JSON, Parameter, Permission, Route};
pub use extract::{Client, Done, Json, Path, Query, blocking, detached, gunzip, read_body};
pub use forward::{ForwardedRequest, Leader, ResponseHead};
pub use page::{Page, PageAsArray, Paging};
pub use problem::{Problem, ProblemDocument};
pub use routes::{RouteGroup, RouteTable, Routes};
pub use signature::{Input, Output};
pub use user_limit::UserLimit;

#[cfg(test)]
mod tests;
