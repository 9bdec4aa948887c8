//! The option `recursion_limit` of a view, which limits the iterations and the size of each `WITH RECURSIVE`.
//!
//! One wrong row, such as an edge that closes a cycle, can make a recursive query endless. With a limit, the view
//! reports an error until the data is corrected, instead of filling the memory and the disk. This file parses the
//! option, and says how much each row counts. `operator/recursive_result_and_limits.rs` enforces it.

use std::str::FromStr;

const MEGABYTE: u64 = 1024 * 1024;
/// The highest values that a user can choose.
const ITERATIONS_MAX: u32 = 1_000_000;
const MEGABYTES_MAX: u32 = 16 * 1024;
/// Is added to the bytes of each row, because small rows also need memory and time.
pub(crate) const ROW_OVERHEAD_BYTES: usize = 128;
/// A larger row exceeds every limit. A value that doubles in each iteration would soon be too large to store.
pub(crate) const ROW_BYTES_MAX: usize = 4 * MEGABYTE as usize;

/// Limits each recursive query of a dataflow. A query that exceeds it has a [`crate::Failure`] instead of rows.
///
/// The result depends on the limit, so its values are part of the hash that identifies the stored state of a view. The
/// defaults must not change.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RecursionLimit {
    /// How often the recursive term may add rows.
    pub(crate) iterations: u32,
    /// The size of all rows that the two terms produce, before `UNION` removes duplicates.
    pub(crate) megabytes: u32,
}

impl RecursionLimit {
    pub(crate) fn bytes(self) -> i128 {
        i128::from(self.megabytes) * i128::from(MEGABYTE)
    }

    /// How many bytes one copy of an encoded row counts.
    pub(crate) fn cost(self, row: &[u8]) -> i128 {
        if row.len() > ROW_BYTES_MAX { self.bytes() + 1 } else { (row.len() + ROW_OVERHEAD_BYTES) as i128 }
    }

    /// The error of the query `name`. It names all limits, because the order of the changes decides which is met first.
    pub(crate) fn message(self, name: &str) -> String {
        format!(
            "recursive query \"{name}\" exceeds its limit of {} iterations, {} MB in total or {} MB in one row; \
             if the data has a cycle, remove it, or else raise the view's option recursion_limit",
            self.iterations,
            self.megabytes,
            ROW_BYTES_MAX as u64 / MEGABYTE
        )
    }
}

impl Default for RecursionLimit {
    fn default() -> Self {
        Self { iterations: 1000, megabytes: 256 }
    }
}

impl FromStr for RecursionLimit {
    type Err = String;

    /// Parses a text such as `5000 iterations, 1 GB`. A part that is omitted has its default.
    fn from_str(text: &str) -> Result<Self, String> {
        let mut limit = Self::default();
        for part in text.split(',').map(str::trim) {
            let unit = part.trim_start_matches(|character: char| character.is_ascii_digit());
            let number = part[..part.len() - unit.len()].parse::<u32>();

            match (number, unit.trim().to_ascii_lowercase().as_str()) {
                (Ok(number @ 1..=ITERATIONS_MAX), "iteration" | "iterations") => limit.iterations = number,
                (Ok(number @ 1..=MEGABYTES_MAX), "mb") => limit.megabytes = number,
                (Ok(number @ 1..), "gb") if number <= MEGABYTES_MAX / 1024 => limit.megabytes = number * 1024,
                _ => {
                    return Err(format!(
                        "recursion_limit: {part:?} is invalid; use a value like '5000 iterations, 512 MB', with at \
                         most {ITERATIONS_MAX} iterations and {} GB",
                        MEGABYTES_MAX / 1024
                    ));
                }
            }
        }
        Ok(limit)
    }
}
