//! The HTTP routes that show where writes go: the rate of each topic, the rates of its partitions, and its most
//! frequent keys. Operators use them to find out why one partition is much busier than the others.
//!
//! The numbers come from the *sample*, which is the latest of the measurements that the `Sampler` of this member takes.

use daybook_auth::{Identity, Operation, Resource};
use daybook_distance::{FrequentKey, PartitionLoad, Sample, TopicLoad};
use daybook_listen::route::{Client, Json, Page, Paging, Path, Problem, State, blocking};
use daybook_sampler::Sampler;
use serde::Serialize;
use tokio::sync::Semaphore;
use utoipa::ToSchema;

/// The sampler reads keys for one request at a time. The others wait here, without a blocking thread.
static KEY_REQUESTS: Semaphore = Semaphore::const_new(1);

#[derive(Serialize, ToSchema)]
pub(crate) struct TopicRates {
    name: String,
    partitions: usize,
    bytes: u64,
    /// Records per second.
    write_rate: f64,
    write_bytes_rate: f64,
    /// The write rate of the busiest partition, divided by the average.
    skew: Option<f64>,
}

pub(crate) async fn list(
    State(sampler): State<Sampler>,
    Client(user): Client,
    paging: Paging,
) -> Result<Json<Page<TopicRates>>, Problem> {
    blocking(move || {
        let sample = sampler.current();
        let mut topics = sample.busiest_topics();
        topics.retain(|topic| paging.matches(&topic.name) && topic.allows(&user, Operation::Describe));

        Json(paging.page(topics, |topic| TopicRates {
            name: topic.name.clone(),
            partitions: topic.partitions.len(),
            bytes: topic.bytes,
            write_rate: topic.write_rate,
            write_bytes_rate: topic.write_bytes_rate,
            skew: topic.skew(),
        }))
    })
    .await
}

pub(crate) async fn partitions(
    State(sampler): State<Sampler>,
    Client(user): Client,
    Path(topic): Path<String>,
    paging: Paging,
) -> Result<Json<Page<PartitionLoad>>, Problem> {
    blocking(move || {
        let mut partitions = find(&sampler, &sampler.current(), &user, Operation::Describe, &topic)?.partitions;
        partitions.retain(|one| paging.matches(&one.partition.to_string()));

        partitions.sort_by(|left, right| right.write_rate.total_cmp(&left.write_rate));
        Ok(Json(paging.page(partitions, |one| one)))
    })
    .await?
}

pub(crate) async fn keys(
    State(sampler): State<Sampler>,
    Client(user): Client,
    Path(topic): Path<String>,
    paging: Paging,
) -> Result<Json<Page<FrequentKey>>, Problem> {
    let turn = KEY_REQUESTS.acquire().await;
    blocking(move || {
        let _turn = turn;
        let keys = sampler.frequent_keys(&find(&sampler, &sampler.current(), &user, Operation::Read, &topic)?);
        Ok(Json(paging.page(keys.into_iter().filter(|one| paging.matches(&one.key)), |one| one)))
    })
    .await?
}

/// Returns the measurements of a topic, if `user` may do `operation` on it. A topic that is newer than the sample has
/// no partitions yet. A denial does not reveal whether the topic exists.
pub(crate) fn find(
    sampler: &Sampler,
    sample: &Sample,
    user: &Identity,
    operation: Operation,
    name: &str,
) -> Result<TopicLoad, Problem> {
    let has_streams = sampler.shards().catalog().topic(name).map(|topic| topic.settings.streams);
    let measured = sample.topic(name).cloned().unwrap_or_default();
    let topic = TopicLoad { name: name.to_owned(), has_streams: has_streams == Some(true), ..measured };

    if !topic.allows(user, operation) {
        return Err(user.deny(operation, Resource::topic(name)).into());
    }
    has_streams
        .map(|_| topic)
        .ok_or_else(|| Problem::not_found("unknown-topic", format!("topic {name:?} does not exist")))
}
