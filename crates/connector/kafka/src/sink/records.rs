//! Converts the rows of a Kafka sink to records, and chooses their partitions.
//!
//! The key columns become the key of the record, and a deleted row becomes a tombstone. A sink `FROM TOPIC` gets rows
//! that describe records, and copies those records unchanged.

use std::borrow::Cow;
use std::time::UNIX_EPOCH;

use arrow::array::{Array, AsArray, RecordBatch};
use arrow::datatypes::TimestampMicrosecondType;
use bytes::Bytes;
use daybook_connector_api::sink::{SinkBatch, SinkMode, TargetError, TargetSpec};
use daybook_record::{Record, partition_of_key};
use daybook_table::RecordEncoder;
use daybook_types::{Offset, PartitionIndex, TimestampMs};
use daybook_value::JsonRows;

pub(super) struct OutgoingRecord {
    pub partition: PartitionIndex,
    /// Or the reason why the row has no record.
    pub record: Result<Record, String>,
}

impl OutgoingRecord {
    pub fn tombstone(key: Bytes, partitions: i32) -> Self {
        Self { partition: partition_of_key(&key, partitions), record: Ok(record(now(), Some(key), None)) }
    }
}

/// One for each row. Copies of records, and rows without a key, keep the order of the partition that they come from.
/// `batch.origins` has that partition, unless the rows are *upserts*, which replace or delete the row of their key.
pub(super) fn records_of(
    spec: &TargetSpec,
    encoder: &RecordEncoder,
    batch: &SinkBatch,
    partitions: i32,
) -> Result<Vec<OutgoingRecord>, TargetError> {
    let rows = 0..batch.rows.num_rows();
    let same_partition =
        |row: usize| PartitionIndex(batch.origins.get(row).map_or(0, |origin| origin.partition.0 % partitions));
    // `is_records` means a sink `FROM TOPIC`.
    if spec.is_records {
        let copy = |row| Some(OutgoingRecord { partition: same_partition(row), record: Ok(copied(&batch.rows, row)?) });
        return rows.map(copy).collect::<Option<_>>().ok_or_else(|| TargetError::invalid("the rows are not records"));
    }

    let keys = batch.json_of(&spec.key)?;
    let values = batch.json()?;
    let time = now();
    let has_key = spec.mode == SinkMode::Upsert || !spec.key.is_empty();
    let convert = |row| {
        let object = |json: &JsonRows| json.object(row).map(Bytes::from).map_err(|error| error.to_string());
        let key = has_key.then(|| object(&keys)).transpose();
        let value = (!batch.deletes[row]).then(|| encoded(encoder, object(&values)?)).transpose();

        let partition = if let Ok(Some(key)) = &key { partition_of_key(key, partitions) } else { same_partition(row) };
        OutgoingRecord { partition, record: key.and_then(|key| Ok(record(time, key, value?))) }
    };
    Ok(rows.map(convert).collect())
}

pub(super) fn now() -> TimestampMs {
    TimestampMs(UNIX_EPOCH.elapsed().map_or(0, |elapsed| elapsed.as_millis() as i64))
}

fn encoded(encoder: &RecordEncoder, json: Bytes) -> Result<Bytes, String> {
    Ok(match encoder.value(&json).map_err(|error| error.message)? {
        Cow::Owned(value) => value.into(),
        Cow::Borrowed(_) => json,
    })
}

fn record(timestamp: TimestampMs, key: Option<Bytes>, value: Option<Bytes>) -> Record {
    Record { offset: Offset(0), timestamp, key, value, headers: Vec::new() }
}

/// `None` unless the rows have the columns of [`daybook_connector_api::sink::record_schema`].
fn copied(rows: &RecordBatch, row: usize) -> Option<Record> {
    let bytes = |name| {
        let column = rows.column_by_name(name)?.as_binary_opt::<i32>()?;
        Some(column.is_valid(row).then(|| Bytes::copy_from_slice(column.value(row))))
    };
    let times = rows.column_by_name("timestamp")?.as_primitive_opt::<TimestampMicrosecondType>()?;
    let time = if times.is_valid(row) { TimestampMs(times.value(row) / 1000) } else { TimestampMs::NONE };

    let headers = rows.column_by_name("headers")?.as_list_opt::<i32>()?.value(row);
    let [names, values] = headers.as_struct_opt()?.columns() else { return None };
    let headers = names.as_string_opt::<i32>()?.iter().zip(values.as_binary_opt::<i32>()?);
    let headers =
        headers.map(|(name, value)| (name.unwrap_or_default().to_owned().into(), value.map(Bytes::copy_from_slice)));
    Some(Record { headers: headers.collect(), ..record(time, bytes("key")?, bytes("value")?) })
}
