//! Reads a range of the key or of an index, or its first rows in order (decision 178).
//!
//! Arrow's row format sorts like the values, begins a NULL with the byte 0, and puts the columns one after another. A range
//! of values is therefore a range of bytes. The read returns at least the requested rows, and the query filters and sorts them.

use std::cmp::Ordering;
use std::ops::Range;

use bytes::Bytes;
use datafusion::arrow::array::{ArrayRef, RecordBatch};
use datafusion::arrow::row::{RowConverter, SortField};
use daybook_dataflow::with_one_zero;
use daybook_kv::TablesError;
use daybook_types::Lsn;

use super::{Index, LOOKUP_BYTES_MAX, LOOKUP_ROWS_MAX};
use crate::difference::hash_of;
use crate::result::Rows;
use crate::row_codec::PLACE_BYTES_MAX;
use crate::shared::Published;
use crate::{SnapshotError, ViewHandle};

/// The rows that are tested at once, unless more are needed.
const TESTED_ROWS_MIN: usize = 32;

/// Each value is an array with one element of its column's type, and is not NULL.
pub struct KeyRange<'a> {
    /// One of [`ViewHandle::lookup_columns`].
    pub columns: &'a [usize],
    /// The values of the first columns.
    pub equal: Vec<ArrayRef>,
    /// The limits of the next column, which are included.
    pub from: Option<ArrayRef>,
    pub to: Option<ArrayRef>,
    /// If set, only the first rows in the order of that next column are needed.
    pub first: Option<FirstRows<'a>>,
}

pub struct FirstRows<'a> {
    pub count: usize,
    pub is_descending: bool,
    pub has_nulls_first: bool,
    /// Whether all rows with the value of the last one are needed, because other columns decide their order.
    pub needs_ties: bool,
    /// The number of rows that pass the conditions of the query. `None` if they fail.
    pub passing: &'a dyn Fn(&RecordBatch) -> Option<usize>,
}

/// A key of the result or of an index, without the prefix of the index, and its rows.
type Entry = Result<(Bytes, Rows), TablesError>;
type Keys = Range<Vec<u8>>;
type Entries<'a> = Box<dyn Iterator<Item = Entry> + 'a>;

/// The rows that were read so far, each as often as it existed at the LSN of the read.
struct Found {
    rows: Vec<Box<[u8]>>,
    bytes: usize,
    /// The changes after that LSN.
    later: hashbrown::HashMap<Box<[u8]>, i64>,
}

impl ViewHandle {
    /// At least the rows of `range` at exactly `at`, in no order. `None` if the caller has to scan.
    pub fn range(&self, at: Lsn, range: &KeyRange<'_>) -> Result<Option<RecordBatch>, SnapshotError> {
        let view = self.shared.version_at(at)?;
        let kept = view.kept.read();
        let kept = view.readable(kept.as_ref(), at)?;
        view.check_failure(at)?;

        let index = kept.indexes.by_columns.get(range.columns).filter(|index| index.is_complete);
        let is_key = view.key.as_deref() == Some(range.columns);
        let Some((prefix, parts)) = range.bytes().filter(|_| is_key || index.is_some()) else { return Ok(None) };

        let is_descending = range.first.as_ref().is_some_and(|first| first.is_descending);
        let entries = parts.into_iter().flat_map(|part| match index.filter(|_| !is_key) {
            Some(index) => of_index(kept, index, part, is_descending),
            None => of_key(kept, part, is_descending),
        });
        let found = Found { rows: Vec::new(), bytes: 0, later: view.later(kept, at, &|_| true)? };
        let found = found.read(kept, range, &prefix, Box::new(entries)).map_err(|error| view.unreadable(error))?;

        let decode = |rows: Vec<Box<[u8]>>| kept.codec.decode(rows.iter().map(|row| &row[..]));
        found.map(decode).transpose().map_err(|error| view.unreadable(error))
    }
}

impl KeyRange<'_> {
    /// The bytes of the equal values, and the ranges of keys in the order in which they are read. `None` if a value is so
    /// long that keys have only its beginning.
    fn bytes(&self) -> Option<(Vec<u8>, Vec<Keys>)> {
        let prefix = self.equal.iter().map(encode).collect::<Option<Vec<_>>>()?.concat();
        let with = |rest: &[u8]| Some([&prefix[..], rest].concat()).filter(|key| key.len() <= PLACE_BYTES_MAX);
        if self.equal.len() == self.columns.len() {
            let part = with(&[])?..successor(prefix.clone())?;
            return Some((prefix, vec![part]));
        }

        let from = self.from.as_ref().map_or_else(|| with(&[1]), |from| with(&encode(from)?))?;
        let to = self.to.as_ref().map_or_else(|| with(&[u8::MAX]), |to| successor(with(&encode(to)?)?))?;
        let mut parts = Vec::from([from..to]);
        if self.from.is_none() && self.to.is_none() {
            parts.insert(
                usize::from(self.first.as_ref().is_some_and(|first| !first.has_nulls_first)),
                with(&[0])?..with(&[1])?,
            );
        }
        Some((prefix, parts))
    }
}

impl Found {
    /// `None` if the rows are too many, or if the first rows cannot be determined.
    fn read(
        mut self,
        kept: &Published,
        range: &KeyRange<'_>,
        prefix: &[u8],
        mut entries: Entries<'_>,
    ) -> Result<Option<Vec<Box<[u8]>>>, TablesError> {
        let (mut tested, mut passed) = (0, 0);
        // Once there are enough rows: the beginning of the keys that are still needed.
        let mut tie = None::<Vec<u8>>;
        while let Some((key, rows)) = entries.next().transpose()? {
            if tie.as_ref().is_some_and(|tie| !key.starts_with(tie)) {
                break;
            }
            // The order of such keys is not that of their values.
            if !self.add(rows) || range.first.is_some() && key.len() > PLACE_BYTES_MAX {
                return Ok(None);
            }

            let Some(first) = range.first.as_ref().filter(|_| tie.is_none()) else { continue };
            if self.rows.len() - tested < TESTED_ROWS_MIN.max(first.count.saturating_sub(passed)) {
                continue;
            }
            let rows = kept.codec.decode(self.rows[tested..].iter().map(|row| &row[..])).ok();
            let Some((count, rows)) = rows.and_then(|rows| Some(((first.passing)(&rows)?, rows))) else {
                return Ok(None);
            };
            (tested, passed) = (self.rows.len(), passed + count);

            if passed >= first.count && !first.needs_ties {
                break;
            } else if passed >= first.count {
                let last = rows.column(range.columns[range.equal.len()]).slice(rows.num_rows() - 1, 1);
                let Some(last) = encode(&last) else { return Ok(None) };
                tie = Some([prefix, &last].concat());
            }
        }

        // These were deleted after the LSN, so no entry has them.
        let deleted = std::mem::take(&mut self.later).into_iter().map(|(row, grown)| (row, -grown));
        Ok(self.add(deleted.collect()).then_some(self.rows))
    }

    /// Returns false if there are too many rows now.
    fn add(&mut self, rows: Rows) -> bool {
        for (row, weight) in rows {
            let grown = if self.later.is_empty() { 0 } else { self.later.remove(&row).unwrap_or(0) };
            let count = usize::try_from(weight - grown).unwrap_or(0);
            self.bytes = self.bytes.saturating_add(row.len().saturating_mul(count));
            if self.rows.len() + count > LOOKUP_ROWS_MAX || self.bytes > LOOKUP_BYTES_MAX {
                return false;
            }
            self.rows.extend(std::iter::repeat_n(row, count));
        }
        true
    }
}

fn of_key(kept: &Published, keys: Keys, is_descending: bool) -> Entries<'_> {
    let is_wanted = |(place, _): &(&[u8], &Rows)| (&keys.start[..]..&keys.end[..]).contains(place);
    let mut changed = Vec::from_iter(kept.result.changed().filter(is_wanted));
    changed.sort_unstable_by_key(|(place, _)| *place);

    let changed = changed.into_iter().map(|(place, rows)| (Bytes::copy_from_slice(place), rows.clone()));
    Box::new(merged(kept.result.stored_range(&keys.start, &keys.end), changed, is_descending))
}

fn of_index<'k>(kept: &'k Published, index: &'k Index, keys: Keys, is_descending: bool) -> Entries<'k> {
    let [from, to] = [keys.start, keys.end].map(|key| [&index.prefix[..], &key].concat());
    let stored = kept.indexes.entries.range(&from, &to).map(|entry| entry.map(|(key, place)| (key, Some(place))));
    let changed = kept.indexes.changed.range(from.clone()..to.max(from));
    let changed = changed.map(|(key, place)| (Bytes::copy_from_slice(key), place.clone()));

    Box::new(merged(stored, changed, is_descending).map(move |entry| {
        let (key, place) = entry?;
        let rows = place.map(|place| kept.result.get(&place)).transpose()?.unwrap_or_default();
        let row = rows.iter().find(|(row, _)| key.ends_with(&hash_of(row)));
        Ok((key.slice(index.prefix.len()..), Vec::from_iter(row.cloned())))
    }))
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

fn encode(value: &ArrayRef) -> Option<Vec<u8>> {
    let converter = RowConverter::new(vec![SortField::new(value.data_type().clone())]).ok()?;
    Some(converter.convert_columns(&[with_one_zero(value)]).ok()?.row(0).data().to_vec())
}

/// The first key after all those that begin with `key`.
fn successor(mut key: Vec<u8>) -> Option<Vec<u8>> {
    while key.pop_if(|last| *last == u8::MAX).is_some() {}
    *key.last_mut()? += 1;
    Some(key)
}
