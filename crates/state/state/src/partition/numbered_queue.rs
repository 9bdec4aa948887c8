//! A queue whose items have consecutive numbers, for the exchange between two Raft groups: the *main shard*, which
//! assigns offsets, and a *data shard*, which stores the records of some partitions.
//!
//! The data shard keeps its batches in one until they get offsets, and the main shard keeps its *decisions*, such as
//! "append the next batch at offset 100", in one until the data shard has carried them out. By the numbers, both
//! recognize a repeated command. Most items leave within milliseconds, so a checkpoint stores only those that are in
//! the queue at that moment.

use std::collections::VecDeque;
use std::ops::Range;

use daybook_command::{Decision, StageBatch};
use daybook_types::codec::DecodeError;

/// An empty queue keeps memory for this many items.
const IDLE_CAPACITY_MAX: usize = 4096;

/// An item of a [`NumberedQueue`].
pub trait Queued {
    /// The size for flow control.
    fn queued_bytes(&self) -> usize;
}

/// Staged batches, or decisions.
#[derive(Debug)]
pub struct NumberedQueue<T> {
    first: u64,
    items: VecDeque<T>,
    bytes: usize,
    /// The numbers in the last checkpoint.
    stored: Range<u64>,
}

impl<T: Queued> NumberedQueue<T> {
    pub fn starting_at(first: u64) -> Self {
        Self { first, items: VecDeque::new(), bytes: 0, stored: first..first }
    }

    pub fn numbers(&self) -> Range<u64> {
        self.first..self.first + self.items.len() as u64
    }

    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// The items among `numbers` that are in the queue.
    pub fn range(&self, numbers: Range<u64>) -> impl Iterator<Item = (u64, &T)> {
        let start = numbers.start.clamp(self.first, self.numbers().end);
        (start..numbers.end).zip(self.items.range((start - self.first) as usize..))
    }

    /// Appends `item`, and returns the number that it gets.
    pub fn push(&mut self, item: T) -> u64 {
        self.bytes += item.queued_bytes();
        self.items.push_back(item);
        self.numbers().end - 1
    }

    /// Removes the oldest item.
    pub fn pop(&mut self) -> Option<T> {
        let item = self.items.pop_front()?;
        self.first += 1;
        self.bytes -= item.queued_bytes();

        if self.items.is_empty() {
            self.items.shrink_to(IDLE_CAPACITY_MAX);
        }
        Some(item)
    }

    /// Removes the items below `number`.
    pub fn forget_below(&mut self, number: u64) {
        while self.first < number && self.pop().is_some() {}
    }

    /// Removes all items, and continues with the number `first`. A checkpoint must follow before the next push.
    pub fn restart_at(&mut self, first: u64) {
        *self = Self { stored: self.stored.clone(), ..Self::starting_at(first) };
    }

    /// Adds the next item of a checkpoint.
    pub fn restore(&mut self, number: u64, item: T) -> Result<(), DecodeError> {
        self.stored.end += 1;
        if self.push(item) == number { Ok(()) } else { Err(DecodeError::Malformed) }
    }

    /// The difference from the last call; `None` for a removed item.
    pub fn take_changes(&mut self) -> impl Iterator<Item = (u64, Option<&T>)> {
        let now = self.numbers();
        let before = std::mem::replace(&mut self.stored, now.clone());

        let added = self.range(before.end..now.end).map(|(number, item)| (number, Some(item)));
        before.filter(move |number| !now.contains(number)).map(|number| (number, None)).chain(added)
    }
}

impl Queued for Decision {
    fn queued_bytes(&self) -> usize {
        self.bytes()
    }
}

impl Queued for StageBatch {
    fn queued_bytes(&self) -> usize {
        self.batch.len()
    }
}
