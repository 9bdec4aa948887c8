//! Counters by which a reader in another process learns whether its copies of the state are current.
//!
//! Apply only writes them, and does so before it answers. A reader that checks them therefore sees every acknowledged write.

use std::sync::atomic::{AtomicU64, Ordering};

use daybook_types::{Lsn, TopicId};

const APPLIED: usize = 0;
const TRIMS: usize = Metadata::Members as usize + 1;
const FIRST_TOPIC: usize = TRIMS + 1;
/// Topics that share a counter cause needless reads, but no wrong ones.
const TOPIC_COUNTERS: usize = 1021;

/// The parts of the state that a reader copies as a whole.
#[derive(Clone, Copy, Debug)]
pub enum Metadata {
    Catalog = 1,
    Access,
    Definitions,
    Members,
}

/// Has [`Self::COUNT`] values.
#[derive(Clone, Copy, Debug)]
pub struct ChangeCounters(pub &'static [AtomicU64]);

impl ChangeCounters {
    pub const COUNT: usize = FIRST_TOPIC + TOPIC_COUNTERS;

    pub fn applied(self) -> Lsn {
        Lsn(self.0[APPLIED].load(Ordering::Acquire))
    }

    /// Increases when `part` changes. A copy that is taken after this call has at least this version.
    pub fn version(self, part: Metadata) -> u64 {
        self.0[part as usize].load(Ordering::Acquire)
    }

    /// False only if no entry after `lsn` has changed a partition of `topic`.
    pub fn may_have_changed(self, topic: TopicId, lsn: Lsn) -> bool {
        self.of_topic(topic).load(Ordering::Acquire) > lsn.0
    }

    /// Increases after the start of any partition has moved.
    pub fn trim_count(self) -> u64 {
        self.0[TRIMS].load(Ordering::Acquire)
    }

    pub(crate) fn note_trim(self) {
        self.0[TRIMS].fetch_add(1, Ordering::Release);
    }

    pub(crate) fn note_applied(self, lsn: Lsn) {
        self.0[APPLIED].store(lsn.0, Ordering::Release);
    }

    pub(crate) fn note_metadata(self, part: Metadata) {
        self.0[part as usize].fetch_add(1, Ordering::Release);
    }

    pub(crate) fn note_topic(self, topic: TopicId, lsn: Lsn) {
        self.of_topic(topic).store(lsn.0, Ordering::Release);
    }

    pub(crate) fn note_all_topics(self, lsn: Lsn) {
        self.0[FIRST_TOPIC..].iter().for_each(|counter| counter.store(lsn.0, Ordering::Release));
    }

    fn of_topic(self, topic: TopicId) -> &'static AtomicU64 {
        &self.0[FIRST_TOPIC + topic.0.as_u64_pair().1 as usize % TOPIC_COUNTERS]
    }
}
