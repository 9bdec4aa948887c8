//! Changes the files of a member for a *promotion*, in which a standby takes over after the primary region is lost. The
//! latest writes can be missing, so the cluster continues on a new *timeline*, or branch of its history. This runs at a
//! start, before the member opens its log.
//!
//! The chosen standby begins the new timeline (`begin`), and every other member moves to it (`follow`). The member file
//! records that this has started, and the member cannot run until it has ended. Every step can be repeated after a crash.
//!
//! A *standby* is a member in a second region that receives the log but has no vote. The *member file*, `member.toml`,
//! has what a node must know before it can read its log. An *incarnation* is the number that identifies one replica of
//! a data shard.

mod begin;
mod follow;

use std::sync::Arc;

use anyhow::Context;
use daybook::DataDir;
use daybook_cluster_api::BucketLog;
use daybook_membership::{ChangeError, PROMOTIONS_MAX, PromotionId, TimelineChange};
use daybook_settings::Settings;
use daybook_types::ShardId;
use tokio::task::spawn_blocking;

use crate::member::{StoppedMember, tier_options};
use crate::stopped_shard::StoppedShard;

const RETRY_PAUSE: std::time::Duration = std::time::Duration::from_secs(1);

/// Returns when the member may start.
pub(crate) async fn reach_latest_timeline(settings: &Settings) -> anyhow::Result<()> {
    let settings = settings.clone();
    let Some(member) = spawn_blocking(|| StoppedMember::open(settings)).await??.map(Arc::new) else { return Ok(()) };

    if let Some(TimelineChange::Promoting(plan)) = member.file.get().timeline_change {
        let begun = on_disk(&member, move |member| begin::begin_timeline(member, &plan)).await;
        begun.context(
            "can't complete the promotion; start this member again, or promote another standby with --without",
        )?;
    }

    // If the promotion was interrupted, the operator can have promoted another standby meanwhile.
    while let Some(later) = member.find_later_timeline().await? {
        match follow::follow(&member, &later).await {
            Ok(()) => break,
            Err(error) if error.is::<ChangeError>() => tracing::warn!(%error, "cannot move to the new timeline yet"),
            Err(error) => return Err(error),
        }
        tokio::time::sleep(RETRY_PAUSE).await;
    }
    Ok(())
}

/// Opens a shard of the stopped member.
pub(crate) fn open_shard(member: &StoppedMember, id: ShardId) -> anyhow::Result<StoppedShard> {
    StoppedShard::open(&member.data, &tier_options(&member.settings.tier), id)
}

/// The incarnation of the stored replica of `shard`, unless it has no files or its state was about to be replaced.
pub(crate) fn usable_replica(data: &DataDir, shard: ShardId) -> Option<u32> {
    let file = data.replica_file(shard).ok()?;
    (file.replace_state_from.is_empty() && data.has_replica_directory(shard)).then_some(file.incarnation)
}

/// Records that the directory is on the timeline of the last of `promotions`.
fn complete(member: &StoppedMember, mut promotions: Vec<PromotionId>) -> anyhow::Result<()> {
    BucketLog::remove_files(&member.data.path)?;
    promotions.drain(..promotions.len().saturating_sub(PROMOTIONS_MAX));
    Ok(member.file.update(|file| {
        file.promotions = promotions;
        file.timeline_change = None;
        file.standbys.clear();
        file.replace_state_from.clear();
        file.may_have_lost_writes = false;
        file.unsynced_boot = None;
        // The new state can still have deleted events on disk, so the last scavenge, which removes them, must run
        // again.
        file.scavenged = 0;
    })?)
}

async fn on_disk<T: Send + 'static>(
    member: &Arc<StoppedMember>,
    work: impl FnOnce(&StoppedMember) -> anyhow::Result<T> + Send + 'static,
) -> anyhow::Result<T> {
    let member = Arc::clone(member);
    spawn_blocking(move || work(&member)).await?
}
