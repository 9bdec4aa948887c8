//! [`Key`], the one form in which the column cache compares values: a number, or bytes.
//!
//! To skip a cached file, a scan compares the constants of a query with the minimum, the maximum and the Bloom filter
//! of a column. That is correct only if these have the same order and equality as SQL. Parquet's own statistics do not:
//! for example, 1.0 and 1.00 are equal as `numeric`, and so are 0 and -0 as floats. So both sides are converted to
//! keys. A key here has nothing to do with a primary key.

use std::borrow::Cow;

use datafusion::arrow::array::{Array, ArrowPrimitiveType, AsArray};
use datafusion::arrow::datatypes::{
    DataType, Date32Type, Decimal128Type, Float32Type, Float64Type, Int16Type, Int32Type, Int64Type,
    Time64MicrosecondType, TimeUnit, TimestampMicrosecondType, TimestampMillisecondType,
};
use daybook_types::codec::{Codec, DecodeError, Reader, Writer};
use daybook_value::Numeric;
use xxhash_rust::xxh3::xxh3_64;

/// A limit of a range keeps at most this many bytes of a text.
const LIMIT_BYTES_MAX: usize = 64;

/// A value in a form that sorts as SQL does. A column has either numbers or bytes. `Lowest` and `Highest` are the open
/// ends of ranges.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Key<'a> {
    Lowest,
    Number(i128),
    Bytes(Cow<'a, [u8]>),
    Highest,
    /// Any condition can be true for it, because its position in the order depends on its sign and on the operator.
    NaN,
}

impl Key<'_> {
    pub fn to_static(&self) -> Key<'static> {
        match self {
            Self::Lowest => Key::Lowest,
            Self::Number(number) => Key::Number(*number),
            Self::Bytes(bytes) => Key::Bytes(Cow::Owned(bytes.to_vec())),
            Self::Highest => Key::Highest,
            Self::NaN => Key::NaN,
        }
    }

    pub fn hash(&self) -> u64 {
        match self {
            Self::Number(number) => xxh3_64(&number.to_le_bytes()),
            Self::Bytes(bytes) => xxh3_64(bytes),
            Self::Lowest | Self::Highest | Self::NaN => 0,
        }
    }

    /// A short key that is not greater.
    pub fn lower_limit(&self) -> Key<'static> {
        match self {
            Self::Bytes(bytes) if bytes.len() > LIMIT_BYTES_MAX => Key::Bytes(bytes[..LIMIT_BYTES_MAX].to_vec().into()),
            other => other.to_static(),
        }
    }

    /// A short key that is not less.
    pub fn upper_limit(&self) -> Key<'static> {
        match self {
            Self::Bytes(bytes) if bytes.len() > LIMIT_BYTES_MAX => after_prefix(&bytes[..LIMIT_BYTES_MAX]),
            other => other.to_static(),
        }
    }
}

/// A key that is greater than all that begin with `prefix`.
pub(crate) fn after_prefix(prefix: &[u8]) -> Key<'static> {
    let Some(last) = prefix.iter().rposition(|byte| *byte < u8::MAX) else { return Key::Highest };
    let mut after = prefix[..=last].to_vec();
    after[last] += 1;
    Key::Bytes(after.into())
}

/// Calls `visit` for each row, with `None` for NULL. Returns false, without any call, if the type has no keys.
pub(crate) fn for_each_key<'a>(values: &'a dyn Array, mut visit: impl FnMut(Option<Key<'a>>)) -> bool {
    fn numbers<'a, T: ArrowPrimitiveType<Native: Into<i128>>>(values: &dyn Array, visit: impl FnMut(Option<Key<'a>>)) {
        values.as_primitive::<T>().iter().map(|value| value.map(|value| Key::Number(value.into()))).for_each(visit);
    }
    let bytes = |value: Option<&'a [u8]>| value.map(|value| Key::Bytes(Cow::Borrowed(value)));
    let text = |value: Option<&'a str>| bytes(value.map(str::as_bytes));

    match values.data_type() {
        DataType::Int16 => numbers::<Int16Type>(values, visit),
        DataType::Int32 => numbers::<Int32Type>(values, visit),
        DataType::Int64 => numbers::<Int64Type>(values, visit),
        DataType::Decimal128(..) => numbers::<Decimal128Type>(values, visit),
        DataType::Date32 => numbers::<Date32Type>(values, visit),
        DataType::Time64(TimeUnit::Microsecond) => numbers::<Time64MicrosecondType>(values, visit),
        DataType::Timestamp(TimeUnit::Millisecond, _) => numbers::<TimestampMillisecondType>(values, visit),
        DataType::Timestamp(TimeUnit::Microsecond, _) => numbers::<TimestampMicrosecondType>(values, visit),
        DataType::Boolean => {
            values.as_boolean().iter().for_each(|value| visit(value.map(|value| Key::Number(value.into()))));
        }
        DataType::Float32 => {
            let floats = values.as_primitive::<Float32Type>();
            floats.iter().for_each(|value| visit(value.map(|value| of_float(value.into()))));
        }
        DataType::Float64 => values.as_primitive::<Float64Type>().iter().for_each(|value| visit(value.map(of_float))),
        DataType::Utf8 => values.as_string::<i32>().iter().map(text).for_each(visit),
        DataType::LargeUtf8 => values.as_string::<i64>().iter().map(text).for_each(visit),
        DataType::Utf8View => values.as_string_view().iter().map(text).for_each(visit),
        DataType::Binary => values.as_binary::<i32>().iter().map(bytes).for_each(visit),
        // A `numeric` is compared without its scale.
        DataType::LargeBinary => {
            values.as_binary::<i64>().iter().for_each(|value| visit(bytes(value.map(Numeric::key))))
        }
        _ => return false,
    }
    true
}

/// Converts a float to an integer with the same order. -0 gets the key of 0.
fn of_float(value: f64) -> Key<'static> {
    if value.is_nan() { Key::NaN } else { Key::Number(flipped((value + 0.0).to_bits() as i64).into()) }
}

pub(crate) fn float_of_key(number: i64) -> f64 {
    f64::from_bits(flipped(number) as u64)
}

/// Converts between a sign with a magnitude and the order of two's complement, in both directions.
fn flipped(bits: i64) -> i64 {
    if bits < 0 { bits ^ i64::MAX } else { bits }
}

impl Codec for Key<'static> {
    fn write(&self, out: &mut Writer) {
        match self {
            Self::Lowest => out.u8(0),
            Self::Number(number) => {
                out.u8(1);
                out.put(&(*number as u128));
            }
            Self::Bytes(bytes) => {
                out.u8(2);
                out.bytes(bytes);
            }
            Self::Highest => out.u8(3),
            Self::NaN => out.u8(4),
        }
    }

    fn read(from: &mut Reader) -> Result<Self, DecodeError> {
        match from.u8()? {
            0 => Ok(Self::Lowest),
            1 => Ok(Self::Number(from.get::<u128>()? as i128)),
            2 => Ok(Self::Bytes(from.slice()?.to_vec().into())),
            3 => Ok(Self::Highest),
            4 => Ok(Self::NaN),
            _ => Err(DecodeError::Malformed),
        }
    }
}
