//! Reads the rows of a table or view whose key or indexed values are in a range, without scanning all rows. Queries
//! call `ViewHandle::ranges` for this.
//!
//! For example, a query has `WHERE shop = 7 AND at >= '2026-01-01' ORDER BY at LIMIT 10`, and the table has an index on
//! `(shop, at)`. Its `KeyRange` has `equal` = 7, `from` = that date, and asks for the `first` 10 rows. The read then
//! does this:
//!
//! 1. It encodes these values like the stored keys. Arrow's row format sorts like the values, begins a NULL with the
//!    byte 0, and puts the columns one after another, so a range of values is a range of bytes.
//! 2. It merges the entries on disk in that range with those in memory that have `changed` since the last checkpoint.
//! 3. It undoes the changes after the LSN of the query (`later`), and stops after 10 rows.
//!
//! The result has at least the requested rows, and the query filters and sorts them. The read holds the lock on the
//! published rows and indexes, so it gives up if there are too many rows, and the query scans instead.

use std::cmp::Ordering;
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use std::ops::Range;

use bytes::Bytes;
use datafusion::arrow::array::{Array, ArrayRef, RecordBatch};
use datafusion::arrow::datatypes::Field;
use datafusion::arrow::row::{RowConverter, SortField};
use daybook_dataflow::KeyReader;
use daybook_kv::TablesError;
use daybook_table::primary_key_values;
use daybook_types::Lsn;
use hashbrown::{HashMap, HashSet};

use crate::read::handle::ViewHandle;
use crate::read::snapshot::Snapshot;
use crate::relation::StoredRelation;
use crate::state::State;
use crate::state::index::{IndexKey, LOOKUP_BYTES_MAX, entry};
use crate::state::result::Rows;
use crate::store::row_codec::{STORAGE_KEY_BYTES_MAX, key_values, storage_key_of};
use crate::types::error::SnapshotError;

/// A range is compared with all rows that have changed since the last checkpoint. Beyond this number, it asks for one.
const UNSTORED_ROWS_MAX: usize = 2048;

/// [`ViewHandle::narrowest`] reads this many entries of one choice before it turns to the next.
const ENTRIES_PER_TURN: usize = 16;

/// The values of a key or an index whose rows a lookup reads. Each array has the type of its part of the key, and no
/// NULL.
pub struct KeyRange<'a> {
    /// One of [`ViewHandle::index_keys`].
    pub key: &'a IndexKey,
    /// The values of the first parts. The arrays have the same length, and each of their rows is looked up.
    pub equal: Vec<ArrayRef>,
    /// The limits of the next parts, which are compared like a row, and are included. Each array has one element.
    pub from: Vec<ArrayRef>,
    pub to: Vec<ArrayRef>,
    /// If set, only the first rows are read. They are in the order of the next parts for each row of `equal`.
    pub first: Option<FirstRows>,
}

/// Limits a lookup to the first rows in the order of its key.
#[derive(Clone, Copy, Debug)]
pub struct FirstRows {
    pub count: usize,
    pub is_descending: bool,
    pub has_nulls_first: bool,
}

/// What a read of ranges has found.
pub struct RangeRows {
    pub rows: RecordBatch,
    /// If the read has ended early, the index of the last of the first rows. Those after it are in no order.
    pub last: Option<usize>,
}

/// A key of the result or of an index, without the prefix of the index, and its rows.
type Entry = Result<(Bytes, Rows), TablesError>;
type Keys = Range<Vec<u8>>;
type Entries<'a> = Box<dyn Iterator<Item = Entry> + 'a>;

/// The entries of a range. Only those of a range of the relation's key have their rows already.
enum Listed<'a> {
    OfIndex(Box<dyn Iterator<Item = Result<(Bytes, Bytes), TablesError>> + 'a>),
    OfKey(Entries<'a>),
    WholeKeys(Vec<Keys>),
}

/// Gives the values of a [`KeyRange`] the bytes that they have in the stored keys.
struct KeyEncoder<'a> {
    /// Empty unless the range is one of the primary key of a table.
    primary_key: Vec<&'a Field>,
}

/// The rows that were read so far, each as often as it existed at the LSN of the read.
struct Found {
    rows: Vec<Box<[u8]>>,
    rows_max: usize,
    bytes: usize,
    /// The changes after that LSN.
    later: HashMap<Box<[u8]>, i64>,
    /// The different rows, if the ranges can overlap.
    seen: Option<HashSet<Box<[u8]>>>,
    last: Option<usize>,
}

impl ViewHandle {
    /// At least the rows of `range` at exactly `at`, in no order. `None` if the caller has to scan.
    pub fn range(&self, at: Lsn, range: KeyRange<'_>, rows_max: usize) -> Result<Option<RecordBatch>, SnapshotError> {
        Ok(self.ranges(at, &[range], None, rows_max)?.map(|found| found.rows))
    }

    /// Like [`Self::range`] for the rows that are in any of `ranges`, with only these `columns`. The read holds the
    /// lock of the relation, so it ends without a result after `rows_max` rows.
    pub fn ranges(
        &self,
        at: Lsn,
        ranges: &[KeyRange<'_>],
        columns: Option<&[usize]>,
        rows_max: usize,
    ) -> Result<Option<RangeRows>, SnapshotError> {
        let view = self.shared.version_at(at)?;
        let rows = Snapshot::at(&view, at)?.ranges(ranges, columns, rows_max)?;
        rows.map(|rows| self.needed.check(&view, at, None).map(|()| rows)).transpose()
    }

    /// The index of the choice whose ranges have about the fewest entries. `None` if all have more than `count_max`.
    ///
    /// The choices are read in turns, so the time depends only on the narrowest, and no statistics are needed.
    pub fn narrowest(
        &self,
        at: Lsn,
        choices: &[Vec<KeyRange<'_>>],
        count_max: usize,
    ) -> Result<Option<usize>, SnapshotError> {
        let view = self.shared.version_at(at)?;
        Ok(Snapshot::at(&view, at)?.narrowest(choices, count_max))
    }

    /// Like [`Self::range`] at the latest LSN, which must not be before `earliest`, and for any number of rows.
    pub fn latest_range(&self, earliest: Lsn, range: KeyRange<'_>) -> Result<Option<RecordBatch>, SnapshotError> {
        let snapshot = Snapshot::latest(&self.shared, earliest)?;
        self.shared.check_failure(snapshot.lsn)?;
        Ok(snapshot.ranges(&[range], None, usize::MAX)?.map(|found| found.rows))
    }
}

impl Snapshot<'_> {
    fn ranges(
        &self,
        ranges: &[KeyRange<'_>],
        columns: Option<&[usize]>,
        rows_max: usize,
    ) -> Result<Option<RangeRows>, SnapshotError> {
        let later = self.weights_after(&|_| true)?;
        let seen = (ranges.len() > 1).then(HashSet::new);
        let mut found = Found { rows: Vec::new(), rows_max, bytes: 0, later, seen, last: None };
        for range in ranges {
            let is_whole = range.first.is_none();
            let is_wide = |id: u64| is_whole && self.state.wide_ranges.has_about(id, rows_max);
            let Some((id, listed)) = self.listed(range).filter(|(id, _)| !is_wide(*id)) else { return Ok(None) };
            let entries = match listed {
                Listed::OfIndex(entries) => with_rows(&self.state, entries, is_whole.then_some(rows_max)),
                Listed::OfKey(entries) => Some(entries),
                Listed::WholeKeys(keys) => Some(of_whole_keys(&self.state, keys)),
            };
            let Some(entries) = entries else {
                self.state.wide_ranges.note(id, rows_max);
                return Ok(None);
            };
            if !found.read(entries, range.first).map_err(|error| self.unreadable(error))? {
                return Ok(None);
            }
        }

        // These were deleted after the LSN, so no entry has them.
        let deleted = std::mem::take(&mut found.later).into_iter().map(|(row, grown)| (row, -grown));
        if !found.add(deleted.collect()) {
            return Ok(None);
        }

        let encoded = found.rows.iter().map(|row| &row[..]);
        let rows = match columns {
            Some(columns) => self.state.codec.decode_columns(encoded.collect(), columns),
            None => self.state.codec.decode(encoded),
        };
        Ok(Some(RangeRows { rows: rows.map_err(|error| self.unreadable(error))?, last: found.last }))
    }

    fn narrowest(&self, choices: &[Vec<KeyRange<'_>>], count_max: usize) -> Option<usize> {
        let mut unopened = choices.iter().enumerate().filter_map(|(at, ranges)| {
            let (ids, ranges): (Vec<_>, Vec<_>) =
                ranges.iter().map(|range| self.listed(range)).collect::<Option<_>>()?;
            let id = ids.into_iter().fold(0, u64::wrapping_add);
            (!self.state.wide_ranges.has_about(id, count_max)).then_some((at, id, ranges))
        });

        let mut open = Vec::new();
        for _ in 0..count_max.div_ceil(ENTRIES_PER_TURN) {
            for turn in 0.. {
                if turn == open.len() {
                    open.extend(unopened.next());
                }
                let Some((at, _, ranges)) = open.get_mut(turn) else { break };
                if !skip_entries(ranges, ENTRIES_PER_TURN) {
                    return Some(*at);
                }
            }
        }

        open.iter().for_each(|(_, id, _)| self.state.wide_ranges.note(*id, count_max));
        None
    }

    /// A hash of `range`, and its entries. `None` if the index is not complete, or cannot have the values of `range`.
    fn listed<'s>(&'s self, range: &KeyRange<'s>) -> Option<(u64, Listed<'s>)> {
        let published = &*self.state;
        let StoredRelation { key, schema, is_table, .. } = &**self.relation;
        let is_key = key.as_deref().is_some_and(|key| range.key.has_columns(key));
        let primary_key = key.iter().flatten().filter(|_| is_key && *is_table);
        let encoder = KeyEncoder { primary_key: primary_key.map(|column| schema.field(*column)).collect() };
        let prefixes = range.prefixes(&encoder).filter(|_| is_key || published.indexes.has(range.key))?;
        let parts = prefixes.iter().map(|prefix| range.bytes(&encoder, prefix)).collect::<Option<Vec<_>>>()?;

        let is_lookup = range.equal.len() == range.key.parts.len();
        if !is_lookup && published.result.dirty_count() > UNSTORED_ROWS_MAX {
            self.relation.requests.ask_for_checkpoint();
        }

        let index = published.indexes.prefix_of(range.key).filter(|_| !is_key);
        let id = BuildHasherDefault::<DefaultHasher>::new().hash_one((index, &parts));
        let parts = parts.into_iter().flatten();
        let is_descending = range.first.is_some_and(|first| first.is_descending);
        // There are three ways to read: a secondary index, lookups of whole keys, or ranges of the relation's own key.
        let listed = match index {
            Some(index) => {
                Listed::OfIndex(Box::new(parts.flat_map(move |part| of_index(published, index, part, is_descending))))
            }
            None if is_lookup => Listed::WholeKeys(parts.collect()),
            None => Listed::OfKey(of_key(published, parts.collect(), is_descending)),
        };
        Some((id, listed))
    }
}

impl<'a> KeyRange<'a> {
    /// The rows that have one of the rows of `equal` in the first parts of `key`.
    pub fn of_values(key: &'a IndexKey, equal: Vec<ArrayRef>) -> Self {
        Self { key, equal, from: Vec::new(), to: Vec::new(), first: None }
    }

    /// The bytes of the rows of `equal`, ascending and without duplicates.
    fn prefixes(&self, encoder: &KeyEncoder<'_>) -> Option<Vec<Vec<u8>>> {
        if self.equal.is_empty() {
            return Some(vec![Vec::new()]);
        }

        let mut prefixes = encoder.encode(&self.equal, 0)?;
        prefixes.sort_unstable();
        prefixes.dedup();
        Some(prefixes)
    }

    /// The ranges of the keys that begin with `prefix`, in the order in which they are read. `None` if a value is so long
    /// that keys have only its beginning.
    fn bytes(&self, encoder: &KeyEncoder<'_>, prefix: &[u8]) -> Option<Vec<Keys>> {
        if self.equal.len() == self.key.parts.len() {
            let storage_key = storage_key_of(prefix).into_owned();
            return Some(Vec::from([storage_key.clone()..successor(storage_key)?]));
        }

        let with = |rest: &[u8]| Some([prefix, rest].concat()).filter(|key| key.len() <= STORAGE_KEY_BYTES_MAX);
        let with_values = |values: &[ArrayRef]| with(&encoder.encode(values, self.equal.len())?.pop()?);
        // A value that is not NULL begins with a byte from 1 on, and below 255. Without any limits, the NULLs are read
        // too, as a range of their own, because the query can sort them first or last.
        let from = if self.from.is_empty() { with(&[1]) } else { with_values(&self.from) }?;
        let to = if self.to.is_empty() { with(&[u8::MAX]) } else { successor(with_values(&self.to)?) }?;

        let mut parts = Vec::from([from..to]);
        if self.from.is_empty() && self.to.is_empty() {
            parts.insert(usize::from(self.first.is_some_and(|first| !first.has_nulls_first)), with(&[0])?..with(&[1])?);
        }
        Some(parts)
    }
}

impl KeyEncoder<'_> {
    /// The bytes of each row of `values`, which are the parts of the key from `first` on. `None` if a key cannot have one
    /// of these values.
    fn encode(&self, values: &[ArrayRef], first: usize) -> Option<Vec<Vec<u8>>> {
        let stored =
            values.iter().map(key_values).zip(first..).map(|(values, part)| match self.primary_key.get(part) {
                Some(field) => Some(primary_key_values(&values, field)).filter(|stored| stored.null_count() == 0),
                None => Some(values),
            });
        let stored = stored.collect::<Option<Vec<_>>>()?;

        let fields = stored.iter().map(|part| SortField::new(part.data_type().clone()));
        let rows = RowConverter::new(fields.collect()).ok()?.convert_columns(&stored).ok()?;
        Some(rows.iter().map(|row| row.data().to_vec()).collect())
    }
}

impl Found {
    /// Returns false if the rows are too many, or if the `first` ones cannot be determined.
    fn read(&mut self, entries: Entries<'_>, first: Option<FirstRows>) -> Result<bool, TablesError> {
        for entry in entries {
            let (key, rows) = entry?;
            // A very long key is stored as its beginning and a hash, so such keys are not in the order of their values.
            if !self.add(rows) || first.is_some() && key.len() > STORAGE_KEY_BYTES_MAX {
                return Ok(false);
            }
            if first.is_some_and(|first| self.rows.len() >= first.count.max(1)) {
                self.last = Some(self.rows.len() - 1);
                break;
            }
        }
        Ok(true)
    }

    /// Returns false if there are too many rows now.
    fn add(&mut self, rows: Rows) -> bool {
        for (row, weight) in rows {
            if self.seen.as_mut().is_some_and(|seen| !seen.insert(row.clone())) {
                continue;
            }

            let grown = if self.later.is_empty() { 0 } else { self.later.remove(&row).unwrap_or(0) };
            let count = usize::try_from(weight - grown).unwrap_or(0);
            self.bytes = self.bytes.saturating_add(row.len().saturating_mul(count));
            if count > self.rows_max - self.rows.len() || self.bytes > LOOKUP_BYTES_MAX {
                return false;
            }
            self.rows.extend(std::iter::repeat_n(row, count));
        }
        true
    }
}

/// Skips `count` entries, and removes the ranges that have ended. Returns false if there were fewer.
fn skip_entries(ranges: &mut Vec<Listed<'_>>, mut count: usize) -> bool {
    while count > 0 {
        let has_entry = match ranges.last_mut() {
            Some(Listed::OfIndex(entries)) => entries.next().is_some(),
            Some(Listed::OfKey(entries)) => entries.next().is_some(),
            Some(Listed::WholeKeys(keys)) => keys.pop().is_some(),
            None => return false,
        };
        count -= usize::from(has_entry);
        ranges.pop_if(|_| !has_entry);
    }
    true
}

/// `keys` are ascending.
fn of_whole_keys(published: &State, keys: Vec<Keys>) -> Entries<'_> {
    let mut reader = KeyReader::default();
    Box::new(keys.into_iter().map(move |key| {
        published.result.get_next(&key.start, &mut reader).map(|rows| (Bytes::new(), rows.into_owned()))
    }))
}

/// The changed entries are not in order, so those of all `parts` are found and sorted at once.
fn of_key(published: &State, parts: Vec<Keys>, is_descending: bool) -> Entries<'_> {
    let from = parts.iter().map(|keys| &keys.start[..]).min().unwrap_or_default();
    let to = parts.iter().map(|keys| &keys.end[..]).max().unwrap_or_default();
    let mut changed =
        Vec::from_iter(published.result.changed().filter(|(storage_key, _)| (from..to).contains(storage_key)));
    changed.sort_unstable_by_key(|(storage_key, _)| *storage_key);

    Box::new(parts.into_iter().flat_map(move |keys| {
        let [start, end] =
            [&keys.start, &keys.end].map(|key| changed.partition_point(|(storage_key, _)| *storage_key < &key[..]));
        let changed = Vec::from(&changed[start..end.max(start)]).into_iter();
        let changed = changed.map(|(storage_key, rows)| (Bytes::copy_from_slice(storage_key), rows.clone()));
        merged(published.result.stored_range(&keys.start, &keys.end), changed, is_descending)
    }))
}

/// The keys and values of an index, without its prefix.
fn of_index<'k>(
    published: &'k State,
    prefix: &'k [u8],
    keys: Keys,
    is_descending: bool,
) -> impl Iterator<Item = Result<(Bytes, Bytes), TablesError>> + 'k {
    let [from, to] = [keys.start, keys.end].map(|key| [prefix, &key].concat());
    let stored = published.indexes.entries.range(&from, &to).map(|entry| entry.map(|(key, value)| (key, Some(value))));
    let changed = published.indexes.changed.range(from.clone()..to.max(from));
    let changed = changed.map(|(key, value)| (Bytes::copy_from_slice(key), value.clone()));

    let present = move |(key, value): (Bytes, Option<Bytes>)| Some((key.slice(prefix.len()..), value?));
    merged(stored, changed, is_descending).filter_map(move |entry| entry.map(present).transpose())
}

/// Gives the `entries` of an index their rows. `None` if they are more than `count_max`.
///
/// The entry of a large row has only its key, and looking that up costs far more than reading the entry. So if all entries
/// are needed, they are counted first.
fn with_rows<'k>(
    published: &'k State,
    entries: impl Iterator<Item = Result<(Bytes, Bytes), TablesError>> + 'k,
    count_max: Option<usize>,
) -> Option<Entries<'k>> {
    let look_up = move |entry: Result<(Bytes, Bytes), TablesError>| -> Entry {
        let (key, value) = entry?;
        Ok((key, entry::rows(&value, &published.result)?))
    };
    let Some(count_max) = count_max else { return Some(Box::new(entries.map(look_up))) };

    let all = Vec::from_iter(entries.take(count_max.saturating_add(1)));
    (all.len() <= count_max).then(|| Box::new(all.into_iter().map(look_up)) as Entries<'k>)
}

/// The entries of two ascending lists in one direction. One in `changed` replaces a stored one with the same key.
fn merged<'a, T: 'a>(
    stored: impl DoubleEndedIterator<Item = Result<(Bytes, T), TablesError>> + 'a,
    changed: impl DoubleEndedIterator<Item = (Bytes, T)> + 'a,
    is_descending: bool,
) -> impl Iterator<Item = Result<(Bytes, T), TablesError>> + 'a {
    let mut stored = directed(stored, is_descending).peekable();
    let mut changed = directed(changed, is_descending).peekable();
    std::iter::from_fn(move || {
        let order = match (stored.peek(), changed.peek()) {
            (Some(Ok((old, _))), Some((new, _))) if is_descending => new.cmp(old),
            (Some(Ok((old, _))), Some((new, _))) => old.cmp(new),
            (Some(_), _) => Ordering::Less,
            (None, _) => Ordering::Greater,
        };
        if order == Ordering::Equal {
            stored.next();
        }
        if order == Ordering::Less { stored.next() } else { changed.next().map(Ok) }
    })
}

fn directed<I: DoubleEndedIterator>(mut items: I, is_descending: bool) -> impl Iterator<Item = I::Item> {
    std::iter::from_fn(move || if is_descending { items.next_back() } else { items.next() })
}

/// The first key after all those that begin with `key`.
fn successor(mut key: Vec<u8>) -> Option<Vec<u8>> {
    while key.pop_if(|last| *last == u8::MAX).is_some() {}
    *key.last_mut()? += 1;
    Some(key)
}
