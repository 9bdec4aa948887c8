//! Computes the partition value of a row for an Iceberg table, such as `day(created)` or `bucket(16, id)` ("Partition
//! Transforms" in the Iceberg specification).
//!
//! Readers compute the same values to skip files. So any difference from the specification would hide rows.
//!
//! `Cells` is an Arrow column, downcast by its SQL type.

use std::fmt;

use arrow::datatypes::DataType;
use daybook_value::Cells;

use crate::partitioning::Period;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Transform {
    Identity,
    /// The number of buckets is positive.
    Bucket(i32),
    Time(Period),
}

/// Values of one field have the order that Iceberg gives them.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum PartitionValue {
    Null,
    Boolean(bool),
    /// Also an `int` or a date, so that a file stays in its partition when the column is widened.
    Long(i64),
    Text(String),
}

impl Transform {
    /// Reads the notation of a table's metadata.
    pub(super) fn named(name: &str) -> Option<Self> {
        match name.strip_prefix("bucket[") {
            Some(rest) => Self::bucket(rest.strip_suffix(']')?),
            None if name == "identity" => Some(Self::Identity),
            None => Period::named(name).map(Self::Time),
        }
    }

    pub(super) fn bucket(count: &str) -> Option<Self> {
        count.trim_ascii().parse().ok().filter(|&count| count > 0).map(Self::Bucket)
    }

    /// The type of the values for a column of the stored type `source`, or `None` if that is not supported.
    pub(super) fn result_type(self, source: &DataType) -> Option<DataType> {
        use DataType::{Binary, Boolean, Date32, Decimal128, Int32, Int64, Timestamp, Utf8};

        match (self, source) {
            (Self::Identity, Boolean | Int32 | Int64 | Date32 | Utf8) => Some(source.clone()),
            (Self::Bucket(_), Int32 | Int64 | Decimal128(..) | Date32 | Timestamp(..) | Utf8 | Binary) => Some(Int32),
            (Self::Time(Period::Day), Date32 | Timestamp(..)) => Some(Date32),
            (Self::Time(period), _) if period.accepts(source) => Some(Int32),
            _ => None,
        }
    }

    /// `None` if the type of `cells` is not supported.
    pub(super) fn apply(self, cells: &Cells, row: usize) -> Option<PartitionValue> {
        Some(match (self, cells) {
            _ if cells.is_null(row) => PartitionValue::Null,
            (Self::Identity, Cells::Bool(values)) => PartitionValue::Boolean(values.value(row)),
            (Self::Identity, Cells::Text(values)) => PartitionValue::Text(values.value(row).to_owned()),
            (Self::Identity, _) => PartitionValue::Long(long(cells, row)?),
            (Self::Bucket(count), _) => PartitionValue::Long(((hash(cells, row)? & i32::MAX) % count).into()),
            (Self::Time(period), _) => PartitionValue::Long(period.of(cells, row)?.into()),
        })
    }
}

impl fmt::Display for Transform {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Identity => f.write_str("identity"),
            Self::Bucket(count) => write!(f, "bucket[{count}]"),
            Self::Time(period) => f.write_str(period.name()),
        }
    }
}

/// "32-bit Hash Requirements" in the specification.
pub(super) fn hash(cells: &Cells, row: usize) -> Option<i32> {
    Some(match cells {
        Cells::Text(values) => murmur3(values.value(row).as_bytes()),
        Cells::Bytea(values) => murmur3(values.value(row)),
        Cells::Numeric(values) => {
            // The shortest form in two's complement keeps one bit for the sign.
            let unscaled = values.value(row);
            let sign_bits = unscaled.leading_zeros().max(unscaled.leading_ones()) as usize;
            murmur3(&unscaled.to_be_bytes()[(sign_bits - 1) / 8..])
        }
        _ => murmur3(&long(cells, row)?.to_le_bytes()),
    })
}

fn long(cells: &Cells, row: usize) -> Option<i64> {
    match cells {
        Cells::Int4(values) => Some(values.value(row).into()),
        Cells::Int8(values) => Some(values.value(row)),
        Cells::Date(days) => Some(days.value(row).into()),
        Cells::Timestamp(micros) | Cells::TimestampTz(micros) => Some(micros.value(row)),
        _ => None,
    }
}

/// `MurmurHash3_x86_32` with the seed 0. All numbers are constants of that function.
fn murmur3(bytes: &[u8]) -> i32 {
    let scrambled = |word| u32::from_le_bytes(word).wrapping_mul(0xcc9e_2d51).rotate_left(15).wrapping_mul(0x1b87_3593);
    let (words, rest) = bytes.as_chunks::<4>();

    let mut state = 0_u32;
    for &word in words {
        state = (state ^ scrambled(word)).rotate_left(13).wrapping_mul(5).wrapping_add(0xe654_6b64);
    }

    let mut last_word = [0; 4];
    last_word[..rest.len()].copy_from_slice(rest);
    state ^= scrambled(last_word) ^ bytes.len() as u32;

    state = (state ^ (state >> 16)).wrapping_mul(0x85eb_ca6b);
    state = (state ^ (state >> 13)).wrapping_mul(0xc2b2_ae35);
    (state ^ (state >> 16)) as i32
}
