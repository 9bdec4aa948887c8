//! Tracks which items of a queue are not finished yet, who holds them, and how often they were delivered. Share groups
//! and persistent subscriptions both use it.
//!
//! An item is only a number, such as an offset. It is *open* from when it becomes available until it is finished.
//! Consecutive open numbers with the same state are stored as one *run*, so a batch of 2,000 records is one entry until
//! parts of it are acknowledged. The *floor* is the lowest number that is not finished, and so the point from which
//! delivery can safely resume.
//!
//! For example, after opening 10 to 19 and finishing 10, 11 and 15, the runs are 12 to 14 and 16 to 19. The floor is
//! 12, and `next` is 20.
//!
//! Invariants: every number below `next` that is not open is finished (settled, skipped, or never used); `floor` never
//! decreases; a number is opened only once; runs do not overlap.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;

use crate::delivery::clock::MonotonicMs;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DeliveryStatus<H> {
    /// Waits for a holder.
    Ready,
    /// Held by a consumer, with or without a deadline.
    Held { by: H, until: Option<MonotonicMs> },
    /// Its delivery has failed, and it becomes ready at this time.
    Paused { until: MonotonicMs },
    /// The item is not delivered again, and is being written to a parked stream or a dead-letter topic.
    Parking,
}

/// Consecutive numbers with the same delivery state.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Run<H> {
    /// The last number of the run. Its first number is the key under which it is stored.
    last: u64,
    /// The hash that keeps related items with one consumer, if any. Runs with different affinities are never merged.
    pub affinity: Option<u64>,
    /// How often it was delivered, the present delivery included.
    pub deliveries: u32,
    pub status: DeliveryStatus<H>,
}

/// The unfinished items of one queue. `H` identifies the consumer that holds an item.
#[derive(Debug)]
pub struct DeliveryState<H> {
    open: BTreeMap<u64, Run<H>>,
    next: u64,
}

impl<H: Clone + Eq> DeliveryState<H> {
    pub fn new(start: u64) -> Self {
        Self { open: BTreeMap::new(), next: start }
    }

    /// The lowest number that is not finished.
    pub fn floor(&self) -> u64 {
        self.open.first_key_value().map_or(self.next, |(first, _)| *first)
    }

    /// The lowest number that may still be opened.
    pub fn next(&self) -> u64 {
        self.next
    }

    pub fn is_idle(&self) -> bool {
        self.open.is_empty()
    }

    /// The number of open runs, which determines memory use.
    pub fn runs(&self) -> usize {
        self.open.len()
    }

    /// Opens a number and skips those between the last one and this one. Returns `false` if it can no longer be opened.
    pub fn open(&mut self, number: u64, affinity: Option<u64>) -> bool {
        // `u64::MAX` has no successor.
        let Some(next) = number.checked_add(1).filter(|_| number >= self.next) else { return false };
        self.open.insert(number, Run { last: number, affinity, deliveries: 0, status: DeliveryStatus::Ready });
        self.next = next;
        true
    }

    /// Opens all numbers below `end` that can still be opened.
    pub fn open_below(&mut self, end: u64) {
        if end > self.next {
            let run = Run { last: end - 1, affinity: None, deliveries: 0, status: DeliveryStatus::Ready };
            self.open.insert(self.next, run);
            self.next = end;
        }
    }

    /// Skips the numbers below `next` that have not been opened, so that they can no longer be opened.
    pub fn pass(&mut self, next: u64) {
        self.next = self.next.max(next);
    }

    /// The run that holds a number.
    pub fn get(&self, number: u64) -> Option<&Run<H>> {
        let (_, run) = self.open.range(..=number).next_back()?;
        (run.last >= number).then_some(run)
    }

    pub fn get_mut(&mut self, number: u64) -> Option<&mut Run<H>> {
        let (_, run) = self.open.range_mut(..=number).next_back()?;
        (run.last >= number).then_some(run)
    }

    /// The open runs, ascending, as first and last number.
    pub fn iter(&self) -> impl Iterator<Item = (RangeInclusive<u64>, &Run<H>)> {
        self.open.iter().map(|(first, run)| (*first..=run.last, run))
    }

    /// The parts of open runs within a range, ascending.
    pub fn within(&self, range: RangeInclusive<u64>) -> impl Iterator<Item = (RangeInclusive<u64>, &Run<H>)> {
        let (first, last) = range.into_inner();
        let from =
            self.open.range(..=first).next_back().filter(|(_, run)| run.last >= first).map_or(first, |(at, _)| *at);
        // `BTreeMap::range` panics if the start is after the end.
        let runs = (first <= last).then(|| self.open.range(from..=last)).into_iter().flatten();
        runs.map(move |(at, run)| ((*at).max(first)..=run.last.min(last), run))
    }

    /// Changes the state of the open numbers within a range. Parts of a run outside the range are unchanged.
    pub fn change(&mut self, range: RangeInclusive<u64>, mut change: impl FnMut(RangeInclusive<u64>, &mut Run<H>)) {
        let (first, last) = range.into_inner();
        if first > last {
            return;
        }
        self.cut_at(first);
        if let Some(after) = last.checked_add(1) {
            self.cut_at(after);
        }
        for (at, run) in self.open.range_mut(first..=last) {
            change(*at..=run.last, run);
        }
    }

    /// Finishes one number.
    pub fn finish(&mut self, number: u64) -> Option<Run<H>> {
        self.get(number)?;
        self.cut_at(number);
        if let Some(after) = number.checked_add(1) {
            self.cut_at(after);
        }
        self.open.remove(&number)
    }

    /// Finishes all numbers of a range. Returns whether any of them was open.
    pub fn finish_all(&mut self, range: RangeInclusive<u64>) -> bool {
        let firsts: Vec<u64> = self.within(range.clone()).map(|(part, _)| *part.start()).collect();
        if firsts.is_empty() {
            return false;
        }
        self.cut_at(*range.start());
        if let Some(after) = range.end().checked_add(1) {
            self.cut_at(after);
        }
        for first in firsts {
            self.open.remove(&first);
        }
        true
    }

    /// Merges adjacent runs with equal state.
    pub fn join(&mut self) {
        let runs = std::mem::take(&mut self.open);
        let mut joined: Option<(u64, Run<H>)> = None;
        for (first, run) in runs {
            match &mut joined {
                Some((_, before)) if before.last.checked_add(1) == Some(first) && before.has_same_state_as(&run) => {
                    before.last = run.last;
                }
                _ => {
                    if let Some((at, before)) = joined.replace((first, run)) {
                        self.open.insert(at, before);
                    }
                }
            }
        }
        self.open.extend(joined);
    }

    /// Splits the run that contains `number`, unless the run begins there.
    fn cut_at(&mut self, number: u64) {
        let Some((first, run)) = self.open.range_mut(..=number).next_back() else { return };
        if *first < number && run.last >= number {
            let rest = run.clone();
            run.last = number - 1;
            self.open.insert(number, rest);
        }
    }
}

impl<H: Eq> Run<H> {
    fn has_same_state_as(&self, other: &Self) -> bool {
        self.deliveries == other.deliveries && self.status == other.status && self.affinity == other.affinity
    }
}
