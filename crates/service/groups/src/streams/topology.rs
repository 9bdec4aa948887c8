//! Derives the tasks and the internal topics of a Kafka Streams application from its topology (KIP-1071).
//!
//! The *topology* describes the application as *subtopologies*, which are connected only through topics. Each reads
//! *source* topics of the user, and can use internal topics that the server creates: *repartition* topics between
//! subtopologies, and *changelog* topics for its state.
//!
//! A subtopology has as many tasks as its largest input has partitions. If it reads `orders` with 6 partitions, it has
//! 6 tasks, and a repartition topic that only it writes gets 6 partitions. No tasks are assigned while a topic is
//! missing or has the wrong number of partitions.

use std::collections::{BTreeMap, BTreeSet, BinaryHeap};
use std::sync::Arc;

use daybook_types::codec::Codec;
use thiserror::Error;

use crate::assignment::{KnownTopic, Topics};
use crate::error::GroupError;

/// These limits bound the time for which a heartbeat holds its lock, and the size of the stored group.
const SUBTOPOLOGIES_MAX: usize = 1_000;
const SUBTOPOLOGY_ID_BYTES_MAX: usize = 32;
const TOPOLOGY_BYTES_MAX: usize = 2 * 1024 * 1024;
const TASKS_MAX: i64 = 50_000;
/// The most topics that one status names.
const NAMES_SHOWN_MAX: usize = 10;

/// The subtopologies by id.
#[derive(Clone, Debug, Default, PartialEq, Eq, Codec)]
pub struct Topology(pub BTreeMap<Arc<str>, Subtopology>);

/// A part of an application that is connected to the other parts only through topics.
#[derive(Clone, Debug, Default, PartialEq, Eq, Codec)]
pub struct Subtopology {
    /// The input topics that the user creates.
    pub sources: BTreeSet<Arc<str>>,
    pub repartition_sinks: BTreeSet<Arc<str>>,
    pub repartition_sources: InternalTopics,
    /// Not empty if the tasks have state that a standby can copy.
    pub changelogs: InternalTopics,
    /// Sets of inputs that are joined, and must have the same number of partitions.
    pub copartitioned: BTreeSet<BTreeSet<Arc<str>>>,
}

/// Topics that the server creates for the application, by name.
pub type InternalTopics = BTreeMap<Arc<str>, InternalTopic>;

#[derive(Clone, Debug, Default, PartialEq, Eq, Codec)]
pub struct InternalTopic {
    /// 0 if the server derives the number.
    pub partitions: i32,
    /// 0 for the server's default.
    pub replication_factor: i16,
    pub configs: BTreeMap<Arc<str>, Arc<str>>,
}

/// Why no tasks can be assigned.
#[derive(Clone, Debug, Error, PartialEq, Eq)]
pub enum NotReady {
    #[error("Source topics {} are missing.", shown(.0.iter()))]
    MissingSources(BTreeSet<Arc<str>>),
    #[error("Topics {} are joined, and must have the same number of partitions.", shown(.0.iter()))]
    NotCopartitioned(BTreeSet<Arc<str>>),
    #[error("Internal topic {name} has {found} partitions, but needs {needed}. Reset the application.")]
    WrongPartitions { name: Arc<str>, found: i32, needed: i32 },
    #[error("The application has {0} tasks, but the maximum is {max}. Use fewer partitions.", max = TASKS_MAX)]
    TooManyTasks(i64),
    /// The caller must create these topics. Their partition counts are set.
    #[error("Internal topics {} are missing.", shown(.0.keys()))]
    MissingInternal(InternalTopics),
}

/// A topology applied to the topics of one moment.
#[derive(Debug, Default)]
pub(super) struct Resolved {
    /// The version of the topics; `None` if they must be read again.
    pub version: Option<u64>,
    /// The input topics that exist.
    pub inputs: BTreeMap<Arc<str>, KnownTopic>,
    /// The number of partitions that each topic has or needs.
    pub partitions: Counts,
    /// By subtopology. Empty unless the topics are ready.
    pub task_counts: Counts,
    pub not_ready: Option<NotReady>,
}

type Counts = BTreeMap<Arc<str>, i32>;

impl Topology {
    /// The names of all source and internal topics. A name can appear more than once.
    pub fn topic_names(&self) -> impl Iterator<Item = &str> {
        self.0.values().flat_map(|part| {
            let internal = part.repartition_sources.keys().chain(part.changelogs.keys());
            part.sources.iter().chain(&part.repartition_sinks).chain(internal).map(|name| &**name)
        })
    }

    /// Runs the checks that do not depend on topics.
    pub(super) fn check(&self) -> Result<(), GroupError> {
        let invalid = |reason| Err(GroupError::InvalidTopology { reason });
        if self.0.len() > SUBTOPOLOGIES_MAX || self.bytes() > TOPOLOGY_BYTES_MAX {
            return invalid("it has more than 1000 subtopologies or needs more than 2 MiB");
        }
        if self.0.keys().any(|id| id.len() > SUBTOPOLOGY_ID_BYTES_MAX) {
            return invalid("the id of a subtopology has more than 32 bytes");
        }
        if self.0.values().flat_map(|part| part.changelogs.values()).any(|topic| topic.partitions != 0) {
            return invalid("a changelog topic must not specify its number of partitions");
        }
        let mut partitions: Counts = self.sources().map(|name| (name.clone(), 1)).collect();
        self.derive_repartitions(&mut partitions);
        if self.0.values().flat_map(Subtopology::inputs).any(|name| !partitions.contains_key(name)) {
            return invalid("a repartition topic is not reachable from any source topic");
        }
        Ok(())
    }

    pub(super) fn resolve(&self, topics: &dyn Topics) -> Resolved {
        let inputs = self.0.values().flat_map(Subtopology::inputs);
        let inputs = inputs.filter_map(|name| Some((name.clone(), topics.find(name)?))).collect();
        let mut resolved = Resolved { version: Some(topics.version()), inputs, ..Resolved::default() };
        match self.count_tasks(topics, &mut resolved.partitions) {
            Ok(task_counts) => resolved.task_counts = task_counts,
            Err(not_ready) => resolved.not_ready = Some(not_ready),
        }
        resolved
    }

    /// Memory held.
    pub(super) fn bytes(&self) -> usize {
        const ENTRY_BYTES: usize = 64;
        let names = self.0.iter().flat_map(|(id, part)| {
            let configs = part.internal().flat_map(|(_, topic)| &topic.configs).flat_map(|(key, value)| [key, value]);
            let outputs = part.repartition_sinks.iter().chain(part.changelogs.keys());
            part.inputs().chain(outputs).chain(part.copartitioned.iter().flatten()).chain(configs).chain([id])
        });
        names.map(|name| ENTRY_BYTES + name.len()).sum()
    }

    fn count_tasks(&self, topics: &dyn Topics, partitions: &mut Counts) -> Result<Counts, NotReady> {
        partitions.extend(self.sources().filter_map(|name| Some((name.clone(), topics.find(name)?.partitions))));
        let missing: BTreeSet<_> = self.sources().filter(|name| !partitions.contains_key(*name)).cloned().collect();
        if !missing.is_empty() {
            return Err(NotReady::MissingSources(missing));
        }
        let fixed = self.derive_repartitions(partitions);
        for joined in self.0.values().flat_map(|part| &part.copartitioned) {
            let given: BTreeSet<i32> = joined.iter().filter_map(|name| fixed.get(name).copied()).collect();
            if given.len() > 1 {
                return Err(NotReady::NotCopartitioned(joined.clone()));
            }
            let count = given.first().copied().unwrap_or_else(|| largest(joined.iter(), partitions));
            partitions.extend(joined.iter().map(|name| (name.clone(), count)));
        }
        let mut task_counts = Counts::new();
        for (id, part) in &self.0 {
            let count = largest(part.inputs(), partitions);
            task_counts.insert(id.clone(), count);
            // A source topic can serve as the changelog of its table.
            for name in part.changelogs.keys().filter(|name| !fixed.contains_key(*name)) {
                raise(partitions, name, count);
            }
        }
        let tasks = task_counts.values().copied().map(i64::from).sum();
        if tasks > TASKS_MAX {
            return Err(NotReady::TooManyTasks(tasks));
        }
        self.check_internal(topics, partitions).map(|()| task_counts)
    }

    /// Gives each repartition topic without a fixed count as many partitions as its largest writer has tasks. `partitions`
    /// has the source topics at first. Returns the counts that are fixed.
    fn derive_repartitions(&self, partitions: &mut Counts) -> Counts {
        let given =
            self.0.values().flat_map(|part| &part.repartition_sources).filter(|(_, topic)| topic.partitions > 0);
        partitions.extend(given.map(|(name, topic)| (name.clone(), topic.partitions)));
        let fixed = partitions.clone();
        let mut readers: BTreeMap<_, Vec<_>> = BTreeMap::new();
        for (id, part) in &self.0 {
            part.inputs().for_each(|name| readers.entry(name).or_default().push((id, part)));
        }
        // The largest counts come first, so each subtopology needs only one visit.
        let mut pending: BinaryHeap<_> = fixed.iter().map(|(name, count)| (*count, name.clone())).collect();
        let mut visited = BTreeSet::new();
        while let Some((count, input)) = pending.pop() {
            for (_, part) in readers.get(&input).into_iter().flatten().filter(|(id, _)| visited.insert(*id)) {
                for name in &part.repartition_sinks {
                    if !fixed.contains_key(name) && raise(partitions, name, count) {
                        pending.push((count, name.clone()));
                    }
                }
            }
        }
        fixed
    }

    fn check_internal(&self, topics: &dyn Topics, partitions: &Counts) -> Result<(), NotReady> {
        let mut missing = InternalTopics::new();
        for (name, topic) in self.0.values().flat_map(Subtopology::internal) {
            let Some(&needed) = partitions.get(name) else { continue };
            match topics.find(name).map(|found| found.partitions) {
                Some(found) if found == needed => {}
                Some(found) => return Err(NotReady::WrongPartitions { name: name.clone(), found, needed }),
                None => {
                    missing.insert(name.clone(), InternalTopic { partitions: needed, ..topic.clone() });
                }
            }
        }
        if missing.is_empty() { Ok(()) } else { Err(NotReady::MissingInternal(missing)) }
    }

    fn sources(&self) -> impl Iterator<Item = &Arc<str>> {
        self.0.values().flat_map(|part| &part.sources)
    }
}

impl Subtopology {
    pub(super) fn inputs(&self) -> impl Iterator<Item = &Arc<str>> {
        self.sources.iter().chain(self.repartition_sources.keys())
    }

    fn internal(&self) -> impl Iterator<Item = (&Arc<str>, &InternalTopic)> {
        self.repartition_sources.iter().chain(&self.changelogs)
    }
}

fn largest<'a>(names: impl Iterator<Item = &'a Arc<str>>, partitions: &Counts) -> i32 {
    names.filter_map(|name| partitions.get(name).copied()).max().unwrap_or(0)
}

/// Returns whether the topic had fewer partitions than `count`.
fn raise(partitions: &mut Counts, name: &Arc<str>, count: i32) -> bool {
    let is_lower = partitions.get(name).copied().unwrap_or(0) < count;
    if is_lower {
        partitions.insert(name.clone(), count);
    }
    is_lower
}

fn shown<'a>(names: impl ExactSizeIterator<Item = &'a Arc<str>>) -> String {
    let more = names.len().saturating_sub(NAMES_SHOWN_MAX);
    let first = names.take(NAMES_SHOWN_MAX).cloned().collect::<Vec<_>>().join(", ");
    if more == 0 { first } else { format!("{first} and {more} more") }
}
