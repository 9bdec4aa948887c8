//! The HTTP routes that orchestrators and monitoring systems call.
//!
//! `/healthz` fails if a shard has crashed, so that the process is restarted. `/readyz` fails while the node should get
//! no clients, and gives the reason. `/metrics` has all metrics in the text format of Prometheus.
//!
//! A *shard* is one replicated log with the state that is built from it. A node is ready only if all shards in
//! `OperatorOptions` are.

use std::fmt::Write;
use std::sync::Arc;

use axum::extract::State;
use axum::http::{StatusCode, header};
use axum::response::{IntoResponse, Response};
use daybook_auth::Operation;
use daybook_command::StatusWatch;
use daybook_listen::route::{Permission, Route, Routes};

use crate::browser_session::{self, Addresses};
use crate::{metric_help, not_found, oidc};

#[derive(Clone)]
pub struct OperatorOptions {
    /// In the order of their numbers.
    pub shards: Vec<ShardView>,
    /// Returns all series in the Prometheus text format, without HELP lines. Can block.
    pub metrics: Arc<dyn Fn() -> String + Send + Sync>,
    /// `None` until the client listeners are open.
    pub addresses: Option<Addresses>,
}

/// A shard and its durability setting.
#[derive(Clone)]
pub struct ShardView {
    /// Whether the node is ready without a leader. That is true of a *standby*, a member in a second region, because it
    /// can serve reads after the primary region is lost.
    pub needs_no_leader: Arc<dyn Fn() -> bool + Send + Sync>,
    pub status: StatusWatch,
    /// The value of `wal.sync`, which defines what an acknowledgement means.
    pub wal_sync: &'static str,
    /// Why this member is not ready although it has caught up.
    pub waiting_for: Arc<dyn Fn() -> Option<String> + Send + Sync>,
}

impl OperatorOptions {
    /// The first reason that `/readyz` gives, or `None` if the node is ready.
    pub fn readiness_problem(&self) -> Option<String> {
        let (status, text) = readiness(self);
        (status != StatusCode::OK).then(|| text.lines().next().unwrap_or_default().to_owned())
    }
}

/// The routes, including the fallback for unknown paths. Routers merged with this one must not have their own fallback.
pub fn routes(options: OperatorOptions) -> Routes {
    for (number, shard) in options.shards.iter().enumerate() {
        metrics::gauge!("daybook_shard_info", "shard" => number.to_string(), "wal_sync" => shard.wal_sync).set(1.0);
    }

    let sessions = browser_session::routes(options.addresses);
    let check = |path, summary| Route::get(path, summary, Permission::Public).returns::<String>(503, "text/plain");
    let metrics = Route::get("/metrics", "Get the metrics for Prometheus", Permission::Cluster(Operation::Describe));
    Routes::group("Node", options)
        .add(check("/healthz", "Check that the node needs no restart").for_end_users(), healthy)
        .add(check("/readyz", "Check that the node accepts writes").for_end_users(), ready)
        .add(metrics.returns::<String>(200, "text/plain"), render_metrics)
        .finish()
        .merge(sessions)
        .merge(oidc::routes())
        .fallback(not_found::unknown_path)
}

/// A full disk does not fail this check, because a restart would only interrupt the reads.
async fn healthy(State(options): State<OperatorOptions>) -> (StatusCode, String) {
    match options.shards.iter().any(|shard| shard.status.borrow().has_crashed) {
        true => readiness(&options),
        false => (StatusCode::OK, "ok\n".to_owned()),
    }
}

async fn ready(State(options): State<OperatorOptions>) -> (StatusCode, String) {
    readiness(&options)
}

fn readiness(options: &OperatorOptions) -> (StatusCode, String) {
    let mut is_ready = true;
    let mut reasons = String::new();
    let mut shards = String::new();
    for (number, shard) in options.shards.iter().enumerate() {
        let status = shard.status.borrow().clone();
        let starting = options.addresses.is_none().then_some("starting");
        let of_log = status.waiting_for().filter(|_| status.leader.is_some() || !(shard.needs_no_leader)());
        if status.has_crashed {
            // The route is public, and the message of a panic can contain data.
            is_ready = false;
            reasons += &format!("shard {number} cannot apply its log; the server's log has the cause\n");
        } else if let Some(failure) = &status.failure {
            is_ready = false;
            reasons += &format!(
                "shard {number} does not accept writes: {failure}\nreads continue; free space or replace the disk, then restart\n"
            );
        } else if !status.serving {
            is_ready = false;
            reasons += &format!("shard {number} is replaying its log\n");
        } else if let Some(reason) = of_log.or(starting).map(str::to_owned).or_else(&*shard.waiting_for) {
            is_ready = false;
            reasons += &format!("this node is {reason}\n");
        }
        let term = status.term;
        let checkpoint = status.checkpoint;
        writeln!(shards, "shard {number}: wal.sync={}, term {term}, checkpoint lsn {checkpoint}", shard.wal_sync)
            .expect("writing to a String cannot fail");
    }
    match is_ready {
        true => (StatusCode::OK, format!("ready\n{shards}")),
        false => (StatusCode::SERVICE_UNAVAILABLE, format!("{reasons}{shards}")),
    }
}

async fn render_metrics(State(options): State<OperatorOptions>) -> Response {
    match tokio::task::spawn_blocking(move || metric_help::add(&(options.metrics)())).await {
        Ok(text) => ([(header::CONTENT_TYPE, "text/plain; version=0.0.4")], text).into_response(),
        Err(error) => {
            (StatusCode::INTERNAL_SERVER_ERROR, format!("cannot collect the metrics: {error}\n")).into_response()
        }
    }
}
