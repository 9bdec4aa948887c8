//! The summary of a *chunk*, which is one Parquet file of the column cache. For each column, it has the minimum and
//! maximum, the numbers of NULLs and of distinct values, and the position and checksum of its bytes.
//!
//! The writer computes the summary and appends it to the file (`docs/formats/column-cache.md`). It also stays in
//! memory, so that a scan can skip chunks, and the planner can estimate rows, without reading any file.
//!
//! The minimum and maximum are *keys*: values in a form that sorts as SQL does. Some types, such as arrays, have none.

use std::fs::File;
use std::os::unix::fs::FileExt;
use std::path::Path;

use bytes::Bytes;
use datafusion::arrow::array::ArrayRef;
use daybook_types::Lsn;
use daybook_types::codec::Codec;
use xxhash_rust::xxh3::xxh3_64;

use crate::column_cache::key::{Key, for_each_key};
use crate::column_cache::search::IndexSummary;
use crate::column_cache::{CacheError, SetIdentity};

const FORMAT_VERSION: u8 = 3;
/// The length and the checksum of the encoded summary follow it.
const TRAILER_BYTES: u64 = 16;
const SUMMARY_BYTES_MAX: u64 = 64 << 20;
/// With this many hashes, an estimate of distinct values has an error of about a fifth.
pub(crate) const SMALLEST_HASHES: usize = 32;

/// The set to which a file belongs.
#[derive(Clone, Debug, PartialEq, Eq, Codec)]
pub(crate) struct Membership {
    /// The hash of [`crate::column_cache::CacheOptions::origin`].
    pub origin: u64,
    pub identity: SetIdentity,
    /// The hash of the types of the columns.
    pub types: u64,
}

#[derive(Debug, Codec)]
pub(crate) struct Summary {
    /// Which rows the chunk has, such as a range of offsets. The code that wrote the chunk has encoded this, and the
    /// cache does not read it.
    pub covers: Bytes,
    pub lsn: Lsn,
    pub rows: usize,
    /// The rows of each of [`ColumnSummary::blocks`] except the last. A page has about as many.
    pub block_rows: usize,
    /// Parquet's index of pages and its metadata.
    pub footer: Extent,
    /// The checksums of the pages.
    pub page_list: Extent,
    pub columns: Vec<ColumnSummary>,
    pub indexes: Vec<IndexSummary>,
}

/// A range of bytes in the file, with its checksum.
#[derive(Clone, Copy, Debug, Default, Codec)]
pub(crate) struct Extent {
    pub start: u64,
    pub length: usize,
    pub checksum: u64,
}

#[derive(Clone, Debug, Default, Codec)]
pub(crate) struct ColumnSummary {
    pub pages: Extent,
    /// The size as Arrow arrays.
    pub decoded_bytes: usize,
    pub nulls: usize,
    /// No value is outside these limits. `None` if the type has no keys, or if all values are NULL.
    pub range: Option<(Key<'static>, Key<'static>)>,
    /// The smallest and the largest key in each block of rows. It is empty unless the column has numbers that are ordered.
    pub blocks: Vec<(i64, i64)>,
    pub distinct: usize,
    /// The upper halves of the smallest hashes, in ascending order. They tell how many values several chunks share.
    pub smallest_hashes: Vec<u32>,
    pub bloom_start: u64,
    /// 0 if the column has no Bloom filter.
    pub bloom_blocks: u64,
}

impl Summary {
    /// Returns the bytes that end the file: the summary, its length and its checksum.
    pub fn encode(&self, membership: &Membership) -> Vec<u8> {
        let encoded = daybook_types::codec::encode(FORMAT_VERSION, |out| {
            out.put(membership);
            out.put(self);
        });
        [&encoded[..], &(encoded.len() as u64).to_be_bytes(), &xxh3_64(&encoded).to_be_bytes()].concat()
    }

    pub fn load(file: &File, path: &Path, file_bytes: u64) -> Result<(Membership, Self), CacheError> {
        let end = file_bytes.checked_sub(TRAILER_BYTES).ok_or(CacheError::Damaged)?;
        let mut trailer = [0; TRAILER_BYTES as usize];
        file.read_exact_at(&mut trailer, end)?;
        let trailer = u128::from_be_bytes(trailer);

        let length = (trailer >> 64) as u64;
        let start = end.checked_sub(length).filter(|_| length <= SUMMARY_BYTES_MAX).ok_or(CacheError::Damaged)?;
        let encoded = Extent { start, length: length as usize, checksum: trailer as u64 }.read(file, path)?;
        let decoded = daybook_types::codec::decode(encoded, FORMAT_VERSION, |from| from.get::<(Membership, Self)>());
        let (membership, summary) = decoded.map_err(|_| CacheError::Damaged)?;

        // A slice would keep all encoded bytes in memory.
        Ok((membership, Self { covers: Bytes::copy_from_slice(&summary.covers), ..summary }))
    }

    /// The estimated size in memory.
    pub fn memory_bytes(&self) -> u64 {
        let of_column = |column: &ColumnSummary| size_of::<ColumnSummary>() + 192 + size_of_val(&column.blocks[..]);
        let of_indexes: usize = self.indexes.iter().map(IndexSummary::memory_bytes).sum();
        (512 + of_indexes + 2 * self.covers.len() + self.columns.iter().map(of_column).sum::<usize>()) as u64
    }
}

impl Extent {
    pub fn of(file: &[u8], start: usize, end: usize) -> Self {
        Self { start: start as u64, length: end - start, checksum: xxh3_64(&file[start..end]) }
    }

    pub fn end(&self) -> u64 {
        self.start + self.length as u64
    }

    /// Reads the bytes and verifies their checksum. If they are not in the page cache, this can pause so that writers
    /// get the disk.
    pub fn read(&self, file: &File, path: &Path) -> Result<Bytes, CacheError> {
        let mut bytes = vec![0; self.length];
        daybook_world::scan_file(file, path, &mut bytes, self.start)?;
        if xxh3_64(&bytes) == self.checksum { Ok(bytes.into()) } else { Err(CacheError::Damaged) }
    }
}

impl ColumnSummary {
    /// Describes the values. Also returns their distinct hashes.
    pub fn of(arrays: &[&ArrayRef]) -> (Self, Vec<u64>) {
        let mut hashes = Vec::new();
        let mut range: Option<(Key<'_>, Key<'_>)> = None;
        for values in arrays {
            for_each_key(values.as_ref(), |key| {
                let Some(key) = key else { return };
                let hash = key.hash();
                if hashes.last() != Some(&hash) {
                    hashes.push(hash);
                }

                match &mut range {
                    _ if key == Key::NaN => range = Some((Key::Lowest, Key::Highest)),
                    Some((min, _)) if key < *min => *min = key,
                    Some((_, max)) if key > *max => *max = key,
                    Some(_) => {}
                    None => range = Some((key.clone(), key)),
                }
            });
        }
        hashes.sort_unstable();
        hashes.dedup();

        let summary = Self {
            decoded_bytes: arrays.iter().map(|values| decoded_bytes(values)).sum(),
            nulls: arrays.iter().map(|values| values.null_count()).sum(),
            range: range.map(|(min, max)| (min.lower_limit(), max.upper_limit())),
            distinct: hashes.len(),
            smallest_hashes: hashes.iter().take(SMALLEST_HASHES).map(|hash| (hash >> 32) as u32).collect(),
            ..Self::default()
        };
        (summary, hashes)
    }

    /// Adds the limits of the blocks, if a block has on average at most half of the range of all values.
    pub fn add_blocks(&mut self, arrays: &[&ArrayRef], block_rows: usize) {
        let Some((Key::Number(min), Key::Number(max))) = self.range else { return };
        if min == max || i64::try_from(min).is_err() || i64::try_from(max).is_err() {
            return;
        }

        // A block that has only NULL keeps these limits.
        let rows: usize = arrays.iter().map(|values| values.len()).sum();
        let mut blocks = vec![(i64::MAX, i64::MIN); rows.div_ceil(block_rows)];
        let mut row = 0;
        for values in arrays {
            for_each_key(values.as_ref(), |key| {
                if let Some(Key::Number(number)) = key {
                    let block = &mut blocks[row / block_rows];
                    *block = (block.0.min(number as i64), block.1.max(number as i64));
                }
                row += 1;
            });
        }

        let widths: i128 = blocks.iter().map(|(min, max)| (i128::from(*max) - i128::from(*min)).max(0)).sum();
        if 2 * widths <= (max - min) * blocks.len() as i128 {
            self.blocks = blocks;
        }
    }

    /// Describes `rows` copies of the only element of `value`.
    pub fn of_constant(value: &ArrayRef, rows: usize) -> Self {
        let (one, _) = Self::of(&[value]);
        Self { decoded_bytes: one.decoded_bytes * rows, nulls: one.nulls * rows, ..one }
    }

    /// The seed of the checksums in the Bloom filter. It depends on the values.
    pub fn bloom_seed(&self) -> u64 {
        self.pages.checksum
    }
}

pub(crate) fn decoded_bytes(values: &ArrayRef) -> usize {
    values.to_data().get_slice_memory_size().unwrap_or_else(|_| values.get_array_memory_size())
}
