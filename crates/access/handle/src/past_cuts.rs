//! Finds the state of all partitions at an earlier LSN or time, for queries with `AS OF`.
//!
//! That state is a *cut*: the end and the open transactions of each partition. Recent cuts are all in memory. For older
//! ones, the stored history has only a sample, so the result can be an earlier cut. This file also says when a topic
//! last lost records, because a query from before that entry would be incomplete.
//!
//! The methods extend `ShardHandle` (`handle.rs`), a member's access to the replicated log, whose `derived` is the
//! applied state. `cut_at` and `cut_at_time` return the recent cuts, and `derived.history()` is the stored sample. A
//! *scavenge* removes the records of deleted events from the disk.

use std::ops::RangeInclusive;

use daybook_state::apply::{ALL_EVENT_TOPICS, Removal};
use daybook_types::{Lsn, Offset, PartitionId, TimestampMs, TopicId};
use serde::{Deserialize, Serialize};

use crate::{Cut, ShardHandle};

/// A position in the past. An LSN must be applied.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub enum PastPosition {
    Lsn(Lsn),
    Time(TimestampMs),
}

/// The latest known cut that is not after a [`PastPosition`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum NearestCut {
    Exact(Cut),
    /// Entries between this cut and the position can be missing.
    Earlier(Cut),
    BeforeHistory {
        oldest: Lsn,
    },
}

/// The entries after which a reader of a topic finds other records than before. LSN 0 means never.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TopicHistory {
    /// The entry that gave the topic its name. Before it, the name belonged to another topic or to none.
    pub created: Lsn,
    /// The entry that made it an event topic, if it is one now.
    pub became_event_topic: Lsn,
    /// The last entry that moved the start of a partition.
    pub trimmed: Lsn,
    /// The last entry that allowed a compaction. The members remove the records afterwards.
    pub compacted: Lsn,
    /// For an event topic, the last request for a scavenge. It need not have removed anything from this topic.
    pub scavenged: Lsn,
}

impl ShardHandle {
    /// The cut of all partitions at `position`, or the closest one before it.
    pub fn nearest_cut(&self, position: PastPosition) -> NearestCut {
        let (recent, lsn, time) = match position {
            PastPosition::Lsn(lsn) => (self.cut_at(lsn), lsn, TimestampMs(i64::MAX)),
            PastPosition::Time(time) => (self.cut_at_time(time), Lsn(u64::MAX), time),
        };
        // A cut has no positive time if it is from before the data directory recorded its history. Such a cut can be
        // found by its LSN, but must not answer a request for a time.
        let fits = |clock: TimestampMs| matches!(position, PastPosition::Lsn(_)) || (1..=time.0).contains(&clock.0);
        if let Some(cut) = recent.filter(|cut| fits(cut.time)) {
            return NearestCut::Exact(cut);
        }

        let history = self.derived.history();
        let Some(found) = history.find(lsn, time).filter(|found| fits(found.clock)) else {
            return NearestCut::BeforeHistory { oldest: history.oldest().unwrap_or_default() };
        };

        let cut = Cut::new(found.lsn, found.clock, found.partitions);
        if found.is_exact { NearestCut::Exact(cut) } else { NearestCut::Earlier(cut) }
    }

    /// Reports the past ends of all partitions, oldest first, with the times between which they were reached. Slow.
    pub fn visit_past_ends(&self, visit: impl FnMut(PartitionId, Offset, RangeInclusive<TimestampMs>)) {
        self.derived.history().visit_ends(visit);
    }

    /// The LSN of the last entry that trimmed `topic`, or that compacted it if `counts_compaction`. 0 if there is none.
    pub fn last_removal(&self, topic: TopicId, counts_compaction: bool) -> Lsn {
        let removal = self.derived.removal(topic);
        if counts_compaction { removal.trimmed.max(removal.compacted) } else { removal.trimmed }
    }

    /// When `topic` began, and when it last lost records.
    pub fn topic_history(&self, topic: TopicId) -> TopicHistory {
        let Removal { trimmed, compacted, created, became_event_topic } = self.derived.removal(topic);
        let scavenged = if became_event_topic > Lsn(0) { self.member_infos().scavenge_requested } else { Lsn(0) };
        TopicHistory { created, became_event_topic, trimmed, compacted, scavenged }
    }

    /// The LSN of the last entry that deleted an event topic with records, or turned off its streams. 0 if there is none.
    pub fn last_event_topic_removal(&self) -> Lsn {
        self.derived.removal(ALL_EVENT_TOPICS).trimmed
    }
}
