//! The HTTP routes through which `daybook backup` reads a checkpoint. The client writes the files, so no request
//! contains a path.

use std::fmt::Display;

use axum::body::Bytes;
use axum::extract::State;
use axum::http::StatusCode;
use axum::routing::post;
use axum::{Json, Router};
use daybook::Daybook;
use daybook_event_api::http::Problem;
use daybook_shard::ShardControl;
use daybook_shards::ShardHandle;
use daybook_snapshot::{Pins, SnapshotError};
use daybook_types::Lsn;
use daybook_world::{Clock, RealClock};
use serde_json::{Value, json};

#[derive(Clone)]
struct Sender {
    shard: ShardHandle,
    control: ShardControl,
    pins: Pins,
    cluster_id: String,
}

/// The router has no fallback, so it can be merged with others.
pub fn routes(engine: &Daybook) -> Router {
    let (shard, cluster_id) = (engine.store().shard().clone(), engine.directory().cluster_id.clone());
    Router::new()
        .route("/backup/pin", post(pin_current))
        .route("/backup/pin-stale", post(pin_stale))
        .route("/backup/read", post(read))
        .with_state(Sender { shard, control: engine.control(), pins: engine.pins(), cluster_id })
}

async fn pin_current(State(sender): State<Sender>) -> Result<Json<Value>, Problem> {
    let stale = |cause: &dyn Display| {
        let detail = format!("can't take a checkpoint of all acknowledged writes: {cause}");
        Problem::new(StatusCode::SERVICE_UNAVAILABLE, "backup-stale", "a current backup is not possible", detail)
    };
    sender.shard.read_barrier().await.map_err(|error| stale(&error))?;
    let lsn = sender.control.checkpoint().await.map_err(|error| stale(&error))?;
    pin(sender, lsn).await
}

/// For a member without a quorum, or a node that cannot write.
async fn pin_stale(State(sender): State<Sender>) -> Result<Json<Value>, Problem> {
    let lsn = sender.control.checkpoint().await.unwrap_or_else(|_| sender.shard.status().borrow().checkpoint);
    pin(sender, lsn).await
}

async fn pin(sender: Sender, lsn: Lsn) -> Result<Json<Value>, Problem> {
    let Sender { pins, cluster_id, .. } = sender;
    let pin = blocking(move || pins.pin(())).await?;
    tracing::info!(lsn = lsn.0, "pinned a checkpoint for a backup");
    Ok(Json(json!({ "pin": pin.0, "cluster_id": cluster_id, "lsn": lsn.0, "time_ms": RealClock.now_ms() })))
}

async fn read(State(sender): State<Sender>, request: Bytes) -> Result<Bytes, Problem> {
    blocking(move || sender.pins.answer(request)).await
}

async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, SnapshotError> + Send + 'static,
) -> Result<T, Problem> {
    let failed = |detail: String| {
        Problem::new(StatusCode::SERVICE_UNAVAILABLE, "unavailable", "the checkpoint cannot be read", detail)
    };
    match tokio::task::spawn_blocking(work).await.map_err(|error| failed(error.to_string()))? {
        Err(error @ SnapshotError::Decode(_)) => Err(Problem::malformed(error.to_string())),
        result => result.map_err(|error| failed(error.to_string())),
    }
}
