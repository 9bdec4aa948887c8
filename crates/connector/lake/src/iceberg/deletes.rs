//! Reads and writes the *position delete files* of an Iceberg table.
//!
//! Data files never change. To update or delete a row, the sink writes a file that names the data file and the number
//! of the row, and readers omit that row.
//!
//! A data file has at most one delete file of the sink. A commit that deletes more of its rows replaces that file.
//!
//! `own_deletes` are the delete files that concern only one data file, and `shared_deletes` are those of other programs
//! that can concern several. A `Change` lists the files that the next commit adds and removes.

use std::collections::{BTreeMap, HashMap};
use std::sync::{Arc, LazyLock};
use std::{iter, thread};

use apache_avro::types::Value;
use arrow::array::{AsArray, Int64Array, RecordBatch, StringArray};
use arrow::datatypes::{DataType, Field, Int64Type, Schema, SchemaRef};
use daybook_connector_api::sink::TargetError;

use super::data_file::{Content, DataFile, FileId};
use super::manifest::{int_map, record};
use super::schema::with_id;
use super::snapshot::Change;
use super::table::IcebergTable;
use crate::Result;
use crate::parquet_file::ParquetWriter;

/// "Reserved Field IDs" in the specification.
pub(super) const FILE_PATH_ID: i32 = 2_147_483_546;
const POSITION_ID: i32 = 2_147_483_545;

const BATCH_ROWS_MAX: usize = 4096;
/// Scattered updates touch many files, and each takes two requests.
const THREADS_MAX: usize = 8;

static SCHEMA: LazyLock<SchemaRef> = LazyLock::new(|| {
    Arc::new(Schema::new(vec![
        with_id(Field::new("file_path", DataType::Utf8, false), FILE_PATH_ID),
        with_id(Field::new("pos", DataType::Int64, false), POSITION_ID),
    ]))
});

/// A set of rows of one file, as a sparse bitmap.
#[derive(Clone, Default)]
pub(super) struct Positions(BTreeMap<u64, u64>);

impl Positions {
    pub(super) fn insert(&mut self, position: u64) {
        *self.0.entry(position / 64).or_default() |= 1 << (position % 64);
    }

    pub(super) fn contains(&self, position: u64) -> bool {
        self.0.get(&(position / 64)).is_some_and(|bits| bits & (1 << (position % 64)) != 0)
    }

    fn ascending(&self) -> impl Iterator<Item = u64> {
        self.0
            .iter()
            .flat_map(|(word, bits)| (0..64).filter(move |bit| bits & (1 << bit) != 0).map(move |bit| word * 64 + bit))
    }

    fn add_file(&mut self, table: &IcebergTable, deletes: &DataFile, data: &DataFile) -> Result<()> {
        for batch in deletes.read(table, &SCHEMA)? {
            let (_, rows) = batch?;
            let pairs =
                rows.column(0).as_string::<i32>().iter().zip(rows.column(1).as_primitive::<Int64Type>().values());
            pairs.filter(|(url, _)| *url == Some(&data.url)).for_each(|(_, &position)| self.insert(position as u64));
        }
        Ok(())
    }
}

/// The rows of `data` that are deleted in the current snapshot.
pub(super) fn committed(table: &IcebergTable, data: &DataFile) -> Result<Positions> {
    let mut positions = Positions::default();
    for file in table.files.own_deletes(data).chain(table.files.shared_deletes(data)) {
        positions.add_file(table, file, data)?;
    }
    Ok(positions)
}

/// Adds `deletes` to `change`. Their data files are in the table or in `change`.
pub(super) fn write_files(
    table: &mut IcebergTable,
    deletes: HashMap<FileId, Positions>,
    change: &mut Change,
) -> Result<()> {
    let urls: Vec<_> = iter::repeat_with(|| table.new_data_url()).take(deletes.len()).collect();
    let table = &*table;
    let touched = table.files.data.values().map(Arc::as_ref).chain(&change.added);
    let work: Vec<_> = touched.filter_map(|data| Some((data, deletes.get(&data.id())?))).zip(&urls).collect();

    let written: Vec<Vec<_>> = thread::scope(|scope| {
        let start = work.chunks(work.len().div_ceil(THREADS_MAX).max(1)).map(|share| {
            let files = share.iter().map(|((data, positions), url)| write_file(table, data, positions, url));
            thread::Builder::new().spawn_scoped(scope, || files.collect()).map_err(TargetError::unavailable)
        });
        let threads = start.collect::<Result<Vec<_>>>()?.into_iter();
        threads
            .map(|thread| thread.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic)))
            .collect::<Result<_>>()
    })?;

    change.removed.extend(work.iter().flat_map(|((data, _), _)| table.files.own_deletes(data)).map(DataFile::id));
    change.added.extend(written.into_iter().flatten());
    Ok(())
}

fn write_file(table: &IcebergTable, data: &DataFile, new: &Positions, url: &str) -> Result<DataFile> {
    let mut all = new.clone();
    table.files.own_deletes(data).try_for_each(|earlier| all.add_file(table, earlier, data))?;

    let mut writer = ParquetWriter::new(&SCHEMA, &table.spec.scratch_directory)?;
    let mut remaining = all.ascending().map(|position| position as i64).peekable();
    while remaining.peek().is_some() {
        let positions = Int64Array::from(Vec::from_iter(remaining.by_ref().take(BATCH_ROWS_MAX)));
        let paths = StringArray::from_iter_values(iter::repeat_n(&data.url, positions.len()));
        let rows = RecordBatch::try_new(Arc::clone(&SCHEMA), vec![Arc::new(paths), Arc::new(positions)]);
        writer.write(&rows.map_err(TargetError::invalid)?)?;
    }

    // Older readers find the data file by the bounds.
    let bound = int_map(vec![(FILE_PATH_ID, Value::Bytes(data.url.clone().into_bytes()))]);
    let metrics = record([
        ("lower_bounds", bound.clone()),
        ("upper_bounds", bound),
        ("referenced_data_file", data.url.as_str().into()),
    ]);
    let file = DataFile::store(writer, table, url.to_owned(), data.partition.clone())?;
    Ok(DataFile { content: Content::PositionDeletes, deletes_from: Some(data.id()), metrics, ..file })
}
