//! Packs the records of a key against their row, and restores them.
//!
//! A stored table keeps both the row of a key and its last record. For the row `(7, 'Ann')` and the record
//! `{"id":7,"name":"Ann"}`, that would store each value twice. To *pack* the record means to replace each value that
//! the row has too by a reference to its column (`templates.rs`). To *unpack* it means to print these values from the
//! row again. `UPDATE`, erasures and migrations need that.
//!
//! [`Packing`] has what both directions need: the templates, the formats that decode a row, and access to the *shared*
//! rows. Those are stored only in the *result*, which is the set of rows that queries read. A record can have been
//! packed before a column was dropped, so the earlier statements of the table are kept for the types of such columns.

use bytes::Bytes;
use datafusion::arrow::array::ArrayRef;
use daybook_dataflow::{DataflowError, KeyReader};
use daybook_kv::{KvTable, Tables, TablesBatch, TablesError};
use daybook_text::SqlError;
use daybook_types::codec::{Codec, Reader};
use daybook_types::{ColumnId, PartitionId, TopicId};
use daybook_value::Cells;

use super::key_list::KeyList;
use super::key_records::{KeyRecords, RowPlace};
use super::shared_rows::{CommittedRows, SharedRows};
use super::templates::{ColumnCells, Templates};
use crate::RowFormat;
use crate::definition::{Column, TableDefinition};
use crate::error::RelationError;
use crate::table::{LocatedValues, TableDecoder, ValueParts};

const TEMPLATES: &str = "record templates";
const UNREAD: &str = "keys with unread values";
const PACKING: &str = "record packing";
const COUNTS_KEY: &[u8] = b"counts";
const STATEMENTS_KEY: &[u8] = b"statements";
const FORMAT_VERSION: u8 = 1;

pub(super) struct Packing {
    pub templates: Templates,
    pub present: ColumnGroup,
    /// The dropped columns. A template still refers to such a column, and the row can still have its value.
    dropped: Vec<ColumnGroup>,
    /// `None` if there is no result to share rows with.
    pub shared: Option<SharedRows>,
    /// The keys whose records can have a value that no column reads. Only their rows can change by a migration.
    pub unread: KeyList,
    pub counts: RowCounts,
    /// The statements that have the dropped columns, and then the present one. `None` if they are committed.
    new_statements: Option<Vec<String>>,
    table: Option<KvTable>,
    parts: ValueParts,
}

/// Some columns, and the format that reads them from a row.
pub(super) struct ColumnGroup {
    pub columns: Vec<Column>,
    pub format: RowFormat,
}

#[derive(Default, Codec)]
pub(super) struct RowCounts {
    /// The number of rows whose primary key is not what the key of their record says.
    pub stray: u64,
    /// Whether any row was ever shared.
    pub has_shared: bool,
}

impl Packing {
    pub fn open(definition: &TableDefinition, tables: Option<&Tables>) -> Result<Self, RelationError> {
        let open = |name| tables.map(|tables| tables.table(name)).transpose().map_err(DataflowError::State);
        let table = open(PACKING)?;
        Ok(Self {
            templates: Templates::open(open(TEMPLATES)?).map_err(DataflowError::State)?,
            present: ColumnGroup::of(definition)?,
            dropped: Vec::new(),
            shared: None,
            unread: KeyList::open(open(UNREAD)?),
            counts: read(table.as_ref(), COUNTS_KEY)?,
            new_statements: None,
            table,
            parts: ValueParts::default(),
        })
    }

    /// Begins to find rows through `rows` instead of keeping copies, and loads the types of dropped columns. See
    /// [`super::LastRecords::sharing_rows`].
    pub fn share(&mut self, statement: &str, rows: CommittedRows) -> Result<(), RelationError> {
        self.shared = Some(SharedRows::new(rows));

        let stored: Vec<String> = read(self.table.as_ref(), STATEMENTS_KEY)?;
        let mut known = Vec::from_iter(self.present.columns.iter().map(|column| column.id));
        let mut statements = vec![statement.to_owned()];
        for earlier in stored.iter().rev().filter(|earlier| *earlier != statement) {
            let mut definition = TableDefinition::parse(earlier)?;
            definition.columns.retain(|column| !known.contains(&column.id));
            if !definition.columns.is_empty() {
                known.extend(definition.columns.iter().map(|column| column.id));
                self.dropped.push(ColumnGroup::of(&definition)?);
                statements.insert(0, earlier.clone());
            }
        }
        self.new_statements = (statements != stored).then_some(statements);
        Ok(())
    }

    /// The bytes of the row of `key`. `None` if its records have no row.
    pub fn row(&self, key: &[u8], place: &RowPlace) -> Result<Option<Bytes>, DataflowError> {
        self.next_row(key, place, &mut KeyReader::default())
    }

    /// Like [`Self::row`], for a caller that needs many rows.
    pub fn next_row(
        &self,
        key: &[u8],
        place: &RowPlace,
        reader: &mut KeyReader,
    ) -> Result<Option<Bytes>, DataflowError> {
        match place {
            RowPlace::Absent => Ok(None),
            RowPlace::Inline(row) => Ok(Some(row.clone())),
            RowPlace::Shared => self.shared.as_ref().ok_or(DataflowError::Malformed)?.get(key, reader).map(Some),
        }
    }

    /// Gives `records` a copy of their row, if that is shared.
    pub fn load_row(&self, key: &[u8], records: &mut KeyRecords) -> Result<(), DataflowError> {
        records.row = self.row(key, &records.row)?.map_or(RowPlace::Absent, RowPlace::Inline);
        Ok(())
    }

    /// Packs `records` against one row of `cells`. Returns whether they can have fields that no column reads. `located`
    /// has the byte ranges of the fields in the records that were just decoded, which saves a second scan of their
    /// JSON. It must belong to the partition of `records`.
    pub fn pack(
        &mut self,
        records: &mut KeyRecords,
        decoder: &mut TableDecoder,
        located: Option<&LocatedValues>,
        topic: TopicId,
        (cells, row): (&ColumnCells, usize),
    ) -> Result<bool, SqlError> {
        let partition = PartitionId { topic, index: records.partition };
        let mut has_other_fields = false;
        for stored in &mut records.records {
            assert!(!stored.is_packed, "a record is restored before it is packed against another row");
            let Some(value) = &stored.record.value else { continue };
            let is_known = located.is_some_and(|located| located.fill(&stored.record, &mut self.parts));
            if !is_known {
                decoder.locate(&stored.record, partition, &mut self.parts)?;
            }

            let packed = self.templates.pack(value, &self.parts, cells, row);
            let is_partial = stored.record.omitted().is_some();
            has_other_fields |= (packed.has_other_fields || is_partial) && !self.parts.is_fully_declared;
            stored.record.value = Some(packed.bytes);
            stored.is_packed = true;
        }
        Ok(has_other_fields)
    }

    /// Restores the records of these keys. Afterwards they refer to no row.
    pub fn unpack<'k>(&self, keys: impl Iterator<Item = (&'k [u8], &'k mut KeyRecords)>) -> Result<(), RelationError> {
        let mut packed = Vec::new();
        let mut rows = Vec::new();
        let mut reader = KeyReader::default();
        for (key, records) in keys {
            let place = std::mem::take(&mut records.row);
            records.is_stray = false;
            if records.records.iter().any(|stored| stored.is_packed) {
                rows.push(self.next_row(key, &place, &mut reader)?.ok_or(DataflowError::Malformed)?);
                packed.push(records);
            }
        }
        if packed.is_empty() {
            return Ok(());
        }

        let mut cells = Vec::new();
        for group in self.dropped.iter().chain([&self.present]) {
            cells.extend(group.cells(&group.decode(&rows)?)?);
        }
        cells.sort_by_key(|(id, _)| *id);

        for (row, records) in packed.into_iter().enumerate() {
            for stored in records.records.iter_mut().filter(|stored| stored.is_packed) {
                let value = stored.record.value.take().unwrap_or_default();
                stored.record.value = Some(self.templates.unpack(&value, &cells, row)?);
                stored.is_packed = false;
            }
        }
        Ok(())
    }

    pub fn bytes(&self) -> usize {
        self.shared.as_ref().map_or(0, SharedRows::bytes) + self.unread.dirty_bytes()
    }

    pub fn dirty_bytes(&self) -> usize {
        self.shared.as_ref().map_or(0, SharedRows::dirty_bytes) + self.unread.dirty_bytes()
    }

    pub fn commit_into(&mut self, batch: &mut TablesBatch) -> Result<(), TablesError> {
        let Some(table) = &self.table else { return Ok(()) };
        batch.put(table, COUNTS_KEY, encode(&self.counts))?;
        if let Some(statements) = self.new_statements.take() {
            batch.put(table, STATEMENTS_KEY, encode(&statements))?;
        }

        self.shared.iter_mut().for_each(SharedRows::begin_commit);
        self.templates.commit_into(batch)?;
        self.unread.commit_into(batch)
    }
}

impl ColumnGroup {
    fn of(definition: &TableDefinition) -> Result<Self, DataflowError> {
        Ok(Self { columns: definition.columns.clone(), format: RowFormat::of_table(definition)? })
    }

    pub fn decode(&self, rows: &[Bytes]) -> Result<Vec<ArrayRef>, DataflowError> {
        Ok(self.format.decode(rows.iter().map(|row| &row[..]))?)
    }

    /// `arrays` has one array for each of the columns.
    pub fn cells(&self, arrays: &[ArrayRef]) -> Result<Vec<(ColumnId, Cells)>, SqlError> {
        let of_column = |(column, array): (&Column, &ArrayRef)| match Cells::of(&column.field(), array) {
            Ok(cells) => Ok((column.id, cells)),
            Err(error) => Err(SqlError::internal(error.to_string())),
        };
        self.columns.iter().zip(arrays).map(of_column).collect()
    }
}

fn read<T: Codec + Default>(table: Option<&KvTable>, key: &[u8]) -> Result<T, RelationError> {
    let stored = table.map(|table| table.get(key)).transpose().map_err(DataflowError::State)?.flatten();
    let decoded = stored.map(|bytes| daybook_types::codec::decode(bytes, FORMAT_VERSION, Reader::get::<T>));
    Ok(decoded.transpose()?.unwrap_or_default())
}

fn encode(value: &impl Codec) -> Bytes {
    daybook_types::codec::encode(FORMAT_VERSION, |out| out.put(value))
}
