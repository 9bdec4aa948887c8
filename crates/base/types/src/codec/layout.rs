//! Other encodings for a field of a command or a stored value.
//!
//! With `#[derive(Codec)]`, each field has the encoding of its type. A *layout*, chosen with `#[codec(with = …)]`,
//! replaces that. For example, `Rest` stores a record batch without a length and without copying it, and `Trailing`
//! lets old data lack a last field.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::marker::PhantomData;

use bytes::Bytes;

use crate::codec::{Codec, DecodeError, Reader, Writer};

/// Another encoding for values of the type `T`.
pub trait Layout<T> {
    fn write(value: &T, out: &mut Writer);

    fn read(from: &mut Reader) -> Result<T, DecodeError>;
}

/// All remaining bytes, without a length. They are never copied. No field may follow.
#[derive(Debug)]
pub struct Rest;

/// A length, then bytes that the writer does not copy. Use it for record batches.
#[derive(Debug)]
pub struct Shared;

/// A length, then bytes that the reader copies. Use it for a small value that is kept for long, because a slice would keep
/// the whole input in memory.
#[derive(Debug)]
pub struct Copied;

/// The length of the value in bytes, then the value.
#[derive(Debug)]
pub struct Framed;

/// A list whose items have the layout `L`.
#[derive(Debug)]
pub struct Each<L>(PhantomData<L>);

/// The items of a collection without a count, up to the end of the input. No field may follow.
#[derive(Debug)]
pub struct ToEnd;

/// An option without a flag: it is `None` if the input has ended. No field may follow.
#[derive(Debug)]
pub struct Trailing;

impl Layout<Bytes> for Rest {
    fn write(bytes: &Bytes, out: &mut Writer) {
        out.rest(bytes.clone());
    }

    fn read(from: &mut Reader) -> Result<Bytes, DecodeError> {
        Ok(from.rest())
    }
}

impl Layout<Bytes> for Shared {
    fn write(bytes: &Bytes, out: &mut Writer) {
        out.count(bytes.len());
        out.rest(bytes.clone());
    }

    fn read(from: &mut Reader) -> Result<Bytes, DecodeError> {
        from.slice()
    }
}

impl Layout<Bytes> for Copied {
    fn write(bytes: &Bytes, out: &mut Writer) {
        out.bytes(bytes);
    }

    fn read(from: &mut Reader) -> Result<Bytes, DecodeError> {
        Ok(Bytes::copy_from_slice(&from.slice()?))
    }
}

impl<T: Codec> Layout<T> for Framed {
    fn write(value: &T, out: &mut Writer) {
        out.sized(|out| out.put(value));
    }

    fn read(from: &mut Reader) -> Result<T, DecodeError> {
        let mut frame = Reader::new(from.slice()?);
        let value = frame.get()?;
        frame.expect_end()?;
        Ok(value)
    }
}

impl<T, L: Layout<T>> Layout<Vec<T>> for Each<L> {
    fn write(items: &Vec<T>, out: &mut Writer) {
        out.count(items.len());
        items.iter().for_each(|item| L::write(item, out));
    }

    fn read(from: &mut Reader) -> Result<Vec<T>, DecodeError> {
        from.list(L::read)
    }
}

impl<T: Codec> Layout<Vec<T>> for ToEnd {
    fn write(items: &Vec<T>, out: &mut Writer) {
        items.iter().for_each(|item| out.put(item));
    }

    fn read(from: &mut Reader) -> Result<Vec<T>, DecodeError> {
        from.list_to_end(T::read)
    }
}

impl<T: Codec> Layout<VecDeque<T>> for ToEnd {
    fn write(items: &VecDeque<T>, out: &mut Writer) {
        items.iter().for_each(|item| out.put(item));
    }

    fn read(from: &mut Reader) -> Result<VecDeque<T>, DecodeError> {
        from.list_to_end(T::read).map(VecDeque::from)
    }
}

impl<T: Codec + Ord> Layout<BTreeSet<T>> for ToEnd {
    fn write(items: &BTreeSet<T>, out: &mut Writer) {
        items.iter().for_each(|item| out.put(item));
    }

    fn read(from: &mut Reader) -> Result<BTreeSet<T>, DecodeError> {
        from.list_to_end(T::read).map(BTreeSet::from_iter)
    }
}

impl<K: Codec + Ord, V: Codec> Layout<BTreeMap<K, V>> for ToEnd {
    fn write(map: &BTreeMap<K, V>, out: &mut Writer) {
        for (key, value) in map {
            out.put(key);
            out.put(value);
        }
    }

    fn read(from: &mut Reader) -> Result<BTreeMap<K, V>, DecodeError> {
        from.list_to_end(<(K, V)>::read).map(BTreeMap::from_iter)
    }
}

impl<T: Codec> Layout<Option<T>> for Trailing {
    fn write(value: &Option<T>, out: &mut Writer) {
        if let Some(value) = value {
            out.put(value);
        }
    }

    fn read(from: &mut Reader) -> Result<Option<T>, DecodeError> {
        if from.is_at_end() { Ok(None) } else { from.get().map(Some) }
    }
}
