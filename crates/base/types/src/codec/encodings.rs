//! `Codec`, the trait of types that can be written to the log or to a checkpoint, and its implementations for numbers,
//! strings, options and collections.
//!
//! A type that derives the trait is encoded as its fields with these implementations. Stored data depends on all of
//! them, so none may change.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use uuid::Uuid;

use crate::codec::{DecodeError, Reader, Writer};

/// A type with an encoding. Derive it, unless the layout is irregular.
///
/// A derived struct is its fields **in the order of their declaration**, so moving a field changes the format. A derived
/// enum is a tag of one byte, then the fields of that variant.
///
/// | `#[codec(…)]` | On | Meaning |
/// |---|---|---|
/// | `version = CONSTANT` | a type | Adds the methods `encode` and `decode` for a stored value with this format version |
/// | `closed` | an enum | An unknown tag is [`DecodeError::Malformed`] instead of [`DecodeError::UnknownTag`] |
/// | `tag = NUMBER` | a variant | Its tag. A variant with an explicit discriminant uses that instead |
/// | `with = LAYOUT` | a field | Uses this [`Layout`](crate::codec::Layout) instead of the encoding of the field's type |
/// | `skip` | a field | Is not written, and is read as its default |
pub trait Codec: Sized {
    fn write(&self, out: &mut Writer);

    fn read(from: &mut Reader) -> Result<Self, DecodeError>;
}

macro_rules! primitives {
    ($($type:ident)*) => {$(
        impl Codec for $type {
            fn write(&self, out: &mut Writer) {
                out.$type(*self);
            }

            fn read(from: &mut Reader) -> Result<Self, DecodeError> {
                from.$type()
            }
        }
    )*};
}

primitives!(bool u8 u16 i16 u32 i32 u64 i64);

impl Codec for u128 {
    fn write(&self, out: &mut Writer) {
        out.put(&self.to_be_bytes());
    }

    fn read(from: &mut Reader) -> Result<Self, DecodeError> {
        from.get().map(Self::from_be_bytes)
    }
}

/// As a `u64`.
impl Codec for usize {
    fn write(&self, out: &mut Writer) {
        out.u64(*self as u64);
    }

    fn read(from: &mut Reader) -> Result<Self, DecodeError> {
        Self::try_from(from.u64()?).map_err(|_| DecodeError::Malformed)
    }
}

/// The bytes, without a length.
impl<const N: usize> Codec for [u8; N] {
    fn write(&self, out: &mut Writer) {
        out.raw(self);
    }

    fn read(from: &mut Reader) -> Result<Self, DecodeError> {
        from.array()
    }
}

impl Codec for Uuid {
    fn write(&self, out: &mut Writer) {
        out.put(self.as_bytes());
    }

    fn read(from: &mut Reader) -> Result<Self, DecodeError> {
        from.get().map(Self::from_bytes)
    }
}

/// A length, then the bytes. They are read as a slice of the input.
impl Codec for Bytes {
    fn write(&self, out: &mut Writer) {
        out.bytes(self);
    }

    fn read(from: &mut Reader) -> Result<Self, DecodeError> {
        from.slice()
    }
}

impl Codec for String {
    fn write(&self, out: &mut Writer) {
        out.text(self);
    }

    fn read(from: &mut Reader) -> Result<Self, DecodeError> {
        from.text()
    }
}

impl Codec for Arc<str> {
    fn write(&self, out: &mut Writer) {
        out.text(self);
    }

    fn read(from: &mut Reader) -> Result<Self, DecodeError> {
        from.text().map(Self::from)
    }
}

impl<T: Codec> Codec for Arc<T> {
    fn write(&self, out: &mut Writer) {
        T::write(self, out);
    }

    fn read(from: &mut Reader) -> Result<Self, DecodeError> {
        T::read(from).map(Self::new)
    }
}

/// A `bool`, then the value if there is one.
impl<T: Codec> Codec for Option<T> {
    fn write(&self, out: &mut Writer) {
        out.bool(self.is_some());
        if let Some(value) = self {
            out.put(value);
        }
    }

    fn read(from: &mut Reader) -> Result<Self, DecodeError> {
        from.bool()?.then(|| from.get()).transpose()
    }
}

impl<A: Codec, B: Codec> Codec for (A, B) {
    fn write(&self, out: &mut Writer) {
        out.put(&self.0);
        out.put(&self.1);
    }

    fn read(from: &mut Reader) -> Result<Self, DecodeError> {
        Ok((from.get()?, from.get()?))
    }
}

impl<T: Codec> Codec for Range<T> {
    fn write(&self, out: &mut Writer) {
        out.put(&self.start);
        out.put(&self.end);
    }

    fn read(from: &mut Reader) -> Result<Self, DecodeError> {
        Ok(from.get()?..from.get()?)
    }
}

impl<T: Codec> Codec for Vec<T> {
    fn write(&self, out: &mut Writer) {
        out.list(self.iter());
    }

    fn read(from: &mut Reader) -> Result<Self, DecodeError> {
        from.list(T::read)
    }
}

impl<T: Codec> Codec for VecDeque<T> {
    fn write(&self, out: &mut Writer) {
        out.list(self.iter());
    }

    fn read(from: &mut Reader) -> Result<Self, DecodeError> {
        from.list(T::read).map(Self::from)
    }
}

impl<T: Codec + Ord> Codec for BTreeSet<T> {
    fn write(&self, out: &mut Writer) {
        out.list(self.iter());
    }

    fn read(from: &mut Reader) -> Result<Self, DecodeError> {
        from.list(T::read).map(Self::from_iter)
    }
}

/// A list of pairs, in the order of the keys.
impl<K: Codec + Ord, V: Codec> Codec for BTreeMap<K, V> {
    fn write(&self, out: &mut Writer) {
        out.count(self.len());
        for (key, value) in self {
            out.put(key);
            out.put(value);
        }
    }

    fn read(from: &mut Reader) -> Result<Self, DecodeError> {
        from.list(<(K, V)>::read).map(Self::from_iter)
    }
}
