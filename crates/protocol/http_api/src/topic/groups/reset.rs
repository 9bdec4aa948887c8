//! The HTTP route that makes a Kafka group continue at other offsets: at the start, at the end, at a time, or at a
//! given offset.
//!
//! The group must have no members, because they would overwrite the new offsets with their next commit. A dry run only
//! returns the old and the new offsets.

use std::fmt::Display;
use std::sync::Arc;

use daybook_auth::{Operation, Resource};
use daybook_catalog::Topic;
use daybook_kafka_api::messages::alter_share_group_offsets_request::{
    AlterShareGroupOffsetsRequestPartition as SharePartition, AlterShareGroupOffsetsRequestTopic as ShareTopic,
};
use daybook_kafka_api::messages::offset_commit_request::{
    OffsetCommitRequestPartition as CommitPartition, OffsetCommitRequestTopic as CommitTopic,
};
use daybook_kafka_api::messages::{AlterShareGroupOffsetsRequest, OffsetCommitRequest};
use daybook_listen::route::{Client, Json, Path, Problem, State, blocking, detached};
use daybook_types::{GroupId, PartitionId};
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use super::state::{SHARE, VisibleGroup};
use crate::topic::kafka::{check, has_members, text};
use crate::topic::{Answer, TopicApi, select_partitions};

#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct GroupReset {
    to: ResetTarget,
    /// The offset, the time in milliseconds since 1970, or the number of offsets to move by.
    value: Option<i64>,
    /// By default, the partitions that the group already reads.
    topic: Option<String>,
    partition: Option<i32>,
    /// Only return the changes.
    #[serde(default)]
    dry_run: bool,
}

#[derive(Clone, Copy, Deserialize, ToSchema)]
#[serde(rename_all = "lowercase")]
enum ResetTarget {
    Earliest,
    Latest,
    Offset,
    Time,
    Shift,
}

#[derive(Serialize, ToSchema)]
pub struct ResetResult {
    applied: bool,
    changes: Vec<OffsetChange>,
}

#[derive(Serialize, ToSchema)]
struct OffsetChange {
    topic: String,
    partition: i32,
    from: Option<i64>,
    /// Within the start and the end of the partition.
    to: i64,
}

pub async fn reset(
    State(api): State<TopicApi>,
    client: Client,
    Path(name): Path<String>,
    Json(reset): Json<GroupReset>,
) -> Answer<ResetResult> {
    client.authorize(Operation::Read, Resource::group(&name))?;
    let topic = match &reset.topic {
        Some(name) => Some(api.topic(&client, Operation::Read, name).await?),
        None => None,
    };

    let applied = !reset.dry_run;
    let id = GroupId::new(&name);
    let planner = (api.clone(), client.clone());
    let (group, changes) = blocking(move || reset.plan(&planner.0, &planner.1, &id, topic)).await??;
    if !applied {
        return Ok(Json(ResetResult { applied, changes }));
    }
    if !group.members.is_empty() {
        return Err(has_members());
    }

    // A separate task completes the change and its audit record even if the client disconnects.
    detached(async move {
        match group.kind {
            SHARE => move_share_group(&api, &client, &name, &changes).await?,
            _ => commit(&api, &client, &name, &changes).await?,
        }
        Ok(Json(ResetResult { applied, changes }))
    })
    .await?
}

impl GroupReset {
    fn plan(
        &self,
        api: &TopicApi,
        client: &Client,
        id: &GroupId,
        topic: Option<Arc<Topic>>,
    ) -> Result<(VisibleGroup, Vec<OffsetChange>), Problem> {
        let mut group = VisibleGroup::read(api, client, id)?;
        let partitions = match &topic {
            Some(topic) => select_partitions(topic, self.partition)?,
            None if self.partition.is_some() => return Err(Problem::unprocessable("a partition needs a topic")),
            None if group.offsets.is_empty() => {
                return Err(Problem::unprocessable(format!("group {id} has no offsets; name a topic")));
            }
            None => group.offsets.keys().copied().collect(),
        };
        group.topics.extend(topic.map(|topic| (topic.id, topic)));

        let mut changes = Vec::new();
        for id in partitions {
            let topic = group.topic_name(id).to_owned();
            let from = group.offsets.get(&id).copied().flatten();
            client.authorize(Operation::Read, Resource::topic(&topic))?;
            changes.push(OffsetChange { topic, partition: id.index.0, from, to: self.target(api, id, from)? });
        }
        changes.sort_by(|a, b| a.topic.cmp(&b.topic));
        Ok((group, changes))
    }

    fn target(&self, api: &TopicApi, id: PartitionId, from: Option<i64>) -> Result<i64, Problem> {
        let ends = api.ends(id);
        let start = ends.start_offset.0;
        let end = ends.end_offset.0;

        let wanted = match (self.to, self.value) {
            (ResetTarget::Earliest, _) => start,
            (ResetTarget::Latest, _) => end,
            (_, None) => return Err(Problem::unprocessable("offset, time and shift need a value")),
            (ResetTarget::Offset, Some(offset)) => offset,
            (ResetTarget::Time, Some(time_ms)) => api.offset_at(id, time_ms)?,
            (ResetTarget::Shift, Some(count)) => from.unwrap_or(start).saturating_add(count),
        };
        Ok(wanted.min(end).max(start))
    }
}

async fn commit(api: &TopicApi, client: &Client, group: &str, changes: &[OffsetChange]) -> Result<(), Problem> {
    let partition = |each: &OffsetChange| {
        CommitPartition::default().with_partition_index(each.partition).with_committed_offset(each.to)
    };
    let topics = changes.chunk_by(|a, b| a.topic == b.topic).map(|same| {
        CommitTopic::default()
            .with_name(text(&same[0].topic).into())
            .with_partitions(same.iter().map(partition).collect())
    });
    let request = OffsetCommitRequest::default().with_group_id(text(group).into()).with_topics(topics.collect());

    // This runs the Kafka handler inside the process, with version 9 of the request.
    let response = api.call(client, 9, request).await?;
    let result =
        response.topics.iter().flat_map(|topic| &topic.partitions).try_for_each(|each| check(each.error_code, None));

    // The handler records nothing, because it cannot distinguish this from a consumer's commit.
    let error = result.as_ref().err().map(Problem::detail);
    client.audit_change("alter_offsets", Resource::group(group), error.as_ref().map(|error| error as &dyn Display));
    result
}

/// Moves the start offsets of a *share group*, whose members share partitions as a queue and commit no offsets.
async fn move_share_group(
    api: &TopicApi,
    client: &Client,
    group: &str,
    changes: &[OffsetChange],
) -> Result<(), Problem> {
    let partition =
        |each: &OffsetChange| SharePartition::default().with_partition_index(each.partition).with_start_offset(each.to);
    let topics = changes.chunk_by(|a, b| a.topic == b.topic).map(|same| {
        ShareTopic::default()
            .with_topic_name(text(&same[0].topic).into())
            .with_partitions(same.iter().map(partition).collect())
    });
    let request =
        AlterShareGroupOffsetsRequest::default().with_group_id(text(group).into()).with_topics(topics.collect());

    let response = api.call(client, 0, request).await?;
    check(response.error_code, response.error_message.as_deref())?;
    response.responses.iter().flat_map(|topic| &topic.partitions).try_for_each(|each| check(each.error_code, None))
}
