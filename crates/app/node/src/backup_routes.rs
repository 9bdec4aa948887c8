//! The HTTP routes through which `daybook backup` copies a running server.
//!
//! The first request takes a checkpoint and *pins* it, which keeps it readable while the server continues. The later
//! ones read parts of it. The client writes the files, so no request contains a path. A backup has all data and the
//! verifiers of all passwords, so only administrators may use these routes.
//!
//! Stored tables and materialized views have checkpoints of their own, which are *dumped* into the backup too. A
//! *stale* backup takes what this member has, without asking a leader.
//!
//! *Shard 0* is the Raft group of all members, which has the metadata and assigns all offsets. A *data shard* is a
//! further Raft group, which stores the records of some partitions. `data_shards.rs` pins those.

mod data_shards;

use std::collections::BTreeMap;
use std::fmt::Display;
use std::sync::Arc;

use axum::body::Bytes;
use axum::extract::State;
use axum::http::StatusCode;
use daybook::Daybook;
use daybook_handle::{DefinitionKind, ShardHandle};
use daybook_listen::route::{Json, Permission, Problem, Route, Routes};
use daybook_shard::ShardControl;
use daybook_shard::snapshot::{Pins, SnapshotError};
use daybook_types::{Lsn, Offset, PartitionId};
use daybook_view::{DumpPages, SqlCatalog, ViewStates};
use daybook_world::{Clock, RealClock};
use serde::Serialize;
use utoipa::ToSchema;

use self::data_shards::PinnedShards;
use crate::member::Local;

/// Retention runs only at intervals, so a second attempt almost always succeeds.
const ATTEMPTS_MAX: usize = 5;

#[derive(Clone)]
struct Sender {
    shard: ShardHandle,
    control: ShardControl,
    pins: Pins,
    local: Arc<Local>,
    /// `None` while the member is starting.
    views: Option<Arc<dyn ViewStates>>,
    cluster_id: String,
}

#[derive(Serialize, ToSchema)]
struct PinnedCheckpoint {
    /// The pin of each shard, by its id.
    #[schema(value_type = BTreeMap<String, u64>)]
    pins: BTreeMap<u32, u64>,
    /// The data shards of which no replica can be read. Only a stale checkpoint can have any.
    omitted_shards: Vec<u32>,
    cluster_id: String,
    lsn: u64,
    time_ms: i64,
    /// Whether the materialized views and the rows of tables with keys are included. Null if there are none.
    views: Option<bool>,
}

pub fn routes(engine: &Daybook, local: Arc<Local>, views: Option<Arc<dyn ViewStates>>) -> Routes {
    let shard = engine.store().shard().clone();
    let cluster_id = engine.directory().cluster_id.clone();
    // A backup contains all data and the verifiers of all passwords.
    let post = |path, summary| Route::post(path, summary, Permission::Administrator);

    Routes::group("Backup", Sender { shard, control: engine.control(), pins: engine.pins(), local, views, cluster_id })
        .add(post("/backup/pin", "Pin a checkpoint of all acknowledged writes").audited("backup"), pin_current)
        .add(post("/backup/pin-stale", "Pin the newest checkpoint of this member").audited("backup"), pin_stale)
        .add(post("/backup/read", "Read a part of a pinned checkpoint"), read)
        .finish()
}

async fn pin_current(State(sender): State<Sender>) -> Result<Json<PinnedCheckpoint>, Problem> {
    let stale = |cause: &dyn Display| {
        let detail = format!("can't take a checkpoint of all acknowledged writes: {cause}");
        Problem::new(StatusCode::SERVICE_UNAVAILABLE, "backup-stale", "a current backup is not possible", detail)
    };
    sender.shard.read_barrier().await.map_err(|error| stale(&error))?;
    let shards = data_shards::pin_all(&sender.local, &sender.shard, false).await.map_err(unreadable)?;
    if !shards.pinned.is_empty() {
        // The replica of a data shard repeats the decisions of shard 0, such as the offsets of a batch. The second
        // barrier ensures that the checkpoint of shard 0 has all decisions that the pinned replicas have applied.
        sender.shard.read_barrier().await.map_err(|error| stale(&error))?;
    }

    // The tables are dumped before the checkpoint of the shard. If retention meanwhile removes a record that a table
    // has not stored, neither part of the backup has it. Both are then taken again.
    for _ in 0..ATTEMPTS_MAX {
        let needed = needed_by_tables(&sender);
        let views = dump_views(&sender).await.transpose().map_err(|error| stale(&error))?;
        let lsn = sender.control.checkpoint().await.map_err(|error| stale(&error))?;
        if needed.iter().all(|(partition, first)| start_of(&sender, *partition) <= *first) {
            return pin(sender, lsn, views.map(Ok), shards).await;
        }
    }
    Err(stale(&"retention has removed records of a table during each attempt; try again"))
}

/// The first offset of each partition that the log has now, and that the checkpoint of a table may lack.
fn needed_by_tables(sender: &Sender) -> Vec<(PartitionId, Offset)> {
    // `holds().own()` has the offsets up to which the tables and views of this member have stored their input.
    let stored = sender.views.as_ref().and_then(|views| views.holds().own());
    let needed = stored.iter().flat_map(|stored| stored.of_tables());
    needed.map(|(partition, first)| (partition, first.max(start_of(sender, partition)))).collect()
}

fn start_of(sender: &Sender, partition: PartitionId) -> Offset {
    sender.shard.partition(partition).map_or(Offset(0), |ends| ends.start_offset)
}

/// For a member without a quorum, or a node that cannot write.
async fn pin_stale(State(sender): State<Sender>) -> Result<Json<PinnedCheckpoint>, Problem> {
    let shards = data_shards::pin_all(&sender.local, &sender.shard, true).await.map_err(unreadable)?;
    let views = dump_views(&sender).await;
    let applied = sender.shard.applied();
    let lsn = sender.control.checkpoint().await.unwrap_or_else(|_| sender.shard.status().borrow().checkpoint);
    let views =
        views.map(|views| if lsn >= applied { views } else { Err("they may be ahead of the checkpoint".to_owned()) });
    pin(sender, lsn, views, shards).await
}

/// `None` if no view and no table with keys is defined. Call before the checkpoint of the shard, which must contain all
/// that they have read.
async fn dump_views(sender: &Sender) -> Option<Result<DumpPages, String>> {
    let definitions = SqlCatalog::new(sender.shard.definitions());
    definitions.all().find(|one| one.kind == DefinitionKind::MaterializedView || one.is_stored_table())?;
    Some(match &sender.views {
        Some(views) => views.dump(None).await,
        None => Err("the views have not started yet".to_owned()),
    })
}

async fn pin(
    sender: Sender,
    lsn: Lsn,
    views: Option<Result<DumpPages, String>>,
    shards: PinnedShards,
) -> Result<Json<PinnedCheckpoint>, Problem> {
    let Sender { shard, pins, cluster_id, .. } = sender;
    let has_views = views.as_ref().map(Result::is_ok);
    let omitted_shards: Vec<_> = shards.omitted.iter().map(|shard| shard.0).collect();
    let (pin, mut all) = blocking(move || {
        let pin = pins.pin(())?;
        match views {
            Some(Ok(pages)) => pins.attach_views(pin, pages)?,
            Some(Err(cause)) => {
                tracing::warn!(cause, "the backup does not include the materialized views and the rows of tables")
            }
            None => {}
        }

        match data_shards::attach(shards, &shard, &pins, pin) {
            Ok(attached) => Ok((pin, BTreeMap::from_iter(attached))),
            Err(error) => {
                pins.answer(pin.release_request()).and(Err(SnapshotError::Exchange { cause: error.to_string() }))
            }
        }
    })
    .await?;

    all.insert(daybook::SHARD.0, pin.0);
    let time_ms = RealClock.now_ms();
    tracing::info!(lsn = lsn.0, "pinned a checkpoint for a backup");
    Ok(Json(PinnedCheckpoint { pins: all, omitted_shards, cluster_id, lsn: lsn.0, time_ms, views: has_views }))
}

async fn read(State(sender): State<Sender>, request: Bytes) -> Result<Bytes, Problem> {
    blocking(move || sender.pins.answer(request)).await
}

async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, SnapshotError> + Send + 'static,
) -> Result<T, Problem> {
    match tokio::task::spawn_blocking(work).await.map_err(unreadable)? {
        Err(error @ SnapshotError::Decode(_)) => Err(Problem::malformed(error.to_string())),
        result => result.map_err(unreadable),
    }
}

fn unreadable(cause: impl Display) -> Problem {
    Problem::new(StatusCode::SERVICE_UNAVAILABLE, "unavailable", "the checkpoint cannot be read", format!("{cause:#}"))
}
