//! Computes from the pages of a column in a Parquet file how much memory its decoding can need. The file is untrusted,
//! and a failed allocation would end the process. `Budget::step` fails if an amount exceeds the memory of a query.
//!
//! A few bytes can stand for gigabytes: through the size in a page header, a compressed stream, a long dictionary entry or
//! prefix that every row repeats, or a run of list elements. Each of these is measured or bounded here.
//!
//! `read_struct` reads a Thrift struct whose fields must have the listed types. Of its result, `field(n)` returns the
//! field with the id `n` in parquet.thrift, and `count(n)` returns it as a number that is not negative.

use std::io::{self, Read};
use std::sync::Arc;

use flate2::read::MultiGzDecoder;
use parquet::basic::{Compression, Encoding, Type};
use parquet::column::page::Page;
use parquet::file::metadata::ColumnChunkMetaData;
use parquet::file::reader::ChunkReader;
use parquet::file::serialized_reader::SerializedPageReader;
use parquet::schema::types::ColumnDescriptor;

use super::thrift::Input;
use super::thrift::Kind::{self, Bool, Int, Struct};
use super::{Budget, Parts, range_of};
use crate::failure::{Failure, running};

/// The memory of a value without its bytes: its offset and levels, or the widest number.
const VALUE_BYTES: u64 = 32;
const DAMAGED: &str = "a page is damaged";

/// `PageHeader` in parquet.thrift: the type, two sizes, a checksum, and the headers of the four types of pages.
const PAGE_HEADER: &[Kind] = &[
    Int,
    Int,
    Int,
    Int,
    Struct(&[Int, Int, Int, Int, Struct(&[])]),
    Struct(&[]),
    Struct(&[Int, Int, Bool]),
    Struct(&[Int, Int, Int, Int, Int, Int, Bool, Struct(&[])]),
];

/// Upper bounds.
#[derive(Default)]
pub(super) struct Needs {
    /// The memory for the dictionary, and for the pages that are open at one time.
    pub page_bytes: u64,
    pub row_bytes: u64,
}

/// What the headers say about the pages of a column.
#[derive(Default)]
struct Headers {
    has_dictionary: bool,
    /// Whether a page has lengths in a delta encoding.
    has_lengths: bool,
    dictionary_bytes: u64,
    page_bytes_max: u64,
    /// The largest average of a page.
    value_bytes_max: u64,
}

/// The number of values in the rows of a repeated column.
#[derive(Default)]
struct RowLengths {
    current: u64,
    max: u64,
}

impl Needs {
    pub fn add(&mut self, other: Self) {
        self.page_bytes = self.page_bytes.saturating_add(other.page_bytes);
        self.row_bytes = self.row_bytes.saturating_add(other.row_bytes);
    }
}

pub(super) fn inspect(chunk: &ColumnChunkMetaData, parts: &Parts, budget: &Budget) -> Result<Needs, Failure> {
    // The decoders of these do not stop at the declared size.
    if matches!(chunk.compression(), Compression::BROTLI(_) | Compression::LZO | Compression::LZ4) {
        return Err("its compression is not supported; write it with Snappy, zstd, gzip or LZ4_RAW".into());
    }
    let column = chunk.column_descr();
    let range = range_of(chunk).ok_or(DAMAGED)?;
    let bytes = parts.get_bytes(range.start, (range.end - range.start) as usize)?;
    let headers = read_headers(Input(&bytes), matches!(chunk.compression(), Compression::GZIP(_)), budget)?;

    let page_bytes = headers.dictionary_bytes + 2 * headers.page_bytes_max;
    let _step = budget.step(page_bytes)?;
    let is_binary = column.physical_type() == Type::BYTE_ARRAY;
    let pages_needed = if headers.has_lengths || column.max_rep_level() > 0 {
        usize::MAX
    } else {
        usize::from(is_binary && headers.has_dictionary)
    };

    let mut value_bytes = if is_binary { headers.value_bytes_max } else { 0 };
    let mut rows = RowLengths::default();
    for page in SerializedPageReader::new(Arc::new(parts.clone()), chunk, 0, None)?.take(pages_needed) {
        running()?;
        let longest = match page? {
            Page::DictionaryPage { buf, .. } if is_binary => longest_entry(Input(&buf)),
            Page::DictionaryPage { .. } => 0,
            data => inspect_data(&data, column, &mut rows).ok_or(DAMAGED)?,
        };
        value_bytes = value_bytes.max(longest);
    }

    // As JSON, a nested value repeats the names of its path.
    let path = column.path().parts();
    let name_bytes = path.iter().skip(1).map(|name| name.len() as u64 + 8).sum::<u64>();
    let fixed_bytes = u64::try_from(column.type_length()).unwrap_or(0);
    let row_bytes = (VALUE_BYTES + value_bytes + fixed_bytes + name_bytes).saturating_mul(rows.max.max(1));
    Ok(Needs { page_bytes, row_bytes })
}

fn read_headers(mut input: Input<'_>, is_gzip: bool, budget: &Budget) -> Result<Headers, Failure> {
    let mut found = Headers::default();
    let mut is_first = true;
    while !input.0.is_empty() {
        let header = input.read_struct(PAGE_HEADER).ok_or(DAMAGED)?;
        let (expanded, stored) = header.count(2).zip(header.count(3)).ok_or(DAMAGED)?;
        let contents = input.take(stored).ok_or(DAMAGED)?;
        let bytes = expanded.max(stored);
        drop(budget.step(bytes)?);
        if is_gzip {
            // The levels of a page of version 2 are not compressed.
            let levels = header.field(8).map_or(Some(0), |own| Some(own.count(5)? + own.count(6)?)).ok_or(DAMAGED)?;
            check_gzip(contents.get(levels as usize..).ok_or(DAMAGED)?, expanded)?;
        }

        // Field 1 is the type of the page: 0 for data, 2 for a dictionary, and 3 for data of version 2. Each type has
        // its own header in another field, and the encoding in another field of that header.
        let (own, encoding_id) = match header.count(1) {
            Some(0) => (5, 2),
            Some(2) if is_first => (7, 2),
            Some(3) => (8, 4),
            _ => return Err(DAMAGED.into()),
        };
        let counts = header.field(own).and_then(|own| own.count(1).zip(own.count(encoding_id)));
        let (values, encoding) = counts.ok_or(DAMAGED)?;
        is_first = false;

        if own == 7 {
            found.has_dictionary = true;
            found.dictionary_bytes = 2 * bytes + 16 * values;
            continue;
        }
        // DELTA_LENGTH_BYTE_ARRAY and DELTA_BYTE_ARRAY. The decoder reads all their lengths at once.
        let has_lengths = matches!(encoding, 6 | 7);
        found.has_lengths |= has_lengths;
        found.page_bytes_max = found.page_bytes_max.max(bytes + if has_lengths { 8 * values } else { 0 });
        found.value_bytes_max = found.value_bytes_max.max(bytes / values.max(1));
    }
    Ok(found)
}

/// The decoder of gzip does not stop at the declared size. It reports other errors itself.
fn check_gzip(contents: &[u8], expanded: u64) -> Result<(), Failure> {
    let copied = io::copy(&mut MultiGzDecoder::new(contents).take(expanded + 1), &mut io::sink());
    if copied.is_ok_and(|bytes| bytes > expanded) { Err(DAMAGED.into()) } else { Ok(()) }
}

fn longest_entry(mut dictionary: Input<'_>) -> u64 {
    std::iter::from_fn(|| with_length(&mut dictionary)).map(|entry| entry.len() as u64).max().unwrap_or(0)
}

/// Returns how long a value can be because of the prefixes that it shares with others.
fn inspect_data(page: &Page, column: &ColumnDescriptor, rows: &mut RowLengths) -> Option<u64> {
    let mut input = Input(page.buffer());
    let values = u64::from(page.num_values());
    let repetitions = match page {
        Page::DataPage { rep_level_encoding, def_level_encoding, .. } => {
            let mut levels = |level_max: i16, encoding: &Encoding| match level_max {
                0 => Some(&[][..]),
                _ => with_length(&mut input).filter(|_| *encoding == Encoding::RLE),
            };
            let repetitions = levels(column.max_rep_level(), rep_level_encoding)?;
            levels(column.max_def_level(), def_level_encoding)?;
            repetitions
        }
        Page::DataPageV2 { rep_levels_byte_len, def_levels_byte_len, .. } => {
            let repetitions = input.take((*rep_levels_byte_len).into())?;
            input.take((*def_levels_byte_len).into())?;
            repetitions
        }
        Page::DictionaryPage { .. } => return None,
    };
    if column.max_rep_level() > 0 {
        rows.add_levels(Input(repetitions), u64::from(column.max_rep_level().ilog2() + 1), values)?;
    }

    match page.encoding() {
        // A page that has only NULL can be empty.
        _ if input.0.is_empty() => Some(0),
        Encoding::DELTA_LENGTH_BYTE_ARRAY => skip_lengths(&mut input, values).map(|()| 0),
        Encoding::DELTA_BYTE_ARRAY => {
            skip_lengths(&mut input, values)?;
            skip_lengths(&mut input, values).map(|()| input.0.len() as u64)
        }
        _ => Some(0),
    }
}

/// Skips integers in the encoding DELTA_BINARY_PACKED. Fails if it declares more than `count_max`.
fn skip_lengths(input: &mut Input<'_>, count_max: u64) -> Option<()> {
    let block_values = input.varint()?;
    let miniblocks = input.varint()?;
    let miniblock_values = block_values.checked_div(miniblocks).filter(|values| *values > 0)?;
    let mut unread = input.varint().filter(|count| *count <= count_max)?.saturating_sub(1);
    input.varint()?;

    while unread > 0 {
        input.varint()?;
        for bits in input.take(miniblocks)? {
            if unread > 0 {
                input.take(miniblock_values.checked_mul((*bits).into())? / 8)?;
                unread = unread.saturating_sub(miniblock_values);
            }
        }
    }
    Some(())
}

/// Bytes after their length in four bytes.
fn with_length<'a>(input: &mut Input<'a>) -> Option<&'a [u8]> {
    let length = u32::from_le_bytes(input.take(4)?.try_into().ok()?);
    input.take(length.into())
}

impl RowLengths {
    /// Reads repetition levels, which are runs and bit-packed groups. The level 0 begins a row.
    fn add_levels(&mut self, mut levels: Input<'_>, bits: u64, mut unread: u64) -> Option<()> {
        while unread > 0 {
            // The decoder counts the values of a run in 32 bits.
            let header = levels.varint()?;
            let count = Some(header / 2).filter(|count| (1..1 << 29).contains(count))?;
            if header & 1 == 0 {
                let is_zero = levels.take(bits.div_ceil(8))?.iter().all(|byte| *byte == 0);
                self.add(is_zero, count.min(unread));
                unread = unread.saturating_sub(count);
                continue;
            }

            // Some writers omit the unused bytes of the last group.
            let packed = levels.take((count * bits).min(levels.0.len() as u64))?;
            let used = (8 * count).min(unread);
            if used * bits > 8 * packed.len() as u64 {
                return None;
            }
            for first in (0..used).map(|at| at * bits) {
                self.add((first..first + bits).all(|bit| packed[(bit / 8) as usize] & (1 << (bit % 8)) == 0), 1);
            }
            unread -= used;
        }
        Some(())
    }

    fn add(&mut self, begins_rows: bool, count: u64) {
        self.current = if begins_rows { 1 } else { self.current.saturating_add(count) };
        self.max = self.max.max(self.current);
    }
}
