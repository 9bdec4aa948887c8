//! Builds the value of the record that `UPDATE` writes, by changing only the assigned fields in the row's last record.
//!
//! A table often declares only some fields of its records. If it has the columns `id` and `total`, and the record is
//! `{"id":7,"total":5,"note":"x"}`, then `SET total = 6` must give `{"id":7,"total":6,"note":"x"}`. Encoding the row
//! again would lose `note` for the other consumers of the topic. Avro and Protobuf are patched with the record's own
//! schema. If that cannot hold the new value, the record is converted to the topic's latest schema.
//!
//! Every field that is not assigned keeps its name and its value, whether the table declares it or not. If that is not
//! possible, the change is refused. Only the dropped columns of a table with its own topic are not kept.

mod notation;

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;

use daybook_format::json::{Kind, Slot, WantedPaths, eq_ignore_case};
use daybook_format::{Codec, Format, JsonPath, Mismatch, PathStep, Payload, RegistryFormat, split_prefix};
use daybook_handle::ShardClient;
use daybook_record::Record;
use daybook_text::{SqlError, sqlstate};
use daybook_types::{Offset, PartitionId, SchemaId};
use serde_json::Value;

use crate::definition::{Column, TableDefinition};
use crate::reader::Reader;
use crate::record_encoder::RecordEncoder;
use crate::subject::{Part, codec_of, schema_of};

/// Changes the values of one table. It is meant for one batch of rows, because it keeps all schemas that it has used.
#[derive(Debug)]
pub struct RecordPatcher<'a> {
    reader: Reader,
    /// Whether the table owns a topic of plain JSON, in which NULL of a `jsonb` column is a missing field.
    has_own_json: bool,
    /// The fields of dropped columns, if the latest schema omits them for that reason.
    dropped_fields: &'a [String],
    /// The fields of dropped columns that an update removes. The stored row can have lost their values, so the record
    /// that was restored from it can have wrong ones.
    forgotten_fields: Vec<JsonPath>,
    columns: &'a [Column],
    schemas: WriterSchemas<'a>,
    /// Encodes a value with the topic's latest schema, if its own schema cannot hold the change.
    encoder: &'a RecordEncoder,
}

/// The new value of one column.
#[derive(Debug)]
pub struct Assignment<'a> {
    pub column: &'a Column,
    /// In the notation of `to_json`. `None` is NULL.
    pub json: Option<String>,
}

/// The registered schemas of values, without the names and defaults of the table's schema.
#[derive(Debug)]
struct WriterSchemas<'a> {
    shard: &'a ShardClient,
    format: Option<&'a RegistryFormat>,
    known: BTreeMap<SchemaId, Codec>,
}

/// A path in the value, and its new JSON. `None` removes the field.
type Edit<'a> = (&'a JsonPath, Option<String>);

impl<'a> RecordPatcher<'a> {
    pub fn new(
        table: &'a TableDefinition,
        shard: &'a ShardClient,
        encoder: &'a RecordEncoder,
    ) -> Result<Self, SqlError> {
        let format = if let Format::Registry(format) = &table.format { Some(format) } else { None };
        let schemas = WriterSchemas { shard, format, known: BTreeMap::new() };
        let reader = Reader::new(&table.format, table.subject_of(Part::Value), table.created, shard)?;
        let dropped_fields = if table.own_topic.is_some() { &table.dropped_fields[..] } else { &[] };
        Ok(Self {
            reader,
            has_own_json: table.has_own_json(),
            dropped_fields,
            forgotten_fields: forgotten_fields(table),
            columns: &table.columns,
            schemas,
            encoder,
        })
    }

    /// Returns the value of `record` with the assignments applied. The caller must check that the table reads the
    /// intended row from it.
    pub fn patch(
        &mut self,
        record: &Record,
        partition: PartitionId,
        assignments: &[Assignment<'_>],
    ) -> Result<Vec<u8>, SqlError> {
        let value = record.value.as_deref().unwrap_or_default();
        self.patch_value(value, partition, record.offset, assignments).map_err(|cause| {
            SqlError::new(sqlstate::DATA_EXCEPTION, format!("cannot update the record of the row: {cause}"))
                .with_hint("assign a value that its schema allows, or write the whole record with a Kafka client")
        })
    }

    fn patch_value(
        &mut self,
        value: &[u8],
        partition: PartitionId,
        offset: Offset,
        assignments: &[Assignment<'_>],
    ) -> Result<Vec<u8>, Mismatch> {
        // `body` is the value without its schema id, and `payload` reads and edits the format of that body. `writer` is
        // the registered schema with which the record was written.
        let (payload, body) = self.reader.open(value, partition, offset)?;
        let mut edits = edits(payload, body, assignments, self.has_own_json)?;
        edits.extend(self.forgotten_fields.iter().map(|path| (path, None)));
        let writer = self.schemas.of(value)?;

        let patched = edits.iter().try_fold(body.to_vec(), |body, (path, json)| match (payload, writer) {
            (Payload::Json, Some(writer)) => writer.patch(&body, path, json.as_deref()),
            _ => payload.patch(&body, path, json.as_deref()),
        });
        let (cause, writer) = match (patched, writer) {
            (Ok(patched), _) => return Ok([&value[..value.len() - body.len()], &patched].concat()),
            (Err(cause), Some(writer)) if writer.id() != self.encoder.schema_id() => (cause, writer),
            (Err(cause), _) => return Err(cause),
        };

        // The topic's schema can have a field that the value's own lacks, for example after ADD COLUMN.
        let lossy = || format!("{cause}, and the topic's latest schema would change other fields");
        if !writer.is_kept_in_json(value) {
            return Err(lossy());
        }
        let mut old = payload.to_json(body)?.unwrap_or_default().as_bytes().to_vec();
        for field in self.dropped_fields {
            old = Payload::Json.patch(&old, &JsonPath::field(field), None)?;
        }
        let old = String::from_utf8_lossy(&old);
        let complete = with_missing_values(old.as_bytes().to_vec(), self.columns)?;
        let json =
            edits.iter().try_fold(complete, |json, (path, new)| Payload::Json.patch(&json, path, new.as_deref()))?;
        let converted = self.encoder.value(&json).map_err(|error| error.message)?.into_owned();

        let (payload, body) = self.reader.open(&converted, partition, offset)?;
        let new = payload.to_json(body)?.unwrap_or_default();
        if !is_kept(&unassigned(&old, &edits)?, &unassigned(&new, &edits)?) {
            return Err(lossy());
        }
        Ok(converted)
    }
}

impl WriterSchemas<'_> {
    /// The schema that the prefix of `value` names. `None` if the table does not use the registry.
    fn of(&mut self, value: &[u8]) -> Result<Option<&Codec>, Mismatch> {
        let (Some(format), Some((id, _))) = (self.format, split_prefix(value)) else { return Ok(None) };
        Ok(Some(match self.known.entry(id) {
            Entry::Occupied(known) => known.into_mut(),
            Entry::Vacant(vacant) => {
                let codec = schema_of(id, self.shard).and_then(|schema| codec_of(&schema, format, None));
                vacant.insert(codec.map_err(|error| error.message)?)
            }
        }))
    }
}

/// The dropped fields of a table that owns a topic of plain JSON, unless another column can read them.
fn forgotten_fields(table: &TableDefinition) -> Vec<JsonPath> {
    let is_unread = |field: &&String| {
        let mut paths = table.columns.iter().flat_map(Column::value_paths);
        paths.all(
            |path| matches!(path.steps.first(), Some(PathStep::Field(name)) if !eq_ignore_case(name, field.as_bytes())),
        )
    };
    let dropped = if table.has_own_json() { &table.dropped_fields[..] } else { &[] };
    dropped.iter().filter(is_unread).map(String::as_str).map(JsonPath::field).collect()
}

/// The changes to `body` that the assignments need, in the notation of the values that they replace.
fn edits<'a>(
    payload: &Payload,
    body: &[u8],
    assignments: &[Assignment<'a>],
    has_own_json: bool,
) -> Result<Vec<Edit<'a>>, Mismatch> {
    let mut wanted = WantedPaths::default();
    let mut slots = Vec::new();
    for path in assignments.iter().flat_map(|assignment| assignment.column.value_paths()) {
        wanted.add(path, slots.len());
        slots.push(Slot::default());
    }
    let text = payload.extract(body, &wanted, &mut slots)?.unwrap_or_default();

    let mut edits = Vec::new();
    let mut slots = slots.into_iter();
    for Assignment { column, json } in assignments {
        let paths = column.value_paths();
        let stored = Vec::from_iter(paths.iter().zip(slots.by_ref().take(paths.len())));
        let count = edits.len();
        for (path, slot) in stored.into_iter().filter(|(_, slot)| slot.kind != Kind::Missing) {
            let new = match json {
                Some(json) => Some(notation::like(column, json, &text, slot).unwrap_or_else(|| json.clone())),
                None if has_own_json && column.omits_null() => None,
                None => Some("null".to_owned()),
            };
            edits.push((path, new));
        }

        // The record lacks the field. That already reads as NULL, unless the column has a *missing value*, which is its
        // value in the records from before it was added.
        if edits.len() == count && (json.is_some() || column.missing_value.is_some()) {
            let new = json.as_deref().unwrap_or("null");
            edits.extend(paths.first().map(|path| (path, Some(new.to_owned()))));
        }
    }

    // One field of a Protobuf `oneof` must be cleared before another one is set.
    edits.sort_by_key(|(_, json)| json.as_ref().is_some_and(|json| json != "null"));
    Ok(edits)
}

/// Adds to `json` the fields that it lacks, for the columns with a missing value. A later schema would make them null.
fn with_missing_values(mut json: Vec<u8>, columns: &[Column]) -> Result<Vec<u8>, Mismatch> {
    for column in columns {
        let Some((value, first)) = column.missing_value.as_deref().zip(column.value_paths().first()) else { continue };
        let mut wanted = WantedPaths::default();
        column.value_paths().iter().for_each(|path| wanted.add(path, 0));

        let mut slots = [Slot::default()];
        Payload::Json.extract(&json, &wanted, &mut slots)?;
        if slots[0].kind == Kind::Missing {
            json = Payload::Json.patch(&json, first, Some(value))?;
        }
    }
    Ok(json)
}

/// The value `json` without the edited fields.
fn unassigned(json: &str, edits: &[Edit<'_>]) -> Result<Value, Mismatch> {
    let rest =
        edits.iter().try_fold(json.as_bytes().to_vec(), |json, (path, _)| Payload::Json.patch(&json, path, None))?;
    serde_json::from_slice(&rest).map_err(|error| error.to_string())
}

/// Whether `new` has all that `old` has. A missing field equals null, and an object that was null can have been created.
fn is_kept(old: &Value, new: &Value) -> bool {
    match old {
        Value::Object(fields) => new.is_object() && fields.iter().all(|(name, old)| is_kept(old, &new[name])),
        Value::Null => new.is_null() || new.is_object(),
        _ => old == new,
    }
}
