//! The *outbox* of an appending sink: the rows of its query that it has not delivered yet. (It is not the outbox table
//! of a source.)
//!
//! # The problem
//!
//! A sink can append the result of a query that only adds rows, such as closed time windows. Its view need not keep a
//! row after it is delivered. But the sink can crash in the middle of a batch and continue on another member, whose
//! view has combined the input into other steps. To deliver each row exactly once, both members must find the same rows
//! in the same order.
//!
//! # How it works
//!
//! The sink writes *marks* to the log. A mark is an LSN at which the view ends a step on every member
//! (`sink_batch_marks.rs`). A *run* has the rows that were added after one mark and up to the next. Within a run, rows
//! are sorted by their values, so their order does not depend on the steps that have produced them. A batch is one run,
//! or several if the sink did not use a mark.
//!
//! For example, the marks are 100 and 120. One member adds the row `b` at LSN 105, and `a` at LSN 110. Another member
//! adds both in one step. On both, the run after mark 100 is `a, b`. When the sink has committed mark 120, `forget`
//! drops that run, and the next checkpoints remove it from the store.
//!
//! If a step skips a mark, this member cannot divide the rows there. It records the mark as *missed*, and does not
//! answer for a batch that begins or ends at it.
//!
//! Invariant: between two marks that the view has not missed, all members have the same rows in the same order.
//!
//! A *checkpoint* writes the view's state, with this outbox, to its key-value store. The *storage key* of a row is its
//! encoding in a format that sorts like its values, shortened if it is long. The *cause* of an appended event is the
//! input event from which it was computed.

use std::collections::{BTreeMap, BTreeSet, btree_map};
use std::iter::Peekable;
use std::ops::Range;
use std::sync::Arc;

use bytes::{Buf, Bytes};
use datafusion::arrow::array::RecordBatch;
use datafusion::arrow::datatypes::{DataType, Schema};
use daybook_connector_statements::sink::events::{CAUSE_POSITION_COLUMN, ORDINAL_COLUMN};
use daybook_dataflow::ZBatch;
use daybook_kv::{KvTable, Tables, TablesBatch};
use daybook_types::codec::Codec;
use daybook_types::{Lsn, TimestampMs};
use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::xxh3_64;

use crate::state::event_counts::EventCounts;
use crate::state::sink_batch_marks::SinkMarks;
use crate::state::step::Goal;
use crate::store::row_codec::{RowCodec, STORAGE_KEY_BYTES_MAX};
use crate::types::columns::nullable;
use crate::types::run_error::{RunError, broken_invariant, cannot_encode, lost, state_failed};

const FORMAT_VERSION: u8 = 1;
const TABLE: &str = "outbox";
/// The key of the [`Summary`] in the table of metadata.
const SUMMARY: &[u8] = b"outbox";
/// The approximate memory overhead of an entry.
const ENTRY_OVERHEAD_BYTES: usize = 128;
/// A read ends with the row that reaches this size.
const READ_BYTES: usize = 4 * 1024 * 1024;
/// Limits the delivered rows that one checkpoint removes from the store.
const REMOVALS_MAX: usize = 32 * 1024;

/// Identifies a multiset of rows.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, Codec)]
pub struct RowsDigest {
    pub rows: i64,
    /// The sum of their hashes.
    checksum: u64,
}

/// How far a batch was read. The default is its beginning.
#[derive(Clone, Debug, Default)]
pub struct BatchCursor {
    /// The storage key of the last row, and how many of its copies were read.
    storage_key: Bytes,
    copies: i64,
}

pub(crate) struct Outbox {
    table: KvTable,
    /// The columns in the order by which rows are sorted. `codec` has them in this order.
    order: Vec<usize>,
    codec: RowCodec,
    summary: Summary,
    /// The run of the current step. `None` if its rows are already delivered.
    current: Option<Lsn>,
    /// The entries that have changed since the last checkpoint. They replace those in the store.
    unstored: BTreeMap<Bytes, Entry>,
    unstored_bytes: usize,
    /// The store has no key before this one.
    first_key: Bytes,
    has_more_removals: bool,
    /// Set for a sink that appends events.
    event_counts: Option<EventCounts>,
    /// Whether the view has stopped reading its input, because too many rows are waiting.
    pub is_blocking: bool,
}

#[derive(Default, Codec)]
#[codec(version = FORMAT_VERSION)]
struct Summary {
    /// The rows up to this mark are no longer needed.
    delivered: Lsn,
    /// The runs, by the mark after which each begins.
    runs: BTreeMap<Lsn, Run>,
    /// The marks that a step has skipped.
    missed: BTreeSet<Lsn>,
}

#[derive(Codec)]
struct Run {
    digest: RowsDigest,
    /// The time of its first step with rows.
    time: TimestampMs,
    /// The size of its entries in the store, before compression.
    bytes: u64,
}

/// The key of an entry is the mark of its run, followed by the storage key of its row.
#[derive(Clone, Default)]
struct Entry {
    /// How often the row was added. The number can be negative in the middle of a step.
    copies: i64,
    /// Empty if the storage key has the whole row.
    long_row: Bytes,
}

/// The entries of one run, in memory or in the store, by the storage keys of their rows.
type SortedEntries<'a> = Box<dyn Iterator<Item = Result<(Bytes, Entry), RunError>> + 'a>;

impl Outbox {
    /// With `sorts_by_cause`, the rows are those of a sink that appends events, and their causes decide the order first.
    pub fn open(tables: &Tables, meta: &KvTable, schema: &Schema, sorts_by_cause: bool) -> Result<Self, RunError> {
        // Readers expect events and windows in the order of their times.
        let mut order = Vec::from_iter(0..schema.fields().len());
        order.sort_by_key(|column| !matches!(schema.field(*column).data_type(), DataType::Timestamp(..)));
        if sorts_by_cause {
            let names = Vec::from_iter(schema.fields().iter().map(|field| field.name().as_str()));
            order.sort_by_key(|column| (names[*column] != CAUSE_POSITION_COLUMN, names[*column] != ORDINAL_COLUMN));
        }
        let sorted = nullable(schema).project(&order).map_err(cannot_encode)?;

        let summary = meta.get(SUMMARY).map_err(lost)?.map(Summary::decode).transpose();
        Ok(Self {
            table: tables.table(TABLE).map_err(state_failed)?,
            order,
            codec: RowCodec::new(Arc::new(sorted), None).map_err(cannot_encode)?,
            summary: summary.map_err(|_| malformed())?.unwrap_or_default(),
            current: None,
            unstored: BTreeMap::new(),
            unstored_bytes: 0,
            first_key: Bytes::new(),
            has_more_removals: false,
            event_counts: sorts_by_cause.then(|| EventCounts::open(tables, schema)).transpose()?,
            is_blocking: false,
        })
    }

    /// Chooses the run for a step from the LSN `after` to `goal`.
    pub fn begin_step(&mut self, marks: &SinkMarks, after: Lsn, goal: Goal<'_>) {
        let mut earlier = marks.lsns.range(..goal.cut.lsn).copied();
        if goal.skips_lsns {
            self.summary.missed.extend(earlier.clone().filter(|mark| *mark > after));
        }
        self.current = earlier.next_back().filter(|mark| *mark >= self.summary.delivered);
    }

    /// Adds changes of the current step, which has the time `time`.
    pub fn add(&mut self, changes: &ZBatch, time: TimestampMs) -> Result<(), RunError> {
        if let Some(counts) = &mut self.event_counts {
            counts.add(changes, self.current, self.summary.delivered)?;
        }
        let Some(mark) = self.current else { return Ok(()) };
        let rows =
            changes.rows.project(&self.order).and_then(|rows| self.codec.encode(&rows)).map_err(cannot_encode)?;
        let run = self.summary.runs.entry(mark).or_insert(Run { digest: RowsDigest::default(), time, bytes: 0 });

        for (index, copies) in changes.weights.iter().copied().enumerate() {
            let row = rows.row(index);
            run.digest.add(RowsDigest { rows: copies, checksum: xxh3_64(row).wrapping_mul(copies as u64) });

            let entry = match self.unstored.entry(key_of(mark, &rows.storage_key(index))) {
                btree_map::Entry::Occupied(known) => known.into_mut(),
                btree_map::Entry::Vacant(new) => {
                    let stored = self.table.get(new.key()).map_err(state_failed)?.map(Entry::decode).transpose()?;
                    let long_row =
                        if row.len() > STORAGE_KEY_BYTES_MAX { Bytes::copy_from_slice(row) } else { Bytes::new() };
                    if stored.is_none() {
                        run.bytes += (new.key().len() + size_of::<i64>() + long_row.len()) as u64;
                    }
                    let entry = Entry { copies: stored.map_or(0, |stored| stored.copies), long_row };
                    self.unstored_bytes += entry.bytes(new.key());
                    new.insert(entry)
                }
            };
            entry.copies += copies;
        }
        Ok(())
    }

    /// Forgets the rows up to the mark `delivered`. Returns whether there were any.
    pub fn forget(&mut self, delivered: Lsn) -> bool {
        if delivered <= self.summary.delivered {
            return false;
        }
        let later = self.unstored.split_off(&key_of(delivered, &[]));
        let earlier = std::mem::replace(&mut self.unstored, later);
        self.unstored_bytes -= earlier.iter().map(|(key, entry)| entry.bytes(key)).sum::<usize>();

        self.summary.delivered = delivered;
        self.summary.missed.retain(|mark| *mark >= delivered);
        let later = self.summary.runs.split_off(&delivered);
        !std::mem::replace(&mut self.summary.runs, later).is_empty()
    }

    /// Whether it knows which rows were added after `mark`, which the view must have reached.
    pub fn is_divided_at(&self, mark: Lsn) -> bool {
        mark >= self.summary.delivered && !self.summary.missed.contains(&mark)
    }

    /// Identifies the rows between two marks.
    pub fn digest(&self, marks: Range<Lsn>) -> RowsDigest {
        let mut digest = RowsDigest::default();
        self.summary.runs.range(marks).for_each(|(_, run)| digest.add(run.digest));
        digest
    }

    /// When the first row after `mark` was added. `None` if there is none.
    pub fn first_time_after(&self, mark: Lsn) -> Option<TimestampMs> {
        self.summary.runs.range(mark..).find(|(_, run)| run.digest.rows != 0).map(|(_, run)| run.time)
    }

    /// Reads up to `rows_max` rows between two marks, and advances `cursor`. Returns no rows only at the end.
    pub fn read(&self, marks: Range<Lsn>, cursor: &mut BatchCursor, rows_max: usize) -> Result<RecordBatch, RunError> {
        let sources = self.summary.runs.range(marks).flat_map(|(mark, _)| self.entries(*mark, &cursor.storage_key));
        let mut sources = Vec::from_iter(sources.map(Iterator::peekable));

        let mut rows = Vec::new();
        let mut bytes = 0;
        while rows.len() < rows_max && bytes < READ_BYTES {
            let Some((storage_key, entry)) = take_least(&mut sources)? else { break };
            if entry.copies < 0 {
                return Err(broken_invariant("a result that can only grow has lost a row"));
            }

            let row = if entry.long_row.is_empty() { storage_key.clone() } else { entry.long_row };
            if cursor.storage_key != storage_key {
                *cursor = BatchCursor { storage_key, copies: 0 };
            }
            while cursor.copies < entry.copies && rows.len() < rows_max && bytes < READ_BYTES {
                cursor.copies += 1;
                bytes += row.len();
                rows.push(row.clone());
            }
        }

        let mut restored = Vec::from_iter(0..self.order.len());
        restored.sort_by_key(|sorted| self.order[*sorted]);
        self.codec
            .decode(rows.iter().map(|row| &row[..]))
            .and_then(|rows| rows.project(&restored))
            .map_err(cannot_encode)
    }

    /// For each of the `events`, how many rows with its cause, stream and type were added up to `mark`.
    pub fn count_equal_events(&self, events: &RecordBatch, mark: Lsn) -> Result<Vec<usize>, RunError> {
        self.event_counts.as_ref().expect("only a sink of events asks").before(events, mark)
    }

    /// The number of rows that it keeps.
    pub fn count(&self) -> u64 {
        u64::try_from(self.digest(Lsn(0)..Lsn(u64::MAX)).rows).unwrap_or(0)
    }

    /// The size of the rows that it keeps.
    pub fn bytes(&self) -> u64 {
        self.summary.runs.values().filter(|run| run.digest.rows != 0).map(|run| run.bytes).sum()
    }

    /// The memory that the next checkpoint frees.
    pub fn dirty_bytes(&self) -> usize {
        self.unstored_bytes + self.event_counts.as_ref().map_or(0, EventCounts::dirty_bytes)
    }

    /// Whether the last checkpoint has left delivered rows in the store.
    pub fn has_more_removals(&self) -> bool {
        self.has_more_removals
    }

    /// The caller must commit `batch` and call [`Self::committed`], or drop this value.
    pub fn commit_into(&mut self, meta: &KvTable, batch: &mut TablesBatch) -> Result<(), RunError> {
        let mut delivered = self.table.range(&self.first_key, &key_of(self.summary.delivered, &[]));
        for found in delivered.by_ref().take(REMOVALS_MAX) {
            self.first_key = found.map_err(state_failed)?.0;
            batch.remove(&self.table, &self.first_key).map_err(state_failed)?;
        }
        self.has_more_removals = delivered.next().is_some();

        for (key, entry) in &self.unstored {
            let value = [&entry.copies.to_be_bytes()[..], &entry.long_row[..]].concat();
            batch.put(&self.table, key, value).map_err(state_failed)?;
        }
        self.event_counts.iter().try_for_each(|counts| counts.commit_into(batch))?;
        batch.put(meta, SUMMARY, self.summary.encode()).map_err(state_failed)
    }

    pub fn committed(&mut self) {
        self.event_counts.iter_mut().for_each(EventCounts::committed);
        self.unstored.clear();
        self.unstored_bytes = 0;
    }

    /// The entries of a run from the storage key `from` on. Each row is in at most one of the two lists.
    fn entries<'a>(&'a self, mark: Lsn, from: &[u8]) -> [SortedEntries<'a>; 2] {
        let keys = key_of(mark, from)..key_of(mark.next(), &[]);
        let stored = self.table.range(&keys.start, &keys.end);
        let current = stored.filter(|found| !found.as_ref().is_ok_and(|(key, _)| self.unstored.contains_key(key)));
        let decoded = current.map(|found| {
            let (key, value) = found.map_err(state_failed)?;
            Ok((storage_key_in(&key), Entry::decode(value)?))
        });

        let unstored = self.unstored.range(keys).map(|(key, entry)| Ok((storage_key_in(key), entry.clone())));
        [Box::new(decoded), Box::new(unstored)]
    }
}

impl RowsDigest {
    fn add(&mut self, other: Self) {
        self.rows = self.rows.saturating_add(other.rows);
        self.checksum = self.checksum.wrapping_add(other.checksum);
    }
}

impl Entry {
    fn decode(mut value: Bytes) -> Result<Self, RunError> {
        let copies = value.try_get_i64().map_err(|_| malformed())?;
        Ok(Self { copies, long_row: value })
    }

    fn bytes(&self, key: &[u8]) -> usize {
        ENTRY_OVERHEAD_BYTES + key.len() + self.long_row.len()
    }
}

/// Takes the least row from all sources that have it, and adds its copies.
fn take_least(sources: &mut [Peekable<SortedEntries<'_>>]) -> Result<Option<(Bytes, Entry)>, RunError> {
    for source in sources.iter_mut() {
        source.next_if(Result::is_err).transpose()?;
    }
    let first_keys = sources.iter_mut().filter_map(|source| Some(&source.peek()?.as_ref().ok()?.0));
    let Some(least) = first_keys.min().cloned() else { return Ok(None) };

    let mut sum = Entry::default();
    for source in sources {
        if let Some(Ok((_, entry))) =
            source.next_if(|next| next.as_ref().is_ok_and(|(storage_key, _)| *storage_key == least))
        {
            sum = Entry { copies: sum.copies + entry.copies, ..entry };
        }
    }
    Ok(Some((least, sum)))
}

fn key_of(mark: Lsn, storage_key: &[u8]) -> Bytes {
    [&mark.0.to_be_bytes()[..], storage_key].concat().into()
}

fn storage_key_in(key: &Bytes) -> Bytes {
    key.slice(size_of::<u64>()..)
}

fn malformed() -> RunError {
    RunError::Rebuild("the rows that wait for the sink are malformed".to_owned())
}
