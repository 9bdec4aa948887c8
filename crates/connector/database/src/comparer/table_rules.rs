//! Answers the questions that come up when the topic of a captured table is compared with a new copy of that table.
//!
//! `difference` merges the two sides, and knows nothing about the source. It asks these [`Rules`] whether a row is in
//! the right partition, whether its deletion can be written without revealing a masked value, and whether deleted or
//! outdated rows must stay. The answers follow from the options of the source, and from the state of the topic.
//!
//! A row is *outdated* if its record has the columns or names from before a migration. The option `skip` names the
//! operations that the source ignores, so with `skip = 'delete'` the topic is meant to keep deleted rows.

use std::sync::Arc;

use bytes::Bytes;
use daybook_catalog::Topic;
use daybook_connector_statements::source::{ComparisonReason, SkippedOperations};
use daybook_record::partition_of_key;
use daybook_table::RecordEncoder;
use daybook_types::{PartitionId, PartitionIndex, SchemaHistory};

use super::difference::Rules;
use super::rows::{Event, are_equal, fields};
use super::topic_rows::ValueDecoder;
use crate::row_conversion::{RowConversion, json_object};
use crate::{Operation, RowTemplate};

pub(super) struct TableRules<'a> {
    /// Builds the change records of the table, with its present columns, key and masks.
    pub template: &'a RowTemplate,
    /// `None` if the topic does not exist yet.
    pub topic: Option<Arc<Topic>>,
    /// Why the table is compared. The reasons are ordered, starting with `Report`, `Request` and `Columns`, and only
    /// the highest one that applies is kept.
    pub reason: ComparisonReason,
    pub skip: SkippedOperations,
    pub encoder: RecordEncoder,
    pub decoder: &'a mut ValueDecoder,
}

impl TableRules<'_> {
    /// Returns the conversion of older rows to the columns of the copy. A *missing value* is what a row from before
    /// `ADD COLUMN` has in that column. It must have the notation of decoded rows, or equal rows would seem to differ.
    pub fn conversion(&mut self, history: Arc<SchemaHistory>) -> RowConversion {
        let mut conversion = RowConversion::new(history, self.template.version);
        for (name, value) in &mut conversion.missing_values {
            if let Some(decoded) = self.as_decoded(name, value) {
                *value = decoded;
            }
        }
        conversion
    }

    /// A value of a column in the notation that it has after it was stored as Avro or Protobuf.
    fn as_decoded(&mut self, column: &str, value: &str) -> Option<String> {
        let stored = self.encoded(Operation::Read, None, &json_object([(column, value)].into_iter()))?;
        let json = self.decoder.json(&stored)?;
        let row = fields(Event::parse(&json)?.after?.get().as_bytes())?;
        row.get(column).map(|value| value.get().to_owned())
    }

    fn partition_of(&self, key: Option<&[u8]>) -> Option<PartitionId> {
        let topic = self.topic.as_ref()?;
        let index = key.map_or(PartitionIndex(0), |key| partition_of_key(key, topic.partitions));
        Some(PartitionId { topic: topic.id, index })
    }

    /// The value that would be stored for a change.
    fn encoded(&self, operation: Operation, key: Option<&[u8]>, row: &[u8]) -> Option<Bytes> {
        let value = self.template.record(operation, key, row).value?;
        self.encoder.value(&value).ok().map(|encoded| Bytes::copy_from_slice(&encoded))
    }

    fn has_row(&mut self, value: &[u8], row: &[u8]) -> bool {
        let Some(json) = self.decoder.json(value) else { return false };
        let after = Event::parse(&json).and_then(|event| event.after);
        after.is_some_and(|after| are_equal(after.get().as_bytes(), row))
    }
}

impl Rules for TableRules<'_> {
    fn is_placed(&self, key: Option<&[u8]>, partition: i32) -> bool {
        self.partition_of(key).is_some_and(|home| home.index.0 == partition)
    }

    fn can_delete(&mut self, key: Option<&[u8]>, row: &[u8]) -> bool {
        match key {
            Some(key) => self.template.is_key(key) && self.encoded(Operation::Delete, Some(key), row).is_some(),
            // Readers find the row by its values, so the current schema must not change them.
            None => {
                self.template.is_row(row)
                    && self.encoded(Operation::Read, None, row).is_some_and(|value| self.has_row(&value, row))
            }
        }
    }

    /// After a change of the options, older records can have a column that must now be withheld. Every reason above
    /// `Columns` can include such a change, because only the highest reason is kept. A user who requests a copy also
    /// wants the topic to have the present columns.
    fn rewrites_outdated_rows(&self) -> bool {
        !matches!(self.reason, ComparisonReason::Report | ComparisonReason::Columns)
    }

    /// Skipped truncations keep rows only for the reasons that do not remove rows themselves, unlike a dropped
    /// partition. A table without a key keeps none, because a deleted row cannot be distinguished from the earlier form
    /// of a changed one.
    fn keeps_deleted_rows(&self) -> bool {
        self.template.has_key()
            && (self.skip.delete || (self.skip.truncate && self.reason <= ComparisonReason::Columns))
    }
}
