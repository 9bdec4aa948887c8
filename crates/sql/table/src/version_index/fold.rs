//! Turns the entries of the index into the versions of rows.
//!
//! The entries come key by key, and in the order of their commits. Each one ends the version of its key, and begins the
//! next one unless it is a deletion. A truncation ends a version too. Three kinds of entries need more:
//!
//! - One that is outranked when it commits never becomes the row, and is ignored.
//! - One that omits a value takes it from the version before.
//! - A version that its own transaction replaces was never visible, and is not returned. Neither are those from before the
//!   history began, which compaction can have thinned out.

use std::collections::BTreeMap;
use std::sync::Arc;

use datafusion::arrow::array::{Array, ArrayRef, Int64Array, RecordBatch, StringArray, TimestampMicrosecondArray};
use datafusion::arrow::compute::interleave;
use datafusion::arrow::datatypes::{DataType, Field, Schema, SchemaRef, TimeUnit};
use daybook_record::{TRANSACTION_HEADER, USER_HEADER};
use daybook_text::{CAUSE_COLUMNS, SqlError, VERSION_COLUMNS, sqlstate};
use daybook_types::{Lsn, Offset, PartitionId, PartitionIndex, TopicId};

use super::entry::{Entry, Truncations};
use super::{IndexedVersions, VersionReader, VersionRequest, unreadable};
use crate::decode::{Decoded, Decoder, find_offset};

/// A batch ends with the entry that reaches either of these.
const BATCH_ENTRIES_MAX: usize = 4096;
const BATCH_BYTES_MAX: usize = 4 * 1024 * 1024;

pub(super) type Entries = Box<dyn Iterator<Item = Result<Entry, SqlError>> + Send>;

/// The columns of a table, and then [`VERSION_COLUMNS`]. With `has_causes`, [`CAUSE_COLUMNS`] follow.
pub fn versions_schema(table: &Schema, has_causes: bool) -> SchemaRef {
    let time = DataType::Timestamp(TimeUnit::Microsecond, Some("UTC".into()));
    let periods = VERSION_COLUMNS.into_iter().zip([time.clone(), time, DataType::Int64, DataType::Int64]);
    let causes = CAUSE_COLUMNS.into_iter().filter(|_| has_causes).map(|name| (name, DataType::Utf8));
    let added = periods.chain(causes).map(|(name, kind)| Arc::new(Field::new(name, kind, true)));
    Arc::new(Schema::new(Vec::from_iter(table.fields().iter().cloned().chain(added))))
}

pub(super) struct Fold {
    entries: Option<Entries>,
    reader: Arc<VersionReader>,
    topic: TopicId,
    at: Lsn,
    columns: Option<Vec<usize>>,
    truncations: Arc<Truncations>,
    /// The step whose records were committed at unknown earlier times.
    unknown_lsn: Option<Lsn>,
    /// `None` if only the rows at `at` are wanted.
    versions_schema: Option<SchemaRef>,
    /// The entry that determines the row of the current key, and that row.
    current: Option<(Entry, Option<Version>)>,
    /// The decoded rows to which versions refer. The first ones can remain from the previous batch.
    sources: Vec<RecordBatch>,
    ended: Vec<(Version, Moment)>,
}

#[derive(Clone)]
struct Version {
    /// For each column, the source and the row that have its value. Empty if the record cannot be decoded.
    cells: Vec<(usize, usize)>,
    /// The columns that have only a placeholder.
    unfit: Vec<usize>,
    start: Moment,
}

/// The start or the end of a version. The default is unknown, or has not happened.
#[derive(Clone, Default)]
struct Moment {
    lsn: Option<Lsn>,
    time_us: Option<i64>,
    transaction: Option<String>,
    user: Option<String>,
}

impl Fold {
    pub fn rows(index: &IndexedVersions, request: &VersionRequest<'_>, entries: Entries) -> Self {
        Self {
            entries: Some(entries),
            reader: Arc::clone(request.reader),
            topic: index.topic,
            at: request.at,
            columns: request.columns.map(<[usize]>::to_vec),
            truncations: Arc::clone(&index.truncations),
            unknown_lsn: index.progress.has_earlier_records.then_some(index.progress.start),
            versions_schema: None,
            current: None,
            sources: Vec::new(),
            ended: Vec::new(),
        }
    }

    pub fn versions(index: &IndexedVersions, request: &VersionRequest<'_>, entries: Entries) -> Self {
        let versions_schema = Some(versions_schema(request.reader.relation.schema(), true));
        Self { versions_schema, ..Self::rows(index, request, entries) }
    }

    fn next_batch(&mut self, mut entries: Entries) -> Result<RecordBatch, SqlError> {
        let mut batch = Vec::new();
        let mut bytes = 0;
        while let Some(entry) = entries.next().transpose()? {
            bytes += entry.record.value.as_ref().map_or(0, |value| value.len());
            batch.push(entry);
            if batch.len() >= BATCH_ENTRIES_MAX || bytes >= BATCH_BYTES_MAX {
                self.entries = Some(entries);
                break;
            }
        }

        let decoded = self.decode(&batch)?;
        for entry in batch {
            let (source, decoded) = &decoded[&entry.partition];
            self.apply(entry, *source, decoded);
        }
        if self.entries.is_none() {
            self.end_current(None);
        }

        let output = self.output()?;
        self.keep_current_row()?;
        Ok(output)
    }

    /// Adds one source for each partition, and returns their numbers with their changes.
    fn decode(&mut self, entries: &[Entry]) -> Result<BTreeMap<PartitionIndex, (usize, Decoded)>, SqlError> {
        let mut by_partition = BTreeMap::<PartitionIndex, Vec<_>>::new();
        entries.iter().for_each(|entry| by_partition.entry(entry.partition).or_default().push(entry.record.clone()));

        let idle = self.reader.idle_decoder.lock().take();
        let mut decoder = idle.map_or_else(|| Decoder::table(self.reader.table(), &self.reader.shard), Ok)?;
        let mut all = BTreeMap::new();
        for (index, mut records) in by_partition {
            records.sort_unstable_by_key(|record| record.offset);
            let decoded = decoder.decode(&records, PartitionId { topic: self.topic, index }).map_err(unreadable)?;
            self.sources.push(decoded.rows.clone());
            all.insert(index, (self.sources.len() - 1, decoded));
        }
        *self.reader.idle_decoder.lock() = Some(decoder);
        Ok(all)
    }

    fn apply(&mut self, entry: Entry, source: usize, decoded: &Decoded) {
        let previous = self.current.as_ref().filter(|(previous, _)| previous.identity == entry.identity);
        if previous.is_some_and(|(previous, _)| !entry.outranks(previous)) {
            return;
        }

        let mut start = self.moment_of(&entry);
        if previous.is_none() && entry.origin.is_copy {
            start.time_us = None;
        }
        let version =
            self.version_of(entry.record.offset, (source, decoded), previous.and_then(|(_, row)| row.as_ref()));
        self.end_current(previous.is_some().then_some(&entry));
        self.current = Some((entry, version.map(|version| Version { start, ..version })));
    }

    /// `None` for a deletion.
    fn version_of(
        &self,
        offset: Offset,
        (source, decoded): (usize, &Decoded),
        old: Option<&Version>,
    ) -> Option<Version> {
        let changes = decoded.changes.as_deref().unwrap_or_default();
        let change = find_offset(changes, offset, |change| change.offset).map(|at| &changes[at]);
        let rejected = decoded.rejected.iter().find(|rejected| rejected.offset == offset && rejected.is_invalid());
        let mut version = Version { cells: Vec::new(), unfit: Vec::new(), start: Moment::default() };
        let Some((change, row)) = change.and_then(|change| Some((change, change.row?))) else {
            return (change.is_none() || rejected.is_some()).then_some(version);
        };

        version.cells = vec![(source, row); decoded.rows.num_columns()];
        version.unfit.extend(rejected.iter().flat_map(|rejected| &rejected.unfit_columns));
        for &column in &change.kept {
            match old.filter(|old| !old.unfit.contains(&column)).and_then(|old| old.cells.get(column)) {
                Some(cell) => version.cells[column] = *cell,
                None => version.unfit.push(column),
            }
        }
        Some(version)
    }

    /// Ends the version of the current key, at its `next` entry or at an earlier truncation.
    fn end_current(&mut self, next: Option<&Entry>) {
        let Some((entry, Some(version))) = self.current.take() else { return };
        let later = self.truncations.range((entry.partition, entry.record.offset)..(entry.partition, Offset(i64::MAX)));
        let truncation = later.map(|(_, truncation)| truncation).find(|truncation| truncation.lsn >= entry.lsn);
        let is_first = |truncation: &&Entry| {
            truncation.lsn <= self.at && next.is_none_or(|next| truncation.lsn < next.lsn || next.outranks(truncation))
        };

        let Some(end) = truncation.filter(is_first).or(next) else {
            return self.ended.push((version, Moment::default()));
        };
        if self.versions_schema.is_none() {
            return;
        }
        let moment = self.moment_of(end);
        let is_same_transaction = moment.transaction.is_some() && moment.transaction == version.start.transaction;
        if end.lsn != entry.lsn || moment.lsn.is_some() && !is_same_transaction {
            self.ended.push((version, moment));
        }
    }

    fn moment_of(&self, entry: &Entry) -> Moment {
        let text = |name| Some(String::from_utf8_lossy(entry.record.last_header(name)?.1.as_ref()?).replace('\0', ""));
        let lsn = Some(entry.lsn).filter(|lsn| self.unknown_lsn != Some(*lsn));
        Moment {
            lsn,
            time_us: entry.origin.committed_us.or(lsn.map(|_| entry.clock.0.saturating_mul(1000))),
            transaction: entry.origin.transaction.clone().or_else(|| text(TRANSACTION_HEADER)),
            user: text(USER_HEADER),
        }
    }

    fn output(&mut self) -> Result<RecordBatch, SqlError> {
        let (versions, ends): (Vec<_>, Vec<_>) = std::mem::take(&mut self.ended).into_iter().unzip();
        versions.iter().try_for_each(|version| self.check(version))?;
        let rows = self.rows_of(&versions)?;
        let Some(schema) = &self.versions_schema else { return Ok(rows) };

        let starts = Vec::from_iter(versions.into_iter().map(|version| version.start));
        let times = |moments: &[Moment]| -> ArrayRef {
            Arc::new(TimestampMicrosecondArray::from_iter(moments.iter().map(|each| each.time_us)).with_timezone("UTC"))
        };
        let lsns = |moments: &[Moment]| -> ArrayRef {
            Arc::new(Int64Array::from_iter(moments.iter().map(|each| each.lsn.map(|lsn| lsn.0.cast_signed()))))
        };
        let mut columns = [rows.columns(), &[times(&starts), times(&ends), lsns(&starts), lsns(&ends)]].concat();
        for moments in [&starts, &ends] {
            columns.push(Arc::new(StringArray::from_iter(moments.iter().map(|each| each.transaction.as_deref()))));
            columns.push(Arc::new(StringArray::from_iter(moments.iter().map(|each| each.user.as_deref()))));
        }
        RecordBatch::try_new(Arc::clone(schema), columns).map_err(unreadable)
    }

    /// The message has no value, because a policy can hide the row from the reader.
    fn check(&self, version: &Version) -> Result<(), SqlError> {
        let table = self.reader.table();
        let is_read = |column: &&usize| self.columns.as_ref().is_none_or(|read| read.contains(column));
        let problem = match version.unfit.iter().find(is_read) {
            Some(column) => format!("has no value that fits column \"{}\"", table.columns[*column].name),
            None if version.cells.is_empty() => "cannot be decoded".to_owned(),
            None => return Ok(()),
        };
        let message = format!("a version of a row of table \"{}\" {problem}", table.name);
        Err(SqlError::new(sqlstate::DATA_EXCEPTION, message)
            .with_hint("select other rows by their primary key, or other columns; records('topic') shows the record"))
    }

    fn rows_of(&self, versions: &[Version]) -> Result<RecordBatch, SqlError> {
        let schema = Arc::clone(self.reader.relation.schema());
        if versions.is_empty() {
            return Ok(RecordBatch::new_empty(schema));
        }
        // A lookup usually decodes exactly its result.
        let is_whole = |rows: &RecordBatch| {
            let is_row = |(row, version): (usize, &Version)| version.cells.iter().all(|cell| *cell == (0, row));
            rows.num_rows() == versions.len() && versions.iter().enumerate().all(is_row)
        };
        if let Some(rows) = self.sources.first().filter(|rows| is_whole(rows)) {
            return Ok(rows.clone());
        }

        let column = |at: usize| {
            let sources = Vec::from_iter(self.sources.iter().map(|rows| &**rows.column(at) as &dyn Array));
            interleave(&sources, &Vec::from_iter(versions.iter().map(|version| version.cells[at])))
        };
        let columns = (0..schema.fields().len()).map(column).collect::<Result<_, _>>();
        columns.and_then(|columns| RecordBatch::try_new(schema, columns)).map_err(unreadable)
    }

    /// Frees the sources, except for the row that the next batch can still end or take values from.
    fn keep_current_row(&mut self) -> Result<(), SqlError> {
        let version = self.current.as_ref().and_then(|(_, version)| version.as_ref());
        let version = version.filter(|version| !version.cells.is_empty());
        self.sources = Vec::from_iter(version.map(|version| self.rows_of(std::slice::from_ref(version))).transpose()?);
        if let Some((_, Some(version))) = &mut self.current {
            version.cells.fill((0, 0));
        }
        Ok(())
    }
}

impl Iterator for Fold {
    type Item = Result<RecordBatch, SqlError>;

    fn next(&mut self) -> Option<Self::Item> {
        let entries = self.entries.take()?;
        Some(self.next_batch(entries).inspect_err(|_| self.entries = None))
    }
}
