//! The times on which the result of a dataflow can depend, besides its input rows: the clock and the watermarks.
//!
//! Both come from the log, and never from the machine, so all members compute the same result. The view sets them
//! before each step. All times are microseconds since 1970.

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
