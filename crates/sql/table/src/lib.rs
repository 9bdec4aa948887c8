//! Tables over topics: reads log records as typed rows, caches these rows by column, and writes rows as records.
//!
//! The design is described in `docs/design/tables.md`, `docs/design/column-cache.md` and `docs/design/migrations.md`.
//!
//! A [`Relation`] defines rows, a [`Decoder`] builds them from records, and [`RelationTable`] scans a relation as of a
//! cut for batch queries. Incremental and batch reads give the same rows, because both use the same decoder in log
//! order.
//!
//! A record that does not match the definition is rejected with a reason, and decoding continues. Rejection never
//! depends on which columns are requested. `record_faults` decides which readers such a record fails.
//!
//! Where to look:
//!
//! - The syntax of `CREATE TABLE`, and its changes by `ALTER TABLE`: `parse`. The result is in `definition`. `infer`
//!   finds the columns of a table that declares none. `type_change` decides which other types a column can get.
//! - The kinds of relations: `relation`, `events`, `records`, and `versions` for `FOR SYSTEM_TIME AS OF`.
//! - From records to rows: `decode` and `table`. Types are in `columns`, change events in `debezium`, late rows in
//!   `watermark`.
//! - Values that do not fit their columns: `table/invalid_records`, `last_records/rejected` and `unfit_rows`.
//! - Which schema reads a record: `reader`, `schema_headers`, `subject` and `renamed_fields`.
//! - From rows to records: `record_encoder`, and `record_patcher` for the bytes that an `UPDATE` changes.
//! - The current row of a key: `last_records`. `table/identity` decides which keys are equal.
//! - The records that an erasure selects by a condition or by keys: `table/row_search`.
//! - The bytes of a stored row: `row_format`. `column_changes` decides which migrations keep them.
//! - Scans: `scan`, `scan_report` and `uncommitted`. `scan/conditions` chooses the offsets to read.
//! - Copies of rows in Parquet files: `column_cache`. `chunks` decides which offsets they cover, and when they are current.
//! - Comparing the rows of two scans: `range_checksums`.
//! - The rows that SQL statements write, and their commit: `write`.

pub mod column_cache;
pub mod range_checksums;
pub mod write;

mod chunks;
mod column_changes;
mod columns;
mod debezium;
mod decode;
mod definition;
mod error;
mod events;
mod infer;
mod jsonb;
mod last_records;
mod parse;
mod reader;
mod record_encoder;
mod record_faults;
mod record_patcher;
mod records;
mod relation;
mod renamed_fields;
mod row_format;
mod scan;
mod scan_report;
mod schema_headers;
mod subject;
mod table;
mod time_unit;
mod type_change;
mod uncommitted;
mod unfit_rows;
mod version_index;
mod versions;
mod watermark;

pub use chunks::{ChunkBuilder, ChunkReader, ChunkRows, ScannedRanges, TopicChunks};
pub use column_changes::ColumnChanges;
pub use daybook_format::{JsonPath, PathStep, schema_type_of_option};
pub use decode::{Change, Decoded, Decoder, Rejected};
pub use definition::{
    Check, Column, ColumnIdentity, ColumnOrigin, Envelope, FirstCopy, Format, Generation, OwnTopic, PG_TYPE_KEY,
    RecordPart, TableDefinition, Watermark,
};
pub use error::RelationError;
pub use events::{HiddenEvents, StreamEvent, StreamReader};
pub use infer::Inferred;
pub use last_records::{
    CommittedRows, DeletionCursor, FormerKey, FoundKeys, KeyVersion, KeysOfRows, LastRecords, RecordBatchChanges,
    RecordsByPartition, RecordsWithoutRows, Wanted,
};
pub use parse::{CreateTable, OnCommit, UniqueConstraint, read_default};
pub use record_encoder::{RecordEncoder, refuse_validating_topic, schema_text};
pub use record_faults::{FaultCounts, RecordFault, SkippedRecords};
pub use record_patcher::{Assignment, RecordPatcher};
pub use relation::{Relation, RelationId};
pub use renamed_fields::refuse_renamed_fields;
pub use row_format::{PackedRows, PrimaryKeyFormat, RowFormat, primary_key_values, put_varint, take_varint, widened};
pub use scan::{NeededRows, RelationTable};
pub use scan_report::{RecordCounts, ScanReport};
pub use subject::{with_schema_ids, without_schema_ids};
pub use table::{
    FoundRecords, KeyDecoder, REMOVAL_HEADER, RowCondition, RowSearch, StoredRecordKeys, WantedRows, comparable,
    is_removal,
};
pub use time_unit::TimeUnit;
pub use type_change::{REPLACE_COLUMN, TypeChange};
pub use uncommitted::{UNCOMMITTED_OFFSET, Uncommitted};
pub use unfit_rows::{ColumnTags, NeedsRows, UnfitColumn, UnfitRows, unfit_error, unfit_remedy};
pub use version_index::{
    IndexedVersions, VersionBatches, VersionIndex, VersionReader, VersionRequest, versions_schema,
};
pub use watermark::watermark_id;

#[cfg(test)]
mod tests;
