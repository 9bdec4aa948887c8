//! Decodes the records with which `UPDATE` and `DELETE` remove a row from a table without a key.
//!
//! A tombstone needs a key, so such a table uses a record with the header `daybook-remove` and the whole old row as its
//! value. Equal rows cannot be distinguished, so it removes any one of them. An update is such a removal followed by an
//! insert. Only a table with `ENVELOPE CHANGES` accepts these records. Any other reports them as invalid, and never
//! takes them for new rows.

use daybook_record::Record;
use daybook_types::PartitionId;

use super::{Enveloped, KeyFrom, Output, TableDecoder};
use crate::columns::Mismatch;
use crate::decode::Rejected;

/// The header of a record that removes a row. The value of the header is ignored.
pub const REMOVAL_HEADER: &str = "daybook-remove";
/// The reason for such a record in a table with another envelope.
const UNEXPECTED: &str = "the record removes a row, which only a table with ENVELOPE CHANGES can do";

/// Whether the record has the [`REMOVAL_HEADER`].
pub fn is_removal(record: &Record) -> bool {
    record.headers.iter().any(|(name, _)| name == REMOVAL_HEADER.as_bytes())
}

impl Rejected {
    /// Whether the record was rejected because it removes a row from a table with another envelope.
    pub fn is_removal(&self) -> bool {
        self.reason == UNEXPECTED
    }
}

impl TableDecoder {
    /// Adds the removal of the row in `record` to `output`. `build` decodes that row into the output's columns, and
    /// returns what is invalid in it. `output.keep` says for each built row whether it becomes a row of the table.
    pub(super) fn take_removal(
        &mut self,
        record: &Record,
        partition: PartitionId,
        output: &mut Output,
    ) -> Result<(), Mismatch> {
        if !matches!(self.envelope, Enveloped::Changes { .. }) {
            return Err(UNEXPECTED.to_owned());
        }

        let text = self.read_value(record, partition)?;
        let built = output.keep.len();
        let is_valid = self.build(record, partition, text.as_deref(), 0).is_empty();
        output.keep.push(false);

        // The row was built only to compute its key, which is all its values, so it is not a part of the output. If it
        // is invalid, the record that added it was omitted too, and there is nothing to remove.
        if is_valid {
            output.change(KeyFrom::Copy { built, is_valid }, None, record.offset);
        }
        Ok(())
    }
}
