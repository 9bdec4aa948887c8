//! Tests the parts of the Iceberg sink that need no catalog, such as manifests, expiry, merging and changes of the
//! schema. `tests/sinks` tests it with a real catalog and real readers.

use std::sync::Arc;
use std::time::Duration;

use apache_avro::types::Value;
use arrow::array::{
    ArrayRef, BinaryArray, Date32Array, Decimal128Array, Int32Array, Int64Array, StringArray, TimestampMicrosecondArray,
};
use arrow::datatypes::{DataType, Field, Schema};
use daybook_connector_api::sink::ColumnRename;
use daybook_value::Cells;
use serde_json::json;

use super::data_file::{Content, DataFile};
use super::manifest::{self, Entry, Manifest, Status};
use super::metadata::Metadata;
use super::schema::TableSchema;
use super::transform::{self, PartitionValue};
use super::{expire_snapshots, merge_files};

fn file(day: i32, bytes: u64) -> DataFile {
    let url = format!("s3://lake/{}", uuid::Uuid::new_v4());
    let partition =
        (0, vec![PartitionValue::Long(day.into()), PartitionValue::Text("é".to_owned()), PartitionValue::Null]);
    DataFile { content: Content::Data, url, partition, rows: 9000, bytes, deletes_from: None, metrics: Value::Null }
}

/// Has the snapshots 1 to 5 from the times 10 to 50. Snapshot 2 has a tag.
fn metadata() -> Metadata {
    let summary = json!({"daybook.position": ""});
    let snapshot = |id: i64| json!({"snapshot-id": id, "parent-snapshot-id": id - 1, "sequence-number": id, "timestamp-ms": id * 10, "summary": summary});
    let day = json!({"name": "at_day", "transform": "day", "source-id": 1, "field-id": 1000});
    let identity = json!({"name": "1st place", "transform": "identity", "source-id": 2, "field-id": 1001});
    let bucket = json!({"name": "at_bucket", "transform": "bucket[4]", "source-id": 1, "field-id": 1002});
    let columns =
        Schema::new(vec![Field::new("at", DataType::Date32, true), Field::new("1st place", DataType::Utf8, true)]);
    let metadata = json!({
        "schemas": [TableSchema::empty().evolved(&columns, &mut 0).unwrap()],
        "partition-specs": [{"spec-id": 0, "fields": [day, identity, bucket]}],
        "snapshots": Vec::from_iter((1..=5).map(snapshot)),
        "current-snapshot-id": 5,
        "refs": {"audit": {"snapshot-id": 2}},
    });
    serde_json::from_value(metadata).unwrap()
}

#[test]
fn manifests_round_trip_without_their_deleted_entries() {
    let metadata = metadata();
    let kept = Entry {
        status: Status::Existing,
        snapshot_id: 3,
        sequence_number: 2,
        file_sequence_number: 3,
        file: file(-7, 1 << 40),
    };
    let entries = vec![Entry { status: Status::Deleted, ..kept.clone() }, kept.clone()];
    let snapshot = &metadata.snapshots[4];
    let (written, bytes) = Manifest::encode("m".to_owned(), (Content::Data, 0), entries, &metadata, snapshot).unwrap();

    let listed = manifest::decode_list("l", &manifest::encode_list(snapshot, vec![written]).unwrap()).unwrap();
    let mut read: Vec<_> = listed[0].decode(&bytes).unwrap().map(Result::unwrap).collect();
    read[0].file.metrics = Value::Null;
    assert_eq!(read, [kept]);
}

#[test]
fn a_snapshot_is_kept_for_the_retention_after_it_was_last_current() {
    let mut metadata = metadata();
    let ids = |metadata: &Metadata, cutoff| {
        Vec::from_iter(expire_snapshots::expired(metadata, cutoff).iter().map(|old| old.snapshot_id))
    };
    assert!(ids(&metadata, 19).is_empty());
    assert_eq!(ids(&metadata, 45), [1, 3]);
    assert_eq!(ids(&metadata, 999), [1, 3, 4]);

    metadata.properties.insert("gc.enabled".to_owned(), "false".to_owned());
    assert!(ids(&metadata, 999).is_empty());
}

#[test]
fn the_snapshots_of_other_programs_and_the_minimum_of_the_table_remain() {
    let mut metadata = metadata();
    let ids = |metadata: &Metadata| {
        Vec::from_iter(expire_snapshots::expired(metadata, 999).iter().map(|old| old.snapshot_id))
    };

    metadata.snapshots[0].summary.clear();
    assert_eq!(ids(&metadata), [3, 4]);

    for (minimum, expired) in [("2", &[3][..]), ("100", &[]), ("many", &[])] {
        metadata.properties.insert("history.expire.min-snapshots-to-keep".to_owned(), minimum.to_owned());
        assert_eq!(ids(&metadata), expired, "{minimum}");
    }
}

#[test]
fn the_longest_retention_of_the_sink_the_table_and_its_branches_applies() {
    let mut metadata = metadata();
    let seconds = |metadata: &Metadata, option: Option<u64>| {
        expire_snapshots::retention(metadata, option.map(Duration::from_secs)).as_secs()
    };
    assert_eq!([seconds(&metadata, None), seconds(&metadata, Some(5))], [86_400, 5]);

    metadata.properties.insert("history.expire.max-snapshot-age-ms".to_owned(), "7000".to_owned());
    assert_eq!([None, Some(5), Some(9)].map(|option| seconds(&metadata, option)), [7, 7, 9]);

    metadata.refs.insert("main".to_owned(), json!({"snapshot-id": 5, "max-snapshot-age-ms": 8000}));
    assert_eq!(seconds(&metadata, Some(5)), 8);
}

#[test]
fn a_sink_recognizes_its_files_by_their_names() {
    let metadata: Metadata = serde_json::from_value(json!({"location": "s3://lake/t"})).unwrap();
    let id = "0f8fad5b-d9cb-469f-a165-70867728950e";

    for own in [format!("t/data/{id}/000000000001.parquet"), "t/metadata/123-m0.avro".to_owned()] {
        assert!(metadata.owns(&format!("s3://lake/{own}")), "{own}");
    }
    for other in [
        format!("t/data/00000-0-{id}.parquet"),
        format!("t/metadata/{id}-m0.avro"),
        format!("t2/data/{id}/000000000001.parquet"),
    ] {
        assert!(!metadata.owns(&format!("s3://lake/{other}")), "{other}");
    }
}

#[test]
fn merges_take_similar_files_of_one_partition_up_to_a_limit() {
    let sizes = |kinds: &[(usize, i32, u64, u64)]| {
        let files =
            kinds.iter().flat_map(|&(count, day, bytes, deleted)| vec![(Arc::new(file(day, bytes)), deleted); count]);
        Vec::from_iter(merge_files::plan(files).iter().map(Vec::len))
    };
    assert!(sizes(&[(7, 1, 100, 0), (7, 2, 100, 0), (7, 1, 1 << 20, 0), (20, 1, 64 << 20, 2999)]).is_empty());
    assert_eq!(sizes(&[(9, 1, 100, 0), (1, 1, 64 << 20, 3000)]), [9, 1]);
    assert_eq!(sizes(&[(100, 1, 16 << 20, 0), (8, 2, 100, 0)]), [16]);
}

#[test]
fn columns_are_added_and_widened_but_keep_their_ids() {
    let columns = |name: &str, data_type| Schema::new(vec![Field::new(name, data_type, true)]);
    let mut schema = TableSchema::empty();
    let mut last_id = 0;
    for (name, data_type) in
        [("a", DataType::Int32), ("b", DataType::Utf8), ("a", DataType::Int64), ("a", DataType::Int32)]
    {
        schema = schema.evolved(&columns(name, data_type), &mut last_id).unwrap();
    }

    let column =
        |id: i32, name: &str, data_type: &str| json!({"id": id, "name": name, "required": false, "type": data_type});
    assert_eq!(json!(schema.fields), json!([column(1, "a", "long"), column(2, "b", "string")]));
    assert!(schema.evolved(&columns("a", DataType::Float64), &mut last_id).is_err());
}

#[test]
fn hashes_equal_the_examples_of_the_specification() {
    let time = TimestampMicrosecondArray::from(vec![1_510_871_468_000_000]);
    let examples: [(ArrayRef, i32); 8] = [
        (Arc::new(Int32Array::from(vec![34])), 2_017_239_379),
        (Arc::new(Int64Array::from(vec![34])), 2_017_239_379),
        (Arc::new(Decimal128Array::from(vec![1420]).with_precision_and_scale(9, 2).unwrap()), -500_754_589),
        (Arc::new(Date32Array::from(vec![17_486])), -653_330_422),
        (Arc::new(time.clone()), -2_047_944_441),
        (Arc::new(time.with_timezone("UTC")), -2_047_944_441),
        (Arc::new(StringArray::from(vec!["iceberg"])), 1_210_000_089),
        (Arc::new(BinaryArray::from_vec(vec![&[0, 1, 2, 3]])), -188_683_207),
    ];
    for (array, expected) in examples {
        let cells = Cells::of(&Field::new("c", array.data_type().clone(), true), &array).unwrap();
        assert_eq!(transform::hash(&cells, 0), Some(expected), "{array:?}");
    }
}

#[test]
fn a_renamed_column_needs_no_new_field_id() {
    let columns = |name: &str| Schema::new(vec![Field::new(name, DataType::Int32, true)]);
    let mut last_id = 0;
    let mut schema = TableSchema::empty().evolved(&columns("old"), &mut last_id).unwrap();

    schema.rename(&ColumnRename { from: "old".to_owned(), to: "new".to_owned() });
    assert_eq!(schema.evolved(&columns("new"), &mut last_id).unwrap().fields.len(), 1);
    assert_eq!(last_id, 1);
}
