//! Reads and writes the Avro files in which an Iceberg table lists its files (format version 2).
//!
//! A *manifest* lists data files or delete files. A *manifest list* names all manifests of one snapshot, with the
//! ranges of their partitions. The sink writes both for each commit, because it uses no Iceberg library.
//!
//! Field ids are those of the specification. Records have the names that the Java library gives them, because some
//! readers accept no others.

use apache_avro::types::Value;
use apache_avro::{Codec, DeflateSettings, Reader, Schema, Writer};
use arrow::datatypes::DataType;
use daybook_connector_api::sink::TargetError;
use serde_json::{Value as Json, json};

use super::data_file::{Content, DataFile, FileId};
use super::deletes::FILE_PATH_ID;
use super::metadata::{Metadata, PartitionField, Snapshot, TypedField};
use super::transform::PartitionValue;
use crate::storage::Storage;
use crate::{Result, unreadable};

/// An entry of a manifest list.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct Manifest {
    pub url: String,
    pub group: Group,
    snapshot_id: i64,
    sequence_number: i64,
    /// All fields, for the next list.
    record: Value,
}

/// All files of a manifest have the same content and partition spec.
pub(super) type Group = (Content, i32);

#[derive(Clone, Debug, PartialEq)]
pub(super) struct Entry {
    pub status: Status,
    pub snapshot_id: i64,
    pub sequence_number: i64,
    pub file_sequence_number: i64,
    pub file: DataFile,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Status {
    Existing = 0,
    Added = 1,
    Deleted = 2,
}

const STATUS_NAMES: [(Status, &str); 3] =
    [(Status::Added, "added"), (Status::Existing, "existing"), (Status::Deleted, "deleted")];

pub(super) fn read_list(storage: &Storage, snapshot: &Snapshot) -> Result<Vec<Manifest>> {
    decode_list(&snapshot.manifest_list, &storage.get(&snapshot.manifest_list)?)
}

pub(super) fn decode_list(url: &str, bytes: &[u8]) -> Result<Vec<Manifest>> {
    let records = Reader::new(bytes).map_err(|error| unreadable(url, error))?;
    let manifests = records.map(|record| {
        let record = record.map_err(|error| unreadable(url, error))?;
        Manifest::of(record).ok_or_else(|| unreadable(url, "it is not a manifest list"))
    });
    manifests.collect()
}

pub(super) fn encode_list(snapshot: &Snapshot, manifests: Vec<Manifest>) -> Result<Vec<u8>> {
    let properties = [
        ("snapshot-id", snapshot.snapshot_id.to_string()),
        ("parent-snapshot-id", json!(snapshot.parent_snapshot_id).to_string()),
        ("sequence-number", snapshot.sequence_number.to_string()),
    ];
    encode(&list_schema(), &properties, manifests.into_iter().map(|manifest| manifest.record))
}

impl Manifest {
    fn of(mut record: Value) -> Option<Self> {
        // Older writers use names such as added_data_files_count.
        let Value::Record(fields) = &mut record else { return None };
        fields.iter_mut().for_each(|(name, _)| *name = name.replace("_data_files_", "_files_"));

        Some(Self {
            url: text(&record, "manifest_path")?.to_owned(),
            group: (content(&record)?, number(&record, "partition_spec_id")?.try_into().ok()?),
            snapshot_id: number(&record, "added_snapshot_id")?,
            sequence_number: number(&record, "sequence_number").unwrap_or(0),
            record,
        })
    }

    pub(super) fn encode(
        url: String,
        group: Group,
        entries: Vec<Entry>,
        metadata: &Metadata,
        snapshot: &Snapshot,
    ) -> Result<(Self, Vec<u8>)> {
        let (content, spec_id) = group;
        let &Snapshot { snapshot_id, sequence_number, .. } = snapshot;
        let partition = &metadata.partition_fields(spec_id)?;
        let summaries =
            partition.iter().enumerate().map(|(index, typed)| partition_summary(&entries, index, &typed.value_type));
        let live = entries.iter().filter(|entry| entry.status != Status::Deleted);
        let mut fields = named([
            ("manifest_path", url.as_str().into()),
            ("partition_spec_id", spec_id.into()),
            ("content", (content as i32).into()),
            ("sequence_number", sequence_number.into()),
            ("min_sequence_number", live.map(|entry| entry.sequence_number).min().unwrap_or(sequence_number).into()),
            ("added_snapshot_id", snapshot_id.into()),
            ("partitions", Value::Array(summaries.collect())),
        ]);
        for (status, name) in STATUS_NAMES {
            let rows = entries.iter().filter(|entry| entry.status == status).map(|entry| entry.file.rows as i64);
            fields.push((format!("{name}_files_count"), Value::Int(rows.clone().count() as i32)));
            fields.push((format!("{name}_rows_count"), Value::Long(rows.sum())));
        }

        let properties = [
            ("schema", json!(metadata.schema()?).to_string()),
            ("schema-id", metadata.current_schema_id.to_string()),
            ("partition-spec", json!(Vec::from_iter(partition.iter().map(|typed| typed.field))).to_string()),
            ("partition-spec-id", spec_id.to_string()),
            ("content", if content == Content::Data { "data" } else { "deletes" }.to_owned()),
        ];
        let records = entries.into_iter().map(|entry| entry.into_record(partition));
        let bytes = encode(&entry_schema(partition), &properties, records)?;

        fields.push(("manifest_length".to_owned(), Value::Long(bytes.len() as i64)));
        Ok((Self { url, group, snapshot_id, sequence_number, record: Value::Record(fields) }, bytes))
    }

    /// The entries of the files that are not deleted.
    pub(super) fn decode(&self, bytes: &[u8]) -> Result<impl Iterator<Item = Result<Entry>>> {
        let records = Reader::new(bytes).map_err(|error| unreadable(&self.url, error))?;
        let live = records.filter(|record| {
            !record.as_ref().is_ok_and(|record| number(record, "status") == Some(Status::Deleted as i64))
        });

        Ok(live.map(|record| {
            self.entry(&record.map_err(|error| unreadable(&self.url, error))?).ok_or_else(|| {
                TargetError::Invalid(format!(
                    "{} lists equality deletes or files that are not Parquet; rewrite the table's data files, or use a new table",
                    self.url
                ))
            })
        }))
    }

    /// The files that are not deleted, without their metrics.
    pub(super) fn files(&self, storage: &Storage) -> Result<Vec<DataFile>> {
        self.decode(&storage.get(&self.url)?)?
            .map(|entry| Ok(DataFile { metrics: Value::Null, ..entry?.file }))
            .collect()
    }

    fn entry(&self, record: &Value) -> Option<Entry> {
        let file = field(record, "data_file")?;
        text(file, "file_format").filter(|format| format.eq_ignore_ascii_case("parquet"))?;
        let partition @ Value::Record(values) = field(file, "partition")? else { return None };
        let partition =
            values.iter().map(|(name, _)| decode_partition_value(partition, name)).collect::<Option<_>>()?;

        let only_path = path_bound(file, "lower_bounds").filter(|&path| Some(path) == path_bound(file, "upper_bounds"));
        Some(Entry {
            status: Status::Existing,
            // A missing value is inherited from the manifest list.
            snapshot_id: number(record, "snapshot_id").unwrap_or(self.snapshot_id),
            sequence_number: number(record, "sequence_number").unwrap_or(self.sequence_number),
            file_sequence_number: number(record, "file_sequence_number").unwrap_or(self.sequence_number),
            file: DataFile {
                content: content(file)?,
                url: text(file, "file_path")?.to_owned(),
                partition: (self.group.1, partition),
                rows: number(file, "record_count")?.try_into().ok()?,
                bytes: number(file, "file_size_in_bytes")?.try_into().ok()?,
                deletes_from: text(file, "referenced_data_file").map(str::as_bytes).or(only_path).map(FileId::of),
                metrics: file.clone(),
            },
        })
    }
}

impl Entry {
    fn into_record(self, partition: &[TypedField<'_>]) -> Value {
        let file = self.file;
        let values = partition.iter().zip(file.partition.1);
        let values =
            values.map(|(typed, value)| (avro_name(typed.field), encode_partition_value(value, &typed.value_type)));
        let mut fields = named([
            ("content", (file.content as i32).into()),
            ("file_path", file.url.into()),
            ("file_format", "PARQUET".into()),
            ("partition", Value::Record(values.collect())),
            ("record_count", (file.rows as i64).into()),
            ("file_size_in_bytes", (file.bytes as i64).into()),
        ]);
        if let Value::Record(mut metrics) = file.metrics {
            metrics.retain(|(name, _)| fields.iter().all(|(known, _)| known != name));
            fields.extend(metrics);
        }

        record([
            ("status", (self.status as i32).into()),
            ("snapshot_id", self.snapshot_id.into()),
            ("sequence_number", self.sequence_number.into()),
            ("file_sequence_number", self.file_sequence_number.into()),
            ("data_file", Value::Record(fields)),
        ])
    }
}

pub(super) fn record<'a>(fields: impl IntoIterator<Item = (&'a str, Value)>) -> Value {
    Value::Record(named(fields))
}

/// Avro's own maps can have only strings as keys.
pub(super) fn int_map(pairs: Vec<(i32, Value)>) -> Value {
    Value::Array(pairs.into_iter().map(|(key, value)| record([("key", key.into()), ("value", value)])).collect())
}

fn named<'a>(fields: impl IntoIterator<Item = (&'a str, Value)>) -> Vec<(String, Value)> {
    fields.into_iter().map(|(name, value)| (name.to_owned(), value)).collect()
}

/// Lets readers skip the manifest by the values that its files have in the partition field `index`.
fn partition_summary(entries: &[Entry], index: usize, value_type: &DataType) -> Value {
    let values = entries.iter().filter_map(|entry| entry.file.partition.1.get(index));
    let present = values.clone().filter(|value| **value != PartitionValue::Null);

    // "Binary single-value serialization" in the specification.
    let bound = |value: Option<&PartitionValue>| match value {
        None | Some(PartitionValue::Null) => Value::Null,
        Some(PartitionValue::Boolean(flag)) => Value::Bytes(vec![u8::from(*flag)]),
        Some(PartitionValue::Long(long)) if *value_type == DataType::Int64 => Value::Bytes(long.to_le_bytes().into()),
        Some(PartitionValue::Long(int)) => Value::Bytes((*int as i32).to_le_bytes().into()),
        Some(PartitionValue::Text(text)) => Value::Bytes(text.clone().into_bytes()),
    };
    record([
        ("contains_null", (present.clone().count() < values.count()).into()),
        ("contains_nan", false.into()),
        ("lower_bound", bound(present.clone().min())),
        ("upper_bound", bound(present.max())),
    ])
}

fn encode_partition_value(value: PartitionValue, value_type: &DataType) -> Value {
    match value {
        PartitionValue::Null => Value::Null,
        PartitionValue::Boolean(flag) => Value::Boolean(flag),
        PartitionValue::Long(long) if *value_type == DataType::Int64 => Value::Long(long),
        PartitionValue::Long(int) => Value::Int(int as i32),
        PartitionValue::Text(text) => Value::String(text),
    }
}

fn decode_partition_value(partition: &Value, name: &str) -> Option<PartitionValue> {
    match field(partition, name)? {
        Value::Null => Some(PartitionValue::Null),
        Value::Boolean(flag) => Some(PartitionValue::Boolean(*flag)),
        Value::String(text) => Some(PartitionValue::Text(text.clone())),
        _ => number(partition, name).map(PartitionValue::Long),
    }
}

/// Avro allows fewer names than Iceberg. Readers find the field by its id.
fn avro_name(field: &PartitionField) -> String {
    let escaped = |character: char| match character {
        'a'..='z' | 'A'..='Z' | '0'..='9' | '_' => character.to_string(),
        _ => format!("_x{:X}", u32::from(character)),
    };
    let name: String = field.name.chars().map(escaped).collect();
    if name.starts_with(|first: char| first.is_ascii_digit()) { format!("_{name}") } else { name }
}

fn encode(schema: &Json, properties: &[(&str, String)], records: impl Iterator<Item = Value>) -> Result<Vec<u8>> {
    let write = || {
        let schema = Schema::parse_str(&schema.to_string())?;
        let mut writer = Writer::with_codec(&schema, Vec::new(), Codec::Deflate(DeflateSettings::default()))?;
        writer.add_user_metadata("format-version".to_owned(), "2")?;
        for (name, value) in properties {
            writer.add_user_metadata((*name).to_owned(), value)?;
        }

        for record in records {
            writer.append_value(record.resolve(&schema)?)?;
        }
        writer.into_inner()
    };
    write().map_err(|error| TargetError::Invalid(format!("cannot encode a manifest: {error}")))
}

fn field<'a>(record: &'a Value, name: &str) -> Option<&'a Value> {
    let Value::Record(fields) = record else { return None };
    match &fields.iter().find(|(found, _)| found == name)?.1 {
        Value::Union(_, value) => Some(value),
        value => Some(value),
    }
}

fn number(record: &Value, name: &str) -> Option<i64> {
    match *field(record, name)? {
        Value::Int(number) | Value::Date(number) => Some(number.into()),
        Value::Long(number) => Some(number),
        _ => None,
    }
}

fn text<'a>(record: &'a Value, name: &str) -> Option<&'a str> {
    if let Value::String(text) = field(record, name)? { Some(text) } else { None }
}

fn content(record: &Value) -> Option<Content> {
    let code = number(record, "content").unwrap_or(0);
    [Content::Data, Content::PositionDeletes].into_iter().find(|&content| content as i64 == code)
}

fn path_bound<'a>(file: &'a Value, bounds: &str) -> Option<&'a [u8]> {
    let Value::Array(pairs) = field(file, bounds)? else { return None };
    let pair = pairs.iter().find(|pair| number(pair, "key") == Some(FILE_PATH_ID.into()))?;
    if let Value::Bytes(path) = field(pair, "value")? { Some(path) } else { None }
}

fn list_schema() -> Json {
    let summary = [
        required(509, "contains_null", "boolean"),
        optional(518, "contains_nan", "boolean"),
        optional(510, "lower_bound", "bytes"),
        optional(511, "upper_bound", "bytes"),
    ];
    let fields = [
        required(500, "manifest_path", "string"),
        required(501, "manifest_length", "long"),
        required(502, "partition_spec_id", "int"),
        required(517, "content", "int"),
        required(515, "sequence_number", "long"),
        required(516, "min_sequence_number", "long"),
        required(503, "added_snapshot_id", "long"),
        required(504, "added_files_count", "int"),
        required(505, "existing_files_count", "int"),
        required(506, "deleted_files_count", "int"),
        required(512, "added_rows_count", "long"),
        required(513, "existing_rows_count", "long"),
        required(514, "deleted_rows_count", "long"),
        optional(507, "partitions", list_type(508, record_type("r508", &summary))),
    ];
    record_type("manifest_file", &fields)
}

fn entry_schema(partition: &[TypedField<'_>]) -> Json {
    let partition = partition.iter().map(|typed| {
        let avro_type = match typed.value_type {
            DataType::Boolean => json!("boolean"),
            DataType::Int64 => json!("long"),
            DataType::Date32 => json!({"type": "int", "logicalType": "date"}),
            DataType::Utf8 => json!("string"),
            _ => json!("int"),
        };
        optional(typed.field.field_id, &avro_name(typed.field), avro_type)
    });
    let file = [
        required(134, "content", "int"),
        required(100, "file_path", "string"),
        required(101, "file_format", "string"),
        required(102, "partition", record_type("r102", &Vec::from_iter(partition))),
        required(103, "record_count", "long"),
        required(104, "file_size_in_bytes", "long"),
        optional(108, "column_sizes", map_type(117, 118, "long")),
        optional(109, "value_counts", map_type(119, 120, "long")),
        optional(110, "null_value_counts", map_type(121, 122, "long")),
        optional(137, "nan_value_counts", map_type(138, 139, "long")),
        optional(125, "lower_bounds", map_type(126, 127, "bytes")),
        optional(128, "upper_bounds", map_type(129, 130, "bytes")),
        optional(131, "key_metadata", "bytes"),
        optional(132, "split_offsets", list_type(133, "long")),
        optional(135, "equality_ids", list_type(136, "int")),
        optional(140, "sort_order_id", "int"),
        optional(143, "referenced_data_file", "string"),
    ];
    let fields = [
        required(0, "status", "int"),
        optional(1, "snapshot_id", "long"),
        optional(3, "sequence_number", "long"),
        optional(4, "file_sequence_number", "long"),
        required(2, "data_file", record_type("r2", &file)),
    ];
    record_type("manifest_entry", &fields)
}

fn required(id: i32, name: &str, avro_type: impl Into<Json>) -> Json {
    json!({"name": name, "type": avro_type.into(), "field-id": id})
}

fn optional(id: i32, name: &str, avro_type: impl Into<Json>) -> Json {
    json!({"name": name, "type": ["null", avro_type.into()], "default": null, "field-id": id})
}

fn record_type(name: &str, fields: &[Json]) -> Json {
    json!({"type": "record", "name": name, "fields": fields})
}

fn list_type(element_id: i32, items: impl Into<Json>) -> Json {
    json!({"type": "array", "items": items.into(), "element-id": element_id})
}

fn map_type(key_id: i32, value_id: i32, values: &str) -> Json {
    let fields = [required(key_id, "key", "int"), required(value_id, "value", values)];
    json!({"type": "array", "logicalType": "map", "items": record_type(&format!("k{key_id}_v{value_id}"), &fields)})
}
