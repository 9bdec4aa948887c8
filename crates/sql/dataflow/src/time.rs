//! The clock and the watermarks of a step. All times are microseconds since 1970.

use std::collections::BTreeMap;

use daybook_query::WatermarkKey;

/// The times that a dataflow has reached. They never decrease.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Times {
    /// The value of `now()`.
    pub clock_us: i64,
    /// No later step gives a table a row whose event time is before its watermark.
    pub watermarks_us: BTreeMap<WatermarkKey, i64>,
}
