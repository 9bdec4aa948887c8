//! Counts the failing rows of a view by the rows of the result that they affect, in bounded space.
//!
//! A *failing row* is an input row over which an expression fails. The result rows that it can make wrong are described
//! by their known values, such as `customer = 'eve', id = 7` (`AffectedRows`). Reads of those rows fail until their
//! count returns to zero.
//!
//! One customer can enter a million failing rows, each with its own `id`. The view then forgets the column that has the
//! most different values, here `id`. It still knows the customer, so the reads of other customers continue.

use std::collections::{BTreeMap, BTreeSet};

use daybook_types::codec::Codec;

use crate::{AffectedRows, DataflowError};

/// How many groups or keys with failing rows a view distinguishes.
pub const AFFECTED_MAX: usize = 1000;
/// Limits the average size of their values.
const AVERAGE_BYTES_MAX: usize = 512;

/// The number of failing rows for each group of affected rows.
#[derive(Clone, Debug, Default, Codec)]
pub struct AffectedCounts {
    /// Each count is positive.
    counts: BTreeMap<AffectedRows, i64>,
    /// A retraction must find the count of its insertion, so these columns stay forgotten until no row fails.
    forgotten: BTreeSet<usize>,
}

impl AffectedCounts {
    /// Whether no row fails.
    pub fn is_empty(&self) -> bool {
        self.counts.is_empty()
    }

    /// The groups that have failing rows.
    pub fn rows(&self) -> BTreeSet<AffectedRows> {
        self.counts.keys().cloned().collect()
    }

    /// Adds a failing row, or removes one if `weight` is negative. Fails if that row was not added before.
    pub fn add(&mut self, affected: &[AffectedRows], weight: i64) -> Result<(), DataflowError> {
        let earlier_len = self.counts.len();
        for rows in affected {
            let rows = rows.with_columns(|column| !self.forgotten.contains(&column));
            let count = self.counts.remove(&rows).unwrap_or(0) + weight;
            if count < 0 {
                return Err(DataflowError::Malformed);
            }
            self.counts.extend((count > 0).then_some((rows, count)));
        }

        if self.counts.len() > earlier_len {
            self.forgotten.extend(forget_columns(&mut self.counts, AFFECTED_MAX, |sum, count| *sum += count));
        }
        Ok(())
    }
}

/// Forgets columns until at most `len_max` entries remain, and returns those columns. `merge` joins two entries.
pub fn forget_columns<V>(
    entries: &mut BTreeMap<AffectedRows, V>,
    len_max: usize,
    merge: impl Fn(&mut V, V),
) -> Vec<usize> {
    let mut forgotten = Vec::new();
    loop {
        let bytes: usize = entries.keys().flat_map(|rows| rows.values()).map(|(_, value)| value.len()).sum();
        if entries.len() <= len_max && bytes <= len_max * AVERAGE_BYTES_MAX {
            return forgotten;
        }

        let column = most_varied_column(entries.keys()).expect("entries without values are equal");
        forgotten.push(column);
        for (rows, value) in std::mem::take(entries) {
            merge_into(entries, rows.with_columns(|other| other != column), value, &merge);
        }
    }
}

/// Adds an entry, or joins it with the one that has the same `rows`.
pub fn merge_into<V>(entries: &mut BTreeMap<AffectedRows, V>, rows: AffectedRows, value: V, merge: impl Fn(&mut V, V)) {
    match entries.get_mut(&rows) {
        Some(known) => merge(known, value),
        None => entries.extend([(rows, value)]),
    }
}

fn most_varied_column<'a>(all: impl Iterator<Item = &'a AffectedRows>) -> Option<usize> {
    let mut values = BTreeMap::<usize, BTreeSet<&[u8]>>::new();
    for (column, value) in all.flat_map(|rows| rows.values()) {
        values.entry(column).or_default().insert(value);
    }
    values.into_iter().max_by_key(|(_, values)| values.len()).map(|(column, _)| column)
}
