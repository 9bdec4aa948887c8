//! Delays what the PostgreSQL source confirms to its replication slot, so that the database keeps each change until a
//! standby of this cluster or the bucket has it too.
//!
//! Suppose that the source stores an event of an outbox and confirms it, and that the region is lost before the standby
//! has that entry. The event is then gone from both systems. So the source notes, once a second, how far it has stored the
//! WAL and where our log ends. It confirms that position when a copy of our log has reached that end.
//!
//! A standby can be away for days, and the database must not run out of space. Beyond a limit, the source confirms anyway.
//!
//! A *standby* is a member of our cluster in a second region, and the *bucket* is the object storage to which our log
//! is uploaded. An *outbox* is a table whose rows become events, and which the application may empty at once.

use std::collections::VecDeque;

use daybook_types::Lsn;

use crate::source::slot::Slot;

/// With more, the newest one is replaced, which only makes the next confirmation later.
const WAITING_MAX: usize = 1024;
/// The part of `max_slot_wal_keep_size` that is held. A slot releases its WAL only at the confirmation after the next
/// one, so it can retain twice as much.
const KEEP_SIZE_DIVISOR: u64 = 4;

/// Positions in the database's WAL are byte numbers, and those in our log are [`Lsn`]s.
#[derive(Debug, Default)]
pub(crate) struct SlotHold {
    confirmed: u64,
    /// Stored positions, each with an entry at which our log has it. Oldest first.
    waiting: VecDeque<(u64, Lsn)>,
    bytes_max: u64,
    /// The slot has passed changes that no copy has until it reaches this entry.
    unprotected_until: Option<Lsn>,
}

/// How far the source and the log are at one moment.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Positions {
    pub received: u64,
    pub stored: u64,
    /// Must be read after `stored`.
    pub applied: Lsn,
    /// How far a standby or the bucket has the log. `None` if the cluster has neither.
    pub copied: Option<Lsn>,
}

impl SlotHold {
    /// Takes the position of `slot` and the database's limit for it. At most `bytes_max` of WAL are held.
    pub fn observe(&mut self, slot: &Slot, bytes_max: u64) {
        let keep_size = slot.spare_bytes.map(|spare| spare.saturating_add(slot.retained_bytes));
        self.bytes_max = keep_size.map_or(bytes_max, |size| bytes_max.min(size / KEEP_SIZE_DIVISOR));
        self.confirmed = self.confirmed.max(slot.confirmed_lsn);
    }

    /// Returns the position that the source may confirm now. It is never after the stored one.
    pub fn advance(&mut self, Positions { received, stored, applied, copied }: Positions) -> u64 {
        if self.waiting.back().map_or(self.confirmed, |(position, _)| *position) < stored {
            self.waiting.truncate(WAITING_MAX - 1);
            self.waiting.push_back((stored, applied));
        }

        let copied = copied.unwrap_or(applied);
        while let Some((position, _)) = self.waiting.pop_front_if(|(_, lsn)| *lsn <= copied) {
            self.confirmed = self.confirmed.max(position);
        }
        self.unprotected_until.take_if(|lsn| *lsn <= copied);

        if !self.waiting.is_empty() && received.saturating_sub(self.confirmed) > self.bytes_max {
            self.waiting.clear();
            self.confirmed = stored;
            self.unprotected_until = Some(applied);
        }
        self.confirmed.min(stored)
    }

    pub fn warning(&self) -> Option<String> {
        self.unprotected_until.map(|_| {
            format!(
                "the source has confirmed changes that no standby and no bucket has, because the database would have kept more \
                 than {} MiB of WAL for them; a promotion or a restore would lose them: check `daybook cluster status`",
                self.bytes_max >> 20
            )
        })
    }
}
