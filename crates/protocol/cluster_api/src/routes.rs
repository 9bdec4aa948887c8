//! The HTTP routes below `/cluster`, which the commands of `daybook cluster` and the console call: the status, removing
//! a member, creating data shards, a switchover and others.
//!
//! Any member accepts them, and passes a change on to the leader. They never reveal the cluster's secret.
//!
//! `Cluster` passes a change to the leader, and its `local` is this member, with shard 0 in `main`. A *data shard* is a
//! further Raft group that stores the records of some partitions. A *standby* is a member in a second region that does
//! not vote. A *switchover* moves the votes to that region while both run, and a *promotion* does so after the first is
//! lost. A member has *caught up* when it has applied all that was committed at its start.

use std::ops::Range;
use std::sync::Arc;

use daybook_auth::Operation;
use daybook_listen::route::Permission::{self, Administrator};
use daybook_listen::route::{Client, Json, Path, Problem, Route, Routes, State};
use daybook_membership::{ChangeError, abandon_shard};
use daybook_types::{NodeId, Offset, PartitionId, ShardId};
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::cluster::Cluster;
use crate::peer::wire::{Changed, Empty, Switchover, change};
use crate::{CanStop, ClusterStatus, PromoteRequest, PromotionReport};

type ClusterParameter = State<Arc<Cluster>>;

#[derive(Serialize, ToSchema)]
struct ClusterChanged {
    node: u32,
    /// The version of the apply rules that is in force.
    rules: u32,
}

#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct ShardCount {
    /// The number of data shards afterwards. It cannot decrease.
    count: u32,
}

#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct SwitchoverRequest {
    /// The region whose standbys become the voters.
    region: String,
    /// Continue although it has fewer than three standbys.
    #[serde(default)]
    accept_one_voter: bool,
}

#[derive(Serialize, ToSchema)]
struct ShardAbandoned {
    lost: Vec<LostOffsets>,
}

#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct ShardRecovery {
    /// Continue even if the remaining replica lacks records.
    #[serde(default)]
    accept_loss: bool,
}

#[derive(Serialize, ToSchema)]
struct ShardRecovered {
    /// The member with the remaining replica.
    node: u32,
    /// False if nothing was changed, because the loss was not accepted.
    started: bool,
    lost: Vec<LostOffsets>,
}

#[derive(Serialize, ToSchema)]
struct LostOffsets {
    topic: String,
    partition: i32,
    start: i64,
    /// Exclusive.
    end: i64,
}

pub fn routes(cluster: Arc<Cluster>) -> Routes {
    Routes::group("Cluster", cluster)
        .add(
            Route::get("/cluster", "List the members, data shards and jobs", Permission::Cluster(Operation::Describe)),
            status,
        )
        .add(
            Route::get(
                "/cluster/members/{node}/can-stop",
                "Check that every shard keeps a majority without a member",
                Permission::Cluster(Operation::Describe),
            ),
            can_stop,
        )
        .add(
            Route::delete("/cluster/members/{node}", "Remove a member", Administrator).audited("remove_member"),
            |cluster: ClusterParameter, Path(node): Path<u32>| change(cluster, change::Kind::Remove(node)),
        )
        .add(
            Route::post("/cluster/members/{node}/lead", "Make a member the leader", Administrator)
                .audited("transfer_leadership"),
            |cluster: ClusterParameter, Path(node): Path<u32>| change(cluster, change::Kind::Lead(node)),
        )
        .add(
            Route::post("/cluster/jobs/{job}/cancel", "Cancel a move or a removal", Administrator)
                .audited("cancel_job"),
            |cluster: ClusterParameter, Path(job): Path<u64>| change(cluster, change::Kind::Cancel(job)),
        )
        .add(
            Route::post("/cluster/upgrade", "Complete a rolling upgrade", Administrator).audited("upgrade_cluster"),
            |cluster: ClusterParameter| change(cluster, change::Kind::Upgrade(Empty {})),
        )
        .add(
            Route::post("/cluster/switchover", "Begin to move the voters to another region", Administrator)
                .audited("switchover"),
            switchover,
        )
        .add(
            Route::post("/cluster/shards", "Create data shards", Administrator).audited("create_shards"),
            |cluster: ClusterParameter, Json(body): Json<ShardCount>| change(cluster, change::Kind::Shards(body.count)),
        )
        .add(
            Route::post("/cluster/shards/{shard}/abandon", "Give up the records of a lost data shard", Administrator)
                .audited("abandon_shard"),
            abandon,
        )
        .add(
            Route::post("/cluster/shards/{shard}/recover", "Continue a data shard from one replica", Administrator)
                .audited("recover_shard"),
            recover,
        )
        .add(
            Route::post("/cluster/promote", "Continue in this region after the primary one is lost", Administrator)
                .audited("promote_standby"),
            promote,
        )
        .finish()
}

/// The answer to a client of a member that has not caught up yet.
pub async fn starting() -> Problem {
    Problem::unavailable("this member has not caught up with a leader yet; see /readyz, or use another member")
}

async fn status(State(cluster): ClusterParameter, Client(identity): Client) -> Json<ClusterStatus> {
    let (status, placements) = tokio::join!(cluster.local.cluster_status(), cluster.local.placement_rows(&identity));
    Json(ClusterStatus { placements, ..status })
}

async fn can_stop(State(cluster): ClusterParameter, Path(node): Path<u32>) -> Result<Json<CanStop>, Problem> {
    require_caught_up(&cluster).await?;
    Ok(Json(cluster.local.can_stop(NodeId(node)).await.map_err(problem)?))
}

async fn change(State(cluster): ClusterParameter, change: change::Kind) -> Result<Json<ClusterChanged>, Problem> {
    require_caught_up(&cluster).await?;
    let Changed { node, rules, .. } = cluster.change(&change).await.map_err(problem)?;
    Ok(Json(ClusterChanged { node, rules }))
}

async fn switchover(
    cluster: ClusterParameter,
    Json(body): Json<SwitchoverRequest>,
) -> Result<Json<ClusterChanged>, Problem> {
    let request = Switchover { region: body.region, accepts_one_voter: body.accept_one_voter };
    change(cluster, change::Kind::Switchover(request)).await
}

async fn abandon(State(cluster): ClusterParameter, Path(shard): Path<u32>) -> Result<Json<ShardAbandoned>, Problem> {
    require_caught_up(&cluster).await?;
    cluster.local.require_lost(ShardId(shard)).await.map_err(problem)?;

    let main = &cluster.local.main.shard;
    let lost = abandon_shard(main, ShardId(shard)).await.map_err(problem)?;
    Ok(Json(ShardAbandoned { lost: describe_loss(&cluster, lost) }))
}

async fn recover(
    State(cluster): ClusterParameter,
    Path(shard): Path<u32>,
    Json(body): Json<ShardRecovery>,
) -> Result<Json<ShardRecovered>, Problem> {
    require_caught_up(&cluster).await?;
    let recovery = cluster.local.recover_shard(ShardId(shard), body.accept_loss).await.map_err(problem)?;
    let lost = describe_loss(&cluster, recovery.lost);
    Ok(Json(ShardRecovered { node: recovery.node.0, started: recovery.is_started, lost }))
}

/// A standby that has restarted without a leader never catches up, so this uses the users that it knows.
async fn promote(
    State(cluster): ClusterParameter,
    Json(body): Json<PromoteRequest>,
) -> Result<Json<PromotionReport>, Problem> {
    Ok(Json(cluster.local.promote(&body).await.map_err(problem)?))
}

fn describe_loss(cluster: &Cluster, lost: daybook_command::LostOffsets) -> Vec<LostOffsets> {
    let catalog = cluster.local.main.shard.catalog();
    let describe = |(id, offsets): (PartitionId, Range<Offset>)| LostOffsets {
        topic: catalog.topic_by_id(id.topic).map_or_else(|| id.topic.to_string(), |topic| topic.name.to_string()),
        partition: id.index.0,
        start: offsets.start.0,
        end: offsets.end.0,
    };
    lost.into_iter().map(describe).collect()
}

/// The leader trusts this member, which does not know the current users before it has caught up.
async fn require_caught_up(cluster: &Cluster) -> Result<(), Problem> {
    let has_caught_up = cluster.local.main.shard.status().borrow().caught_up;
    if has_caught_up { Ok(()) } else { Err(starting().await) }
}

fn problem(error: ChangeError) -> Problem {
    match error {
        ChangeError::Retry(cause) => Problem::unavailable(cause),
        error => Problem::change_refused(error.to_string()),
    }
}
