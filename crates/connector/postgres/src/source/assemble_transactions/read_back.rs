//! Completes a row of the PostgreSQL change stream after an update has changed its key.
//!
//! The stream omits the large values that an update did not change. A reader takes them from the previous row of the
//! key, but a new key has none. So the source reads them from the table. If it cannot do that at once, it copies the
//! whole table again, and corrects the rows that differ.
//!
//! `Assembly` builds transactions from the stream, and `open` is the one that it is reading. `is_left_to_copy` says
//! that a running copy of the table will deliver this transaction's changes anyway. `becomes_visible` waits about a
//! second until queries see the transaction. `progress.compare` requests that second copy.

use daybook_connector_statements::source::ComparisonReason;
use daybook_database::{TableEncoding, Value};

use super::Assembly;
use crate::source::CaptureError;
use crate::source::copy_query::{becomes_visible, omitted_values};

impl Assembly {
    /// The values that are absent from `new`, in their order. Empty if a later change or a copy replaces the row.
    pub(super) fn read_back(
        &mut self,
        table: &TableEncoding,
        new: &[Value<'_>],
    ) -> Result<Vec<Option<String>>, CaptureError> {
        let oid = table.oid;
        let is_needed =
            new.contains(&Value::Absent) && self.open.as_ref().is_some_and(|open| !self.is_left_to_copy(oid, open.xid));
        let Some(open) = self.open.as_mut().filter(|_| is_needed) else { return Ok(Vec::new()) };
        let Some(present) = self.tables.get(&oid) else { return Ok(Vec::new()) };

        // The result is remembered for each table, so that a transaction with many rows waits and fails only once.
        let is_readable = match open.readable.get(&oid) {
            Some(is_readable) => *is_readable,
            None => becomes_visible(&mut self.connection, open.xid)?,
        };
        let values = if is_readable { omitted_values(&mut self.connection, present, table, new)? } else { None };
        open.readable.insert(oid, values.is_some());
        if values.is_none() {
            self.progress.compare(oid, ComparisonReason::MissedChanges);
        }
        Ok(values.unwrap_or_default())
    }
}
