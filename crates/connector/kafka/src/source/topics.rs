//! Keeps the local topics of a Kafka source like those of the other cluster.
//!
//! The source calls this every few seconds. It creates the selected topics that are new, adds partitions, and copies
//! changed configs. The result is the *layout*, which lists the partitions by their upstream leader, so that the source
//! knows where to fetch.
//!
//! *Upstream* is the other cluster. An *origin* is what the source stores about one upstream topic: its id and the
//! configs that it last saw. A *step* is one write of the source to the log.
//!
//! These are methods of [`Mirror`] (`mirror.rs`), one run of the source. `context.shard()` reads the local catalog and
//! partitions. `cluster` is the client for the other cluster, and its lock keeps two calls from creating the same
//! topic. `writer.submit` proposes a step together with a change of the origins. `observed` collects what the status
//! shows.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;

use daybook_catalog::{Topic, topic_config};
use daybook_command::{AdvanceMirror, CreateTopic, MirrorAppend};
use daybook_connector_api::source::{CaptureError, SourceContext};
use daybook_kafka_client::{ClientError, Cluster, KafkaCode, OffsetQuery, TopicPartition, TopicView};
use daybook_types::{LeaderEpoch, Offset, PartitionId, PartitionIndex, TopicId, TopicName};
use uuid::Uuid;

use crate::source::failure::{diverged, kafka_failed};
use crate::source::mirror::Mirror;
use crate::source::options::MirrorOptions;
use crate::source::progress::Origins;

pub(crate) const TOPICS_PER_STEP_MAX: usize = 100;

/// Their effective values are copied, because the defaults of the clusters can differ. The order is disk format.
pub(crate) const COPIED_CONFIGS: [&str; 14] = [
    "cleanup.policy",
    "compression.type",
    "delete.retention.ms",
    "max.compaction.lag.ms",
    "max.message.bytes",
    "message.timestamp.after.max.ms",
    "message.timestamp.before.max.ms",
    "message.timestamp.type",
    "min.cleanable.dirty.ratio",
    "min.compaction.lag.ms",
    "retention.bytes",
    "retention.ms",
    "segment.bytes",
    "segment.ms",
];

/// The mirrored partitions by the address of their leader, if they have one.
pub(crate) type Layout = BTreeMap<Option<String>, Vec<MirroredPartition>>;
pub(crate) type Offsets = BTreeMap<TopicPartition, Offset>;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct MirroredPartition {
    pub local: PartitionId,
    pub topic: TopicName,
    pub upstream_id: TopicId,
    pub leader_epoch: LeaderEpoch,
}

impl Mirror<'_> {
    pub async fn copy_topics(&self) -> Result<Layout, CaptureError> {
        let mut cluster = self.cluster.lock().await;
        let selected = selected(self.context, &self.options, &mut cluster).await?;
        for part in selected.chunks(TOPICS_PER_STEP_MAX) {
            self.copy_definitions(&mut cluster, part).await?;
        }

        let mut layout = Layout::new();
        for upstream in &selected {
            let Some(topic) = local_copy(self.context, &upstream.name)? else { continue };
            for partition in &upstream.partitions {
                let leader = partition.leader.and_then(|node| cluster.view().broker(node));
                layout.entry(leader.map(|broker| broker.address())).or_default().push(MirroredPartition {
                    local: PartitionId { topic: topic.id, index: partition.partition },
                    topic: topic.name.clone(),
                    upstream_id: upstream.id,
                    leader_epoch: partition.leader_epoch,
                });
            }
        }

        let unfollowed = self.unfollowed(&mut cluster, &selected).await?;
        self.observed.lock().note_layout(&layout, unfollowed);
        Ok(layout)
    }

    /// Creates or extends the local copies of `topics` in one step. A config is copied only if it differs from the
    /// value that the source last saw upstream, so a local change of it stays until then.
    async fn copy_definitions(&self, cluster: &mut Cluster, topics: &[TopicView]) -> Result<(), CaptureError> {
        let mut all_configs = upstream_configs(cluster, topics).await?;
        let origins = self.writer.origins().await;
        let mut step = AdvanceMirror::default();
        let mut changed = Vec::new();

        for upstream in topics {
            let name = &upstream.name;
            let partitions = upstream.partitions.len() as i32;
            let local = local_copy(self.context, name)?;
            let (id, known) = local.map_or_else(|| (TopicId(Uuid::new_v4()), 0), |topic| (topic.id, topic.partitions));
            let origin = origins.0.get(&id).cloned().unwrap_or_default();
            if origin.id != upstream.id && !origin.id.is_none() {
                let what =
                    format!("upstream topic {name} was deleted and created again, or belongs to another cluster");
                return Err(diverged(name, what));
            }

            let values = all_configs.remove(name).unwrap_or_default();
            if partitions > known || values != origin.configs || origin.id != upstream.id {
                let configs = changed_configs(&origin.configs, &values);
                step.topics.push(CreateTopic { id, name: TopicName::new(name)?, partitions, configs });
                step.appends.extend(starts(cluster, name, id, known..partitions).await?);
                changed.push((id, upstream.id, values));
            }
        }
        if changed.is_empty() {
            return Ok(());
        }

        let update = |origins: &mut Arc<Origins>| {
            let origins = &mut Arc::make_mut(origins).0;
            let catalog = self.context.shard().catalog();
            origins.retain(|id, _| catalog.topic_by_id(*id).is_some());
            for (id, upstream_id, configs) in changed {
                let origin = origins.entry(id).or_default();
                origin.id = upstream_id;
                origin.configs = configs;
            }
        };
        self.writer.submit(step, update).await?.applied().await
    }

    /// The local copies whose topics were deleted upstream or are no longer selected.
    async fn unfollowed(&self, cluster: &mut Cluster, selected: &[TopicView]) -> Result<Vec<String>, CaptureError> {
        let selected = BTreeSet::from_iter(selected.iter().map(|topic| topic.name.as_str()));
        let mut names = Vec::new();
        for topic in self.context.shard().catalog().topics() {
            if topic.is_mirror_of(&self.context.source.name) && !selected.contains(topic.name.as_str()) {
                names.push(topic.name.to_string());
            }
        }

        // The list of all topics also omits those that the user may no longer see.
        for name in &names {
            if self.options.topics.takes(name)
                && let Err(error) = cluster.topic(name, false).await
                && error.code() != Some(KafkaCode::UNKNOWN_TOPIC_OR_PARTITION)
            {
                return Err(kafka_failed(error));
            }
        }
        Ok(names)
    }
}

pub(crate) async fn selected(
    context: &SourceContext,
    options: &MirrorOptions,
    cluster: &mut Cluster,
) -> Result<Vec<TopicView>, CaptureError> {
    let all = cluster.all_topics().await.map_err(kafka_failed)?;
    let catalog = context.shard().catalog();
    let usable = all.iter().filter(|topic| !topic.is_internal && !catalog.is_reserved(&topic.name));

    let checked = usable.filter(|topic| options.topics.takes(&topic.name)).map(|topic| match topic.code {
        KafkaCode::NONE => Ok(topic.clone()),
        code => Err(kafka_failed(ClientError::Topic { topic: topic.name.clone(), code, message: None })),
    });
    checked.collect()
}

/// Fails if another topic has the name.
pub(crate) fn local_copy(context: &SourceContext, name: &str) -> Result<Option<Arc<Topic>>, CaptureError> {
    match context.shard().catalog().topic(name) {
        Some(topic) if !topic.is_mirror_of(&context.source.name) => Err(CaptureError::lost(
            format!("topic {name} already exists here, and is not a mirror of this source"),
            format!("Delete the local topic {name}, or add it to exclude_topics."),
        )),
        found => Ok(found.cloned()),
    }
}

/// 0 if the partition was not created yet.
pub(crate) fn local_end(context: &SourceContext, upstream: &TopicPartition) -> Offset {
    let id =
        local_copy(context, &upstream.topic).ok().flatten().and_then(|topic| topic.partition(upstream.partition.0));
    id.and_then(|id| context.shard().partition(id)).map_or(Offset(0), |ends| ends.end_offset)
}

/// The high watermarks, which include open transactions.
pub(crate) async fn upstream_ends(cluster: &mut Cluster, topics: &[TopicView]) -> Result<Offsets, ClientError> {
    let mut ends = Offsets::new();
    for part in topics.chunks(TOPICS_PER_STEP_MAX) {
        let mut wanted = BTreeMap::new();
        for topic in part {
            wanted.extend(queries(&topic.name, 0..topic.partitions.len() as i32, OffsetQuery::Latest));
        }

        let found = cluster.list_offsets(&wanted).await?;
        ends.extend(found.into_iter().map(|(partition, found)| (partition, found.offset.unwrap_or_default())));
    }
    Ok(ends)
}

/// The values of `COPIED_CONFIGS` for each topic.
pub(crate) async fn upstream_configs(
    cluster: &mut Cluster,
    topics: &[TopicView],
) -> Result<BTreeMap<String, Vec<Option<String>>>, CaptureError> {
    let names: Vec<_> = topics.iter().map(|topic| topic.name.as_str()).collect();
    let described = cluster.configs_of_topics(&names, Some(&COPIED_CONFIGS)).await.map_err(kafka_failed)?;

    let values = described.into_iter().map(|(topic, entries)| {
        let value = |name| entries.iter().find(|entry| entry.name == name)?.value.clone();
        (topic, COPIED_CONFIGS.map(value).to_vec())
    });
    Ok(values.collect())
}

/// Omits values that only older brokers accept, such as very small segments.
fn changed_configs(before: &[Option<String>], after: &[Option<String>]) -> Vec<(String, String)> {
    let changed =
        COPIED_CONFIGS.into_iter().zip(after).enumerate().filter(|(at, (_, value))| before.get(*at) != Some(value));
    let set = changed.filter_map(|(_, (name, value))| Some((name.to_owned(), value.clone()?)));
    set.filter(|(name, value)| topic_config::check(name, value).is_ok()).collect()
}

/// New partitions begin where the upstream ones do, before any reader sees them.
async fn starts(
    cluster: &mut Cluster,
    name: &str,
    topic: TopicId,
    indexes: Range<i32>,
) -> Result<Vec<MirrorAppend>, CaptureError> {
    let found = cluster.list_offsets(&queries(name, indexes, OffsetQuery::Earliest)).await.map_err(kafka_failed)?;
    let appends = found.into_iter().map(|(upstream, found)| {
        let partition = PartitionId { topic, index: upstream.partition };
        let start = found.offset.unwrap_or_default();
        MirrorAppend { partition, start, end: start, ..MirrorAppend::default() }
    });
    Ok(appends.collect())
}

fn queries(topic: &str, indexes: Range<i32>, query: OffsetQuery) -> BTreeMap<TopicPartition, OffsetQuery> {
    indexes.map(|index| (TopicPartition::new(topic, PartitionIndex(index)), query)).collect()
}
