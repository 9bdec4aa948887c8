//! Computes the status of a Kafka source, which `daybook.sources` shows.
//!
//! The fetchers note here what the other cluster has answered for each partition. A task regularly compares that with
//! the ends of the local partitions. It reports whether the source is still copying, how far it is behind, and any
//! warnings.
//!
//! That task is a method of [`Mirror`] (`mirror.rs`), one run of the source, whose field `observed` holds the
//! [`Observations`]. *Upstream* is the other cluster, and the `Layout` lists its partitions by their leaders. The
//! status has the form of a database source, so each topic appears as a table, and offsets count as rows.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::time::Duration;

use daybook_connector_api::source::CaptureError;
use daybook_connector_statements::source::{CopyingRows, SourceState, SourceStatus, SourceTable, TableName};
use daybook_kafka_client::{CommittedFetch, KafkaCode};
use daybook_types::{Offset, PartitionId, TopicName};

use crate::source::mirror::Mirror;
use crate::source::topics::Layout;

const INTERVAL: Duration = Duration::from_millis(250);
const NAMES_SHOWN_MAX: usize = 5;

#[derive(Default)]
pub(crate) struct Observations {
    partitions: BTreeMap<PartitionId, Observed>,
    unfollowed_topics: Vec<String>,
    /// Groups that have committed offsets in both clusters.
    pub split_groups: Vec<String>,
    pub groups_error: Option<CaptureError>,
    pub last_loss: Option<String>,
    /// Why a requested *promotion*, which ends the copy so that clients can write here, still waits.
    pub obstacle: Option<String>,
}

struct Observed {
    topic: TopicName,
    /// The last stable offset at the first fetch. The topic counts as being copied until it is reached.
    first_end: Option<Offset>,
    /// The high watermark or the error of the last fetch.
    end: Option<Result<Offset, KafkaCode>>,
}

impl Observations {
    pub fn note_layout(&mut self, layout: &Layout, unfollowed_topics: Vec<String>) {
        let mut before = std::mem::take(&mut self.partitions);
        for (leader, partitions) in layout {
            for partition in partitions {
                let new = || Observed { topic: partition.topic.clone(), first_end: None, end: None };
                let mut observed = before.remove(&partition.local).unwrap_or_else(new);
                if leader.is_none() {
                    observed.end = Some(Err(KafkaCode::LEADER_NOT_AVAILABLE));
                }
                self.partitions.insert(partition.local, observed);
            }
        }
        self.unfollowed_topics = unfollowed_topics;
    }

    pub fn note_fetch(&mut self, partition: PartitionId, row: &CommittedFetch) {
        let Some(observed) = self.partitions.get_mut(&partition) else { return };
        if row.code == KafkaCode::NONE {
            observed.first_end.get_or_insert(row.stable_offset);
            observed.end = Some(Ok(row.high_watermark));
        } else {
            observed.end = Some(Err(row.code));
        }
    }

    /// Whether the last fetch has confirmed that the upstream partition continues the local one.
    pub fn is_verified(&self, partition: PartitionId) -> bool {
        matches!(self.partitions.get(&partition), Some(Observed { end: Some(Ok(_)), .. }))
    }

    pub fn is_all_verified(&self) -> bool {
        self.partitions.keys().all(|partition| self.is_verified(*partition))
    }

    fn warnings(&self) -> Vec<String> {
        let failing = self.partitions.iter().filter_map(|(id, observed)| {
            observed.end?.err().map(|code| format!("{}-{} ({code})", observed.topic, id.index))
        });

        let warnings = [
            self.obstacle.clone(),
            listed(&Vec::from_iter(failing))
                .map(|names| format!("these upstream partitions are not available: {names}")),
            listed(&self.unfollowed_topics)
                .map(|names| format!("these topics were deleted upstream or are no longer selected: {names}")),
            listed(&self.split_groups).map(|names| {
                format!(
                    "these groups have commits here and later ones upstream: {names}; delete them here to copy those"
                )
            }),
            self.groups_error.as_ref().map(|error| format!("the offsets of groups are not current: {error}")),
            self.last_loss.clone(),
        ];
        warnings.into_iter().flatten().collect()
    }
}

impl Mirror<'_> {
    pub async fn report_status(&self) -> Infallible {
        loop {
            self.context.status.send_replace(self.status());
            tokio::time::sleep(INTERVAL).await;
        }
    }

    fn status(&self) -> SourceStatus {
        let observations = self.observed.lock();
        let offsets = |from: Offset, to: Offset| to.max(from).0.abs_diff(from.0);

        let mut topics = BTreeMap::new();
        let mut behind_records = Some(0_u64);
        for (id, observed) in &observations.partitions {
            let Some(local) = self.context.shard().partition(*id) else { continue };
            let behind = observed.end.and_then(Result::ok).map(|end| offsets(local.end_offset, end));
            behind_records = behind_records.zip(behind).map(|(sum, behind)| sum.saturating_add(behind));

            let copied = offsets(local.start_offset, local.end_offset);
            // Before its first fetch, a partition counts as having one record left, so that its topic is shown as
            // copying.
            let left = observed.first_end.map_or(1, |end| offsets(local.end_offset, end));
            let rows = topics.entry(observed.topic.as_str()).or_insert(CopyingRows { copied: 0, of_about: 0 });
            rows.copied = rows.copied.saturating_add(copied);
            rows.of_about = rows.of_about.saturating_add(copied + left);
        }

        let tables = Vec::from_iter(topics.into_iter().map(|(topic, rows)| SourceTable {
            name: TableName { schema: String::new(), table: topic.to_owned() },
            topic: topic.to_owned(),
            copying: (rows.copied < rows.of_about).then_some(rows),
            stop: None,
        }));
        let is_copying = tables.iter().any(|table| table.copying.is_some());
        SourceStatus {
            state: if is_copying { SourceState::Copying } else { SourceState::Streaming },
            tables,
            behind_records,
            behind_ms: behind_records.filter(|behind| *behind == 0),
            warnings: observations.warnings(),
            ..SourceStatus::default()
        }
    }
}

fn listed(names: &[String]) -> Option<String> {
    match names.split_at(names.len().min(NAMES_SHOWN_MAX)) {
        ([], _) => None,
        (shown, []) => Some(shown.join(", ")),
        (shown, others) => Some(format!("{} and {} more", shown.join(", "), others.len())),
    }
}
