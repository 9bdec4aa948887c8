//! The HTTP routes that start, inspect and stop a *scavenge*. Deleting a stream only hides its events, and a scavenge
//! is the background job that removes them from the disk.

use axum::http::StatusCode;
use axum::response::Response;
use daybook_auth::Operation;
use daybook_event_store::{ScavengeReport, ScavengeState};
use daybook_listen::route::{JSON, Permission, Problem, Route};
use serde::Serialize;
use utoipa::ToSchema;

use super::event_schema::optional_fields;
use super::{Api, Group, request};

/// The status of a run. Only `state` is set if there has been no run.
#[derive(Debug, Serialize, ToSchema)]
#[schema(as = Scavenge)]
struct ScavengeOut<'a> {
    /// `none`, `running`, `finished`, `stopped` or `failed`.
    state: &'static str,
    #[serde(flatten)]
    #[schema(schema_with = optional_fields::<RunOut>)]
    run: Option<RunOut<'a>>,
}

#[derive(Debug, Serialize, ToSchema)]
struct RunOut<'a> {
    id: &'a str,
    /// Why it failed.
    cause: Option<&'a str>,
    /// Milliseconds since 1970.
    began_ms: i64,
    ended_ms: Option<i64>,
    partitions: u64,
    partitions_done: u64,
    segments: u64,
    segments_rewritten: u64,
    segments_skipped: u64,
    events_removed: u64,
    bytes_read: u64,
    bytes_freed: u64,
    still_stored: &'a [String],
}

impl<'a> ScavengeOut<'a> {
    fn of(report: Option<&'a ScavengeReport>) -> Self {
        let run = report.map(|report| RunOut {
            id: &report.id,
            cause: match &report.state {
                ScavengeState::Failed { cause } => Some(cause),
                _ => None,
            },
            began_ms: report.began.0,
            ended_ms: report.ended.map(|at| at.0),
            partitions: report.partitions,
            partitions_done: report.partitions_done,
            segments: report.segments,
            segments_rewritten: report.segments_rewritten,
            segments_skipped: report.segments_skipped,
            events_removed: report.events_removed,
            bytes_read: report.bytes_read,
            bytes_freed: report.bytes_freed,
            still_stored: &report.still_stored,
        });
        Self { state: report.map_or("none", |report| report.state.name()), run }
    }
}

pub fn routes(group: Group) -> Group {
    let describe = Permission::Cluster(Operation::Describe);
    let alter = Permission::Cluster(Operation::Alter);
    let get = Route::get("/scavenge", "Get the running or the last scavenge", describe);
    let post = Route::post("/scavenge", "Start freeing the space of deleted events", alter).audited("start_scavenge");
    let delete = Route::delete("/scavenge", "Stop the running scavenge", alter).audited("stop_scavenge");

    group
        .add(get.returns::<ScavengeOut>(200, JSON), show)
        .add(post.returns::<ScavengeOut>(202, JSON), start)
        .add(delete.returns::<ScavengeOut>(200, JSON), stop)
}

async fn start(api: Api) -> Result<Response, Problem> {
    let report = api.store.request_scavenge().await?;
    Ok(request::json(StatusCode::ACCEPTED, &ScavengeOut::of(Some(&report))))
}

async fn show(api: Api) -> Result<Response, Problem> {
    Ok(request::json(StatusCode::OK, &ScavengeOut::of(api.store.scavenge_report().as_ref())))
}

/// Stops the active run, if any, and returns the report of the last run.
async fn stop(api: Api) -> Result<Response, Problem> {
    api.store.stop_scavenge().await;
    Ok(request::json(StatusCode::OK, &ScavengeOut::of(api.store.scavenge_report().as_ref())))
}
