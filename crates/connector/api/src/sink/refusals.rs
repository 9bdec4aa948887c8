//! Collects the refused rows of one batch, so that the appends of each key stay in order.
//!
//! Suppose that a batch has the rows a1, b1 and a2, of the keys a and b, and that the target refuses a1. If it wrote
//! a2, a later attempt would append a1 after it. So a target asks before it writes each row, and refuses a2 too. The
//! runtime *parks* both rows, which sets them aside for a retry in their order.

use std::collections::{BTreeMap, HashMap};

use crate::sink::RefusedRow;

/// The rows of one batch that a target does not write.
#[derive(Default)]
pub struct BatchRefusals<'a> {
    order_keys: &'a [Option<u128>],
    /// For each key with a refused row, the index of the first one.
    first_refused: HashMap<u128, usize>,
    reasons: BTreeMap<usize, String>,
}

impl<'a> BatchRefusals<'a> {
    /// Takes the [`crate::sink::SinkBatch::order_keys`] of the batch.
    pub fn new(order_keys: &'a [Option<u128>]) -> Self {
        Self { order_keys, ..Self::default() }
    }

    pub fn refuse(&mut self, row: usize, reason: String) {
        self.reasons.insert(row, reason);
        if let Some(key) = self.key_of(row) {
            let first = self.first_refused.entry(key).or_insert(row);
            *first = row.min(*first);
        }
    }

    /// Whether the target may write `row`. If an earlier row with its key was refused, this refuses it too.
    pub fn admits(&mut self, row: usize) -> bool {
        if self.key_of(row).and_then(|key| self.first_refused.get(&key)).is_some_and(|first| *first < row) {
            self.reasons.entry(row).or_insert_with(|| RefusedRow::WAITING.to_owned());
        }
        !self.reasons.contains_key(&row)
    }

    /// In the order of the batch.
    pub fn into_rows(self) -> Vec<RefusedRow> {
        self.reasons.into_iter().map(|(row, reason)| RefusedRow { row, reason }).collect()
    }

    fn key_of(&self, row: usize) -> Option<u128> {
        self.order_keys.get(row).copied().flatten()
    }
}

impl Extend<RefusedRow> for BatchRefusals<'_> {
    fn extend<I: IntoIterator<Item = RefusedRow>>(&mut self, rows: I) {
        for RefusedRow { row, reason } in rows {
            self.refuse(row, reason);
        }
    }
}
