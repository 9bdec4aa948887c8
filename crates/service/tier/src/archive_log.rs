//! Copies the committed entries of the log from the WAL to the bucket.
//!
//! A *restore point*, which is a whole checkpoint in the bucket, is stored only every hour by default. With the entries
//! after it, a restore can reach any LSN, and loses only the last seconds. The leader uploads them in each round, as
//! objects called *parts*. The WAL keeps the entries after `tier.archived` until then.
//!
//! Copies of a data directory must not mix their logs. So a member uploads only if its directory is the known *owner*
//! of its objects, and has *claimed* its term, which means that no other process has used that term in the bucket. The
//! rules of erasures are stored before the entries (`store_rules`), because each restore must apply them.
//!
//! An *erasure* removes the records of a person. An entry is identified by its term and LSN. `archived` is set to the
//! maximum on a follower, so that the WAL keeps nothing for the bucket there. `point_needed` asks for a new restore
//! point when the log in the bucket cannot be continued without a gap.

use std::collections::BTreeSet;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Weak};

use daybook_handle::ShardHandle;
use daybook_types::{Lsn, Term};
use daybook_wal::Wal;

use crate::error::TierError;
use crate::history::LogPart;
use crate::references::Listing;
use crate::tier::Tier;
use crate::transfer::{TRANSFERS_MAX, in_parallel};

const PART_BYTES_MAX: usize = 8 * 1024 * 1024;

pub(crate) struct Archiver {
    pub tier: Arc<Tier>,
    pub shard: ShardHandle,
    pub wal: Weak<Wal>,
    /// The term of this member's leadership, and the last entry that the bucket has.
    pub position: Option<(Term, (Term, Lsn))>,
}

impl Archiver {
    /// Copies everything that is applied now.
    pub fn round(&mut self) -> Result<(), TierError> {
        let Some(leadership) = self.shard.leads() else {
            // The log that a follower keeps for other members is enough to continue after a failover.
            if self.shard.follows() {
                self.tier.archived.set(Lsn(u64::MAX));
            }
            return Ok(());
        };
        let position = self.position.filter(|(term, _)| *term == leadership.term).map(|(_, last)| last);
        // A new leader keeps its log until the bucket has answered.
        self.tier.archived.set(position.map_or(Lsn(0), |(_, lsn)| lsn));
        let may_write = self.tier.is_owner.load(Ordering::Acquire) && self.tier.claim_term(leadership.term)?.is_none();
        let Some(wal) = self.wal.upgrade().filter(|_| may_write) else { return Ok(()) };
        let last = match position {
            Some(last) if self.entry(last.1).is_some() => last,
            _ => self.find_start()?,
        };
        self.tier.store_rules(&self.shard)?;
        self.copy(&wal, leadership.term, last)
    }

    /// The last round before a stop. `led` is the last term in which this process led.
    ///
    /// A leader hands over before it stops, but its successor may be stopping too. So it copies its own entries itself.
    pub fn finish(&mut self, led: Term) -> Result<(), TierError> {
        if !self.tier.is_owner.load(Ordering::Acquire) {
            self.tier.uploader.lock().publish(BTreeSet::new())?;
        }
        self.round()?;

        let Some(wal) = self.wal.upgrade().filter(|_| self.shard.follows()) else { return Ok(()) };
        self.tier.store_rules(&self.shard)?;
        let newest = LogPart::list(&self.tier.bucket)?.pop().map(|part| part.last);
        if newest >= Some((led, self.shard.applied())) {
            return Ok(());
        }
        self.copy(&wal, led, self.find_start()?)
    }

    /// Copies the applied entries after `last`. Those of later terms are left to their leaders, which could otherwise not
    /// claim those terms.
    fn copy(&mut self, wal: &Wal, term: Term, mut last: (Term, Lsn)) -> Result<(), TierError> {
        let end = self.shard.applied();
        if last.1 < end {
            // With `wal.sync=os`, an applied entry could otherwise be lost and its LSN be used again.
            wal.sync()?;
        }
        loop {
            self.position = Some((term, last));
            self.tier.archived.set(last.1);
            self.shard.note_archived(last.1);
            metrics::gauge!("daybook_tier_archived_lsn", self.tier.labels()).set(last.1.0 as f64);
            let mut parts = Vec::new();
            while parts.len() < TRANSFERS_MAX {
                let mut records = wal.read(last.1.next(), end.next(), PART_BYTES_MAX)?;
                records.retain(|record| record.term <= term);
                let Some(record) = records.last() else { break };
                let after = std::mem::replace(&mut last, (record.term, record.lsn));
                parts.push((LogPart { after, last }, records));
            }
            if parts.is_empty() {
                return Ok(());
            }
            in_parallel(&parts, |(part, records)| Ok(part.write(&self.tier.bucket, records)?))?;
        }
    }

    /// Continues after the last part, or else after the first later restore point that the WAL has. The last restore point
    /// would leave a gap, because this leader can already have stored one. If the WAL has none, a new one is needed.
    fn find_start(&self) -> Result<(Term, Lsn), TierError> {
        let bucket = &self.tier.bucket;
        let part = LogPart::list(bucket)?.last().map(|part| part.last);
        let points = Listing::read(bucket)?.points;
        let later_points = points.iter().map(|point| point.entry).filter(|entry| Some(*entry) > part);
        if !self.tier.has_other_history.swap(false, Ordering::AcqRel)
            && let Some(entry) = part.into_iter().chain(later_points).find(|entry| self.entry(entry.1) == Some(*entry))
        {
            return Ok(entry);
        }
        let applied = self.shard.applied();
        if let Some((_, lsn)) = part {
            tracing::warn!(after = lsn.0, to = applied.0, "the log in the bucket has a gap; taking a restore point");
        }
        self.tier.point_needed.store(applied.0, Ordering::Release);
        self.entry(applied).ok_or(TierError::MissingEntry { lsn: applied })
    }

    /// `None` if the WAL cannot be read from the next entry on.
    fn entry(&self, lsn: Lsn) -> Option<(Term, Lsn)> {
        let wal = self.wal.upgrade()?;
        let kept = wal.read(lsn, lsn.next(), 1).ok().and_then(|records| Some((records.first()?.term, lsn)));
        kept.or_else(|| wal.purged().filter(|purged| purged.1 == lsn))
    }
}
