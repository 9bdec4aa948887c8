//! [`HotColumn`], one column of a chunk in memory. It returns any rows without decoding the others.
//!
//! Most columns become one small integer for each row. For a number or a time, that is its distance from the smallest
//! value. For a text with few values, it is the position in a dictionary. Conditions are tested on these integers, so only
//! the rows that pass are expanded. Any other column stays an Arrow array.

use std::sync::Arc;

use datafusion::arrow::array::{
    Array, ArrayData, ArrayRef, AsArray, DictionaryArray, NullBufferBuilder, UInt32Array, make_array, new_null_array,
};
use datafusion::arrow::buffer::{BooleanBuffer, Buffer, NullBuffer};
use datafusion::arrow::compute::{cast, concat, take};
use datafusion::arrow::datatypes::{ArrowDictionaryKeyType, ArrowNativeType, DataType, UInt16Type};
use datafusion::arrow::error::ArrowError;

use super::{BatchRows, Codes};
use crate::column_cache::chunk::BATCH_ROWS;

pub(crate) const DICTIONARY_VALUES_MAX: usize = 1 << 14;
/// A dictionary is used if its values occur this often on average.
const REPEATS_MIN: usize = 2;

type Result<T> = std::result::Result<T, ArrowError>;

pub(crate) enum HotColumn {
    /// Each value is `base` plus its code.
    Numbers { data_type: DataType, base: i64, codes: Codes, nulls: Option<NullBuffer> },
    /// If a row is NULL, so is the last of the `values`.
    Dictionary { codes: Codes, values: ArrayRef },
    /// Each piece but the last has [`BATCH_ROWS`] rows and its own buffers, because an operator counts the whole buffers
    /// of a batch as its memory.
    Plain(Vec<ArrayRef>),
}

impl HotColumn {
    /// `batches` have at least one row. `has_few_values` says whether a dictionary is worth an attempt.
    pub fn of(batches: Vec<ArrayRef>, has_few_values: bool) -> Result<Self> {
        if let Some(numbers) = Self::of_numbers(&batches) {
            return Ok(numbers);
        }

        let data_type = batches[0].data_type();
        if has_few_values && matches!(data_type, DataType::Utf8 | DataType::Binary | DataType::LargeBinary) {
            let all = concat(&Vec::from_iter(batches.iter().map(AsRef::as_ref)))?;
            // The cast fails when it has found more values than its keys can number.
            let encoded = cast(&all, &DataType::Dictionary(Box::new(DataType::UInt16), Box::new(data_type.clone())));
            let has_repeats = |encoded: &&DictionaryArray<UInt16Type>| {
                encoded.values().len() <= DICTIONARY_VALUES_MAX.min(all.len().div_ceil(REPEATS_MIN))
            };
            if let Some(encoded) = encoded.as_ref().ok().map(AsArray::as_dictionary).filter(has_repeats) {
                return Self::of_dictionary(encoded);
            }
        }
        Ok(Self::Plain(in_pieces(batches)))
    }

    pub fn of_dictionary<K: ArrowDictionaryKeyType>(encoded: &DictionaryArray<K>) -> Result<Self> {
        let known = encoded.values();
        let null = new_null_array(known.data_type(), usize::from(encoded.null_count() > 0));
        let values = concat(&[known, &null])?;

        let codes = encoded.keys().iter().map(|key| key.map_or(known.len(), ArrowNativeType::as_usize) as u64);
        Ok(Self::Dictionary { codes: Codes::new(values.len() as u64 - 1, encoded.len(), [codes].into_iter()), values })
    }

    /// `None` unless the values are integers of at most 64 bits, as those of dates, times and most decimals are.
    fn of_numbers(batches: &[ArrayRef]) -> Option<Self> {
        use DataType::{Date32, Decimal128, Int16, Int32, Int64, Time64, Timestamp};
        match batches[0].data_type() {
            Int16 => Self::of_integers::<i16>(batches),
            Int32 | Date32 => Self::of_integers::<i32>(batches),
            Int64 | Time64(_) | Timestamp(..) => Self::of_integers::<i64>(batches),
            Decimal128(..) => Self::of_integers::<i128>(batches),
            _ => None,
        }
    }

    fn of_integers<T: ArrowNativeType + Ord + Into<i128>>(batches: &[ArrayRef]) -> Option<Self> {
        let batches = Vec::from_iter(batches.iter().map(|batch| batch.to_data()));
        fn values<T: ArrowNativeType>(batch: &ArrayData) -> &[T] {
            &batch.buffer(0)[..batch.len()]
        }

        let mut limits: Option<(T, T)> = None;
        let mut include =
            |value: T| limits = Some(limits.map_or((value, value), |(min, max)| (min.min(value), max.max(value))));
        for batch in &batches {
            let values = values::<T>(batch);
            match batch.nulls() {
                Some(nulls) => nulls.valid_indices().for_each(|row| include(values[row])),
                None => [values.iter().copied().min(), values.iter().copied().max()]
                    .into_iter()
                    .flatten()
                    .for_each(&mut include),
            }
        }
        let (min, max) = limits.unwrap_or_default();
        let base = i64::try_from(min.into()).ok()?;
        let width = i64::try_from(max.into()).ok()?.abs_diff(base);

        let rows = batches.iter().map(ArrayData::len).sum();
        let code = |value: &T| ((*value).into() as i64).wrapping_sub(base) as u64;
        let codes = Codes::new(width, rows, batches.iter().map(|batch| values::<T>(batch).iter().map(code)));
        Some(Self::Numbers { data_type: batches[0].data_type().clone(), base, codes, nulls: all_nulls(&batches, rows) })
    }

    pub fn bytes(&self) -> usize {
        size_of::<Self>()
            + match self {
                Self::Numbers { codes, nulls, .. } => codes.bytes() + nulls.as_ref().map_or(0, |nulls| nulls.len() / 8),
                Self::Dictionary { codes, values } => codes.bytes() + values.get_array_memory_size(),
                Self::Plain(pieces) => pieces.iter().map(|piece| piece.get_array_memory_size()).sum(),
            }
    }

    /// The values of some rows. `dictionary` can replace the values of a dictionary by another form of them.
    pub fn values(&self, rows: &BatchRows<'_>, dictionary: Option<&ArrayRef>) -> Result<ArrayRef> {
        match self {
            Self::Numbers { data_type, base, codes, nulls } => {
                let value = |code: u64| base.wrapping_add(code as i64);
                let values = match data_type.primitive_width() {
                    Some(2) => Buffer::from_vec(codes.gather(rows, |code| value(code) as i16)),
                    Some(4) => Buffer::from_vec(codes.gather(rows, |code| value(code) as i32)),
                    Some(8) => Buffer::from_vec(codes.gather(rows, value)),
                    _ => Buffer::from_vec(codes.gather(rows, |code| i128::from(value(code)))),
                };
                let nulls = nulls.as_ref().map(|nulls| match rows {
                    BatchRows::Adjacent(rows) => nulls.slice(rows.start, rows.len()),
                    BatchRows::Listed(rows) => {
                        BooleanBuffer::collect_bool(rows.len(), |at| nulls.is_valid(rows[at] as usize)).into()
                    }
                });
                ArrayData::builder(data_type.clone())
                    .len(rows.len())
                    .add_buffer(values)
                    .nulls(nulls)
                    .build()
                    .map(make_array)
            }
            Self::Dictionary { codes, values } => {
                take(dictionary.unwrap_or(values), &UInt32Array::from(codes.gather(rows, |code| code as u32)), None)
            }
            Self::Plain(pieces) => of_pieces(pieces, rows),
        }
    }
}

fn all_nulls(batches: &[ArrayData], rows: usize) -> Option<NullBuffer> {
    let mut nulls = NullBufferBuilder::new(rows);
    for batch in batches {
        match batch.nulls() {
            Some(own) => nulls.append_buffer(own),
            None => nulls.append_n_non_nulls(batch.len()),
        }
    }
    nulls.finish().filter(|nulls| nulls.null_count() > 0)
}

/// The readers of files return batches of the right size, but their buffers can have unused space.
fn in_pieces(mut batches: Vec<ArrayRef>) -> Vec<ArrayRef> {
    let (_, full) = batches.split_last().expect("a hot column has rows");
    assert!(full.iter().all(|batch| batch.len() == BATCH_ROWS), "a whole column is read in full batches");
    batches.iter_mut().for_each(Array::shrink_to_fit);
    batches
}

fn of_pieces(pieces: &[ArrayRef], rows: &BatchRows<'_>) -> Result<ArrayRef> {
    let mut parts = Vec::new();
    match rows {
        BatchRows::Adjacent(rows) => {
            for (at, piece) in
                pieces.iter().enumerate().take(rows.end.div_ceil(BATCH_ROWS)).skip(rows.start / BATCH_ROWS)
            {
                let first = at * BATCH_ROWS;
                let start = rows.start.max(first);
                parts.push(piece.slice(start - first, rows.end.min(first + BATCH_ROWS) - start));
            }
        }
        BatchRows::Listed(rows) => {
            for own in rows.chunk_by(|one, other| one / BATCH_ROWS as u32 == other / BATCH_ROWS as u32) {
                let within = UInt32Array::from_iter_values(own.iter().map(|row| row % BATCH_ROWS as u32));
                parts.push(take(&pieces[own[0] as usize / BATCH_ROWS], &within, None)?);
            }
        }
    }
    if let [only] = &parts[..] {
        Ok(Arc::clone(only))
    } else {
        concat(&Vec::from_iter(parts.iter().map(AsRef::as_ref)))
    }
}
