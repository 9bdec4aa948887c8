//! The bytes that derived codecs write, and the input that they refuse.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::fmt::Debug;
use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use proptest::prelude::*;
use uuid::Uuid;

use crate::codec::{Codec, Copied, DecodeError, Each, Framed, Reader, Rest, Shared, ToEnd, Trailing, Writer};

#[derive(Debug, PartialEq, Codec)]
struct Unit;

#[derive(Debug, PartialEq, Codec)]
struct Pair(u8, i16);

/// Its fields have the names of the parameters of `Codec`.
#[derive(Debug, PartialEq, Codec)]
#[codec(version = 2)]
struct Stored {
    out: u16,
    #[codec(skip)]
    cached: u64,
    from: Option<String>,
    shapes: Vec<Shape>,
}

#[derive(Clone, Debug, PartialEq, Codec)]
enum Shape {
    #[codec(tag = 7)]
    Empty,
    #[codec(tag = 0)]
    Numbered(u32),
    #[codec(tag = 255)]
    Named { name: String, is_new: bool },
}

#[derive(Debug, PartialEq, Codec)]
#[codec(closed)]
enum Level {
    Low = 3,
    High = 1,
}

#[derive(Debug, PartialEq, Codec)]
struct Batches {
    plain: Bytes,
    #[codec(with = Copied)]
    copied: Bytes,
    #[codec(with = Shared)]
    shared: Bytes,
    #[codec(with = Rest)]
    rest: Bytes,
}

#[derive(Debug, PartialEq, Codec)]
struct Frames(#[codec(with = Each<Framed>)] Vec<Pair>);

#[derive(Debug, PartialEq, Codec)]
struct Uncounted(u8, #[codec(with = ToEnd)] BTreeMap<u8, u16>);

#[derive(Debug, PartialEq, Codec)]
struct Extended(u8, #[codec(with = Trailing)] Option<u16>);

fn read<T: Codec>(bytes: &[u8]) -> Result<T, DecodeError> {
    let mut from = Reader::new(Bytes::copy_from_slice(bytes));
    let value = from.get()?;
    from.expect_end().map(|()| value)
}

#[track_caller]
fn assert_bytes<T: Codec + Debug + PartialEq>(value: T, bytes: &[u8]) {
    let mut out = Writer::default();
    out.put(&value);
    assert_eq!(out.into_bytes(), bytes);
    assert_eq!(read(bytes), Ok(value));
}

#[test]
fn a_struct_is_its_fields_in_order() {
    assert_bytes(Unit, &[]);
    assert_bytes(Pair(1, -2), &[1, 0xff, 0xfe]);
}

#[test]
fn an_enum_is_its_tag_and_then_its_fields() {
    assert_bytes(Shape::Empty, &[7]);
    assert_bytes(Shape::Numbered(5), &[0, 0, 0, 0, 5]);
    assert_bytes(Shape::Named { name: "a".to_owned(), is_new: true }, &[255, 0, 0, 0, 1, b'a', 1]);
    assert_bytes(Level::Low, &[3]);
    assert_bytes(Level::High, &[1]);

    assert_eq!(read::<Shape>(&[1]), Err(DecodeError::UnknownTag { tag: 1 }));
    assert_eq!(read::<Level>(&[0]), Err(DecodeError::Malformed));
}

#[test]
fn a_stored_value_has_a_version_and_omits_skipped_fields() {
    let stored = Stored { out: 1, cached: 9, from: None, shapes: vec![Shape::Empty] };
    assert_eq!(stored.encode()[..], [2, 0, 1, 0, 0, 0, 0, 1, 7]);
    assert_eq!(Stored::decode(stored.encode()), Ok(Stored { cached: 0, ..stored }));

    let decode = |bytes: &'static [u8]| Stored::decode(Bytes::from_static(bytes));
    assert_eq!(decode(&[3]), Err(DecodeError::NewerFormat { found: 3, known: 2 }));
    assert_eq!(decode(&[2, 0, 1, 0, 0, 0, 0, 0, 0]), Err(DecodeError::Malformed), "a trailing byte");
    assert_eq!(decode(&[2, 0, 1, 2]), Err(DecodeError::Malformed), "the flag of an option");
    assert_eq!(decode(&[2, 0, 1, 0, 0xff, 0xff, 0xff, 0xff, 7]), Err(DecodeError::Short), "a false count");
}

#[test]
fn standard_types_have_fixed_encodings() {
    assert_bytes(1_usize, &[0, 0, 0, 0, 0, 0, 0, 1]);
    assert_bytes(1_u128, &1_u128.to_be_bytes());
    assert_bytes(Uuid::from_u128(1), &1_u128.to_be_bytes());
    assert_bytes(Arc::<str>::from("a"), &[0, 0, 0, 1, b'a']);
    assert_bytes(Arc::new(Some(4_u8)), &[1, 4]);
    assert_bytes(Range { start: 1_u8, end: 2 }, &[1, 2]);
    assert_bytes(VecDeque::from([2_u8, 1]), &[0, 0, 0, 2, 2, 1]);
    assert_bytes(BTreeSet::from([2_u8, 1]), &[0, 0, 0, 2, 1, 2]);
    assert_bytes(BTreeMap::from([(2_u8, true), (1, false)]), &[0, 0, 0, 2, 1, 0, 2, 1]);
}

#[test]
fn a_field_can_choose_a_layout() {
    assert_bytes(Frames(vec![Pair(1, 2)]), &[0, 0, 0, 1, 0, 0, 0, 3, 1, 0, 2]);
    assert_eq!(read::<Frames>(&[0, 0, 0, 1, 0, 0, 0, 4, 1, 0, 2, 0]), Err(DecodeError::Malformed));

    assert_bytes(Uncounted(9, BTreeMap::from([(1, 2), (3, 4)])), &[9, 1, 0, 2, 3, 0, 4]);
    assert_eq!(read::<Uncounted>(&[9, 1, 0]), Err(DecodeError::Short));

    assert_bytes(Extended(9, None), &[9]);
    assert_bytes(Extended(9, Some(1)), &[9, 0, 1]);
}

#[test]
fn bytes_are_copied_only_where_the_layout_says_so() {
    let input = Bytes::from_static(b"\0\0\0\x01p\0\0\0\x01c\0\0\0\x01sr");
    let is_in_input = |bytes: &Bytes| input.as_ptr_range().contains(&bytes.as_ptr());

    let batches: Batches = Reader::new(input.clone()).get().unwrap();
    let fields = [&batches.plain, &batches.copied, &batches.shared, &batches.rest];
    assert_eq!(fields.map(is_in_input), [true, false, true, true]);

    let mut out = Writer::default();
    out.put(&batches);
    let parts = out.finish();
    assert_eq!(input, parts.concat());
    assert_eq!(Vec::from_iter(parts.into_iter().filter(|part| !part.is_empty() && is_in_input(part))), ["s", "r"]);
}

fn shape() -> impl Strategy<Value = Shape> {
    prop_oneof![
        Just(Shape::Empty),
        any::<u32>().prop_map(Shape::Numbered),
        any::<(String, bool)>().prop_map(|(name, is_new)| Shape::Named { name, is_new }),
    ]
}

proptest! {
    #[test]
    fn a_derived_value_round_trips_and_no_prefix_of_it_decodes(
        out in any::<u16>(),
        from in any::<Option<String>>(),
        shapes in prop::collection::vec(shape(), 0..4),
    ) {
        let stored = Stored { out, cached: 0, from, shapes };
        let bytes = stored.encode();
        for length in 0..bytes.len() {
            prop_assert_eq!(Stored::decode(bytes.slice(..length)), Err(DecodeError::Short));
        }
        prop_assert_eq!(Stored::decode(bytes), Ok(stored));
    }
}
