//! Computes which rows in the column cache still exist after further changes of their relation.
//!
//! A range of a relation's keys has up to two immutable columnar files (*chunks*). The *base* has all rows at one
//! moment. The *patch* has the rows that were added since, and a bitmap of the base's rows that remain. Scans and the
//! writer of the next patch must also omit the rows that were removed after that.
//!
//! To find a removed row without reading all columns, each chunk has a column with the hash of each row. A change
//! removes only rows that exist. If a hash matches exactly as many rows as are removed, these are therefore the removed
//! rows. Otherwise the rows with that hash are compared, so a collision cannot change an answer.

use bytes::Bytes;
use datafusion::arrow::array::{AsArray, BooleanArray, BooleanBufferBuilder};
use datafusion::arrow::buffer::{BooleanBuffer, Buffer};
use datafusion::arrow::compute::filter_record_batch;
use datafusion::arrow::datatypes::Int32Type;
use daybook_table::column_cache::{Batches, CacheError, Chunk, ChunkSet};
use daybook_types::codec::Codec;
use hashbrown::HashMap;
use smallvec::SmallVec;
use xxhash_rust::xxh3::xxh3_64;

use crate::store::row_codec::{BATCH_BYTES, BATCH_ROWS, RowCodec};

/// The size of the filter that spares most rows the lookup of their hash.
const FILTER_BITS: usize = 1 << 16;

/// The chunks of one range. The ids are random, so that they identify a chunk also after a restart or a restore.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Codec)]
pub(crate) struct ChunkIds {
    pub base: u128,
    pub patch: Option<u128>,
}

/// What each chunk stores about itself.
#[derive(Codec)]
pub(crate) struct ChunkLabel {
    pub id: u128,
    /// Whether its rows are in the order of their storage keys.
    is_in_key_order: bool,
    /// In a patch: how many rows of its base are removed, and a bit for each row of the base that is 1 if it remains.
    removed_rows: usize,
    remaining: Bytes,
}

/// The chunks of a set at one moment. Do not keep it, because that keeps their files.
#[derive(Default)]
pub(crate) struct ChunksById(HashMap<u128, Chunk>);

pub(crate) struct RangeChunks {
    pub base: Chunk,
    pub patch: Option<Chunk>,
}

/// A bit for each row of the two chunks, which is 1 if the row remains.
pub(crate) struct Remaining {
    pub base: BooleanBuffer,
    pub patch: BooleanBuffer,
}

/// The rows that have the hash of a removed row. The positions in the patch follow those in the base.
#[derive(Default)]
struct Matches {
    removed: usize,
    positions: SmallVec<[usize; 1]>,
}

impl ChunkIds {
    pub fn all(self) -> impl Iterator<Item = u128> {
        [self.base].into_iter().chain(self.patch)
    }
}

impl ChunkLabel {
    pub fn of_base(is_in_key_order: bool) -> Self {
        Self { id: uuid::Uuid::new_v4().as_u128(), is_in_key_order, removed_rows: 0, remaining: Bytes::new() }
    }

    pub fn of_patch(base: &BooleanBuffer) -> Self {
        let remaining = Bytes::copy_from_slice(base.sliced().as_slice());
        Self { removed_rows: base.len() - base.count_set_bits(), remaining, ..Self::of_base(false) }
    }
}

impl ChunksById {
    pub fn of(set: &ChunkSet) -> Self {
        let by_id = |chunk: &Chunk| Some((chunk.covers::<ChunkLabel>()?.id, chunk.clone()));
        Self(set.chunks().iter().filter_map(by_id).collect())
    }

    /// `None` if one of them is missing.
    pub fn find(&self, ids: ChunkIds) -> Option<RangeChunks> {
        let patch = match ids.patch {
            Some(id) => Some(self.0.get(&id)?.clone()),
            None => None,
        };
        Some(RangeChunks { base: self.0.get(&ids.base)?.clone(), patch })
    }
}

impl RangeChunks {
    pub fn has_base_in_key_order(&self) -> bool {
        self.base.covers::<ChunkLabel>().is_some_and(|label| label.is_in_key_order)
    }

    pub fn added_rows(&self) -> usize {
        self.patch.as_ref().map_or(0, Chunk::rows)
    }

    pub fn removed_rows(&self) -> usize {
        self.label_of_patch().map_or(0, |label| label.removed_rows)
    }

    /// The rows that remain when the encoded rows in `removed` are removed too. Blocks.
    pub fn remaining(&self, codec: &RowCodec, removed: &[(Bytes, i64)]) -> Result<Remaining, CacheError> {
        let base_rows = self.base.rows();
        let mut bits = BooleanBufferBuilder::new(base_rows + self.added_rows());
        match self.label_of_patch() {
            Some(label) => bits.append_buffer(&BooleanBuffer::new(Buffer::from(label.remaining.clone()), 0, base_rows)),
            None => bits.append_n(base_rows, true),
        }
        bits.append_n(self.added_rows(), true);

        // A change removes only rows that exist, so their number shows that all are gone, as after an `UPDATE` of all rows.
        let rows = base_rows - self.removed_rows() + self.added_rows();
        if removed.iter().map(|(_, count)| *count as usize).sum::<usize>() == rows {
            bits.as_slice_mut().fill(0);
        } else if !removed.is_empty() {
            self.remove(codec, removed, &mut bits)?;
        }
        let bits = bits.finish();
        Ok(Remaining { base: bits.slice(0, base_rows), patch: bits.slice(base_rows, self.added_rows()) })
    }

    fn remove(
        &self,
        codec: &RowCodec,
        removed: &[(Bytes, i64)],
        bits: &mut BooleanBufferBuilder,
    ) -> Result<(), CacheError> {
        let mut matches = self.matches(codec, removed, bits)?;
        for (_, found) in matches.extract_if(|_, found| found.positions.len() == found.removed) {
            found.positions.into_iter().for_each(|position| bits.set_bit(position, false));
        }
        if matches.is_empty() {
            return Ok(());
        }

        let uncertain = removed.iter().filter(|(row, _)| matches.contains_key(&hash_of(row)));
        let mut counts = HashMap::<&[u8], i64>::from_iter(uncertain.map(|(row, count)| (&row[..], *count)));
        let mut positions = Vec::from_iter(matches.into_values().flat_map(|found| found.positions));
        positions.sort_unstable();

        let mut next = positions.iter();
        for rows in self.rows_at(codec, &positions)? {
            let rows = rows?;
            let encoded = codec.encode(&rows)?;
            for (index, position) in (0..rows.num_rows()).zip(&mut next) {
                if let Some(count) = counts.get_mut(encoded.row(index)).filter(|count| **count > 0) {
                    *count -= 1;
                    bits.set_bit(*position, false);
                }
            }
        }

        let is_complete = counts.values().all(|count| *count == 0);
        if is_complete { Ok(()) } else { Err(CacheError::of_source("the chunks lack a row that was removed")) }
    }

    fn matches(
        &self,
        codec: &RowCodec,
        removed: &[(Bytes, i64)],
        bits: &BooleanBufferBuilder,
    ) -> Result<HashMap<i32, Matches>, CacheError> {
        let bit_of = |hash: i32| (hash as usize % FILTER_BITS / 64, 1_u64 << (hash as usize % 64));
        let mut matches = HashMap::<i32, Matches>::with_capacity(removed.len());
        let mut filter = [0_u64; FILTER_BITS / 64];
        for (row, count) in removed {
            let hash = hash_of(row);
            matches.entry(hash).or_default().removed += *count as usize;
            let (word, bit) = bit_of(hash);
            filter[word] |= bit;
        }

        let hashes = |chunk: &Chunk| chunk.read_for_query(codec.schema().fields().len());
        let of_patch = self.patch.as_ref().map(hashes).transpose()?;
        let mut first = 0;
        for rows in hashes(&self.base)?.chain(of_patch.into_iter().flatten()) {
            let rows = rows?;
            for (index, hash) in rows.column(0).as_primitive::<Int32Type>().values().iter().enumerate() {
                let (word, bit) = bit_of(*hash);
                if filter[word] & bit != 0
                    && let Some(found) = matches.get_mut(hash)
                    && bits.get_bit(first + index)
                {
                    found.positions.push(first + index);
                }
            }
            first += rows.num_rows();
        }
        Ok(matches)
    }

    fn rows_at(&self, codec: &RowCodec, positions: &[usize]) -> Result<Batches, CacheError> {
        let mut wanted = BooleanBufferBuilder::new(0);
        wanted.append_n(self.base.rows() + self.added_rows(), false);
        positions.iter().for_each(|position| wanted.set_bit(*position, true));

        let columns = Vec::from_iter(0..codec.schema().fields().len());
        Ok(selected(self.read_both(&columns)?, wanted.finish()))
    }

    fn read_both(&self, columns: &[usize]) -> Result<Batches, CacheError> {
        let patch = self.patch.as_ref().map(|patch| patch.read(columns)).transpose()?;
        Ok(Box::new(self.base.read(columns)?.chain(patch.into_iter().flatten())))
    }

    fn label_of_patch(&self) -> Option<&ChunkLabel> {
        self.patch.as_ref()?.covers()
    }
}

/// The value of the last column of a chunk for an encoded row.
pub(crate) fn hash_of(row: &[u8]) -> i32 {
    xxh3_64(row) as i32
}

/// The rows of `batches` whose bit is 1.
pub(crate) fn selected(batches: Batches, bits: BooleanBuffer) -> Batches {
    let mut first = 0;
    Box::new(batches.map(move |rows| {
        let rows = rows?;
        let is_selected = BooleanArray::new(bits.slice(first, rows.num_rows()), None);
        first += rows.num_rows();
        Ok(filter_record_batch(&rows, &is_selected)?)
    }))
}

/// Each encoded row as often as its count says, in groups that fit into a batch.
pub(crate) fn in_batches(rows: Vec<(Bytes, i64)>) -> impl Iterator<Item = Vec<Bytes>> {
    let mut copies = rows.into_iter().flat_map(|(row, count)| std::iter::repeat_n(row, count as usize));
    std::iter::from_fn(move || {
        let mut batch = Vec::new();
        let mut bytes = 0;
        while batch.len() < BATCH_ROWS
            && bytes < BATCH_BYTES
            && let Some(row) = copies.next()
        {
            bytes += row.len();
            batch.push(row);
        }
        (!batch.is_empty()).then_some(batch)
    })
}
