//! Copies the committed offsets of consumer groups from the cluster that a Kafka source mirrors.
//!
//! The records have the same offsets in both clusters, so a group that moves to Daybook continues where it was. Groups
//! move one by one. An offset that a client has committed here is therefore never replaced by a copied one.
//!
//! A *step* is one write of the source to the log. A group is *split* if it has commits in both clusters, and is
//! further ahead in the other one. A partition is *verified* once a fetch has shown that the upstream partition
//! continues the local one.
//!
//! These are methods of [`Mirror`] (`mirror.rs`), one run of the source. *Upstream* is the other cluster.
//! `context.shard()` reads the local topics and offsets, and a local offset `is_mirrored` if the source has copied it.
//! `writer.write` stores a step and waits until it is applied. `observed` collects what the status of the source shows.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::time::{Duration, Instant};

use daybook_command::{AdvanceMirror, CommitOffsets, OffsetToCommit};
use daybook_connector_api::source::CaptureError;
use daybook_kafka_client::{Cluster, CommittedOffset, GroupListing, KafkaCode, TopicPartition};
use daybook_types::GroupId;

use crate::source::failure::kafka_failed;
use crate::source::mirror::Mirror;

const PAUSE_MIN: Duration = Duration::from_secs(1);
/// An unchanged offset is stored again after this time, so that it does not expire here before it does upstream.
const RENEWAL_MS: i64 = 3_600_000;
/// A step ends with the group that reaches this number.
const OFFSETS_PER_STEP: usize = 5_000;

/// How the offsets of one upstream group compare with the local ones.
#[derive(Default)]
struct Comparison {
    changed: Vec<OffsetToCommit>,
    /// A copied offset is before the end of its partition.
    has_unread_records: bool,
    /// An upstream offset is after one that a client has committed here.
    is_ahead: bool,
}

impl Mirror<'_> {
    pub async fn follow_groups(&self) -> Result<Infallible, CaptureError> {
        let mut cluster = self.options.connect().await?;
        loop {
            let started = Instant::now();
            // Records can be copied while a coordinator is not available.
            let error = self.copy_groups(&mut cluster).await.err();
            self.observed.lock().groups_error = error;

            // The pause is at least as long as the pass, so that many groups do not keep the other cluster busy.
            tokio::time::sleep(started.elapsed().max(PAUSE_MIN)).await;
        }
    }

    /// Copies the offsets of all selected groups once. Returns the groups that have upstream members and records left
    /// to read.
    pub async fn copy_groups(&self, cluster: &mut Cluster) -> Result<Vec<String>, CaptureError> {
        let mut step = AdvanceMirror::default();
        let mut offsets = 0;
        let mut reading = Vec::new();
        let mut split = Vec::new();

        for GroupListing { group, protocol_type, state, group_type, .. } in
            cluster.list_groups().await.map_err(kafka_failed)?
        {
            if !self.options.groups.takes(&group) || group_type.eq_ignore_ascii_case("share") {
                continue;
            }
            let (id, upstream) = match cluster.committed_offsets(&group).await {
                Err(error) if error.code() == Some(KafkaCode::GROUP_ID_NOT_FOUND) => continue,
                upstream => (GroupId::new(&group), upstream.map_err(kafka_failed)?),
            };

            let Comparison { changed, has_unread_records, is_ahead } = self.compare(&id, upstream);
            let has_members = !["", "Empty", "Dead"].contains(&state.as_str());
            reading.extend((has_members && has_unread_records).then(|| group.clone()));
            split.extend(is_ahead.then_some(group));

            offsets += changed.len();
            step.groups.extend((!changed.is_empty()).then_some(CommitOffsets {
                group: id,
                protocol_type,
                offsets: changed,
            }));
            if offsets >= OFFSETS_PER_STEP {
                self.writer.write(std::mem::take(&mut step)).await?;
                offsets = 0;
            }
        }

        if offsets > 0 {
            self.writer.write(step).await?;
        }
        self.observed.lock().split_groups = split;
        Ok(reading)
    }

    fn compare(&self, group: &GroupId, upstream: BTreeMap<TopicPartition, CommittedOffset>) -> Comparison {
        let shard = self.context.shard();
        let catalog = shard.catalog();
        let local = shard.group_offsets(group).unwrap_or_default();
        let renewed_before_ms = shard.clock().now_ms() - RENEWAL_MS;

        let mut found = Comparison::default();
        for (named, CommittedOffset { offset, metadata, .. }) in upstream {
            let id = catalog.topic(&named.topic).and_then(|topic| topic.partition(named.partition.0));
            let Some(partition) = id.filter(|id| self.observed.lock().is_verified(*id)) else { continue };
            let Some(ends) = shard.partition(partition) else { continue };

            let current = local.offsets.get(&partition);
            if let Some(committed) = current.filter(|current| !current.is_mirrored) {
                found.is_ahead |= offset > committed.offset;
                continue;
            }

            found.has_unread_records |= offset < ends.end_offset;
            // A copied offset is stored as at most the local end of its partition, so it is compared in that form.
            let is_current = current.is_some_and(|current| {
                let is_recent = current.committed_at.0 > renewed_before_ms;
                is_recent && current.offset == offset.min(ends.end_offset) && current.metadata == metadata
            });
            if !is_current {
                // A consumer would compare an upstream leader epoch with those of this log.
                found.changed.push(OffsetToCommit { partition, offset, leader_epoch: -1, metadata });
            }
        }
        found
    }
}
