//! Converts between Arrow arrays and the bytes of single values in the rows of a stored table
//! (`docs/formats/views.md`). `row_format.rs` combines these values into rows.
//!
//! Each value begins with a header, which is twice the length of its contents, or 1 for NULL. A reader can therefore
//! pass the value of a dropped column without knowing its type.

use std::sync::Arc;

use datafusion::arrow::array::{
    Array, ArrayRef, ArrowPrimitiveType, AsArray, BooleanArray, GenericByteArray, ListArray, PrimitiveArray,
};
use datafusion::arrow::buffer::{BooleanBuffer, Buffer, NullBuffer, OffsetBuffer};
use datafusion::arrow::datatypes::{
    ArrowNativeType, BinaryType, ByteArrayType, DataType, Date32Type, Decimal128Type, Decimal256Type, Field, FieldRef,
    Float32Type, Float64Type, Int16Type, Int32Type, Int64Type, IntervalMonthDayNano, IntervalMonthDayNanoType,
    IntervalUnit, LargeBinaryType, Time64MicrosecondType, TimeUnit, TimestampMicrosecondType, Utf8Type, i256,
};
use datafusion::arrow::error::ArrowError;
use daybook_value::{Numeric, PG_TYPE_KEY};
use uuid::Uuid;
use uuid::fmt::Hyphenated;

use super::malformed;

/// The header of NULL.
pub(super) const NULL: u8 = 1;
/// Precedes the text of a `uuid` that is not spelled as PostgreSQL prints it. No row has such a value, but a sink can
/// look up such a key. With 17 bytes, the result cannot be taken for the 16 bytes of a real `uuid`.
const OTHER_TEXT: [u8; 17] = [0; 17];

/// Byte strings in one buffer.
#[derive(Debug)]
pub(super) struct PackedValues {
    pub bytes: Vec<u8>,
    /// It has one more element than there are values.
    starts: Vec<usize>,
}

impl PackedValues {
    pub fn with_capacity(count: usize, bytes: usize) -> Self {
        let mut starts = Vec::with_capacity(count + 1);
        starts.push(0);
        Self { bytes: Vec::with_capacity(bytes), starts }
    }

    #[inline]
    pub fn get(&self, index: usize) -> &[u8] {
        &self.bytes[self.starts[index]..self.starts[index + 1]]
    }

    /// Makes the bytes after the last value another value.
    #[inline]
    pub fn end_value(&mut self) {
        self.starts.push(self.bytes.len());
    }

    pub fn memory_bytes(&self) -> usize {
        self.bytes.capacity() + self.starts.capacity() * size_of::<usize>()
    }

    /// Appends the values of a column, each with its header.
    pub fn push_all(&mut self, array: &ArrayRef, field: &Field) -> Result<(), ArrowError> {
        if !array.data_type().equals_datatype(field.data_type()) {
            return Err(unsupported(array.data_type(), field));
        }

        match field.data_type() {
            DataType::Boolean => self.push_each(array.as_boolean(), |out, value| put_integer(out, value.into())),
            DataType::Int16 => self.push_integers::<Int16Type>(array),
            DataType::Int32 => self.push_integers::<Int32Type>(array),
            DataType::Int64 => self.push_integers::<Int64Type>(array),
            DataType::Date32 => self.push_integers::<Date32Type>(array),
            DataType::Time64(TimeUnit::Microsecond) => self.push_integers::<Time64MicrosecondType>(array),
            DataType::Timestamp(TimeUnit::Microsecond, _) => self.push_integers::<TimestampMicrosecondType>(array),
            DataType::Decimal128(..) => self.push_integers::<Decimal128Type>(array),
            DataType::Decimal256(..) => self.push_each(array.as_primitive::<Decimal256Type>(), put_wide_decimal),
            DataType::Float32 => {
                self.push_each(array.as_primitive::<Float32Type>(), |out, value| put_bytes(out, &value.to_be_bytes()));
            }
            DataType::Float64 => {
                self.push_each(array.as_primitive::<Float64Type>(), |out, value| put_bytes(out, &value.to_be_bytes()));
            }
            DataType::Interval(IntervalUnit::MonthDayNano) => {
                self.push_each(array.as_primitive::<IntervalMonthDayNanoType>(), put_interval);
            }
            DataType::Utf8 if is_uuid(field) => self.push_each(array.as_string::<i32>(), put_uuid),
            DataType::Utf8 => self.push_each(array.as_string::<i32>(), |out, text| put_bytes(out, text.as_bytes())),
            DataType::Binary => self.push_each(array.as_binary::<i32>(), put_bytes),
            DataType::LargeBinary => {
                let mut short = Vec::new();
                self.push_each(array.as_binary::<i64>(), |out, number| {
                    short.clear();
                    Numeric::shorten(number, &mut short);
                    put_bytes(out, &short);
                });
            }
            DataType::List(item) => self.push_lists(array.as_list(), item)?,
            other => return Err(unsupported(other, field)),
        }
        Ok(())
    }

    fn push_integers<T: ArrowPrimitiveType<Native: Into<i128>>>(&mut self, array: &ArrayRef) {
        self.push_each(array.as_primitive::<T>(), |out, value| put_integer(out, value.into()));
    }

    fn push_lists(&mut self, lists: &ListArray, item: &Field) -> Result<(), ArrowError> {
        // A slice of an array still has the items of all its lists.
        let offsets = lists.value_offsets();
        let first = offsets[0] as usize;
        let count = offsets[lists.len()] as usize - first;
        let mut items = Self::with_capacity(count, 0);
        items.push_all(&lists.values().slice(first, count), item)?;

        let start = |row: usize| items.starts[offsets[row] as usize - first];
        let list = |row: usize| lists.is_valid(row).then(|| &items.bytes[start(row)..start(row + 1)]);
        self.push_each((0..lists.len()).map(list), put_bytes);
        Ok(())
    }

    fn push_each<T>(&mut self, values: impl IntoIterator<Item = Option<T>>, mut put: impl FnMut(&mut Vec<u8>, T)) {
        for value in values {
            match value {
                Some(value) => put(&mut self.bytes, value),
                None => self.bytes.push(NULL),
            }
            self.end_value();
        }
    }
}

/// Builds a column from the [`contents`] of its values.
pub(super) fn unpack(values: &[Option<&[u8]>], field: &Field) -> Result<ArrayRef, ArrowError> {
    let copy = |value: &[u8], out: &mut Vec<u8>| out.extend_from_slice(value);
    match field.data_type() {
        DataType::Boolean => {
            let bits = BooleanBuffer::collect_bool(values.len(), |row| values[row].is_some_and(|one| !one.is_empty()));
            Ok(Arc::new(BooleanArray::new(bits, nulls_of(values))))
        }
        DataType::Int16 => integers::<Int16Type>(values, field),
        DataType::Int32 => integers::<Int32Type>(values, field),
        DataType::Int64 => integers::<Int64Type>(values, field),
        DataType::Date32 => integers::<Date32Type>(values, field),
        DataType::Time64(TimeUnit::Microsecond) => integers::<Time64MicrosecondType>(values, field),
        DataType::Timestamp(TimeUnit::Microsecond, _) => integers::<TimestampMicrosecondType>(values, field),
        DataType::Decimal128(..) => integers::<Decimal128Type>(values, field),
        DataType::Decimal256(..) => primitives::<Decimal256Type>(values, field, wide_decimal_of),
        DataType::Float32 => {
            primitives::<Float32Type>(values, field, |bytes| bytes.try_into().ok().map(f32::from_be_bytes))
        }
        DataType::Float64 => {
            primitives::<Float64Type>(values, field, |bytes| bytes.try_into().ok().map(f64::from_be_bytes))
        }
        DataType::Interval(IntervalUnit::MonthDayNano) => {
            primitives::<IntervalMonthDayNanoType>(values, field, interval_of)
        }
        DataType::Utf8 if is_uuid(field) => byte_strings::<Utf8Type>(values, print_uuid),
        DataType::Utf8 => byte_strings::<Utf8Type>(values, copy),
        DataType::Binary => byte_strings::<BinaryType>(values, copy),
        DataType::LargeBinary => byte_strings::<LargeBinaryType>(values, Numeric::lengthen),
        DataType::List(item) => lists(values, item),
        other => Err(unsupported(other, field)),
    }
}

/// Takes the next header with its contents, if it has any. Returns the header, and all bytes that were taken.
#[inline]
pub(super) fn take_value<'b>(bytes: &mut &'b [u8]) -> Option<(u64, &'b [u8])> {
    let all = *bytes;
    let header = take_varint(bytes)?;
    if header & 1 == 0 {
        *bytes = bytes.get((header / 2) as usize..)?;
    }
    Some((header, &all[..all.len() - bytes.len()]))
}

/// The bytes of a value after its header. `None` for NULL.
#[inline]
pub(super) fn contents(mut value: &[u8]) -> Option<&[u8]> {
    let header = take_varint(&mut value)?;
    (header & 1 == 0).then_some(value)
}

/// Appends a number in groups of seven bits, lowest first. Each byte but the last has its highest bit set.
#[inline]
pub fn put_varint(out: &mut Vec<u8>, mut number: u64) {
    while number >= 0x80 {
        out.push(number as u8 | 0x80);
        number >>= 7;
    }
    out.push(number as u8);
}

/// Takes what [`put_varint`] has written. `None` if it is incomplete.
#[inline]
pub fn take_varint(bytes: &mut &[u8]) -> Option<u64> {
    let mut number = 0;
    let mut shift = 0;
    while shift < u64::BITS {
        let [byte, rest @ ..] = *bytes else { return None };
        *bytes = rest;
        number |= u64::from(*byte & 0x7f) << shift;
        if *byte < 0x80 {
            return Some(number);
        }
        shift += 7;
    }
    None
}

#[inline]
fn put_bytes(out: &mut Vec<u8>, bytes: &[u8]) {
    put_varint(out, 2 * bytes.len() as u64);
    out.extend_from_slice(bytes);
}

/// Omits the leading bytes that only repeat the sign. Zero has no bytes.
#[inline]
fn put_integer(out: &mut Vec<u8>, number: i128) {
    let sign_bits = if number < 0 { number.leading_ones() } else { number.leading_zeros() };
    let omitted = if number == 0 { size_of::<i128>() } else { (sign_bits as usize - 1) / 8 };
    put_bytes(out, &number.to_be_bytes()[omitted..]);
}

#[inline]
fn integer_of(bytes: &[u8]) -> Option<i128> {
    let mut number: i128 = if matches!(bytes, [0x80..=0xff, ..]) { -1 } else { 0 };
    for byte in bytes {
        number = (number << 8) | i128::from(*byte);
    }
    (bytes.len() <= size_of::<i128>()).then_some(number)
}

fn put_wide_decimal(out: &mut Vec<u8>, number: i256) {
    match number.to_i128() {
        Some(narrow) => put_integer(out, narrow),
        None => put_bytes(out, &number.to_be_bytes()),
    }
}

fn wide_decimal_of(bytes: &[u8]) -> Option<i256> {
    integer_of(bytes).map(i256::from_i128).or_else(|| bytes.try_into().ok().map(i256::from_be_bytes))
}

fn put_interval(out: &mut Vec<u8>, IntervalMonthDayNano { months, days, nanoseconds }: IntervalMonthDayNano) {
    put_integer(out, (i128::from(months) << 96) | (i128::from(days as u32) << 64) | i128::from(nanoseconds as u64));
}

fn interval_of(bytes: &[u8]) -> Option<IntervalMonthDayNano> {
    integer_of(bytes).map(|bits| IntervalMonthDayNano::new((bits >> 96) as i32, (bits >> 64) as i32, bits as i64))
}

fn put_uuid(out: &mut Vec<u8>, text: &str) {
    match printed_uuid(text) {
        Some(uuid) => put_bytes(out, uuid.as_bytes()),
        None => put_bytes(out, &[&OTHER_TEXT[..], text.as_bytes()].concat()),
    }
}

/// `None` unless PostgreSQL prints a `uuid` as exactly this text.
pub(crate) fn printed_uuid(text: &str) -> Option<Uuid> {
    let is_printed = text.len() == Hyphenated::LENGTH && !text.bytes().any(|byte| byte.is_ascii_uppercase());
    Uuid::try_parse(text).ok().filter(|_| is_printed)
}

fn print_uuid(bytes: &[u8], out: &mut Vec<u8>) {
    match Uuid::from_slice(bytes) {
        Ok(uuid) => out.extend_from_slice(uuid.hyphenated().encode_lower(&mut Uuid::encode_buffer()).as_bytes()),
        Err(_) => out.extend_from_slice(bytes.get(OTHER_TEXT.len()..).unwrap_or_default()),
    }
}

pub(super) fn is_uuid(field: &Field) -> bool {
    field.metadata().get(PG_TYPE_KEY).is_some_and(|name| name == "uuid")
}

fn integers<T: ArrowPrimitiveType<Native: TryFrom<i128>>>(
    values: &[Option<&[u8]>],
    field: &Field,
) -> Result<ArrayRef, ArrowError> {
    primitives::<T>(values, field, |bytes| integer_of(bytes)?.try_into().ok())
}

fn primitives<T: ArrowPrimitiveType>(
    values: &[Option<&[u8]>],
    field: &Field,
    read: impl Fn(&[u8]) -> Option<T::Native>,
) -> Result<ArrayRef, ArrowError> {
    let mut numbers = Vec::with_capacity(values.len());
    for value in values {
        numbers.push(match value {
            Some(bytes) => read(bytes).ok_or_else(malformed)?,
            None => T::Native::default(),
        });
    }
    Ok(Arc::new(PrimitiveArray::<T>::new(numbers.into(), nulls_of(values)).with_data_type(field.data_type().clone())))
}

fn byte_strings<T: ByteArrayType>(
    values: &[Option<&[u8]>],
    append: impl Fn(&[u8], &mut Vec<u8>),
) -> Result<ArrayRef, ArrowError> {
    let mut bytes = Vec::<u8>::with_capacity(values.iter().flatten().map(|value| value.len()).sum());
    let mut offsets = Vec::with_capacity(values.len() + 1);
    offsets.push(T::Offset::default());
    for value in values {
        if let Some(value) = value {
            append(value, &mut bytes);
        }
        offsets.push(offset_of::<T::Offset>(bytes.len())?);
    }

    let offsets = OffsetBuffer::new(offsets.into());
    Ok(Arc::new(GenericByteArray::<T>::try_new(offsets, Buffer::from_vec(bytes), nulls_of(values))?))
}

fn lists(values: &[Option<&[u8]>], item: &FieldRef) -> Result<ArrayRef, ArrowError> {
    let mut items = Vec::new();
    let mut offsets = vec![0_i32];
    for value in values {
        let mut rest = value.unwrap_or_default();
        while !rest.is_empty() {
            let (_, item) = take_value(&mut rest).ok_or_else(malformed)?;
            items.push(contents(item));
        }
        offsets.push(offset_of(items.len())?);
    }

    let offsets = OffsetBuffer::new(offsets.into());
    Ok(Arc::new(ListArray::try_new(Arc::clone(item), offsets, unpack(&items, item)?, nulls_of(values))?))
}

fn offset_of<T: ArrowNativeType>(length: usize) -> Result<T, ArrowError> {
    T::from_usize(length).ok_or(ArrowError::OffsetOverflowError(length))
}

fn nulls_of(values: &[Option<&[u8]>]) -> Option<NullBuffer> {
    let has_null = values.iter().any(Option::is_none);
    has_null.then(|| NullBuffer::new(BooleanBuffer::collect_bool(values.len(), |row| values[row].is_some())))
}

fn unsupported(data_type: &DataType, field: &Field) -> ArrowError {
    ArrowError::SchemaError(format!("column \"{}\" cannot store values of the type {data_type}", field.name()))
}
