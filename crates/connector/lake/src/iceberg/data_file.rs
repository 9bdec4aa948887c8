//! One Parquet file of an Iceberg table, which has either rows or the positions of deleted rows.
//!
//! A *manifest* lists each file of the table with its partition, its size, and the bounds of its columns, by which
//! readers skip files. This file stores a new Parquet file and computes that description. It also reads the rows of an
//! existing one.

use std::sync::Arc;

use apache_avro::types::Value;
use arrow::array::RecordBatch;
use arrow::datatypes::{DataType, SchemaRef};
use parquet::file::metadata::ParquetMetaData;
use parquet::file::statistics::Statistics;
use xxhash_rust::xxh3::xxh3_64;

use super::manifest::{int_map, record};
use super::partition::Partition;
use super::schema;
use super::table::IcebergTable;
use crate::parquet_file::{self, ParquetWriter};
use crate::{Result, unreadable};

/// A hash of the URL.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct FileId(pub u64);

/// The id of a partition spec, and a partition of it.
pub(super) type SpecPartition = (i32, Partition);

/// The numbers are those of the specification.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Content {
    Data = 0,
    PositionDeletes = 1,
}

#[derive(Clone, Debug, PartialEq)]
pub(super) struct DataFile {
    pub content: Content,
    pub url: String,
    pub partition: SpecPartition,
    pub rows: u64,
    pub bytes: u64,
    /// The data file, if this file has deletes for only one.
    pub deletes_from: Option<FileId>,
    /// A record with the optional fields of the manifest, which let readers skip the file.
    pub metrics: Value,
}

impl FileId {
    pub(super) fn of(url: impl AsRef<[u8]>) -> Self {
        Self(xxh3_64(url.as_ref()))
    }
}

impl DataFile {
    pub(super) fn store(
        writer: ParquetWriter,
        table: &IcebergTable,
        url: String,
        partition: SpecPartition,
    ) -> Result<Self> {
        let (bytes, metadata) = writer.store(&table.storage, &url)?;
        let rows = metadata.file_metadata().num_rows() as u64;
        let metrics = metrics(&metadata, &table.schema);
        Ok(Self { content: Content::Data, url, partition, rows, bytes, deletes_from: None, metrics })
    }

    pub(super) fn id(&self) -> FileId {
        FileId::of(&self.url)
    }

    /// All rows, including deleted ones. Each batch follows the position of its first row.
    pub(super) fn read(
        &self,
        table: &IcebergTable,
        columns: &SchemaRef,
    ) -> Result<impl Iterator<Item = Result<(u64, RecordBatch)>>> {
        let ids: Vec<_> = columns.fields().iter().filter_map(|field| schema::id_of(field)).collect();
        let reader = parquet_file::read(&table.storage, &self.url, self.bytes, &ids, &table.spec.scratch_directory)?;

        let columns = Arc::clone(columns);
        let mut end = 0;
        Ok(reader.map(move |rows| {
            table.requests.check_running()?;
            let start = end;
            let rows = rows.map_err(|error| unreadable(&self.url, error))?;
            end += rows.num_rows() as u64;
            Ok((start, schema::by_id(&rows, &columns)?))
        }))
    }
}

fn metrics(metadata: &ParquetMetaData, columns: &SchemaRef) -> Value {
    let mut values = Vec::new();
    let mut nulls = Vec::new();
    let mut lower = Vec::new();
    let mut upper = Vec::new();
    for (leaf, column) in metadata.file_metadata().schema_descr().columns().iter().enumerate() {
        let id = column.self_type().get_basic_info().id();
        let field = columns.fields().iter().find(|field| schema::id_of(field) == Some(id));
        let groups: Option<Vec<_>> =
            metadata.row_groups().iter().map(|group| group.column(leaf).statistics()).collect();
        let Some((field, groups)) = field.zip(groups) else { continue };

        let null_count: Option<u64> = groups.iter().map(|group| group.null_count_opt()).sum();
        values.push((id, Value::Long(metadata.file_metadata().num_rows())));
        nulls.extend(null_count.map(|count| (id, Value::Long(count as i64))));

        // Parquet and Iceberg encode the bounds of these types alike.
        use DataType::{Date32, Int32, Int64, Timestamp, Utf8};
        if matches!(field.data_type(), Int32 | Int64 | Date32 | Timestamp(..) | Utf8) {
            let ends = groups.iter().filter_map(|group| bounds(group)).flatten();
            lower.extend(ends.clone().min().map(|(_, bytes)| (id, Value::Bytes(bytes.to_vec()))));
            upper.extend(ends.max().map(|(_, bytes)| (id, Value::Bytes(bytes.to_vec()))));
        }
    }

    let starts = metadata.row_groups().iter().map(|group| Value::Long(group.column(0).byte_range().0 as i64));
    record([
        ("value_counts", int_map(values)),
        ("null_value_counts", int_map(nulls)),
        ("lower_bounds", int_map(lower)),
        ("upper_bounds", int_map(upper)),
        ("split_offsets", Value::Array(starts.collect())),
    ])
}

/// The minimum and the maximum, each after its number, since the bytes of numbers do not have their order.
fn bounds(statistics: &Statistics) -> Option<[(i64, &[u8]); 2]> {
    let (min, max) = match statistics {
        Statistics::Int32(values) => (i64::from(*values.min_opt()?), i64::from(*values.max_opt()?)),
        Statistics::Int64(values) => (*values.min_opt()?, *values.max_opt()?),
        _ => (0, 0),
    };
    Some([(min, statistics.min_bytes_opt()?), (max, statistics.max_bytes_opt()?)])
}
