//! The HTTP routes behind `daybook cluster`. Any member accepts them. They never reveal the secret.

use std::sync::Arc;

use axum::extract::{Path, State};
use axum::http::{StatusCode, header};
use axum::response::{IntoResponse, Response};
use axum::routing::{delete, get, post};
use axum::{Json, Router};
use daybook_membership::ChangeError;
use daybook_peer::wire::{Empty, change};
use serde_json::json;

use crate::cluster::Cluster;

type Shared = State<Arc<Cluster>>;

pub fn routes(cluster: Arc<Cluster>) -> Router {
    Router::new()
        .route("/cluster", get(status))
        .route(
            "/cluster/members/{node}",
            delete(|cluster: Shared, Path(node): Path<u32>| change(cluster, change::Kind::Remove(node))),
        )
        .route(
            "/cluster/members/{node}/lead",
            post(|cluster: Shared, Path(node): Path<u32>| change(cluster, change::Kind::Lead(node))),
        )
        .route("/cluster/upgrade", post(|cluster: Shared| change(cluster, change::Kind::Upgrade(Empty {}))))
        .with_state(cluster)
}

/// The answer to a client of a member that has not caught up yet.
pub async fn starting() -> Response {
    problem(
        StatusCode::SERVICE_UNAVAILABLE,
        "unavailable",
        "this member has not caught up with a leader yet; see /readyz, or use another member",
    )
}

async fn status(State(cluster): Shared) -> Response {
    Json(cluster.local.cluster_status().await).into_response()
}

async fn change(State(cluster): Shared, change: change::Kind) -> Response {
    // The leader trusts this member, which does not know the current users before it has caught up.
    if !cluster.local.shard.status().borrow().caught_up {
        return starting().await;
    }
    match cluster.change(&change).await {
        Ok(changed) => Json(json!({ "node": changed.node, "rules": changed.rules })).into_response(),
        Err(ChangeError::Retry(cause)) => problem(StatusCode::SERVICE_UNAVAILABLE, "unavailable", &cause),
        Err(error) => problem(StatusCode::CONFLICT, "change-refused", &error.to_string()),
    }
}

fn problem(status: StatusCode, kind: &str, title: &str) -> Response {
    let document = json!({ "type": format!("urn:daybook:problem:{kind}"), "title": title, "status": status.as_u16() });
    (status, [(header::CONTENT_TYPE, "application/problem+json")], document.to_string()).into_response()
}
