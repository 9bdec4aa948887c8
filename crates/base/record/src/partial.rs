//! The header that marks a *partial* record.
//!
//! If an `UPDATE` in a captured database leaves a large value unchanged, its change record omits that value. The record
//! then has a meaning only together with an earlier one of its key. Sources set this header, so that compaction keeps
//! the earlier record.

use crate::Record;

/// Marks a partial record. Records with the same value of this header omit the same parts.
pub const PARTIAL_HEADER: &str = "daybook-partial";

impl Record {
    /// The value of [`PARTIAL_HEADER`]. A tombstone is never partial.
    pub fn omitted(&self) -> Option<&[u8]> {
        let (_, omitted) = self.headers.iter().find(|(name, _)| name == PARTIAL_HEADER.as_bytes())?;
        self.value.as_ref().and(omitted.as_deref())
    }
}
