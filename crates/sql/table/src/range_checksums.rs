//! Compares two large, unordered sets of rows in little memory. `VERIFY SOURCE` uses it to compare the rows of a SQL
//! table with those that its topic should give.
//!
//! 1. The first pass assigns each row to one of 16,384 ranges by the hash of its key. For each range and each side, it
//!    counts the rows and adds up their hashes. If all ranges agree, the sets are taken to be equal.
//! 2. Otherwise the caller reads both sets again. This pass keeps a checksum for each key in the ranges that differ,
//!    and so finds the missing, extra and different rows.

use std::collections::{BTreeMap, BTreeSet};
use std::hash::{DefaultHasher, Hasher};

use datafusion::arrow::array::RecordBatch;
use datafusion::arrow::row::{RowConverter, SortField};
use daybook_connector_statements::source::RowDifference;
use daybook_query::{SqlError, to_sql_error};
use daybook_value::{JsonRows, JsonStyle, Zone};

const RANGES: u64 = 16_384;
/// The keys in further ranges are not examined, and each of those ranges counts as one different row.
const EXAMINED_ROWS_MAX: u64 = 200_000;
const EXAMPLES_MAX: usize = 10;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Side {
    Expected,
    Actual,
}

/// One pass over both sets.
#[derive(Debug)]
pub struct RangeChecksums {
    /// The key columns. Without any, the whole row is its key, and is never shown.
    key: Vec<usize>,
    ranges: BTreeMap<u64, Checksums>,
    examined: BTreeSet<u64>,
    /// By the hash of the key, for the examined ranges. The text is the key as JSON.
    keys: BTreeMap<u64, (Checksums, Option<String>)>,
}

/// For each side: the number of rows, and the sum of their hashes.
#[derive(Clone, Copy, Debug, Default)]
struct Checksums([(u64, u64); 2]);

/// How the actual rows differ from the expected ones.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct RowDifferences {
    pub missing: u64,
    pub different: u64,
    pub extra: u64,
    pub examples: Vec<(RowDifference, String)>,
}

impl RangeChecksums {
    pub fn new(key: Vec<usize>) -> Self {
        Self { key, ranges: BTreeMap::new(), examined: BTreeSet::new(), keys: BTreeMap::new() }
    }

    pub fn add(&mut self, side: Side, rows: &RecordBatch) -> Result<(), SqlError> {
        let row_hashes = hashes(rows)?;
        let key_hashes = match self.key.is_empty() {
            true => row_hashes.clone(),
            false => hashes(&rows.project(&self.key).map_err(to_sql_error)?)?,
        };
        let shows_keys = !self.key.is_empty() && !self.examined.is_empty();
        let shown = shows_keys.then(|| JsonRows::new(rows, &self.key, JsonStyle::Postgres(Zone::named("UTC"))).ok());

        for (row, (key_hash, row_hash)) in key_hashes.into_iter().zip(row_hashes).enumerate() {
            let range = key_hash / (u64::MAX / RANGES);
            self.ranges.entry(range).or_default().add(side, row_hash);
            if self.examined.contains(&range) {
                let first = || (Checksums::default(), shown.iter().flatten().find_map(|keys| keys.object(row).ok()));
                self.keys.entry(key_hash).or_insert_with(first).0.add(side, row_hash);
            }
        }
        Ok(())
    }

    /// The pass that examines the keys in the ranges that differ. `None` if all ranges are equal.
    pub fn next_pass(&self) -> Option<Self> {
        let mut next = Self::new(self.key.clone());
        let mut rows = 0;
        for (range, checksums) in self.ranges.iter().filter(|(_, checksums)| checksums.differ()) {
            if rows < EXAMINED_ROWS_MAX {
                next.examined.insert(*range);
                rows += checksums.rows(Side::Expected).max(checksums.rows(Side::Actual));
            }
        }
        (!next.examined.is_empty()).then_some(next)
    }

    pub fn differences(self) -> RowDifferences {
        let others = self.ranges.iter().filter(|(range, sums)| sums.differ() && !self.examined.contains(range));
        let mut found = RowDifferences { different: others.count() as u64, ..RowDifferences::default() };

        for (checksums, key) in self.keys.into_values().filter(|(checksums, _)| checksums.differ()) {
            let expected = checksums.rows(Side::Expected);
            let actual = checksums.rows(Side::Actual);
            let (kind, count) = match expected.cmp(&actual) {
                std::cmp::Ordering::Greater => (RowDifference::Missing, &mut found.missing),
                std::cmp::Ordering::Less => (RowDifference::Extra, &mut found.extra),
                std::cmp::Ordering::Equal => (RowDifference::Different, &mut found.different),
            };
            *count += expected.abs_diff(actual).max(1);
            if found.examples.len() < EXAMPLES_MAX {
                found.examples.extend(key.map(|key| (kind, key)));
            }
        }
        found
    }
}

impl RowDifferences {
    pub fn count(&self) -> u64 {
        self.missing + self.different + self.extra
    }
}

impl Checksums {
    fn add(&mut self, side: Side, hash: u64) {
        let (rows, sum) = &mut self.0[side as usize];
        *rows += 1;
        *sum = sum.wrapping_add(hash);
    }

    fn rows(self, side: Side) -> u64 {
        self.0[side as usize].0
    }

    fn differ(self) -> bool {
        self.0[0] != self.0[1]
    }
}

fn hashes(rows: &RecordBatch) -> Result<Vec<u64>, SqlError> {
    let fields = rows.columns().iter().map(|column| SortField::new(column.data_type().clone())).collect();
    let encoded = RowConverter::new(fields).and_then(|converter| converter.convert_columns(rows.columns()));

    let hash = |bytes: &[u8]| {
        let mut hasher = DefaultHasher::new();
        hasher.write(bytes);
        hasher.finish()
    };
    Ok(encoded.map_err(to_sql_error)?.iter().map(|row| hash(row.as_ref())).collect())
}

#[cfg(test)]
mod tests;
