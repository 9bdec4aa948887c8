//! The unfinished items of one *lane* of a persistent subscription, and how much of its progress is stored.
//!
//! A subscription has one lane for new events, and one for parked events that are replayed. The *floor* of a lane is
//! its lowest unfinished number. From time to time the floor is stored as the checkpoint, which the methods here call
//! to *keep* it. At most one such write is in flight.

use super::ident::{ConsumerId, MonotonicMs};
use crate::delivery::{DeliveryState as Open, Run};

pub(super) type DeliveryStatus = crate::delivery::DeliveryStatus<ConsumerId>;

#[derive(Debug)]
pub(super) struct DeliveryState {
    open: Open<ConsumerId>,
    keep: Keep,
}

/// The checkpoint state of a lane.
#[derive(Debug)]
struct Keep {
    /// The last checkpoint that is known to be stored.
    kept: u64,
    /// The checkpoint that is being written, if a write is in flight.
    keeping: Option<u64>,
    /// When the last write began.
    last: MonotonicMs,
}

impl DeliveryState {
    pub fn new(start: u64, now: MonotonicMs) -> Self {
        Self { open: Open::new(start), keep: Keep { kept: start, keeping: None, last: now } }
    }

    /// The lowest number of the lane that is not finished.
    pub fn floor(&self) -> u64 {
        self.open.floor()
    }

    /// The lowest number that may still be offered.
    pub fn next(&self) -> u64 {
        self.open.next()
    }

    pub fn kept(&self) -> u64 {
        self.keep.kept
    }

    pub fn is_idle(&self) -> bool {
        self.open.is_idle()
    }

    /// Opens a number and skips those between the last one and this one. Returns `false` if it can no longer be opened.
    pub fn open(&mut self, number: u64, affinity: Option<u64>) -> bool {
        self.open.open(number, affinity)
    }

    /// Skips the numbers below `next` that have not been offered, so that they can no longer be offered.
    pub fn pass(&mut self, next: u64) {
        self.open.pass(next);
    }

    pub fn get(&self, number: u64) -> Option<&Run<ConsumerId>> {
        self.open.get(number)
    }

    pub fn get_mut(&mut self, number: u64) -> Option<&mut Run<ConsumerId>> {
        self.open.get_mut(number)
    }

    pub fn finish(&mut self, number: u64) {
        self.open.finish(number);
    }

    /// How far the floor has advanced beyond the stored checkpoint.
    pub fn progress(&self) -> u64 {
        self.floor() - self.keep.kept
    }

    pub fn is_keeping(&self) -> bool {
        self.keep.keeping.is_some()
    }

    pub fn last_keep(&self) -> MonotonicMs {
        self.keep.last
    }

    pub fn begin_keeping(&mut self, now: MonotonicMs) -> u64 {
        let floor = self.floor();
        self.keep.keeping = Some(floor);
        self.keep.last = now;
        floor
    }

    pub fn end_keeping(&mut self) {
        if let Some(kept) = self.keep.keeping.take() {
            self.keep.kept = kept;
        }
    }
}
