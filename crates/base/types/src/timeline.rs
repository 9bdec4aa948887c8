//! Timelines, which distinguish the histories of a cluster that has lost entries.
//!
//! A restore, a recovery and a repair that cuts the log each begin a timeline, which uses the lost LSNs again. An LSN
//! therefore names an entry only together with the timeline that wrote it. The timelines of a running cluster never change.
//!
//! Producers can still have ids that the lost entries gave out. The upper bits of a producer id are therefore a
//! *prefix* that is derived from its timeline, and only the lower bits are a counter.
//!
//! An *LSN* is the number of an entry in the log. For example, a backup that ends at LSN 100 is restored after the
//! cluster had reached 150. The new timeline writes another entry 120, so a client that waits for the old entry 120
//! must get an error.

use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};
use thiserror::Error;

use crate::codec::Codec;
use crate::{Lsn, ProducerId, TimestampMs};

/// The bits of a producer id that count. They hold a time in microseconds until the year 2255.
const PRODUCER_COUNTER_BITS: u32 = 53;
/// The values of the bits above those. The highest bit but one stays free for a counter that follows a wrong clock.
const PRODUCER_PREFIXES: u64 = 1 << 9;

/// Identifies a timeline among those of all clusters. Its text has 16 hexadecimal digits.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize, Codec)]
pub struct TimelineId(pub u64);

/// The history of a cluster: its first timeline, and those that have followed it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize, Codec)]
pub struct Timelines {
    pub first: TimelineId,
    /// Oldest first. The last one is the current timeline.
    pub branches: Vec<Branch>,
}

/// A timeline that continues a part of the one before it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize, Codec)]
pub struct Branch {
    pub id: TimelineId,
    /// The last entry that it shares with the timeline before it.
    pub after: Lsn,
    /// When it was created. This is later than the time of the branch before it, even if the clock is wrong.
    pub began: TimestampMs,
}

/// An LSN with the timeline that wrote it. Its text is `LSN` in the first timeline, and otherwise `LSN:TIMELINE`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TimelineLsn {
    pub lsn: Lsn,
    /// `None` for the first timeline.
    pub branch: Option<TimelineId>,
}

/// Why an entry is not part of this history, and never will be.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
pub enum OtherHistory {
    #[error("LSN {lsn} was lost in a restore, a recovery or a repair, which kept its timeline only up to LSN {kept}")]
    Lost { lsn: Lsn, kept: Lsn },
    #[error(
        "timeline {id} is not in the history of this cluster; it belongs to another cluster, or was lost in a restore"
    )]
    UnknownTimeline { id: TimelineId },
}

impl TimelineId {
    /// The first timeline of the cluster with this id. Targets of sinks store the result, so it must never change.
    pub fn first_of(cluster_id: &str) -> Self {
        // FNV-1a is sufficient, because a cluster id is random.
        let step = |hash: u64, byte: u8| (hash ^ u64::from(byte)).wrapping_mul(0x0100_0000_01b3);
        Self(cluster_id.bytes().fold(0xcbf2_9ce4_8422_2325, step))
    }

    /// Never 0, which is the prefix of a first timeline.
    fn producer_prefix(self) -> i64 {
        (1 + self.0 % (PRODUCER_PREFIXES - 1)) as i64
    }
}

impl Timelines {
    pub fn current(&self) -> TimelineId {
        self.current_branch().map_or(self.first, |branch| branch.id)
    }

    /// The branch with which the current timeline began. `None` in the first timeline.
    pub fn current_branch(&self) -> Option<&Branch> {
        self.branches.last()
    }

    /// Begins a timeline after the entry `after`. Its id is `random`, unless its producer ids would then have the same
    /// prefix as those of the current timeline.
    pub fn branch(&mut self, random: u64, after: Lsn, now: TimestampMs) {
        let parent = self.current_branch().copied();
        assert!(parent.is_none_or(|parent| parent.after <= after), "a timeline keeps the start of the one before it");

        let repeats_prefix =
            parent.is_some_and(|parent| parent.id.producer_prefix() == TimelineId(random).producer_prefix());
        let id = TimelineId(random ^ u64::from(repeats_prefix));
        let earliest = parent.map_or(0, |parent| parent.began.0).saturating_add(1);
        self.branches.push(Branch { id, after, began: TimestampMs(now.0.max(earliest)) });
    }

    /// Adds the timeline to an LSN of this history.
    pub fn locate(&self, lsn: Lsn) -> TimelineLsn {
        let branch = self.branches.iter().rfind(|branch| branch.after < lsn);
        TimelineLsn { lsn, branch: branch.map(|branch| branch.id) }
    }

    /// Returns the LSN if this history has the entry, or can still get it.
    pub fn check(&self, TimelineLsn { lsn, branch }: TimelineLsn) -> Result<Lsn, OtherHistory> {
        let successor = match branch {
            None => 0,
            Some(id) => {
                let found = self.branches.iter().position(|known| known.id == id);
                found.ok_or(OtherHistory::UnknownTimeline { id })? + 1
            }
        };

        match self.branches.get(successor) {
            Some(next) if lsn > next.after => Err(OtherHistory::Lost { lsn, kept: next.after }),
            _ => Ok(lsn),
        }
    }

    /// What the current timeline adds to its counter of producer ids. It is 0 in the first timeline.
    pub fn producer_id_base(&self) -> i64 {
        self.current_branch().map_or(0, |branch| branch.id.producer_prefix() << PRODUCER_COUNTER_BITS)
    }

    /// Whether entries were lost, and the producer id was not given out since then.
    pub fn is_earlier_producer(&self, producer: ProducerId) -> bool {
        self.current_branch().is_some_and(|branch| producer.0 >> PRODUCER_COUNTER_BITS != branch.id.producer_prefix())
    }
}

impl fmt::Display for TimelineId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:016x}", self.0)
    }
}

impl FromStr for TimelineId {
    type Err = ();

    fn from_str(text: &str) -> Result<Self, ()> {
        u64::from_str_radix(text, 16).ok().filter(|_| text.len() == 16).map(Self).ok_or(())
    }
}

impl fmt::Display for TimelineLsn {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.branch {
            None => write!(f, "{}", self.lsn),
            Some(id) => write!(f, "{}:{id}", self.lsn),
        }
    }
}

impl FromStr for TimelineLsn {
    type Err = ();

    fn from_str(text: &str) -> Result<Self, ()> {
        let (lsn, branch) = match text.split_once(':') {
            Some((lsn, id)) => (lsn, Some(id.parse()?)),
            None => (text, None),
        };
        Ok(Self { lsn: Lsn(lsn.parse().map_err(drop)?), branch })
    }
}

#[cfg(test)]
mod tests;
