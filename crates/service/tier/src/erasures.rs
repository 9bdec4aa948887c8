//! Stores the erasures of a cluster in its bucket, and how far each has come there. An *erasure* is a set of rules that
//! select the records of a person.
//!
//! Suppose that entry 900 of the main log (shard 0) erases a customer. A restore of yesterday's state would bring the
//! records back, so it needs these rules. The leader therefore stores them below `erasures` (`store_rules`), outside
//! the stored checkpoints (*restore points*), and they never expire.
//!
//! Removing the data from the bucket takes several steps (`worker/erase.rs`). Each leaves a *mark*, an object without
//! contents whose name states a [`Fact`]. For example, `erased/00000000000000000900-member-2` says that node 2 no
//! longer refers to data of the erasures up to 900. By the marks, a new leader continues where the last one stopped. A
//! fact stays true, so a late write by a deposed leader is harmless.
//!
//! A restore or a failover that loses entries begins a new branch of the history, a *timeline*, which uses the lost
//! LSNs again. The name of a mark on such a branch therefore ends with the id of that branch.

use std::sync::atomic::Ordering;

use daybook_bucket::{Bucket, BucketError};
use daybook_handle::{Erasure, ShardHandle};
use daybook_shard::snapshot::seal;
use daybook_types::{Lsn, TimelineLsn, Timelines, TimestampMs};

use crate::chunk::numbers;
use crate::history::entry_id;
use crate::positions::MAIN;
use crate::references::PointId;
use crate::tier::Tier;
use crate::transfer::get_sealed;

const RULES_DIR: &str = "erasures";
const MARKS_DIR: &str = "erased";

/// A fact about all erasures up to an LSN of shard 0.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Mark {
    pub erasure: Lsn,
    pub fact: Fact,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Fact {
    /// This restore point and all later ones have no erased data.
    CleanFrom(PointId),
    /// This member no longer lists or caches any object with erased data.
    Released(u32),
    /// No object of the shard has any. In shard 0, this includes all data shards.
    Done,
}

/// The marks of one shard, by ascending erasure.
pub(crate) struct Marks(Vec<Mark>);

impl Tier {
    /// Stores the erasures that the bucket lacks. Call only on the leader.
    pub(crate) fn store_rules(&self, shard: &ShardHandle) -> Result<(), BucketError> {
        let erasures = shard.erasures();
        if self.shard != MAIN || erasures.last_lsn().0 <= self.rules_stored_to.load(Ordering::Acquire) {
            return Ok(());
        }

        // An erasure with a `parent` only removes what a view or a sink has written from the erased data. It is not
        // stored, because a restored cluster derives it again.
        let stored = self.bucket.list(RULES_DIR)?;
        for erasure in erasures.iter().filter(|erasure| erasure.parent.is_none()) {
            let name = format!("{:020}-{}", erasure.lsn.0, erasure.id.simple());
            if stored.binary_search(&name).is_err() {
                self.bucket.put(&format!("{RULES_DIR}/{name}"), seal(|out| out.bytes(&erasure.encode())))?;
            }
        }
        self.rules_stored_to.fetch_max(erasures.last_lsn().0, Ordering::AcqRel);
        Ok(())
    }
}

/// Oldest first. An erasure in an older format is omitted: it is from before the migration of the data directory, so the
/// state in each readable restore point has it.
pub(crate) fn read_rules(main: &Bucket) -> Result<Vec<Erasure>, BucketError> {
    let read = |name: &String| get_sealed(main, &format!("{RULES_DIR}/{name}"), |from| Erasure::decode(from.slice()?));
    let names = main.list(RULES_DIR)?;
    names.iter().map(read).filter(|erasure| !matches!(erasure, Err(BucketError::Unsupported { .. }))).collect()
}

impl Marks {
    /// Lists the marks in the bucket, except those of erasures that are not in the history `timelines`.
    pub fn read(bucket: &Bucket, timelines: &Timelines) -> Result<Self, BucketError> {
        Ok(Self(bucket.list(MARKS_DIR)?.iter().filter_map(|name| Mark::parse(name, timelines)).collect()))
    }

    /// The last erasure for which `fact` holds, or 0. [`Fact::Done`] implies all others.
    pub fn last(&self, fact: Fact) -> Lsn {
        self.0.iter().rfind(|mark| [fact, Fact::Done].contains(&mark.fact)).map_or(Lsn(0), |mark| mark.erasure)
    }

    pub fn clean_points(&self) -> impl DoubleEndedIterator<Item = (Lsn, PointId)> {
        self.0.iter().filter_map(|mark| match mark.fact {
            Fact::CleanFrom(point) => Some((mark.erasure, point)),
            _ => None,
        })
    }

    /// The last erasure with a mark `CleanFrom` whose restore point passes `accepts`, or 0.
    pub fn last_clean(&self, accepts: impl Fn(&PointId) -> bool) -> Lsn {
        self.clean_points().rfind(|(_, point)| accepts(point)).map_or(Lsn(0), |(erasure, _)| erasure)
    }

    pub fn delete_before(&self, bucket: &Bucket, timelines: &Timelines, erasure: Lsn) -> Result<(), BucketError> {
        bucket.delete(self.0.iter().filter(|mark| mark.erasure < erasure).map(|mark| mark.name(timelines)))
    }
}

impl Mark {
    pub fn write(&self, bucket: &Bucket, timelines: &Timelines) -> Result<(), BucketError> {
        bucket.put(&self.name(timelines), seal(|_| {}))
    }

    fn name(&self, timelines: &Timelines) -> String {
        let fact = match self.fact {
            Fact::CleanFrom(PointId { entry: (term, lsn), time }) => format!("point-{}-{}-{}", term.0, lsn.0, time.0),
            Fact::Released(owner) => format!("member-{owner}"),
            Fact::Done => "done".to_owned(),
        };
        let branch = timelines.locate(self.erasure).branch.map(|id| format!(".{id}")).unwrap_or_default();
        format!("{MARKS_DIR}/{:020}-{fact}{branch}", self.erasure.0)
    }

    fn parse(name: &str, timelines: &Timelines) -> Option<Self> {
        let (name, branch) = match name.split_once('.') {
            Some((name, id)) => (name, Some(id.parse().ok()?)),
            None => (name, None),
        };
        let (erasure, fact) = name.split_once('-')?;
        let fact = match fact.split_once('-') {
            Some(("point", point)) => {
                let [term, lsn, time] = numbers(point)?;
                Fact::CleanFrom(PointId { entry: entry_id(term, lsn)?, time: TimestampMs(time as i64) })
            }
            Some(("member", owner)) => Fact::Released(owner.parse().ok()?),
            _ => (fact == "done").then_some(Fact::Done)?,
        };
        let erasure = timelines.check(TimelineLsn { lsn: Lsn(erasure.parse().ok()?), branch }).ok()?;
        Some(Self { erasure, fact })
    }
}
