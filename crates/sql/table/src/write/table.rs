//! [`WritableTable`] turns the rows of `INSERT`, `UPDATE` and `DELETE` into the keys and values of records. Creating
//! one fails for a table that SQL cannot write, such as one with the change events of another database.
//!
//! For `accounts (id int PRIMARY KEY, name text)`, the row `(7, 'Ann')` gets the key `7` and the value
//! `{"id":7,"name":"Ann"}`. A key with several columns is a JSON object. If the table has another `FORMAT` or a
//! `KEY FORMAT`, this JSON is converted to it. A deletion is a record without a value. An update changes only the
//! assigned fields of the row's last record (`record_patcher.rs`).
//!
//! Where a format could change a value, the new record is decoded again, and the write fails unless that gives the same
//! row.
//!
//! Invariant: equal keys have equal bytes, and these bytes never change between releases. Compaction and the check for
//! conflicts compare them.
//!
//! The *origin* of a column is the part of a record that it reads, such as a field of the value, the key or a header.
//! The *envelope* of a table says how a record changes it: `Append` adds a row, `Upsert` replaces the row of its key,
//! and `Changes` adds or removes one of several equal rows. `Cells` is a column in a form that can be printed as text
//! or JSON.

use std::borrow::Cow;
use std::collections::{HashMap, HashSet};
use std::ops::Range;
use std::sync::{Arc, OnceLock};

use bytes::{BufMut, Bytes, BytesMut};
use datafusion::arrow::array::{Array, ArrayRef, RecordBatch, StringArray};
use datafusion::arrow::compute::cast;
use datafusion::arrow::datatypes::DataType;
use daybook_handle::ShardClient;
use daybook_record::{Record, RecordHeader};
use daybook_text::{Rule, SqlError, sqlstate};
use daybook_types::calendar::DAY_MICROS;
use daybook_types::{Offset, PartitionId, PartitionIndex, TimestampMs, TopicId};
use daybook_value::{Cells, EncodeError, Numeric, Zone, write_json, write_json_string, write_text};
use parking_lot::Mutex;

use crate::schema_headers::SchemaHeaders;
use crate::write::assignment_casts::{assign, assigned_text, type_name};
use crate::write::error::{RowError, internal, unreadable};
use crate::write::key_format::KeyEncoder;
use crate::write::key_map::KeyHash;
use crate::{
    Assignment, Column, ColumnOrigin, Decoded, Decoder, Envelope, Format, JsonPath, REMOVAL_HEADER, RecordEncoder,
    RecordPatcher, Relation, TableDefinition, TimeUnit, UNCOMMITTED_OFFSET,
};

const RESERVED_BYTES_MAX: usize = 1024 * 1024;
/// The most bytes of each value that the detail of an error shows, as in PostgreSQL.
const SHOWN_BYTES_MAX: usize = 64;

/// A table whose rows can be turned into records.
#[derive(Debug)]
pub struct WritableTable {
    pub definition: TableDefinition,
    pub relation: Arc<Relation>,
    /// Each statement needs this, and it has an array for each column.
    pub no_rows: RecordBatch,
    pub(crate) shard: ShardClient,
    /// The columns in the key of a record.
    pub key: Vec<usize>,
    is_key_object: bool,
    /// For a `KEY FORMAT`. The first write to a table can register its schema, so this is made when it is needed.
    key_encoder: OnceLock<KeyEncoder>,
    /// `,"field":` for each column.
    labels: Vec<String>,
    /// Making a decoder costs more than decoding a row, so the next statement gets this one.
    idle_decoder: Mutex<Option<Decoder>>,
}

/// The records of some rows.
#[derive(Debug, Default)]
pub struct Encoded {
    /// Empty if the records have no keys.
    pub hashes: Vec<KeyHash>,
    keys: Pieces,
    /// Empty for deletions.
    values: Pieces,
    /// Empty unless the records replace others, or remove rows.
    pub(super) headers: Vec<Vec<RecordHeader>>,
    /// Whether the records remove rows from a table without a key.
    pub(crate) are_removals: bool,
}

#[derive(Debug, Default)]
struct Pieces {
    bytes: Bytes,
    ranges: Vec<Range<usize>>,
}

impl WritableTable {
    pub fn new(definition: &TableDefinition, shard: &ShardClient) -> Result<Self, SqlError> {
        let columns = &definition.columns;
        let in_key: Vec<_> =
            (0..columns.len()).filter(|at| matches!(columns[*at].origin, ColumnOrigin::Key(_))).collect();
        let has_key_path = columns.iter().any(|column| matches!(column.origin, ColumnOrigin::Key(Some(_))));
        let key = if in_key.is_empty() { definition.primary_key.clone() } else { in_key };
        if let Some(cause) = obstacle(definition, &key) {
            return Err(unwritable("write to", definition, &cause));
        }

        let label = |column: &Column| {
            let mut label = String::from(",");
            write_json_string(&mut label, column.field_name().unwrap_or(&column.name));
            label + ":"
        };
        let relation = Arc::new(Relation::table(definition.clone()));
        Ok(Self {
            definition: definition.clone(),
            no_rows: RecordBatch::new_empty(Arc::clone(relation.schema())),
            relation,
            shard: shard.clone(),
            is_key_object: has_key_path || key.len() > 1,
            key,
            key_encoder: OnceLock::new(),
            labels: columns.iter().map(label).collect(),
            idle_decoder: Mutex::new(None),
        })
    }

    /// Fails unless a row determines a whole new record. The rows of other tables can only be updated and deleted.
    pub fn check_insertable(&self) -> Result<(), SqlError> {
        let mut fields = HashSet::new();
        let mut is_plain = |(at, column): &(usize, &Column)| {
            self.definition.field_of(*at).is_some_and(|field| fields.insert(field))
                || matches!(column.origin, ColumnOrigin::Key(_))
        };
        match self.definition.columns.iter().enumerate().find(|column| !is_plain(column)) {
            Some((_, column)) => Err(unwritable("insert into", &self.definition, &not_plain(column))),
            None => Ok(()),
        }
    }

    /// Fails if an update cannot assign to the column with this index.
    pub fn check_assignable(&self, at: usize) -> Result<(), SqlError> {
        let Column { name, origin: ColumnOrigin::Header(_), .. } = &self.definition.columns[at] else { return Ok(()) };
        Err(SqlError::unsupported(format!("SQL cannot change column \"{name}\", which is a header"))
            .with_hint("write the record with a Kafka client"))
    }

    /// Fails if the keys of records contain the name of the column with this index, and not the name of its field.
    pub fn check_renamable(&self, at: usize) -> Result<(), SqlError> {
        let column = &self.definition.columns[at];
        if !self.is_key_object || !self.key.contains(&at) || column.field_name().is_some() {
            return Ok(());
        }
        let message = format!("cannot rename column \"{}\", because the keys of records have its name", column.name);
        Err(SqlError::unsupported(message).with_hint("create a view that selects the column with the new name"))
    }

    /// The clause `MISSING` that gives the only element of `value` to the older rows of `table`. `column` is new, and
    /// `value` has its type. Fails if the table would read another value from that clause.
    pub fn missing_clause(
        table: &TableDefinition,
        column: &Column,
        value: ArrayRef,
        shard: &ShardClient,
    ) -> Result<String, SqlError> {
        let origin = ColumnOrigin::Value(JsonPath::field("v"));
        let only_column = TableDefinition {
            columns: vec![Column { origin, nullable: true, missing_value: Some("null".to_owned()), ..column.clone() }],
            own_topic: table.own_topic.clone().filter(|_| table.has_own_json()),
            primary_key: Vec::new(),
            format: Format::Json,
            key_format: None,
            envelope: Envelope::Append,
            watermark: None,
            ..table.clone()
        };
        let writer = Self::new(&only_column, shard)?;
        let encoded = writer.encode(&writer.typed_rows(vec![value])?, &RecordEncoder::default())?;

        let object = String::from_utf8_lossy(encoded.value(0).unwrap_or_default());
        let json = object.strip_prefix("{\"v\":").and_then(|rest| rest.strip_suffix('}'));
        Ok(format!("MISSING '{}'", json.expect("the object has only this field").replace('\'', "''")))
    }

    /// Converts one array per column to the table's types, and checks NOT NULL.
    pub fn rows(&self, values: &[ArrayRef], zone: Zone) -> Result<RecordBatch, RowError> {
        let arrays = values.iter().zip(&self.definition.columns).map(|(values, column)| assign(values, column, zone));
        self.typed_rows(arrays.collect::<Result<_, _>>()?)
    }

    /// The same for arrays that have the table's types.
    pub fn typed_rows(&self, arrays: Vec<ArrayRef>) -> Result<RecordBatch, RowError> {
        for (array, column) in arrays.iter().zip(&self.definition.columns) {
            let nulls = array.nulls().filter(|_| !column.nullable);
            if let Some(row) = nulls.and_then(|nulls| nulls.iter().position(|is_valid| !is_valid)) {
                let column = &column.name;
                let table = &self.definition.name;
                let message =
                    format!("null value in column \"{column}\" of relation \"{table}\" violates not-null constraint");
                let error = SqlError::new(sqlstate::NOT_NULL_VIOLATION, message);
                return Err(RowError::new(row, error.violating(table, Rule::NotNull(column.clone()))));
            }
        }
        Ok(RecordBatch::try_new(Arc::clone(self.relation.schema()), arrays).map_err(internal)?)
    }

    /// The columns of the table, from a result of a query that begins with them. In such a result, the type of a
    /// `timestamptz` has the zone of the session.
    pub fn stored_columns(&self, result: &RecordBatch) -> Result<Vec<ArrayRef>, SqlError> {
        (0..self.definition.columns.len()).map(|at| self.stored_column(at, result.column(at))).collect()
    }

    /// Like [`Self::stored_columns`], for the `values` of the column `at`.
    pub fn stored_column(&self, at: usize, values: &ArrayRef) -> Result<ArrayRef, SqlError> {
        cast(values, &self.definition.columns[at].data_type).map_err(internal)
    }

    /// The new records for `rows`. The table must pass [`Self::check_insertable`].
    pub fn encode(&self, rows: &RecordBatch, format: &RecordEncoder) -> Result<Encoded, RowError> {
        let columns = &self.definition.columns;
        let in_value = (0..columns.len()).filter(|at| matches!(columns[*at].origin, ColumnOrigin::Value(_)));
        let cells =
            in_value.map(|at| Ok((at, self.cells(at, rows.column(at))?))).collect::<Result<Vec<_>, SqlError>>()?;

        let values = Pieces::build(rows.num_rows(), |out, row| {
            let start = out.len();
            self.write_object(out, &cells, row).map_err(internal)?;
            if let Cow::Owned(value) = format.value(&out[start..])? {
                out.truncate(start);
                out.extend_from_slice(&value);
            }
            Ok(())
        })?;

        let encoded = Encoded { values, ..self.deletions(rows)? };
        let is_complex = |column: &Column| {
            column.data_type.is_nested() || column.unit.is_some() || matches!(column.pg_type, Some("json" | "jsonb"))
        };
        if self.definition.format != Format::Json
            || self.definition.key_format.is_some()
            || columns.iter().any(is_complex)
        {
            self.verify(rows, &encoded)?;
        }
        Ok(encoded)
    }

    /// The records for `rows`, each of which differs from the row of its `old` record only in the `assigned` columns.
    /// They keep the headers and all other fields.
    pub fn patch(
        &self,
        old: &[Record],
        rows: &RecordBatch,
        assigned: &[usize],
        format: &RecordEncoder,
    ) -> Result<Encoded, RowError> {
        assert_eq!(old.len(), rows.num_rows(), "each row has a record");
        let old = SchemaHeaders::of(&self.definition, &self.shard).with_prefixes(old);
        let columns = &self.definition.columns;
        let cells = assigned.iter().map(|at| Ok((&columns[*at], self.cells(*at, rows.column(*at))?)));
        let cells = cells.collect::<Result<Vec<_>, SqlError>>()?;

        let partition = self.partition();
        let mut patcher = RecordPatcher::new(&self.definition, &self.shard, format)?;
        let values = Pieces::build(rows.num_rows(), |out, row| {
            let mut assignments = Vec::with_capacity(cells.len());
            for (column, cells) in &cells {
                let mut json = BytesMut::new();
                write_field(&mut json, cells, row).map_err(internal)?;
                let json = (!cells.is_null(row)).then(|| String::from_utf8_lossy(&json).into_owned());
                assignments.push(Assignment { column, json });
            }
            out.extend_from_slice(&patcher.patch(&old[row], partition, &assignments)?);
            Ok(())
        })?;

        let headers = old.iter().map(|record| record.headers.clone()).collect();
        let encoded = Encoded { values, headers, ..self.deletions(rows)? };
        self.verify(rows, &encoded)?;
        Ok(encoded)
    }

    /// The records that remove `rows` from a table with the envelope `CHANGES`.
    pub fn removals(&self, rows: &RecordBatch, format: &RecordEncoder) -> Result<Encoded, RowError> {
        assert!(self.definition.has_removals(), "no other table reads such records");
        let encoded = self.encode(rows, format)?;
        // A record with any other value would not find its row.
        self.verify(rows, &encoded)?;

        let header = (Bytes::from_static(REMOVAL_HEADER.as_bytes()), Some(Bytes::from_static(b"true")));
        Ok(Encoded { headers: vec![vec![header]; rows.num_rows()], are_removals: true, ..encoded })
    }

    /// For each row, a hash of all its values. The log compares the hashes from all members to find conflicts, so they
    /// are made from the JSON of the row, which is the same in all releases.
    pub fn row_hashes(&self, rows: &RecordBatch) -> Result<Vec<KeyHash>, SqlError> {
        let cells = (0..self.labels.len()).map(|at| Ok((at, self.cells(at, rows.column(at))?)));
        let cells = cells.collect::<Result<Vec<_>, SqlError>>()?;

        let mut json = BytesMut::new();
        let hash = |row: usize| -> Result<KeyHash, SqlError> {
            json.clear();
            self.write_object(&mut json, &cells, row).map_err(internal)?;
            Ok(KeyHash::of(&json))
        };
        (0..rows.num_rows()).map(hash).collect()
    }

    /// The records that delete `rows`.
    pub fn deletions(&self, rows: &RecordBatch) -> Result<Encoded, SqlError> {
        self.keys(&self.key.iter().map(|at| Arc::clone(rows.column(*at))).collect::<Vec<_>>())
    }

    /// Records without values, from one array per column of the key.
    pub fn keys(&self, values: &[ArrayRef]) -> Result<Encoded, SqlError> {
        let cells = self.key.iter().zip(values).map(|(at, values)| Ok((*at, canonical(self.cells(*at, values)?))));
        let cells = cells.collect::<Result<Vec<_>, SqlError>>()?;

        let keys = Pieces::build(values.first().map_or(0, |values| values.len()), |out, row| {
            if let Some(encoder) = self.key_encoder()? {
                let mut json = BytesMut::new();
                match encoder.is_object {
                    true => self.write_object(&mut json, &cells, row).map_err(internal)?,
                    false => write_field(&mut json, &cells[0].1, row).map_err(internal)?,
                }
                out.extend_from_slice(&encoder.encode(&json)?);
                return Ok(());
            }
            match &cells[0].1 {
                _ if self.is_key_object => self.write_object(out, &cells, row).map_err(internal)?,
                only if only.is_null(row) => {
                    return Err(SqlError::new(
                        sqlstate::NOT_NULL_VIOLATION,
                        "the column that is the record's key cannot be null",
                    ));
                }
                Cells::Bytea(values) => out.extend_from_slice(values.value(row)),
                only => write_text(out, only, row, Zone::UTC).map_err(internal)?,
            }
            Ok(())
        })?;

        let hashes = keys.ranges.iter().map(|range| KeyHash::of(&keys.bytes[range.clone()])).collect();
        let encoded = Encoded { hashes, keys, ..Encoded::default() };

        // In a topic of producers, the table decodes a key that looks like a JSON object, or that begins with a schema
        // id. A text with such bytes could therefore be taken for the key of another row.
        let is_shared_text = self.definition.own_topic.is_none() && !self.is_key_object;
        let is_decoded = is_shared_text && encoded.keys.bytes.iter().any(|byte| matches!(byte, 0 | b'{'));
        if self.definition.replaces_by_key() && (self.definition.key_format.is_some() || is_decoded) {
            self.verify_keys(&encoded.keys(), values)?;
        }
        Ok(encoded)
    }

    fn key_encoder(&self) -> Result<Option<&KeyEncoder>, SqlError> {
        if let (Some(format), None) = (&self.definition.key_format, self.key_encoder.get()) {
            _ = self.key_encoder.set(KeyEncoder::new(self, format)?);
        }
        Ok(self.key_encoder.get())
    }

    pub fn constraint_name(&self) -> String {
        format!("{}_pkey", self.definition.name.rsplit('.').next().unwrap_or_default())
    }

    pub fn duplicate_key(&self, rows: &RecordBatch, row: usize) -> RowError {
        let name = |at: &usize| self.definition.columns[*at].name.clone();
        let names: Vec<_> = self.key.iter().map(name).collect();
        let values: Vec<_> = self.key.iter().filter_map(|at| self.text(rows, *at, row)).collect();

        let key = format!("({})=({})", names.join(", "), values.join(", "));
        RowError::new(row, SqlError::duplicate_key(&self.definition.name, &self.constraint_name(), &key))
    }

    /// The detail of an error about a row.
    pub fn failing_row(&self, rows: &RecordBatch, row: usize) -> String {
        let shown = |at| match self.text(rows, at, row) {
            Some(text) if text.len() > SHOWN_BYTES_MAX => {
                format!("{}...", &text[..text.floor_char_boundary(SHOWN_BYTES_MAX)])
            }
            text => text.unwrap_or_else(|| "null".to_owned()),
        };
        format!("Failing row contains ({}).", Vec::from_iter((0..rows.num_columns()).map(shown)).join(", "))
    }

    /// The records must have ascending offsets from [`UNCOMMITTED_OFFSET`].
    pub(crate) fn decode(&self, records: &[Record]) -> Result<Decoded, SqlError> {
        let idle = self.idle_decoder.lock().take();
        let mut decoder = idle.map_or_else(|| self.relation.decoder(&self.shard), Ok).map_err(unreadable)?;
        let decoded = decoder.decode(records, self.partition()).map_err(unreadable)?;
        // A decoder remembers that a schema is missing, although it can be registered later.
        if decoded.rejected.is_empty() {
            *self.idle_decoder.lock() = Some(decoder);
        }
        Ok(decoded)
    }

    pub(super) fn partition(&self) -> PartitionId {
        let topic =
            self.shard.catalog().topic(&self.definition.topic).map_or(TopicId(uuid::Uuid::nil()), |topic| topic.id);
        PartitionId { topic, index: PartitionIndex(0) }
    }

    /// Fails unless the table reads `rows` from the records. A schema can have narrower types than the table, and
    /// decoders limit the depth of a value.
    fn verify(&self, rows: &RecordBatch, encoded: &Encoded) -> Result<(), RowError> {
        let lost = |row: usize, cause: &str| {
            let message = format!("the format of table \"{}\" cannot store the row: {cause}", self.definition.name);
            RowError::new(row, SqlError::new(sqlstate::DATA_EXCEPTION, message))
        };

        let decoded = self.decode(&(0..rows.num_rows()).map(|row| encoded.record(row)).collect::<Vec<_>>())?;
        if let Some(rejected) = decoded.rejected.iter().find(|rejected| rejected.is_invalid()) {
            return Err(lost((rejected.offset.0 - UNCOMMITTED_OFFSET.0) as usize, &rejected.reason));
        }

        for at in (0..rows.num_columns()).filter(|at| rows.column(*at) != decoded.rows.column(*at)) {
            if let Some(row) =
                (0..rows.num_rows()).find(|row| self.text(rows, at, *row) != self.text(&decoded.rows, at, *row))
            {
                return Err(lost(
                    row,
                    &format!("column \"{}\" would have another value", self.definition.columns[at].name),
                ));
            }
        }
        Ok(())
    }

    fn text(&self, rows: &RecordBatch, at: usize, row: usize) -> Option<String> {
        let texts = assigned_text(&rows.column(at).slice(row, 1), &self.definition.columns[at], Zone::UTC).ok()?;
        texts.iter().next()?.map(str::to_owned)
    }

    fn cells(&self, at: usize, values: &ArrayRef) -> Result<Cells, SqlError> {
        fn as_strings(cells: Cells) -> Cells {
            match cells {
                Cells::Json(texts) | Cells::Jsonb(texts) => Cells::Text(texts),
                Cells::Array(lists, items, kind) => Cells::Array(lists, Box::new(as_strings(*items)), kind),
                other => other,
            }
        }

        let cells = Cells::of(self.relation.schema().field(at), values).map_err(internal)?;
        Ok(match self.definition.columns[at].unit {
            Some(unit) => as_numbers(cells, unit),
            None if self.definition.stores_json_as_text(at) => as_strings(cells),
            None => cells,
        })
    }

    fn write_object(&self, out: &mut BytesMut, columns: &[(usize, Cells)], row: usize) -> Result<(), EncodeError> {
        out.put_u8(b'{');
        let start = out.len();
        for (at, cells) in columns {
            if matches!(cells, Cells::Jsonb(values) if values.is_null(row)) && self.definition.columns[*at].omits_null()
            {
                continue;
            }

            let is_first = out.len() == start;
            out.extend_from_slice(&self.labels[*at].as_bytes()[usize::from(is_first)..]);
            write_field(out, cells, row)?;
        }
        out.put_u8(b'}');
        Ok(())
    }
}

impl Encoded {
    /// The same records with the texts of `keys`. They get no hashes, so a transaction cannot look them up.
    pub(crate) fn with_keys(self, keys: &[impl ToString]) -> Result<Self, RowError> {
        let keys = Pieces::build(keys.len(), |out, row| {
            out.extend_from_slice(keys[row].to_string().as_bytes());
            Ok(())
        })?;
        Ok(Self { keys, hashes: Vec::new(), ..self })
    }

    /// The keys of the records.
    pub fn keys(&self) -> Vec<Bytes> {
        self.keys.ranges.iter().map(|range| self.keys.bytes.slice(range.clone())).collect()
    }

    pub(crate) fn key(&self, row: usize) -> Option<&[u8]> {
        self.keys.get(row)
    }

    pub(crate) fn value(&self, row: usize) -> Option<&[u8]> {
        self.values.get(row)
    }

    pub(crate) fn headers(&self, row: usize) -> &[RecordHeader] {
        self.headers.get(row).map_or(&[], Vec::as_slice)
    }

    pub fn record(&self, row: usize) -> Record {
        Record {
            offset: Offset(UNCOMMITTED_OFFSET.0 + row as i64),
            timestamp: TimestampMs::NONE,
            key: self.key(row).map(|key| self.keys.bytes.slice_ref(key)),
            value: self.value(row).map(|value| self.values.bytes.slice_ref(value)),
            headers: self.headers(row).to_vec(),
        }
    }
}

impl Pieces {
    fn build(
        rows: usize,
        mut write: impl FnMut(&mut BytesMut, usize) -> Result<(), SqlError>,
    ) -> Result<Self, RowError> {
        let mut out = BytesMut::new();
        let mut ranges = Vec::with_capacity(rows);
        for row in 0..rows {
            let start = out.len();
            write(&mut out, row).map_err(|error| RowError::new(row, error))?;
            ranges.push(start..out.len());

            // Most rows are about as long as the first, and growing would copy them.
            if row == 0 {
                out.reserve(RESERVED_BYTES_MAX.min(out.len() * (rows - 1) * 5 / 4));
            }
        }
        Ok(Self { bytes: out.freeze(), ranges })
    }

    fn get(&self, row: usize) -> Option<&[u8]> {
        self.ranges.get(row).map(|range| &self.bytes[range.clone()])
    }
}

fn write_field(out: &mut BytesMut, cells: &Cells, row: usize) -> Result<(), EncodeError> {
    match cells {
        Cells::Float8(values) if values.is_valid(row) && values.value(row).is_finite() => {
            out.extend_from_slice(ryu::Buffer::new().format_finite(values.value(row)).as_bytes());
            Ok(())
        }
        _ => write_json(out, cells, row, Zone::UTC),
    }
}

/// Converts dates and times into numbers of `unit`. An infinite one remains a string.
fn as_numbers(cells: Cells, unit: TimeUnit) -> Cells {
    let json = |micros: Option<i64>| {
        let micros = micros?;
        Some(
            unit.number(micros).unwrap_or_else(|| if micros < 0 { "\"-infinity\"" } else { "\"infinity\"" }.to_owned()),
        )
    };
    let of_days = |days: Option<i32>| json(days.map(|days| i64::from(days).saturating_mul(DAY_MICROS)));

    match cells {
        Cells::Date(days) => Cells::Json(days.iter().map(of_days).collect::<StringArray>()),
        Cells::Time(times) => Cells::Json(times.iter().map(json).collect()),
        Cells::Timestamp(times) | Cells::TimestampTz(times) => Cells::Json(times.iter().map(json).collect()),
        Cells::Array(lists, items, kind) => Cells::Array(lists, Box::new(as_numbers(*items, unit)), kind),
        other => other,
    }
}

/// Gives equal values of a key one form. 1.0 and 1.00 are the same key, and so are 0 and -0.
fn canonical(cells: Cells) -> Cells {
    match cells {
        Cells::AnyNumeric(values) => {
            Cells::AnyNumeric(values.iter().map(|value| value.as_ref().map(Numeric::trimmed)).collect())
        }
        Cells::Float4(values) => Cells::Float4(values.unary(|value| value + 0.0)),
        Cells::Float8(values) => Cells::Float8(values.unary(|value| value + 0.0)),
        other => other,
    }
}

const KEY_AND_WATERMARK: &str = "it has both a PRIMARY KEY and a WATERMARK";

fn unwritable(action: &str, table: &TableDefinition, cause: &str) -> SqlError {
    let hint = if cause == KEY_AND_WATERMARK {
        "omit the key, insert each version as a row, and use ASOF JOIN; or write to a topic with a Kafka client"
    } else {
        "define the table without that, or write to a topic with a Kafka client"
    };
    SqlError::unsupported(format!("SQL cannot {action} table \"{}\": {cause}", table.name)).with_hint(hint)
}

fn not_plain(column: &Column) -> String {
    format!("column \"{}\" is neither the key nor a field of its own at the top of the value", column.name)
}

/// Why no statement can write to the table.
fn obstacle(table: &TableDefinition, key: &[usize]) -> Option<String> {
    let is_supported = |(at, column): &(usize, &Column)| match &column.origin {
        ColumnOrigin::Key(Some(_)) => column.field_name().is_some(),
        ColumnOrigin::Key(None) => key.len() == 1,
        ColumnOrigin::Value(_) | ColumnOrigin::AnyValue(_) | ColumnOrigin::Captured(_) => !table.format.is_whole(),
        ColumnOrigin::Header(_) => !key.contains(at),
        _ => false,
    };
    if let Some((_, column)) = table.columns.iter().enumerate().find(|column| !is_supported(column)) {
        return Some(not_plain(column));
    }

    // Fields are matched without regard to case.
    let mut spellings = HashMap::new();
    let other_spelling = table.columns.iter().find(|column| {
        column.field_name().is_some_and(|field| *spellings.entry(field.to_ascii_lowercase()).or_insert(field) != field)
    });
    if let Some(column) = other_spelling {
        return Some(format!("the name of column \"{}\" differs from another one only in case", column.name));
    }

    let has_many_forms = |column: &&Column| {
        matches!(column.data_type, DataType::List(_) | DataType::Interval(_))
            || matches!(column.pg_type, Some("json" | "jsonb"))
    };
    if let Some(column) = key.iter().map(|at| &table.columns[*at]).find(has_many_forms) {
        return Some(format!("its key has a column of type {}", type_name(&column.field())));
    }

    let is_primary = key.len() == table.primary_key.len() && key.iter().all(|at| table.primary_key.contains(at));
    let cause = match table.envelope {
        Envelope::Debezium => "its records are the change events of another database",
        Envelope::Upsert if key.is_empty() || !is_primary => {
            "the key of its records is not declared as its PRIMARY KEY"
        }
        Envelope::Upsert if table.watermark.is_some() => KEY_AND_WATERMARK,
        Envelope::Upsert | Envelope::Append | Envelope::Changes => return None,
    };
    Some(cause.to_owned())
}
