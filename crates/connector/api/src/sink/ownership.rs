//! Keeps a sink from overwriting data that it has not written.
//!
//! A sink of upserts deletes every row of its target that is not in its input, so a wrong table name in `CREATE SINK`
//! could empty a table. Each target therefore stores its *owner*, and calls [`check_owner`] before it writes. The owner
//! has the name of a sink, but a name can be used again. After a sink was dropped, others may have written to its target. So
//! a new sink owns no row there, even if it has the same name.
//!
//! The owner also names a *timeline*, which is one branch of a cluster's history. A cluster that was restored from a
//! backup has the same sinks as the original, but a new timeline. A target passes to another timeline only if that has
//! a higher *rank*, which is normally the time at which it began. So two clusters never take a target from each other
//! in turns.
//!
//! `TargetSpec` (`sink.rs`) describes what a sink writes to one table: its `name`, its `mode`, its options, and the
//! `active_sinks` of the cluster, which are those that are not paused. A stored owner looks like `orders_sink (appends)
//! (timeline ID of FIRST, rank 0)`.

use std::fmt;

use daybook_types::{TimelineId, Timelines};

use crate::sink::{SinkMode, TAKE_OVER_OPTION, TargetError, TargetSpec};

/// Follows the name of an owner that appends. Such a sink accepts rows of unknown origin, so it does not own all rows.
const APPENDS: &str = " (appends)";
/// Begins the last part of an owner.
const TIMELINE: &str = " (timeline ";

/// The cluster in which a sink runs.
#[derive(Clone, Copy, Debug, Default)]
pub struct SinkCluster {
    timeline: OwningTimeline,
    /// The value of [`TAKE_OVER_OPTION`], or 0.
    take_over: u64,
}

#[derive(Clone, Copy, Debug, Default)]
struct OwningTimeline {
    id: TimelineId,
    /// A cluster shares it with all that were restored from it.
    first: TimelineId,
    /// When the timeline began, or [`TAKE_OVER_OPTION`] if that is higher. A first timeline begins at 0.
    rank: u64,
}

impl SinkCluster {
    pub fn new(timelines: &Timelines, take_over: u64) -> Self {
        let began = timelines.current_branch().map_or(0, |branch| branch.began.0.unsigned_abs());
        let timeline = OwningTimeline { id: timelines.current(), first: timelines.first, rank: began.max(take_over) };
        Self { timeline, take_over }
    }

    /// Identifies the cluster, together with its standbys and the clusters that were restored from its backups.
    pub(super) fn first_timeline(&self) -> TimelineId {
        self.timeline.first
    }

    /// Fails unless this cluster may write to a location that the sink `name` of `owner` has.
    fn check(&self, location: &str, name: &str, owner: OwningTimeline) -> Result<(), TargetError> {
        let is_related = owner.first == self.timeline.first;
        // The times at which timelines began are compared only among copies of one cluster. An unrelated cluster needs
        // the option, however new it is.
        let rank = if is_related { self.timeline.rank } else { self.take_over };
        if owner.id == self.timeline.id || rank > owner.rank {
            return Ok(());
        }

        let cluster = if is_related { "another copy of this cluster, after a restore" } else { "another cluster" };
        Err(TargetError::Invalid(format!(
            "{location} belongs to the sink {name} of {cluster} (timeline {}); choose another name, or set \
             {TAKE_OVER_OPTION} = '{}' to stop that sink and write here instead",
            owner.id,
            owner.rank.saturating_add(1)
        )))
    }
}

impl TargetSpec {
    /// The text that a target stores as its owner, and later passes to [`check_owner`].
    pub fn owner(&self) -> String {
        let appends = if self.mode == SinkMode::Append { APPENDS } else { "" };
        format!("{}{appends}{}", self.name, self.cluster.timeline)
    }
}

/// The first name of the sink in a stored `owner`, if it belongs to the cluster that has this first timeline.
pub fn sink_of_cluster(owner: &str, cluster: TimelineId) -> Option<&str> {
    let (sink, timeline) = OwningTimeline::split_off(owner)?;
    (timeline.first == cluster).then(|| sink.strip_suffix(APPENDS).unwrap_or(sink))
}

/// Fails if `location` belongs to another sink or cluster, or has rows of unknown origin. `has_rows` is awaited only if it
/// matters.
pub async fn check_owner(
    spec: &TargetSpec,
    location: &str,
    owner: Option<&str>,
    has_rows: impl Future<Output = Result<bool, TargetError>>,
) -> Result<(), TargetError> {
    let with_timeline = owner.and_then(OwningTimeline::split_off);
    let owner = with_timeline.map(|(sink, _)| sink).or(owner);
    // A sink of another cluster passes the check below only with the option by which a user gives it this target.
    let is_moved = with_timeline.is_some_and(|(_, timeline)| timeline.first != spec.cluster.timeline.first);
    let owns_all_rows = owner == Some(spec.name.as_str()) && (!spec.is_new || is_moved);
    let owner = owner.map(|owner| owner.strip_suffix(APPENDS).unwrap_or(owner));

    if let Some((name, (_, timeline))) = owner.zip(with_timeline) {
        spec.cluster.check(location, name, timeline)?;
    }

    // Even `overwrite` does not take a location from a sink that runs. The option stays in the definition, so two sinks
    // that have it would take the location from each other endlessly.
    if let Some(owner) = spec.active_sinks.iter().find(|name| Some(name.as_str()) == owner && **name != spec.name) {
        return Err(TargetError::Invalid(format!(
            "{location} belongs to the sink {owner}; choose another name, or drop or pause that sink and set overwrite = 'true'"
        )));
    }

    if spec.options.parsed("overwrite")? == Some(true) {
        return Ok(());
    }

    match owner {
        Some(owner) if owner != spec.name => Err(TargetError::Invalid(format!(
            "{location} belongs to the sink {owner}, which does not run here; choose another name, or set overwrite = 'true' \
             to send all rows again; a sink keeps its target if you rename it with ALTER SINK"
        ))),
        _ if spec.mode == SinkMode::Upsert && !owns_all_rows && has_rows.await? => Err(TargetError::Invalid(format!(
            "{location} has data that this sink would delete; choose another name, or set overwrite = 'true'"
        ))),
        _ => Ok(()),
    }
}

impl OwningTimeline {
    /// Divides an owner into its sink and its timeline. `None` if it has no timeline.
    fn split_off(owner: &str) -> Option<(&str, Self)> {
        let (sink, rest) = owner.strip_suffix(')')?.rsplit_once(TIMELINE)?;
        let (id, rest) = rest.split_once(" of ")?;
        let (first, rank) = rest.split_once(", rank ")?;
        Some((sink, Self { id: id.parse().ok()?, first: first.parse().ok()?, rank: rank.parse().ok()? }))
    }
}

impl fmt::Display for OwningTimeline {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{TIMELINE}{} of {}, rank {})", self.id, self.first, self.rank)
    }
}

#[cfg(test)]
mod tests;
