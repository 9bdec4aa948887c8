//! Counters in shared memory, by which the SQL process learns whether its copies of the state are current.
//!
//! The SQL process is a child of the node, and runs queries and views. It keeps copies of the topics, users and SQL
//! objects (*definitions*). Asking the node before each statement would cost a round trip, whereas reading a counter
//! costs almost nothing. Further counters say which topics have new records, so that only the views over those topics
//! wake up.
//!
//! The node writes them when it applies an entry of the log, before it answers. A reader that checks them therefore
//! sees every acknowledged write.

use std::sync::atomic::{AtomicU64, Ordering};

use daybook_types::{Lsn, TopicId};

/// The indexes of the counters. The LSN of the last applied entry is first, and one for each [`Metadata`] follows.
const APPLIED: usize = 0;
const TRIMS: usize = Metadata::Members as usize + 1;
const COMPACTIONS: usize = TRIMS + 1;
/// Not 0 if the entry that is being applied must wake the reader.
const WAKES_READER: usize = COMPACTIONS + 1;
/// A flag for each counter of topics. These are the only values that the reader writes.
const FIRST_WATCHED: usize = WAKES_READER + 1;
const FIRST_TOPIC: usize = FIRST_WATCHED + TOPIC_COUNTERS;
/// Topics that share a counter cause needless reads, but no wrong ones.
const TOPIC_COUNTERS: usize = 1021;

/// Not the id of a topic. It counts as changed when the clock advances without a write.
pub const CLOCK_TOPIC: TopicId = TopicId::from_bytes([0; 16]);

/// The parts of the state that a reader copies as a whole.
#[derive(Clone, Copy, Debug)]
pub enum Metadata {
    Catalog = 1,
    Access,
    Definitions,
    Erasures,
    SinkRequests,
    Members,
}

/// Counters that tell a reader which parts of the state have changed. The slice has [`Self::COUNT`] values.
#[derive(Clone, Copy, Debug)]
pub struct ChangeCounters(pub &'static [AtomicU64]);

impl ChangeCounters {
    pub const COUNT: usize = FIRST_TOPIC + TOPIC_COUNTERS;

    pub fn applied(self) -> Lsn {
        Lsn(self.0[APPLIED].load(Ordering::Acquire))
    }

    /// The version of `part`, which increases when it changes. A copy that is taken after this call has at least this
    /// version.
    pub fn version(self, part: Metadata) -> u64 {
        self.0[part as usize].load(Ordering::Acquire)
    }

    /// Whether an entry after `lsn` may have changed a partition of `topic`. Only the answer `false` is certain.
    pub fn may_have_changed(self, topic: TopicId, lsn: Lsn) -> bool {
        self.of_topic(topic).load(Ordering::SeqCst) > lsn.0
    }

    /// A counter that increases after the start of any partition has moved.
    pub fn trim_count(self) -> u64 {
        self.0[TRIMS].load(Ordering::Acquire)
    }

    /// A counter that increases before any partition is compacted.
    pub fn compaction_count(self) -> u64 {
        self.0[COMPACTIONS].load(Ordering::Acquire)
    }

    /// Selects the topics whose changes wake the reader. A concurrent change either wakes it, or is visible to its next
    /// call of [`Self::may_have_changed`].
    pub fn watch_only(self, topics: &[TopicId]) {
        let mut flags = [0; TOPIC_COUNTERS];
        topics.iter().for_each(|topic| flags[slot(*topic)] = 1);

        for (stored, flag) in self.0[FIRST_WATCHED..].iter().zip(flags) {
            stored.store(flag, Ordering::SeqCst);
        }
    }

    /// True for each watched topic, and for some others.
    pub fn is_watched(self, topic: TopicId) -> bool {
        self.0[FIRST_WATCHED + slot(topic)].load(Ordering::SeqCst) != 0
    }

    /// Whether a watched topic, metadata or the start of a partition has changed since the last call.
    pub(crate) fn take_wake_up(self) -> bool {
        self.0[WAKES_READER].swap(0, Ordering::Relaxed) != 0
    }

    pub(crate) fn note_trim(self) {
        self.0[WAKES_READER].store(1, Ordering::Relaxed);
        self.0[TRIMS].fetch_add(1, Ordering::Release);
    }

    pub(crate) fn note_compaction(self) {
        self.0[COMPACTIONS].fetch_add(1, Ordering::Release);
    }

    pub(crate) fn note_applied(self, lsn: Lsn) {
        self.0[APPLIED].store(lsn.0, Ordering::Release);
    }

    pub(crate) fn note_metadata(self, part: Metadata) {
        self.0[WAKES_READER].store(1, Ordering::Relaxed);
        self.0[part as usize].fetch_add(1, Ordering::Release);
    }

    pub(crate) fn note_topic(self, topic: TopicId, lsn: Lsn) {
        self.of_topic(topic).store(lsn.0, Ordering::SeqCst);
        if self.is_watched(topic) {
            self.0[WAKES_READER].store(1, Ordering::Relaxed);
        }
    }

    pub(crate) fn note_all_topics(self, lsn: Lsn) {
        self.0[FIRST_TOPIC..].iter().for_each(|counter| counter.store(lsn.0, Ordering::Release));
    }

    fn of_topic(self, topic: TopicId) -> &'static AtomicU64 {
        &self.0[FIRST_TOPIC + slot(topic)]
    }
}

fn slot(topic: TopicId) -> usize {
    topic.0.as_u64_pair().1 as usize % TOPIC_COUNTERS
}
