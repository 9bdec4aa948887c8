//! Tracks which records of one partition are locked by which member of a share group (KIP-932).
//!
//! In a share group, several consumers read the same partition, and acknowledge each record separately and in any
//! order. One committed offset cannot describe that. So the progress of a group in a partition, a *share-partition*,
//! has a *window*. It begins at the *start offset*, which is the first unfinished record, and ends after the last
//! record that was made available for delivery. Each record in it goes through these steps:
//!
//! 1. A fetch *acquires* the record. It is then locked for that member until a deadline, and its delivery count
//!    increases.
//! 2. The member *settles* it with an acknowledgement. `Accept` finishes the record, `Release` makes it available
//!    again, and `Reject` gives it up. An expired lock has the effect of `Release`.
//! 3. A record that is rejected, or released at the delivery count limit, is *archived*: it is finished without having
//!    been processed. If the group has a dead-letter topic, the record first waits as *undeliverable* until its letter
//!    is written there.
//!
//! For example, member A acquires the offsets 100 to 109, and B acquires 110 to 119. A accepts all of its records
//! except 103, which it releases:
//!
//! ```text
//! offsets     in memory                  stored
//! 100..=102   finished                   (below the start offset, 103)
//! 103         available, 1 delivery      not done, 1 delivery
//! 104..=109   finished                   done
//! 110..=119   locked by B, 1 delivery    nothing
//! ```
//!
//! Locks and pauses are not stored. After a restart, 110 to 119 are available again, and their interrupted delivery is not
//! counted. This file has no I/O and no clock. `driver/partition.rs` owns the [`Window`], and stores [`Window::state`]
//! when its revision has changed.
//!
//! Invariants:
//! - A record is held by one member at a time.
//! - The start offset never decreases.
//! - An accepted or rejected record is never acquired again.
//! - No record is acquired more often than the delivery count limit.
//! - `revision` counts every change of the state that must be stored.
//!
//! The records are kept in a `DeliveryState` (in `delivery/delivery_state.rs`), as *runs* of consecutive offsets with
//! the same status: `Ready` (available), `Held` (locked), `Paused` or `Parking` (waiting for a dead letter). Finished offsets are
//! absent. `floor()` is the start offset, and `next()` is the end of the window. `open_below` extends the window with
//! ready records, `pass` extends it with finished ones, and `join` merges equal neighboring runs.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;

use daybook_command::{SharePartitionState, ShareRun};
use daybook_types::Offset;
use thiserror::Error;

use super::DeliverySize;
use crate::delivery::{Backoff, DeliveryState, DeliveryStatus, MonotonicMs};
use crate::share_group::ident::MemberId;

/// The maximum number of records in the window, however large a batch is. This keeps its state small.
const SPAN_MAX: u64 = 10_000;

/// The configs of a share group that the window needs. They are passed to each call, because an administrator can
/// change them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Rules {
    /// A record that is not accepted after this many deliveries is archived.
    pub delivery_count_limit: u32,
    /// The window grows only while it spans fewer offsets than this. It then grows by a whole batch, so it can exceed
    /// this limit.
    pub locks_max: u64,
    pub lock_ms: u64,
    /// It applies to a record that is released, or whose lock expires.
    pub backoff: Backoff,
    /// Whether the group has a dead-letter topic. If so, an undeliverable record is finished only when its letter is
    /// written.
    pub has_dead_letters: bool,
}

/// A record that will not be delivered again, and that waits until its dead letter is written.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Undeliverable {
    pub offset: Offset,
    pub deliveries: u32,
    /// True if a member has rejected the record, and false if it has reached the delivery count limit.
    pub is_rejected: bool,
}

/// A request to acquire records.
#[derive(Clone, Copy, Debug)]
pub struct AcquireRequest {
    /// The number of records that the member wants. Unless `exact` is set, it also gets the rest of the last batch.
    pub records_max: u64,
    pub exact: bool,
}

/// A range of offsets that a fetch should read, because its records are available. `last` is `None` for the range after
/// the end of the window, which extends to the end of the partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Span {
    pub first: u64,
    pub last: Option<u64>,
}

/// Consecutive records that a fetch has locked for its member, and that have the same delivery count.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Acquired {
    pub first: u64,
    /// The offset of the last record of the range.
    pub last: u64,
    pub deliveries: u32,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AcknowledgeType {
    /// There is no record at this offset.
    Gap,
    Accept,
    /// To be delivered again.
    Release,
    /// Not to be delivered again.
    Reject,
    /// Processing continues: the lock is renewed (KIP-1222).
    Renew,
}

/// A member's acknowledgement of a range of acquired records, both ends included.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Acknowledgement {
    pub first: u64,
    pub last: u64,
    /// One value for all records, or one per record.
    pub ack_types: Vec<AcknowledgeType>,
}

#[derive(Clone, Copy, Debug, Error, PartialEq, Eq)]
pub enum AckError {
    #[error("the acknowledgement is malformed: batches must ascend and carry one type, or one for each record")]
    Malformed,
    #[error("the acknowledgement is past the acquired records")]
    PastTheEnd,
    #[error("the member has not acquired the record, or its lock has expired")]
    NotHeld,
}

/// The records of one share-partition from its start offset on, with their locks and delivery counts.
#[derive(Debug)]
pub struct Window {
    delivery_state: DeliveryState<MemberId>,
    /// The records that wait for their dead letters, by offset. In `delivery_state` they have the status `Parking`.
    undeliverable: BTreeMap<u64, Undeliverable>,
    /// Changes when an administrator resets the start offset. Apply refuses to store a window that has another epoch.
    epoch: i32,
    /// Increases with each change that must be stored. The driver compares it with the revision of its last write.
    revision: u64,
}

impl Window {
    /// Restores a window from its stored state. Records that were acquired become available again.
    pub fn restore(state: &SharePartitionState) -> Self {
        let mut delivery_state = DeliveryState::new(number(state.start));
        for run in &state.runs {
            let first = number(run.first);
            let last = number(run.last);
            delivery_state.open_below(first);
            if run.is_done {
                delivery_state.pass(last.saturating_add(1));
            } else {
                delivery_state.open_below(last.saturating_add(1));
                delivery_state.change(first..=last, |_, open| open.deliveries = run.deliveries.into());
            }
        }
        Self { delivery_state, undeliverable: BTreeMap::new(), epoch: state.epoch, revision: 0 }
    }

    /// The state to store. Deliveries in progress are not counted.
    pub fn state(&self) -> SharePartitionState {
        let mut runs = Vec::new();
        let start = self.delivery_state.floor();
        let mut at = start;
        let mut push = |first: u64, last: u64, is_done, deliveries: u32| {
            let deliveries = u16::try_from(deliveries).unwrap_or(u16::MAX);
            runs.push(ShareRun { first: offset(first), last: offset(last), is_done, deliveries });
        };
        for (range, run) in self.delivery_state.iter() {
            if *range.start() > at {
                push(at, range.start() - 1, true, 0);
            }
            at = range.end() + 1;
            let deliveries = match run.status {
                DeliveryStatus::Held { .. } => run.deliveries.saturating_sub(1),
                DeliveryStatus::Ready | DeliveryStatus::Paused { .. } | DeliveryStatus::Parking => run.deliveries,
            };
            if deliveries > 0 {
                push(*range.start(), *range.end(), false, deliveries);
            }
        }
        if self.delivery_state.next() > at {
            push(at, self.delivery_state.next() - 1, true, 0);
        }
        SharePartitionState { epoch: self.epoch, start: offset(start), runs }
    }

    /// The records that wait for their dead letters, ascending.
    pub fn undeliverable(&self) -> impl Iterator<Item = Undeliverable> {
        self.undeliverable.values().copied()
    }

    /// The state to store together with the dead letters of `records`.
    pub fn state_without(&self, records: &[Undeliverable]) -> SharePartitionState {
        let mut after = Self::restore(&self.state());
        after.finish_undeliverable(records);
        after.state()
    }

    /// Marks `records` as finished after their dead letters were written. Call it when [`Self::state_without`] is
    /// stored. That state already omits them, so the revision does not change.
    pub fn finish_undeliverable(&mut self, records: &[Undeliverable]) {
        for record in records {
            self.undeliverable.remove(&number(record.offset));
            self.delivery_state.finish(number(record.offset));
        }
    }

    pub fn epoch(&self) -> i32 {
        self.epoch
    }

    pub fn revision(&self) -> u64 {
        self.revision
    }

    /// The offset of the first record that is not finished.
    pub fn start(&self) -> u64 {
        self.delivery_state.floor()
    }

    /// Ascending ranges of available records, about `records_max` in total.
    pub fn spans(&self, records_max: u64, rules: &Rules) -> Vec<Span> {
        let mut spans: Vec<Span> = Vec::new();
        let mut records = 0;
        for (range, run) in self.delivery_state.iter() {
            if records >= records_max {
                return spans;
            }
            if run.status == DeliveryStatus::Ready {
                records += length(&range);
                match spans.last_mut().filter(|span| span.last.is_some_and(|last| last + 1 == *range.start())) {
                    Some(span) => span.last = Some(*range.end()),
                    None => spans.push(Span { first: *range.start(), last: Some(*range.end()) }),
                }
            }
        }
        if records < records_max && self.has_room(rules) {
            spans.push(Span { first: self.delivery_state.next(), last: None });
        }
        spans
    }

    /// Locks the available records of `batches` for the member `by`, and returns their ranges. The caller has read
    /// these batches without a lock, so another member may have acquired some of their records meanwhile.
    ///
    /// `batches` is ascending. Each item has the first offset that was wanted from a batch, and the offset after its
    /// end. `size` counts what the response contains so far, also from other partitions.
    pub fn acquire(
        &mut self,
        by: &MemberId,
        batches: &[(u64, u64)],
        ask: AcquireRequest,
        size: &mut DeliverySize,
        rules: &Rules,
        now: MonotonicMs,
    ) -> Vec<Acquired> {
        let mut acquired: Vec<Acquired> = Vec::new();
        let mut left = ask.records_max;
        let until = Some(now.plus(rules.lock_ms));
        'batches: for (first, end) in batches.iter().copied().filter(|(first, end)| first < end) {
            if left == 0 {
                break;
            }
            if end > self.delivery_state.next() && first <= self.delivery_state.next() && self.has_room(rules) {
                let exact_end = self.delivery_state.next().saturating_add(left);
                let end = if ask.exact { end.min(exact_end) } else { end };
                self.delivery_state.open_below(end.min(self.delivery_state.floor().saturating_add(SPAN_MAX)));
            }
            let is_ready =
                |(_, run): &(RangeInclusive<u64>, &crate::delivery::Run<MemberId>)| run.status == DeliveryStatus::Ready;
            let parts: Vec<_> = self
                .delivery_state
                .within(first..=end - 1)
                .filter(is_ready)
                .map(|(part, run)| (part, run.deliveries))
                .collect();
            for (part, deliveries) in parts {
                let wanted = if ask.exact { length(&part).min(left) } else { length(&part) };
                // `size` can allow fewer records. It limits a response that has records which are close to the delivery
                // count limit.
                let take = size.add(wanted, deliveries, rules.delivery_count_limit);
                if take == 0 {
                    break 'batches;
                }
                left = left.saturating_sub(take);
                let taken = *part.start()..=part.start() + (take - 1);
                self.delivery_state.change(taken, |range, run| {
                    run.deliveries = run.deliveries.saturating_add(1);
                    run.status = DeliveryStatus::Held { by: by.clone(), until };
                    add(&mut acquired, &range, run.deliveries);
                });
            }
        }
        self.delivery_state.join();
        acquired
    }

    /// Applies all acknowledgements of a member, or none.
    pub fn settle(
        &mut self,
        by: &MemberId,
        acknowledgements: &[Acknowledgement],
        rules: &Rules,
        now: MonotonicMs,
    ) -> Result<(), AckError> {
        self.check(by, acknowledgements)?;
        for acknowledgement in acknowledgements {
            let mut first = acknowledgement.first;
            let count = acknowledgement.ack_types.len() as u64;
            for ack_types in acknowledgement.ack_types.chunk_by(|one, next| one == next) {
                let last = if count == 1 { acknowledgement.last } else { first + (ack_types.len() as u64 - 1) };
                self.settle_run(first..=last, ack_types[0], rules, now);
                first = last.saturating_add(1);
            }
        }
        self.delivery_state.join();
        Ok(())
    }

    /// Releases the records of a member that has left. Returns whether there were any.
    pub fn release(&mut self, by: &MemberId, rules: &Rules) -> bool {
        self.give_back(|holder, _| holder == by, rules, None)
    }

    /// Releases records whose locks have expired, and ends the pauses that are over. Returns whether there were any.
    pub fn expire(&mut self, rules: &Rules, now: MonotonicMs) -> bool {
        let is_over =
            |status: &DeliveryStatus<MemberId>| matches!(status, DeliveryStatus::Paused { until } if *until <= now);
        let over =
            Vec::from_iter(self.delivery_state.iter().filter(|(_, run)| is_over(&run.status)).map(|(range, _)| range));
        for range in &over {
            self.delivery_state.change(range.clone(), |_, run| run.status = DeliveryStatus::Ready);
        }
        self.give_back(|_, until| until.is_some_and(|until| until <= now), rules, Some(now)) || !over.is_empty()
    }

    /// When the next lock expires, or the next pause ends.
    pub fn next_deadline(&self) -> Option<MonotonicMs> {
        let until = |(_, run): (_, &crate::delivery::Run<MemberId>)| match run.status {
            DeliveryStatus::Held { until, .. } => until,
            DeliveryStatus::Paused { until } => Some(until),
            _ => None,
        };
        self.delivery_state.iter().filter_map(until).min()
    }

    /// Advances to the new log start offset, dropping earlier records even if they are held. Returns whether anything
    /// changed.
    pub fn advance(&mut self, start: u64) -> bool {
        if start <= self.delivery_state.floor() {
            return false;
        }
        self.delivery_state.finish_all(self.delivery_state.floor()..=start - 1);
        self.delivery_state.pass(start);
        self.undeliverable = self.undeliverable.split_off(&start);
        self.revision += 1;
        true
    }

    /// Archives records that must not be delivered: those of aborted transactions.
    pub fn archive(&mut self, range: RangeInclusive<u64>) {
        self.delivery_state.open_below(range.end().saturating_add(1));
        let ready: Vec<_> =
            self.delivery_state.within(range).filter(|(_, run)| run.status == DeliveryStatus::Ready).collect();
        let ready: Vec<_> = ready.into_iter().map(|(part, _)| part).collect();
        for part in ready {
            self.delivery_state.finish_all(part);
            self.revision += 1;
        }
    }

    fn has_room(&self, rules: &Rules) -> bool {
        self.delivery_state.next() - self.delivery_state.floor() < rules.locks_max.min(SPAN_MAX)
    }

    fn check(&self, by: &MemberId, acknowledgements: &[Acknowledgement]) -> Result<(), AckError> {
        let mut after = 0;
        for Acknowledgement { first, last, ack_types } in acknowledgements {
            let first = *first;
            let last = *last;
            let count = ack_types.len() as u64;
            if first < after || last < first || count == 0 || (count > 1 && last - first != count - 1) {
                return Err(AckError::Malformed);
            }
            after = last.checked_add(1).ok_or(AckError::Malformed)?;
            // Records before the window are already settled, so their acknowledgements are ignored.
            let first = first.max(self.delivery_state.floor());
            if last < first {
                continue;
            }
            if last >= self.delivery_state.next() {
                return Err(AckError::PastTheEnd);
            }
            let is_theirs = |run: &crate::delivery::Run<MemberId>| matches!(&run.status, DeliveryStatus::Held { by: holder, .. } if holder == by);
            let held: u64 = self
                .delivery_state
                .within(first..=last)
                .filter(|(_, run)| is_theirs(run))
                .map(|(part, _)| length(&part))
                .sum();
            if held != last - first + 1 {
                return Err(AckError::NotHeld);
            }
        }
        Ok(())
    }

    fn settle_run(&mut self, range: RangeInclusive<u64>, ack_type: AcknowledgeType, rules: &Rules, now: MonotonicMs) {
        match ack_type {
            AcknowledgeType::Gap | AcknowledgeType::Accept => {
                self.delivery_state.finish_all(range);
                self.revision += 1;
            }
            AcknowledgeType::Reject => {
                self.end_deliveries(range, true, rules);
                self.revision += 1;
            }
            AcknowledgeType::Release => self.make_ready(range, rules, Some(now)),
            AcknowledgeType::Renew => {
                let until = Some(now.plus(rules.lock_ms));
                self.delivery_state.change(range, |_, run| {
                    if let DeliveryStatus::Held { until: lock, .. } = &mut run.status {
                        *lock = until;
                    }
                });
            }
        }
    }

    /// Releases the locks for whose holder and deadline `goes` returns true. Returns whether there were any.
    fn give_back(
        &mut self,
        goes: impl Fn(&MemberId, Option<MonotonicMs>) -> bool,
        rules: &Rules,
        failed_at: Option<MonotonicMs>,
    ) -> bool {
        let is_back = |(_, run): &(RangeInclusive<u64>, &crate::delivery::Run<MemberId>)| match &run.status {
            DeliveryStatus::Held { by, until } => goes(by, *until),
            _ => false,
        };
        let back: Vec<_> = self.delivery_state.iter().filter(is_back).map(|(range, _)| range).collect();
        let any = !back.is_empty();
        for range in back {
            self.make_ready(range, rules, failed_at);
        }
        if any {
            self.delivery_state.join();
        }
        any
    }

    /// Makes records available again, or archives them if they reached the delivery count limit. With `failed_at`, they
    /// first pause.
    fn make_ready(&mut self, range: RangeInclusive<u64>, rules: &Rules, failed_at: Option<MonotonicMs>) {
        let mut archived = Vec::new();
        self.delivery_state.change(range, |part, run| {
            if run.deliveries >= rules.delivery_count_limit {
                archived.push(part)
            } else {
                let end = failed_at.and_then(|now| rules.backoff.end(run.deliveries, now));
                run.status = end.map_or(DeliveryStatus::Ready, |until| DeliveryStatus::Paused { until });
            }
        });
        for part in archived {
            self.end_deliveries(part, false, rules);
        }
        self.revision += 1;
    }

    /// Gives up the records in `range`. They are finished at once, or wait for their dead letters if the group has such
    /// a topic.
    fn end_deliveries(&mut self, range: RangeInclusive<u64>, is_rejected: bool, rules: &Rules) {
        if !rules.has_dead_letters {
            self.delivery_state.finish_all(range);
            return;
        }

        self.delivery_state.change(range, |part, run| {
            run.status = DeliveryStatus::Parking;
            let record = |at| Undeliverable { offset: offset(at), deliveries: run.deliveries, is_rejected };
            self.undeliverable.extend(part.map(|at| (at, record(at))));
        });
    }
}

fn add(acquired: &mut Vec<Acquired>, range: &RangeInclusive<u64>, deliveries: u32) {
    match acquired.last_mut() {
        Some(before) if before.last + 1 == *range.start() && before.deliveries == deliveries => {
            before.last = *range.end()
        }
        _ => acquired.push(Acquired { first: *range.start(), last: *range.end(), deliveries }),
    }
}

fn length(range: &RangeInclusive<u64>) -> u64 {
    range.end() - range.start() + 1
}

/// Offsets of a partition are not negative.
fn number(offset: Offset) -> u64 {
    u64::try_from(offset.0).unwrap_or(0)
}

fn offset(number: u64) -> Offset {
    Offset(i64::try_from(number).unwrap_or(i64::MAX))
}
