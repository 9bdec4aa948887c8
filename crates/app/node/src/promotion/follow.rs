//! Moves a stopped member to the new history after a standby was promoted without it. The member can have writes that
//! the promoted one lacks. It saves those in a file for the operator, sends its lost erasures to the new leader, and
//! then replaces its state by a snapshot.
//!
//! Invariant: its state is replaced only after its lost writes are saved, and its lost erasures are in the new log.
//!
//! A *promotion* lets a standby, a member in a second region, take over. `Later` is a running member that has a later
//! promotion than this one. The member file records the step, so that a restart continues there: `Fenced` until the
//! lost writes are saved, and then `Replacing`. `views_fit` names a promotion after which the stored views are still
//! valid. Without one, they are deleted.
//!
//! An *erasure* permanently removes chosen records, usually those of one person. One that only the lost region has made
//! must be repeated, because the new history still has the data.

use std::sync::Arc;

use anyhow::{Context, bail, ensure};
use daybook::{ReplicaFile, SHARD};
use daybook_membership::{ChangeError, PromotionId, TimelineChange};
use daybook_state::apply::ShardState;
use daybook_types::{Lsn, NodeId};

use super::{complete, on_disk, open_shard};
use crate::lost_writes::{self, Baseline};
use crate::member::{Later, StoppedMember};
use crate::new_history::empty_log;

const JOIN_AGAIN: &str = "to add this machine again, use --join with an empty directory";

/// Fails with a [`ChangeError`] if another attempt can succeed.
pub(super) async fn follow(member: &Arc<StoppedMember>, later: &Later) -> anyhow::Result<()> {
    let promotions: Vec<_> = later.credentials.promotions.iter().copied().map(PromotionId).collect();
    let views_fit = match member.file.get().timeline_change {
        Some(TimelineChange::Replacing { views_fit, .. }) => views_fit,
        Some(TimelineChange::Fenced { applied, .. }) => save_lost_writes(member, later, &promotions, applied).await?,
        _ => {
            tracing::warn!(address = later.address, "this member is fenced, because a standby was promoted");
            set_step(member, TimelineChange::Fenced { address: later.address.clone(), applied: None })?;
            save_lost_writes(member, later, &promotions, None).await?
        }
    };

    let address = later.address.clone();
    set_step(member, TimelineChange::Replacing { address: address.clone(), views_fit })?;
    if later.has_removed_caller().await {
        bail!("this node was removed after a promotion; see `daybook cluster lost-writes`; {JOIN_AGAIN}");
    }
    if !member.pull_snapshot(later).await? {
        return Err(ChangeError::Retry(format!("{address} has not sent a snapshot")).into());
    }

    let keeps_views = views_fit.is_some_and(|id| promotions.contains(&id));
    on_disk(member, move |member| replace_states(member, &address, keeps_views)).await?;
    tracing::info!(keeps_views, "moved to the timeline of the promotion");
    complete(member, promotions)
}

/// Returns the first promotion that this member has missed, if its views contain nothing that was lost in it.
async fn save_lost_writes(
    member: &Arc<StoppedMember>,
    later: &Later,
    promotions: &[PromotionId],
    applied: Option<Lsn>,
) -> anyhow::Result<Option<PromotionId>> {
    let failed = || format!("can't find the writes that a promotion has lost; see `daybook log export`; {JOIN_AGAIN}");
    let own = member.file.get().promotions;
    // `missed` is the first promotion that this member lacks. `discarded` is its own first one that the later history
    // lacks, if both sides have had one.
    let (missed, discarded) =
        PromotionId::fork(&own, promotions).context("too many were missed").with_context(failed)?;
    // The baseline summarizes the state that the promotion has kept. All that this member has beyond it is lost.
    let baseline = later.baseline(missed).await?.with_context(failed)?;
    let baseline = Baseline::decode(baseline).with_context(failed)?;
    let kept = baseline.kept.clone();

    let saved = on_disk(member, move |member| lost_writes::save(member, missed, baseline, discarded)).await;
    let saved = saved.with_context(failed)?;
    for erasure in saved.erasures {
        later.erase(erasure).await?;
    }

    // The views stay valid only if this member has applied nothing but entries that the promotion has kept. `gaps` are
    // data shards whose kept records do not end at that entry.
    let is_same_log = discarded.is_none() && kept.gaps.is_empty() && saved.last_term <= kept.term;
    Ok((is_same_log && applied.is_some_and(|applied| applied <= kept.lsn)).then_some(missed))
}

/// Installs the snapshot of shard 0. Each replica pulls its own when the member runs, first from `address`.
fn replace_states(member: &StoppedMember, address: &str, keeps_views: bool) -> anyhow::Result<()> {
    let data = &member.data;
    match keeps_views {
        true => data.install_snapshot(SHARD)?,
        false => data.replace_state(SHARD)?,
    }

    let main = open_shard(member, SHARD)?;
    data.discard_log(SHARD)?;
    empty_log(data, &main)?;

    let node = NodeId(data.node_id);
    let state = ShardState::restore(&main.kv)?.derived();
    ensure!(
        state.members().get(node).is_none_or(|known| known.incarnation == data.incarnation),
        "the admission of this member was lost in a promotion, and another one now has the id {node}; {JOIN_AGAIN}"
    );

    let map = state.shard_map().borrow().clone();
    for id in data.shards()? {
        let Some(planned) = map.shards.get(&id).and_then(|info| info.replica_on(node)) else {
            data.delete_replica(id)?;
            continue;
        };

        let replace_state_from = vec![address.to_owned()];
        let file = ReplicaFile { incarnation: planned.incarnation, replace_state_from, ..ReplicaFile::default() };
        data.set_replica_file(id, &file)?;
        data.discard_log(id)?;
    }
    Ok(())
}

fn set_step(member: &StoppedMember, step: TimelineChange) -> anyhow::Result<()> {
    Ok(member.file.update(|file| file.timeline_change = Some(step))?)
}
