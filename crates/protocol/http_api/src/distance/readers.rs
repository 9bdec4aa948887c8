//! The HTTP routes that show the lag of *readers*: consumer groups, subscriptions, sources, views, sinks and other
//! members.
//!
//! One lists the readers, worst first, and one shows the partitions of a single reader. A third lists what is *stuck*
//! until an operator acts, with a command for each item. All use the latest measurement of this member, without what
//! the client may not see.
//!
//! In the code, that measurement is the *sample*, and a *distance* is a reader's lag together with its status.

use std::borrow::Cow;

use daybook_auth::Identity;
use daybook_distance::{Distance, Reader, ReaderKind, Sample, Stuck, StuckKind};
use daybook_listen::route::{Client, Json, Page, Paging, Problem, Query, State, blocking};
use daybook_sampler::Sampler;
use serde::{Deserialize, Serialize};
use utoipa::{IntoParams, ToSchema};

#[derive(Deserialize, IntoParams)]
pub(crate) struct ReaderFilter {
    /// Only readers of this kind.
    #[param(inline)]
    kind: Option<ReaderKind>,
    /// The exact name.
    name: Option<String>,
    /// Only the readers of this topic, with their distances in it.
    topic: Option<String>,
    /// Only readers that are stalled, are at risk, or have lost records.
    attention: Option<bool>,
}

#[derive(Deserialize, IntoParams)]
pub(crate) struct ReaderName {
    /// The kind of the reader.
    #[param(inline)]
    kind: ReaderKind,
    /// The name of the reader.
    name: String,
}

#[derive(Serialize, ToSchema)]
pub(crate) struct ReaderItem {
    kind: ReaderKind,
    name: String,
    /// Of the worst partition.
    topic: Option<String>,
    partition: Option<i32>,
    #[serde(flatten)]
    distance: Distance,
}

#[derive(Serialize, ToSchema)]
pub(crate) struct ReaderPosition {
    topic: String,
    partition: i32,
    /// The next offset to read. Absent before the first commit.
    offset: Option<i64>,
    end_offset: i64,
    committed_at_ms: Option<i64>,
    #[serde(flatten)]
    distance: Distance,
}

#[derive(Serialize, ToSchema)]
pub(crate) struct StuckItem {
    kind: StuckKind,
    reader_kind: Option<ReaderKind>,
    name: String,
    topic: Option<String>,
    partition: Option<i32>,
    offset: Option<i64>,
    seconds: Option<f64>,
    problem: String,
    /// For a POSIX shell.
    command: String,
}

pub(crate) async fn list(
    State(sampler): State<Sampler>,
    Client(user): Client,
    paging: Paging,
    Query(filter): Query<ReaderFilter>,
) -> Result<Json<Page<ReaderItem>>, Problem> {
    blocking(move || {
        let sample = sampler.current();
        let named = sample.readers_for(&user).filter(|reader| paging.matches(&reader.name));
        let mut items = Vec::from_iter(named.filter_map(|reader| filter.select(&reader)));

        items.sort_by(|left, right| left.distance.worst_first(&right.distance));
        Json(paging.page(items, |item| item))
    })
    .await
}

pub(crate) async fn positions(
    State(sampler): State<Sampler>,
    Client(user): Client,
    paging: Paging,
    Query(ReaderName { kind, name }): Query<ReaderName>,
) -> Result<Json<Page<ReaderPosition>>, Problem> {
    blocking(move || {
        let sample = sampler.current();
        let reader = find(&sample, &user, kind, &name)?;
        let topics = reader.topics.iter().filter(|part| paging.matches(&part.topic));
        let mut all = Vec::from_iter(topics.flat_map(|part| part.partitions.iter().map(move |one| (&part.topic, one))));

        all.sort_by(|left, right| left.1.distance.worst_first(&right.1.distance));
        Ok(Json(paging.page(all, |(topic, one)| ReaderPosition {
            topic: topic.clone(),
            partition: one.partition,
            offset: one.offset,
            end_offset: one.end_offset,
            committed_at_ms: one.committed_at_ms,
            distance: one.distance,
        })))
    })
    .await?
}

pub(crate) async fn stuck(
    State(sampler): State<Sampler>,
    Client(user): Client,
    paging: Paging,
) -> Result<Json<Page<StuckItem>>, Problem> {
    blocking(move || {
        let sample = sampler.current();
        Json(paging.page(sample.stuck_for(&user).filter(|stuck| paging.matches(&stuck.name)), |stuck| {
            let Stuck { kind, reader_kind, name, topic, partition, offset, seconds, problem, command, .. } =
                stuck.clone();
            StuckItem { kind, reader_kind, name, topic, partition, offset, seconds, problem, command }
        }))
    })
    .await
}

pub(crate) fn find<'a>(
    sample: &'a Sample,
    user: &'a Identity,
    kind: ReaderKind,
    name: &str,
) -> Result<Cow<'a, Reader>, Problem> {
    sample.readers_for(user).find(|reader| reader.kind == kind && reader.name == name).ok_or_else(|| {
        let detail = format!("{} {name:?} has no position, or you may not describe it", kind.name());
        Problem::not_found("unknown-reader", detail)
    })
}

impl ReaderFilter {
    fn select(&self, reader: &Reader) -> Option<ReaderItem> {
        let worst = reader.topics.iter().find(|part| self.topic.as_ref().is_none_or(|topic| *topic == part.topic));
        let distance = if self.topic.is_some() { worst?.distance } else { reader.distance };
        let is_selected = self.kind.is_none_or(|kind| kind == reader.kind)
            && self.name.as_ref().is_none_or(|name| *name == reader.name)
            && (self.attention != Some(true) || distance.status.needs_attention());

        is_selected.then(|| ReaderItem {
            kind: reader.kind,
            name: reader.name.clone(),
            topic: worst.map(|part| part.topic.clone()),
            partition: worst.and_then(|part| part.partitions.first()).map(|one| one.partition),
            distance,
        })
    }
}
