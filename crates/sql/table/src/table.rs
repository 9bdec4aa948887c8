//! Decodes the records of a table's topic into Arrow rows, and into the changes of keys.
//!
//! Every reader of a table uses this decoder: scans, stored tables, views and SQL writes. So all of them get the same
//! rows from the same records.
//!
//! # Terms
//!
//! - A *slot* says where one wanted field is in the text of a record. One pass over the value fills all slots, without
//!   building a tree. Avro and Protobuf fill the same slots as JSON.
//! - The *envelope* is the rule by which a record changes the table: it adds a row (`APPEND`), replaces the row of its
//!   key (`UPSERT`), is a change event (`DEBEZIUM`), or adds or removes one of several equal rows (`CHANGES`).
//! - A row is *built* when each column builder has got a value for it. A builder cannot take a value back, so a row
//!   that turns out to be invalid or late is only marked in `Output::keep`, and is filtered out at the end.
//!
//! # Steps
//!
//! Take the record with the key `7` and the value `{"id":7,"name":"Ann"}`, in a table with the envelope `UPSERT`.
//!
//! 1. `decode_record` scans the value, and fills the slots of `id` and `name`. Change events go to `change_events`.
//! 2. `build` converts each slot to the type of its column, and appends it to the builder of that column.
//! 3. `accept` decides whether the row stays. If it does, a change is added: the key `7` now has this row.
//! 4. After the last record of the batch, `finish` makes the Arrow arrays.
//! 5. `identity` replaces the bytes of each key by the encoded primary key, so that `7` and `{"id":7}` change the same
//!    row.
//!
//! An invalid record never leaves the previous values of its key in the table. `invalid_records` decides what becomes
//! of it.

mod canonical_key;
mod change_events;
mod identity;
mod invalid_records;
mod removals;
mod row_search;
mod schema_versions;
mod value_parts;

use std::borrow::Cow;
use std::sync::Arc;

use bytes::Bytes;
use datafusion::arrow::array::{BooleanArray, RecordBatch, RecordBatchOptions};
use datafusion::arrow::compute::filter_record_batch;
use datafusion::arrow::datatypes::SchemaRef;
use datafusion::arrow::error::ArrowError;
use daybook_format::JsonPath;
use daybook_format::json::{self, Slot, WantedPaths};
use daybook_handle::ShardClient;
use daybook_record::Record;
use daybook_text::SqlError;
use daybook_types::{Lsn, Offset, PartitionId};

pub(crate) use self::identity::NOT_PRIMARY;
pub use self::identity::{KeyDecoder, comparable};
pub use self::removals::{REMOVAL_HEADER, is_removal};
pub use self::row_search::{FoundRecords, RowCondition, RowSearch, StoredRecordKeys, WantedRows};
use self::schema_versions::SchemaVersions;
pub(crate) use self::schema_versions::{MissingValue, omitted_columns};
pub(crate) use self::value_parts::{LocatedValues, ValueParts};
use crate::columns::{Builder, Cell, Mismatch};
use crate::debezium::{Debezium, Placeholders};
use crate::decode::{Change, Decoded, Rejected};
use crate::definition::{Column, ColumnOrigin, Envelope, RecordPart, TableDefinition, VersionRows};
use crate::error::RelationError;
use crate::reader::Reader;
use crate::schema_headers::SchemaHeaders;
use crate::subject::Part;
use crate::watermark::Lateness;
use crate::{PrimaryKeyFormat, RowFormat, SkippedRecords};

/// The reason for a late record, which is valid but ignored.
const LATE: &str = "late";
/// The reason for a record whose row is kept, although the table is probably not meant for it.
const NO_COLUMN: &str = "the value has none of the table's fields, so their columns are NULL; compare the names, PATH and \
                         ENVELOPE with the records";

#[derive(Debug)]
pub(crate) struct TableDecoder {
    pub shard: ShardClient,
    schema: SchemaRef,
    columns: Vec<ColumnBuilder>,
    pub value_reader: Reader,
    key_reader: Option<Reader>,
    schema_headers: SchemaHeaders,
    envelope: Enveloped,
    /// The texts that Debezium writes instead of an unchanged large value.
    placeholders: Placeholders,
    /// Set for a *captured* table, which a source copies from another database. It finds the names that the columns had
    /// when each record was written.
    schema_versions: Option<Box<SchemaVersions>>,
    /// `None` if the keys of records identify no rows, or if their bytes do.
    pub key_decoder: Option<KeyDecoder>,
    /// The paths to extract from values and keys, and the slots that they fill.
    value: WantedPaths,
    value_slots: Vec<Slot>,
    key: WantedPaths,
    key_slots: Vec<Slot>,
    key_text: String,
    /// While this is set, the decoder notes in it where each column is in each value. A stored table needs that to pack
    /// the records.
    pub located: Option<Box<LocatedValues>>,
    /// Set for a table with a watermark. A row is *late* if its time is before the watermark.
    pub lateness: Option<Lateness>,
    /// Whether an invalid record of a key gives a row with placeholders.
    keeps_unfit_rows: bool,
    /// Set for an append-only table. Any other record with an unfit value gives a row with a placeholder.
    skipped: Option<SkippedRecords>,
    /// Whether the output is the rows that are late, instead of the others.
    is_late_rows: bool,
    /// Whether the output is the rows that change events have replaced or deleted, instead of their new rows.
    is_earlier_rows: bool,
    /// If set, the output has one row for each change, as `FOR SYSTEM_TIME AS OF` needs it.
    versions: Option<Box<VersionRows>>,
}

#[derive(Debug)]
pub(crate) struct ColumnBuilder {
    name: String,
    nullable: bool,
    is_in_primary_key: bool,
    source: Source,
    missing_value: Option<MissingValue>,
    is_captured: bool,
    builder: Builder,
}

/// Where a column's cell comes from.
#[derive(Debug)]
enum Source {
    Value(usize),
    /// The slot of a column whose JSON values are written as strings. See `TableDefinition::stores_json_as_text`.
    JsonText(usize),
    /// The slot of a `jsonb` column in which `null` is a value, and a missing field is NULL. See
    /// `TableDefinition::has_own_json`.
    Jsonb(usize),
    WholeValue,
    Key(usize),
    WholeKey,
    Header(String),
    Timestamp,
    Partition,
    Offset,
    Printed(RecordPart),
}

#[derive(Debug)]
enum Enveloped {
    Append,
    Upsert,
    Debezium { debezium: Box<Debezium>, keys: Keys },
    Changes { keys: Keys },
}

/// The columns that identify a row whose record has no key.
#[derive(Debug)]
struct Keys {
    /// Set if the table has a primary key. Otherwise all columns of the value identify a row, and rows can be equal.
    primary: Option<PrimaryKeyFormat>,
    indexes: Vec<usize>,
    /// Encodes the columns in `indexes` as a key, if there is no primary key. These bytes stay the same when the table
    /// gets a further or a wider column.
    whole_row: RowFormat,
}

/// The output for the records decoded so far.
#[derive(Default)]
struct Output {
    /// For each row that was built, whether it stays.
    keep: Vec<bool>,
    /// The number of rows that stay. `offsets` has the offset of each.
    kept: usize,
    offsets: Vec<Offset>,
    changes: Vec<PendingChange>,
    rejected: Vec<Rejected>,
    /// For a decoder of versions, the offsets of the rows that a source has copied for the first time.
    copies: Vec<Offset>,
}

/// A change whose key may have to be derived from the columns of a built row.
struct PendingChange {
    key: KeyFrom,
    /// The index of the new row among those that stay. `None` deletes the key.
    row: Option<usize>,
    offset: Offset,
    /// The columns that keep their values from the previous row of the key.
    kept: Vec<usize>,
    /// Whether it is a truncation, which removes all rows.
    clears: bool,
}

enum KeyFrom {
    Record(Bytes),
    BuiltRow(usize),
    /// One of several equal rows. A NULL that replaces an invalid value does not equal a real NULL.
    Copy {
        built: usize,
        is_valid: bool,
    },
}

impl TableDecoder {
    pub fn new(definition: &TableDefinition, shard: &ShardClient) -> Result<Self, SqlError> {
        let schema = definition.schema();
        let reader = |format, part| Reader::new(format, definition.subject_of(part), definition.created, shard);
        let mut value = WantedPaths::default();
        let mut key = WantedPaths::default();
        let mut values = Vec::new();
        let mut keys = 0;
        let mut columns = Vec::new();
        for (index, column) in definition.columns.iter().enumerate() {
            let source = match &column.origin {
                ColumnOrigin::Value(_) if definition.format.is_whole() => Source::WholeValue,
                ColumnOrigin::Value(path) => {
                    values.push((index, std::slice::from_ref(path)));
                    match values.len() - 1 {
                        slot if definition.stores_json_as_text(index) => Source::JsonText(slot),
                        slot if definition.has_own_json() && column.omits_null() => Source::Jsonb(slot),
                        slot => Source::Value(slot),
                    }
                }
                ColumnOrigin::AnyValue(_) | ColumnOrigin::Captured(_) => {
                    values.push((index, column.value_paths()));
                    Source::Value(values.len() - 1)
                }
                ColumnOrigin::Key(None) if definition.key_format.is_none() => Source::WholeKey,
                ColumnOrigin::Key(path) => {
                    let path = path.clone().unwrap_or_default();
                    key.add(&path, keys);
                    if definition.envelope == Envelope::Debezium {
                        key.add(&path.below("payload"), keys);
                    }
                    keys += 1;
                    Source::Key(keys - 1)
                }
                ColumnOrigin::Header(name) => Source::Header(name.clone()),
                ColumnOrigin::Timestamp => Source::Timestamp,
                ColumnOrigin::Partition => Source::Partition,
                ColumnOrigin::Offset => Source::Offset,
                ColumnOrigin::Printed(part) => Source::Printed(*part),
            };
            let is_in_primary_key = definition.primary_key.contains(&index);
            columns.push(ColumnBuilder { is_in_primary_key, ..ColumnBuilder::new(column, source)? });
        }
        let envelope = match definition.envelope {
            Envelope::Append => Enveloped::Append,
            Envelope::Upsert => Enveloped::Upsert,
            Envelope::Changes => Enveloped::Changes { keys: Keys::new(definition, &Vec::from_iter(0..columns.len()))? },
            Envelope::Debezium => {
                let (indexes, paths): (Vec<_>, Vec<_>) = values.iter().copied().unzip();
                let debezium = Box::new(Debezium::new(&paths, &mut value));
                Enveloped::Debezium { debezium, keys: Keys::new(definition, &indexes)? }
            }
        };
        let mut slots = values.len();
        match &envelope {
            Enveloped::Debezium { debezium, .. } => slots = debezium.slots(),
            _ => {
                for (slot, (_, paths)) in values.iter().enumerate() {
                    paths.iter().for_each(|path| value.add(path, slot));
                }

                // A value that has `customer` matches the path `$.customer.name`, even if that field is null.
                for parent in values.iter().flat_map(|(_, paths)| *paths).filter_map(JsonPath::first_of_several) {
                    value.add_kind(&parent, values.len());
                    slots = values.len() + 1;
                }
            }
        }
        // The versions of a captured row must keep their key when its columns get other types. So the bytes of the
        // record's key identify them, instead of the decoded primary key.
        let uses_bytes = definition.versions.is_some() && definition.has_captured_key();
        let decodes_keys = matches!(definition.envelope, Envelope::Upsert | Envelope::Debezium) && !uses_bytes;
        Ok(Self {
            shard: shard.clone(),
            key_decoder: decodes_keys.then(|| KeyDecoder::new(definition, shard)).transpose()?,
            schema,
            columns,
            value_reader: reader(&definition.format, Part::Value)?,
            key_reader: definition.key_format.as_deref().map(|format| reader(format, Part::Key)).transpose()?,
            envelope,
            placeholders: Placeholders::of(definition),
            schema_headers: SchemaHeaders::of(definition, shard),
            schema_versions: SchemaVersions::of(values.iter().map(|(index, _)| &definition.columns[*index]), shard),
            value,
            value_slots: vec![Slot::default(); slots],
            key,
            key_slots: vec![Slot::default(); keys],
            key_text: String::new(),
            located: None,
            lateness: None,
            keeps_unfit_rows: definition.replaces_by_key() || definition.versions.is_some(),
            skipped: definition.is_append_only().then(|| definition.skipped.clone()),
            is_late_rows: definition.is_late_rows,
            is_earlier_rows: false,
            versions: definition.versions.clone(),
        })
    }

    pub fn decode(&mut self, records: &[Record], partition: PartitionId) -> Result<Decoded, RelationError> {
        let records = &*self.schema_headers.with_prefixes(records);
        let mut output = Output::default();
        output.keep.reserve(records.len());
        output.offsets.reserve(records.len());
        for record in records {
            if self.schema_versions.is_some() && record.value.is_some() {
                self.select_version(partition.topic, record.schema_version())?;
            }
            let earlier_rows = output.kept;
            match self.decode_record(record, partition, &mut output) {
                Ok(()) if output.kept > earlier_rows => self.note_parts(record, partition),
                Err(reason) if !self.is_late_rows => self.reject(record, partition, reason, &mut output),
                _ => {}
            }
        }

        let copies = std::mem::take(&mut output.copies);
        let decoded = self.finish(output, records);
        if let (Ok(decoded), Some(_)) = (&decoded, &self.versions) {
            VersionRows::refuse_truncation(decoded, partition)?;
        }
        let decoded = decoded.and_then(|mut decoded| {
            if let (Some(keys), Some(changes)) = (&mut self.key_decoder, &mut decoded.changes) {
                keys.identify(changes, records, partition)?;
            }
            match &self.versions {
                Some(versions) => versions.convert(decoded, (partition, &copies), self.lateness.as_ref()),
                None => Ok(decoded),
            }
        });
        Ok(decoded.map_err(|error| SqlError::syntax(error.to_string()))?)
    }

    /// Adds the row and the change of one record to `output`. Fails with the reason if the record is late, or if it is
    /// invalid and has given no row.
    fn decode_record(&mut self, record: &Record, partition: PartitionId, output: &mut Output) -> Result<(), Mismatch> {
        if let Enveloped::Debezium { .. } = self.envelope {
            return self.take_debezium(record, partition, output);
        }
        // A table without fields, such as `records()`, shows the records themselves.
        if is_removal(record) && !self.value_slots.is_empty() {
            return self.take_removal(record, partition, output);
        }
        let is_keyed = matches!(self.envelope, Enveloped::Upsert);
        let key = if is_keyed { Some(record.key.as_ref().ok_or("the record has no key")?) } else { None };
        if let (Some(key), None) = (key, &record.value) {
            output.change(KeyFrom::Record(key.clone()), None, record.offset);
            return Ok(());
        }
        let text = self.read_value(record, partition)?;
        self.read_key(record, partition)?;
        let first = 0;
        let invalid = self.build(record, partition, text.as_deref(), first);
        let is_valid = invalid.is_empty();
        let kept = self.accept(record, partition, invalid, output)?;
        if is_valid
            && self.value_slots.iter().all(|slot| slot.kind == json::Kind::Missing)
            && text.is_some_and(|text| !is_empty_object(&text))
        {
            self.report_no_column(record, partition, output);
        }
        if let Some(key) = key {
            output.put(KeyFrom::Record(key.clone()), record.offset, kept);
        } else if let Enveloped::Changes { .. } = self.envelope {
            let key = KeyFrom::Copy { built: output.keep.len() - 1, is_valid: true };
            output.change(key, Some(output.kept - 1), record.offset);
        }
        Ok(())
    }

    /// Reports a record that has none of the table's fields. Its row stays, so that `ADD COLUMN` cannot add rows.
    fn report_no_column(&self, record: &Record, partition: PartitionId, output: &mut Output) {
        if self.columns.iter().any(ColumnBuilder::is_field) {
            output.rejected.push(Rejected { has_row: true, ..Rejected::new(record, partition, NO_COLUMN.to_owned()) });
        }
    }

    /// Fills the slots of the value. Returns `None` if the value is missing or the format is unstructured.
    fn read_value<'r>(&mut self, record: &'r Record, partition: PartitionId) -> Result<Option<Cow<'r, str>>, Mismatch> {
        let Some(value) = &record.value else { return Ok(None) };
        let (payload, value) = self.value_reader.open(value, partition, record.offset)?;
        payload.extract(value, &self.value, &mut self.value_slots)
    }

    fn read_key(&mut self, record: &Record, partition: PartitionId) -> Result<(), Mismatch> {
        self.key_slots.fill(Slot::default());
        let Some(key) = record.key.as_ref().filter(|_| !self.key_slots.is_empty()) else { return Ok(()) };

        let Some(reader) = &mut self.key_reader else {
            std::str::from_utf8(key).map_err(|_| "the key is not valid UTF-8")?.clone_into(&mut self.key_text);
            return json::scan(&self.key_text, &self.key, &mut self.key_slots)
                .map_err(|fault| format!("the key is not valid JSON at byte {}", fault.at));
        };

        let opened = reader.open(key, partition, record.offset);
        let text = opened.and_then(|(payload, key)| payload.extract(key, &self.key, &mut self.key_slots));
        self.key_text = text.map_err(|reason| format!("key: {reason}"))?.unwrap_or_default().into_owned();
        Ok(())
    }

    /// Appends one value to every column, using null for invalid values. Returns those columns with the reasons.
    /// `first` is the slot of the first column. It is 0, except for the old row of a change event.
    fn build(
        &mut self,
        record: &Record,
        partition: PartitionId,
        text: Option<&str>,
        first: usize,
    ) -> Vec<(usize, Mismatch)> {
        let mut invalid = Vec::new();
        let typed = match &self.envelope {
            Enveloped::Debezium { debezium, .. } => Some(debezium),
            _ => None,
        };
        for (index, column) in self.columns.iter_mut().enumerate() {
            // A record that lacks the field is taken to be older than the column, and gets its `MISSING` value.
            let is_older = |slot: usize| match typed {
                Some(debezium) if column.is_captured => text.is_some() && debezium.lacks(slot),
                _ => text.is_some() && self.value_slots[first + slot].kind == json::Kind::Missing,
            };
            let printed;
            let cell = match &column.source {
                Source::Value(slot) | Source::Jsonb(slot) | Source::JsonText(slot)
                    if column.missing_value.is_some() && is_older(*slot) =>
                {
                    column.missing_value.as_ref().map_or(Cell::Null, MissingValue::cell)
                }
                Source::Value(index) => match (text, self.value_slots.get(first + index)) {
                    (Some(text), Some(slot)) => match typed {
                        // The update omits this value. The caller lists the column as `kept`, so that the row keeps its
                        // earlier value.
                        Some(_) if self.placeholders.is_unchanged(text, *slot) => Cell::Null,
                        Some(debezium) if debezium.has_semantic_type(*index) => debezium.cell(*index, text, *slot),
                        // This is the fast path, which appends a common value without making a `Cell`.
                        _ if column.builder.push_directly(text, slot) => continue,
                        _ => Cell::of(text, *slot),
                    },
                    _ => Cell::Null,
                },
                Source::Jsonb(slot) if text.is_some() && self.value_slots[*slot].kind == json::Kind::Null => {
                    Cell::Bytes(b"null")
                }
                Source::Jsonb(slot) | Source::JsonText(slot) => {
                    text.map_or(Cell::Null, |text| Cell::of(text, self.value_slots[*slot]))
                }
                Source::WholeValue => record.value.as_deref().map_or(Cell::Null, Cell::Bytes),
                Source::Key(slot) => Cell::of(&self.key_text, self.key_slots[*slot]),
                Source::WholeKey => record.key.as_deref().map_or(Cell::Null, Cell::Bytes),
                Source::Header(name) => header(record, name).map_or(Cell::Null, Cell::Bytes),
                Source::Timestamp => Cell::Millis(record.timestamp.0),
                Source::Partition => Cell::Integer(partition.index.0.into()),
                Source::Offset => Cell::Integer(record.offset.0),
                Source::Printed(part) => {
                    printed = part.of(record);
                    printed.as_deref().map_or(Cell::Null, |text| Cell::Bytes(text.as_bytes()))
                }
            };
            let pushed = match cell {
                Cell::Null if !column.nullable => {
                    column.builder.push_null();
                    Err("the value is null".to_owned())
                }
                cell if typed.is_some() || matches!(column.source, Source::JsonText(_)) => {
                    column.builder.push_captured(&cell)
                }
                cell => column.builder.push(&cell),
            };
            if let Err(reason) = pushed {
                invalid.push((index, reason));
            }
        }
        invalid
    }

    fn is_late(&self, offset: Offset) -> bool {
        let Some(lateness) = &self.lateness else { return false };
        let time = self.columns.get(lateness.column).and_then(|column| column.builder.last_micros());
        time.is_some_and(|time_us| lateness.is_late(offset, time_us))
    }

    /// Makes the Arrow arrays, computes the keys that come from built rows, and drops the rows that do not stay.
    fn finish(&mut self, output: Output, records: &[Record]) -> Result<Decoded, ArrowError> {
        let Output { keep, kept, offsets, changes, rejected, .. } = output;
        let arrays = self.columns.iter_mut().map(|column| column.builder.finish()).collect::<Result<Vec<_>, _>>()?;
        let options = RecordBatchOptions::new().with_row_count(Some(keep.len()));
        // Rows that will be dropped may have nulls in NOT NULL columns, so the real schema is applied after filtering.
        let lenient = Arc::new(nullable(&self.schema));
        let built = RecordBatch::try_new_with_options(lenient, arrays, &options)?;
        let changes = match &mut self.envelope {
            _ if self.is_late_rows => None,
            Enveloped::Append => None,
            Enveloped::Upsert => Some(resolve(changes, records, |_| None)),
            Enveloped::Debezium { keys, .. } | Enveloped::Changes { keys } => {
                let made = keys.of_rows(&built, &changes)?;
                Some(resolve(changes, records, |row| made.get(row).cloned()))
            }
        };
        let rows = if kept == keep.len() { built } else { filter_record_batch(&built, &BooleanArray::from(keep))? };
        let options = RecordBatchOptions::new().with_row_count(Some(kept));
        let columns =
            self.columns.iter_mut().zip(rows.columns()).map(|(column, values)| column.with_placeholders(values));
        let columns = columns.collect::<Result<_, _>>()?;
        let rows = RecordBatch::try_new_with_options(Arc::clone(&self.schema), columns, &options)?;
        Ok(Decoded { rows, offsets, changes, rejected })
    }
}

impl ColumnBuilder {
    fn new(column: &Column, source: Source) -> Result<Self, SqlError> {
        let builder = Builder::new(&column.data_type, column.pg_type, column.unit).ok_or_else(|| {
            SqlError::syntax(format!("column \"{}\" can't have the type {}", column.name, column.data_type))
        })?;
        Ok(Self {
            name: column.name.clone(),
            nullable: column.nullable,
            is_in_primary_key: false,
            source,
            missing_value: MissingValue::of(column)?,
            is_captured: matches!(column.origin, ColumnOrigin::Captured(_)),
            builder,
        })
    }
}

impl Output {
    /// Gives `key` the row that was accepted last.
    fn put(&mut self, key: KeyFrom, offset: Offset, kept: Vec<usize>) {
        self.changes.push(PendingChange { key, row: Some(self.kept - 1), offset, kept, clears: false });
    }

    fn change(&mut self, key: KeyFrom, row: Option<usize>, offset: Offset) {
        self.changes.push(PendingChange { key, row, offset, kept: Vec::new(), clears: false });
    }
}

impl Keys {
    fn new(definition: &TableDefinition, of_value: &[usize]) -> Result<Self, SqlError> {
        let indexes = definition.key_columns().unwrap_or(of_value);
        let columns = indexes.iter().map(|index| definition.columns[*index].clone()).collect();
        let whole_row = RowFormat::of_table(&TableDefinition { columns, ..definition.clone() });
        let whole_row = whole_row.map_err(|error| SqlError::syntax(error.to_string()))?;
        let primary = definition.key_columns().map(|_| PrimaryKeyFormat::of_table(definition)).transpose();
        let primary = primary.map_err(|error| SqlError::syntax(error.to_string()))?;
        Ok(Self { primary, indexes: indexes.to_vec(), whole_row })
    }

    fn of_rows(&mut self, built: &RecordBatch, changes: &[PendingChange]) -> Result<Vec<Bytes>, ArrowError> {
        if changes.iter().all(|change| matches!(change.key, KeyFrom::Record(_))) {
            return Ok(Vec::new());
        }
        let columns = Vec::from_iter(self.indexes.iter().map(|index| Arc::clone(built.column(*index))));
        if let Some(primary) = &self.primary {
            return Ok(primary.encode(&columns)?.iter().map(|key| Bytes::copy_from_slice(key.data())).collect());
        }

        // The length comes first, because no key may begin with another one or look like that of a record.
        let rows = self.whole_row.encode(&columns, built.num_rows())?;
        let key = |row: &[u8]| Bytes::from([&(row.len() as u32).to_be_bytes()[..], row].concat());
        Ok((0..built.num_rows()).map(|index| key(rows.row(index))).collect())
    }
}

/// Completes the changes, which are in the order of their `records`, with keys and timestamps.
fn resolve(changes: Vec<PendingChange>, records: &[Record], of_row: impl Fn(usize) -> Option<Bytes>) -> Vec<Change> {
    let mut records = records.iter().peekable();
    let resolved = |PendingChange { key, row, offset, kept, clears }| {
        while records.next_if(|record| record.offset != offset).is_some() {}
        let time = records.peek().expect("a change has the offset of its record").timestamp;
        let is_copy = matches!(key, KeyFrom::Copy { .. });
        let key = match key {
            KeyFrom::Record(key) => Some(key),
            KeyFrom::BuiltRow(built) => of_row(built),
            KeyFrom::Copy { built, is_valid } => {
                of_row(built).map(|row| [&row[..], &[is_valid.into()]].concat().into())
            }
        };
        key.map(|key| Change { key, row, offset, lsn: Lsn(0), time, kept, clears, is_copy })
    };
    changes.into_iter().filter_map(resolved).collect()
}

/// A producer that omits nulls writes `{}` for a row of NULLs.
fn is_empty_object(json: &str) -> bool {
    json.bytes().filter(|byte| !byte.is_ascii_whitespace()).eq(*b"{}")
}

fn header<'r>(record: &'r Record, name: &str) -> Option<&'r [u8]> {
    let found = record.headers.iter().rev().find(|(header, _)| header == name.as_bytes());
    found.and_then(|(_, value)| value.as_deref())
}

fn nullable(schema: &SchemaRef) -> datafusion::arrow::datatypes::Schema {
    let fields = schema.fields().iter().map(|field| field.as_ref().clone().with_nullable(true));
    datafusion::arrow::datatypes::Schema::new(fields.collect::<Vec<_>>())
}
