//! Partial records, which have a meaning only together with earlier records of their partition.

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
