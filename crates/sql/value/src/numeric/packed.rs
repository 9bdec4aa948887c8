//! The form in which a running query keeps a `numeric` without a precision, so that arithmetic parses no digits.
//!
//! A column of the type [`PACKED_NUMERIC`] has 16 bytes for each value, which Arrow calls a *view*. If the digits fit
//! in 88 bits, the view has the length 12, a byte with a marker and the scale, and the digits as an integer. Any other
//! value has the bytes of [`Numeric::encode`], whose first one never has the marker. This form is never stored.

use std::sync::Arc;

use arrow::array::{Array, ArrayRef, BinaryViewArray, LargeBinaryArray, LargeBinaryBuilder, make_view};
use arrow::buffer::Buffer;
use arrow::datatypes::DataType;

use super::SmallNumeric;

pub const PACKED_NUMERIC: DataType = DataType::BinaryView;

const SCALE_SHIFT: u32 = 32;
const DIGITS_SHIFT: u32 = 40;
const SCALE_MASK: u64 = 0x7f;
/// The length and the marker.
const HEAD: u64 = 12 | 0x80 << SCALE_SHIFT;
const HEAD_MASK: u64 = 0x80_ffff_ffff;

impl SmallNumeric {
    /// `None` if the view refers to an encoded number.
    #[inline]
    pub fn of_view(view: u128) -> Option<Self> {
        let scale = (view as u64 >> SCALE_SHIFT & SCALE_MASK) as i32;
        (view as u64 & HEAD_MASK == HEAD).then_some(Self { digits: view as i128 >> DIGITS_SHIFT, scale })
    }

    /// The sum and the count of the first `views`, as far as they have one scale. `None` if the first is not small.
    pub(super) fn sum_of_run(views: &[u128]) -> Option<(Self, usize)> {
        let scale = Self::of_view(views[0])?.scale;
        let head = |view: u128| view as u64 & ((1 << DIGITS_SHIFT) - 1);
        let run = views.iter().take_while(|view| head(**view) == head(views[0]));
        let add = |(sum, count): (i128, usize), view: &u128| {
            (sum.wrapping_add(*view as i128 >> DIGITS_SHIFT), count.wrapping_add(1))
        };
        let (digits, count) = run.fold((0, 0), add);
        Some((Self { digits, scale }, count))
    }

    /// `None` if the number has too many digits.
    #[inline]
    pub fn view(self) -> Option<u128> {
        let shifted = self.digits << DIGITS_SHIFT;
        let head = HEAD | (self.scale as u64) << SCALE_SHIFT;
        (shifted >> DIGITS_SHIFT == self.digits).then_some(shifted as u128 | u128::from(head))
    }
}

/// Converts a column of the type [`super::NUMERIC`].
pub fn pack_numerics(encoded: &LargeBinaryArray) -> ArrayRef {
    let mut others = Vec::new();
    let views = encoded.iter().map(|bytes| {
        let Some(bytes) = bytes else { return 0 };
        SmallNumeric::decode(bytes).and_then(SmallNumeric::view).unwrap_or_else(|| {
            let start = u32::try_from(others.len()).expect("a batch has less than 4 GB");
            others.extend_from_slice(bytes);
            make_view(bytes, 0, start)
        })
    });
    let views = Vec::from_iter(views);
    let buffers = Vec::from_iter((!others.is_empty()).then(|| Buffer::from(others)));
    Arc::new(BinaryViewArray::new(views.into(), buffers, encoded.nulls().cloned()))
}

/// The reverse of [`pack_numerics`].
pub fn unpack_numerics(packed: &BinaryViewArray) -> ArrayRef {
    let mut encoded = LargeBinaryBuilder::with_capacity(packed.len(), 0);
    let mut bytes = Vec::new();
    for (view, other) in packed.views().iter().zip(packed) {
        match SmallNumeric::of_view(*view).filter(|_| other.is_some()) {
            Some(small) => {
                bytes.clear();
                small.encode(&mut bytes);
                encoded.append_value(&bytes);
            }
            None => encoded.append_option(other),
        }
    }
    Arc::new(encoded.finish())
}
