//! Decides which row a record changes, in a table with a key.
//!
//! One key can have many spellings: `7`, `{"id":7}`, `{ "id": 7 }`, or Avro with any version of its schema. All of them
//! must change the same row. A tombstone has no value, so only the key can say which row that is, even if the table reads
//! its primary key from the value. The *identity* of a record is therefore computed from its key:
//!
//! 1. If the key has a value for each column of the primary key, the identity is the encoded primary key.
//! 2. Otherwise it is the canonical form of the key: its sorted fields, or its bytes if it has none.
//!
//! Invariant: an identity depends only on the table's definition and on the log, so all readers compute the same one.
//!
//! A table with an `own_topic` has created that topic, and usually only SQL writes it. The *origin* of a column is the
//! part of a record that it reads: `Key(None)` is the whole key, `Key(Some(path))` a field of the key, and `Captured` a
//! field that one of our sources has copied from another database. A `Payload` reads the fields of one format;
//! `Payload::Whole` stands for bytes without fields. A *prefix* is the schema id at the start of a key. If a record has
//! that id in a header, `with_prefixes` moves it there.

mod given_keys;

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use datafusion::arrow::array::{ArrayRef, AsArray, BooleanArray, LargeBinaryArray};
use datafusion::arrow::compute::filter;
use datafusion::arrow::datatypes::DataType;
use datafusion::arrow::error::ArrowError;
use daybook_dataflow::with_one_zero;
use daybook_format::json::{self, Kind, Slot, WantedPaths};
use daybook_format::{Format, JsonPath, PathStep, Payload, RegistryFormat, split_prefix, value};
use daybook_handle::ShardClient;
use daybook_record::Record;
use daybook_text::SqlError;
use daybook_types::{Lsn, PartitionId, SchemaId, SchemaKey, TimestampMs};
use daybook_value::Numeric;

pub(super) use self::given_keys::{GivenKeys, RowKeys};
use super::canonical_key::{KeyMatch, canonical, compare_values, without_schema};
use crate::columns::{Builder, Cell};
use crate::decode::Change;
use crate::definition::{Column, ColumnOrigin, Envelope, TableDefinition};
use crate::reader::Reader;
use crate::schema_headers::SchemaHeaders;
use crate::subject::Part;
use crate::{PrimaryKeyFormat, UNCOMMITTED_OFFSET};

/// Precedes a canonical form in a table with a primary key. No encoded primary key begins with it.
pub(crate) const NOT_PRIMARY: u8 = 0xfe;
/// The schema ids that one decoder remembers.
const SCHEMAS_MAX: usize = 256;

/// Computes the identities of the records of one table.
#[derive(Debug)]
pub struct KeyDecoder {
    formats: KeyFormats,
    /// `None` unless the keys have a format that uses the registry.
    headers: Option<SchemaHeaders>,
    /// `None` if the table has no primary key that a record's key could contain.
    primary: Option<PrimaryKeyReader>,
    has_primary_key: bool,
}

/// Finds the format of each key.
#[derive(Debug)]
enum KeyFormats {
    /// A column has the bytes of the key, so they are not interpreted.
    Whole,
    Declared(Reader),
    /// A key that begins with a schema id of the topic's subject for keys has that schema. An object is JSON.
    Detected {
        shard: ShardClient,
        subject: String,
        created: Lsn,
        readers: BTreeMap<SchemaId, Option<Reader>>,
    },
}

#[derive(Debug)]
struct PrimaryKeyReader {
    builders: Vec<Builder>,
    format: PrimaryKeyFormat,
    /// The places where a key can have the columns, in the order in which they are tried. Each fills `slots` with the
    /// positions of the values in the key.
    layouts: Vec<WantedPaths>,
    slots: Vec<Slot>,
    /// Whether a key without fields is the value of the only column.
    takes_whole_key: bool,
    /// Whether quotes and spaces around such a key are not a part of the value.
    ignores_quotes: bool,
    has_change_events: bool,
    /// Whether a source copies the table from another database. Its keys are JSON objects with exactly one spelling.
    is_captured: bool,
}

impl TableDefinition {
    /// Whether its `KEY FORMAT` uses the registry. The identity of a record then also depends on its headers.
    fn has_registered_keys(&self) -> bool {
        matches!(self.key_format.as_deref(), Some(Format::Registry(_)))
    }

    /// Whether a stored record with this `key` can have another identity than a new one would get. Its schema can have been
    /// in a header, or can have been registered after the record.
    pub fn identity_can_vary(&self, key: &[u8]) -> bool {
        self.has_registered_keys() || split_prefix(key).is_some()
    }

    /// Whether each key is the value of the primary key. SQL writes a text as it is, also one that looks like an object.
    pub(crate) fn has_verbatim_keys(&self) -> bool {
        let [only] = self.primary_key[..] else { return false };
        let column = &self.columns[only];
        let is_plain = self.own_topic.is_some() && self.key_format.is_none();
        is_plain && can_look_like_json(column) && !matches!(column.origin, ColumnOrigin::Key(Some(_)))
    }

    pub(crate) fn has_captured_key(&self) -> bool {
        self.primary_key.iter().any(|at| matches!(self.columns[*at].origin, ColumnOrigin::Captured(_)))
    }
}

impl KeyDecoder {
    /// Fails if the format of the keys has an invalid schema.
    pub fn new(table: &TableDefinition, shard: &ShardClient) -> Result<Self, SqlError> {
        let is_whole_key = |column: &Column| column.origin == ColumnOrigin::Key(None);
        let is_whole = match table.primary_key[..] {
            [] => table.columns.iter().any(is_whole_key),
            [_] if table.has_verbatim_keys() => true,
            _ => table.primary_key.iter().any(|at| is_whole_key(&table.columns[*at])),
        };

        let subject = table.subject_of(Part::Key);
        let created = table.created;
        let formats = match &table.key_format {
            Some(format) => KeyFormats::Declared(Reader::new(format, subject, created, shard)?),
            None if is_whole => KeyFormats::Whole,
            None if table.columns.iter().any(|column| matches!(column.origin, ColumnOrigin::Key(Some(_)))) => {
                KeyFormats::Declared(Reader::new(&Format::Json, subject, created, shard)?)
            }
            None => KeyFormats::Detected { shard: shard.clone(), subject, created, readers: BTreeMap::new() },
        };
        let headers = table.has_registered_keys().then(|| SchemaHeaders::of(table, shard));
        Ok(Self {
            formats,
            headers,
            primary: PrimaryKeyReader::of(table),
            has_primary_key: !table.primary_key.is_empty(),
        })
    }

    /// A decoder for each of `tables` that can take two spellings in `topic` for one key. A source has only one spelling.
    ///
    /// If no such table exists yet, but the keys have several schemas, the result is a decoder that compares their fields.
    pub fn all_of_topic<'t>(
        topic: &str,
        tables: impl Iterator<Item = &'t TableDefinition>,
        shard: &ShardClient,
    ) -> Result<Vec<Self>, SqlError> {
        let tables =
            tables.filter(|table| table.topic == topic && table.replaces_by_key() && !table.has_captured_key());
        let mut decoders = tables.map(|table| Self::new(table, shard)).collect::<Result<Vec<_>, _>>()?;

        let subject = Part::Key.settings(shard, topic).subject_of(topic);
        if decoders.is_empty() && shard.subject(subject.clone()).versions.len() > 1 {
            let formats =
                KeyFormats::Detected { shard: shard.clone(), subject, created: Lsn(0), readers: BTreeMap::new() };
            decoders.push(Self { formats, headers: None, primary: None, has_primary_key: false });
        }
        Ok(decoders)
    }

    /// The identity of each of `records`. A record without a key is treated like one with an empty key.
    pub fn identities<'r>(
        &mut self,
        records: impl Iterator<Item = &'r Record> + Clone,
        partition: PartitionId,
    ) -> Result<Vec<Bytes>, ArrowError> {
        let has_headers = |record: &Record| !record.headers.is_empty();
        let Some(headers) = self.headers.as_mut().filter(|_| records.clone().any(has_headers)) else {
            return self.identities_of_prefixed(records, partition);
        };
        let records = Vec::from_iter(records.cloned());
        let records = headers.with_prefixes(&records);
        self.identities_of_prefixed(records.iter(), partition)
    }

    fn identities_of_prefixed<'r>(
        &mut self,
        records: impl Iterator<Item = &'r Record> + Clone,
        partition: PartitionId,
    ) -> Result<Vec<Bytes>, ArrowError> {
        if let KeyFormats::Detected { readers, .. } = &mut self.formats {
            // These ids can have been registered since the last call.
            readers.retain(|_, reader| reader.is_some());
        }
        let Some(primary) = &mut self.primary else {
            return Ok(records.map(|record| self.other_identity(record, partition)).collect());
        };

        let (arrays, are_primary) = primary.read(&mut self.formats, records.clone(), partition)?;
        let keys = primary.format.encode(&arrays)?;

        // All keys share one allocation.
        let mut all = Bytes::from(Vec::from_iter(keys.iter().map(|key| key.data())).concat());
        let identity = |(at, record): (usize, &Record)| {
            let key = all.split_to(keys.row(at).data().len());
            if are_primary[at] { key } else { self.other_identity(record, partition) }
        };
        Ok(records.enumerate().map(identity).collect())
    }

    /// The identities that new records with these keys would have.
    pub fn identities_of_keys(&mut self, keys: &[Bytes], partition: PartitionId) -> Result<Vec<Bytes>, ArrowError> {
        self.identities(Vec::from_iter(keys.iter().map(Self::new_record)).iter(), partition)
    }

    /// The primary keys that the keys of `records` contain, as an array for each column. It omits the other records, and
    /// ignores schema ids in headers.
    pub(crate) fn primary_keys(
        &mut self,
        records: &[Record],
        partition: PartitionId,
    ) -> Result<Vec<ArrayRef>, ArrowError> {
        let Some(primary) = &mut self.primary else { return Ok(Vec::new()) };
        let (arrays, are_primary) = primary.read(&mut self.formats, records.iter(), partition)?;
        let are_primary = BooleanArray::from(are_primary);
        arrays.iter().map(|values| filter(values.as_ref(), &are_primary)).collect()
    }

    /// A tombstone for `key` that follows all records and schemas of the log.
    pub fn new_record(key: &Bytes) -> Record {
        Record {
            offset: UNCOMMITTED_OFFSET,
            timestamp: TimestampMs::NONE,
            key: Some(key.clone()),
            value: None,
            headers: Vec::new(),
        }
    }

    /// Compares two keys that have one identity. They can still differ, because the primary key can be only a part of them.
    fn compare(
        &mut self,
        key: &Bytes,
        other: &Record,
        partition: PartitionId,
        is_decoded: &dyn Fn(&str) -> bool,
    ) -> KeyMatch {
        let records = [Self::new_record(key), other.clone()];
        let records =
            self.headers.as_mut().map_or(Cow::Borrowed(&records[..]), |headers| headers.with_prefixes(&records));
        let [key, other] = [0, 1].map(|at| self.canonical_form(&records[at], partition));
        compare_values(&key, &other, is_decoded)
    }

    /// Replaces the bytes of record keys in `changes`, which are in the order of their `records`.
    pub(super) fn identify(
        &mut self,
        changes: &mut [Change],
        records: &[Record],
        partition: PartitionId,
    ) -> Result<(), ArrowError> {
        let mut records = records.iter().peekable();
        let mut keyed = Vec::new();
        for change in changes.iter_mut().filter(|change| !change.clears) {
            while records.next_if(|record| record.offset != change.offset).is_some() {}
            if let Some(record) = records.peek().filter(|record| record.key.is_some()) {
                keyed.push((change, *record));
            }
        }

        let identities = self.identities(keyed.iter().map(|(_, record)| *record), partition)?;
        keyed.into_iter().zip(identities).for_each(|((change, _), identity)| change.key = identity);
        Ok(())
    }

    pub(crate) fn is_captured(&self) -> bool {
        self.primary.as_ref().is_some_and(|primary| primary.is_captured)
    }

    fn other_identity(&mut self, record: &Record, partition: PartitionId) -> Bytes {
        // A source distinguishes all keys that have different bytes.
        let form = match self.is_captured() {
            true => record.key.clone().unwrap_or_default(),
            false => self.canonical_form(record, partition),
        };
        if self.has_primary_key { [&[NOT_PRIMARY], &form[..]].concat().into() } else { form }
    }

    fn canonical_form(&mut self, record: &Record, partition: PartitionId) -> Bytes {
        let (payload, key) = self.formats.open(record, partition);
        let form = payload.to_json(key).ok().flatten().and_then(|json| canonical(&json));
        form.map_or_else(|| record.key.clone().unwrap_or_default(), Bytes::from)
    }
}

impl KeyFormats {
    /// The decoder for the key of `record`, and the bytes after its schema id.
    fn open<'r>(&mut self, record: &'r Record, partition: PartitionId) -> (&Payload, &'r [u8]) {
        let key = record.key.as_deref().unwrap_or_default();
        let needs_schema = matches!(self, Self::Declared(Reader::Registry(_)));
        let reader = match self {
            Self::Whole => return (&Payload::Whole, key),
            Self::Declared(reader) => Some(reader),
            Self::Detected { shard, subject, created, readers } => match split_prefix(key) {
                Some((id, _)) => {
                    if readers.len() > SCHEMAS_MAX {
                        readers.clear();
                    }
                    readers.entry(id).or_insert_with(|| reader_for(id, subject, *created, shard)).as_mut()
                }
                None => None,
            },
        };

        match reader.and_then(|reader| reader.open(key, partition, record.offset).ok()) {
            Some(opened) => opened,
            None if key.trim_ascii_start().starts_with(b"{") => (&Payload::Json, key),
            // The key should have a schema id, but has none. That happens with the tombstones of an erasure, which lack
            // the header with the schema. Avro writes 25 as the byte "2", and that must not delete row 2. So no values
            // are read from such a key.
            None if needs_schema => (&Payload::Json, &[]),
            None => (&Payload::Whole, key),
        }
    }
}

impl PrimaryKeyReader {
    fn of(table: &TableDefinition) -> Option<Self> {
        let columns = Vec::from_iter(table.key_columns()?.iter().map(|at| &table.columns[*at]));
        let is_captured = table.has_captured_key();
        let takes_whole_key = matches!(columns[..], [only] if !matches!(only.origin, ColumnOrigin::Key(Some(_))));
        let ignores_quotes =
            matches!(columns[..], [only] if !can_look_like_json(only) && !matches!(only.origin, ColumnOrigin::Key(_)));

        let mut layouts = Vec::new();
        if !is_captured {
            let paths = columns.iter().copied().map(path_in_key).collect::<Option<Vec<_>>>()?;
            let whole = takes_whole_key.then(|| vec![JsonPath::default()]);
            for paths in [paths].into_iter().chain(whole) {
                // Kafka Connect can wrap a key in an object that also has its schema.
                let wrapped = Vec::from_iter(paths.iter().map(|path| path.below("payload")));
                layouts.extend([&paths, &wrapped].map(|paths| {
                    let mut layout = WantedPaths::default();
                    paths.iter().enumerate().for_each(|(slot, path)| layout.add(path, slot));
                    layout
                }));
            }
        }

        let builder = |column: &&Column| Builder::new(&column.data_type, column.pg_type, column.unit);
        Some(Self {
            builders: columns.iter().map(builder).collect::<Option<_>>()?,
            format: PrimaryKeyFormat::of_table(table).ok()?,
            layouts,
            slots: vec![Slot::default(); columns.len()],
            takes_whole_key,
            ignores_quotes,
            has_change_events: table.envelope == Envelope::Debezium,
            is_captured,
        })
    }

    /// Returns an array for each column, and for each record whether its key contains a primary key.
    fn read<'r>(
        &mut self,
        formats: &mut KeyFormats,
        records: impl Iterator<Item = &'r Record>,
        partition: PartitionId,
    ) -> Result<(Vec<ArrayRef>, Vec<bool>), ArrowError> {
        let are_primary = Vec::from_iter(records.map(|record| {
            let (payload, key) = formats.open(record, partition);
            self.push(payload, key)
        }));
        let arrays = self.builders.iter_mut().map(Builder::finish).collect::<Result<Vec<_>, _>>()?;
        Ok((arrays, are_primary))
    }

    /// Appends one value to each builder. Returns whether these values are the primary key that `key` contains.
    fn push(&mut self, payload: &Payload, key: &[u8]) -> bool {
        let text = if self.is_captured { self.find_by_position(key) } else { self.find_by_name(payload, key) };
        // A uuid in braces only looks like an object.
        let is_in_braces = matches!(self.builders[..], [Builder::Uuid(_)]) && key.starts_with(b"{");
        let is_whole = self.takes_whole_key && (matches!(payload, Payload::Whole) || is_in_braces);

        let mut is_valid = true;
        for (builder, slot) in self.builders.iter_mut().zip(&self.slots) {
            let cell = match &text {
                Some(text) => Cell::of(text, *slot),
                None if is_whole && self.ignores_quotes => Cell::Bytes(without_quotes(key)),
                None if is_whole => Cell::Bytes(key),
                None => Cell::Null,
            };
            let pushed = if self.has_change_events { builder.push_captured(&cell) } else { builder.push(&cell) };
            is_valid &= pushed.is_ok() && !cell.is_null() && (!self.is_captured || is_exact(&cell, builder));
        }
        is_valid
    }

    /// Fills the slots, and returns the text that they refer to.
    fn find_by_name<'k>(&mut self, payload: &Payload, key: &'k [u8]) -> Option<Cow<'k, str>> {
        if matches!(payload, Payload::Whole) {
            return None;
        }

        let is_found = |(slot, builder): (&Slot, &Builder)| match slot.kind {
            Kind::Missing => false,
            Kind::Object => matches!(builder, Builder::Json(_) | Builder::Jsonb(_)),
            _ => true,
        };
        self.layouts.iter().find_map(|layout| {
            self.slots.fill(Slot::default());
            let text = payload.extract(key, layout, &mut self.slots).ok()??;
            self.slots.iter().zip(&self.builders).all(is_found).then_some(text)
        })
    }

    /// A source writes the columns of the key in their order, under the names that they had when it was created.
    fn find_by_position<'k>(&mut self, key: &'k [u8]) -> Option<Cow<'k, str>> {
        let text = std::str::from_utf8(key).ok().filter(|text| text.starts_with('{'))?;
        let object = without_schema(text, Slot { kind: Kind::Object, start: 0, end: text.len() });

        let mut fields = json::fields(text, object);
        for slot in &mut self.slots {
            *slot = fields.next()?.1;
        }
        fields.next().is_none().then_some(text.into())
    }
}

/// Whether the text of a value can be a JSON object or string, or can begin like a schema id.
fn can_look_like_json(column: &Column) -> bool {
    matches!(column.data_type, DataType::Utf8 | DataType::Binary | DataType::List(_)) && column.pg_type != Some("uuid")
}

/// A JSON serializer writes a uuid or a date in quotes.
fn without_quotes(key: &[u8]) -> &[u8] {
    match key.trim_ascii() {
        [b'"', inner @ .., b'"'] => inner,
        other => other,
    }
}

/// Where a key has the value of a column. `None` if the column comes from neither the key nor the value.
fn path_in_key(column: &Column) -> Option<JsonPath> {
    if let ColumnOrigin::Key(path) = &column.origin {
        return Some(path.clone().unwrap_or_default());
    }

    let path = column.value_paths().first()?;
    Some(match path.steps.last() {
        Some(PathStep::Field(name)) => JsonPath::field(name),
        _ => path.clone(),
    })
}

/// Whether no other key of a source gives the same value. A database can change the type of a key before the table
/// follows, and the texts `"1"` and `"01"` must not become one row of a table that still has an integer.
fn is_exact(cell: &Cell<'_>, builder: &Builder) -> bool {
    match (builder, cell) {
        (Builder::Bool(_) | Builder::Int16(_) | Builder::Int32(_) | Builder::Int64(_), Cell::Text(_)) => false,
        (Builder::Float32(_), _) => false,
        (Builder::Decimal128(_, _, scale) | Builder::Decimal256(_, _, scale), Cell::Number(digits)) => {
            !value::needs_rounding(digits, *scale)
        }
        (Builder::Date(..), Cell::Text(text)) => !text.contains(':'),
        (Builder::Uuid(_), Cell::Text(text)) => text.len() == 36 && !text.bytes().any(|byte| byte.is_ascii_uppercase()),
        _ => true,
    }
}

/// `None` unless `id` is a schema of `subject`. Many binary keys only look as if they began with an id.
fn reader_for(id: SchemaId, subject: &str, created: Lsn, shard: &ShardClient) -> Option<Reader> {
    shard.first_registration(id, subject.to_owned())?;
    let schema_type = shard.schema(SchemaKey::Id(id))?.source.schema.schema_type;
    let format = Format::Registry(RegistryFormat { schema_type, reader: None, subject: None, message: None });
    Reader::new(&format, subject.to_owned(), created, shard).ok()
}

/// The values of a key column in a form in which equal values have equal bytes: 1.0 and 1.00, and also 0 and -0.
pub fn comparable(values: &ArrayRef) -> ArrayRef {
    match values.as_binary_opt::<i64>() {
        Some(numbers) => Arc::new(numbers.iter().map(|bytes| bytes.map(Numeric::key)).collect::<LargeBinaryArray>()),
        None => with_one_zero(values),
    }
}
