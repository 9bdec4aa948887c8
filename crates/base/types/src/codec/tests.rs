mod derive;

use bytes::Bytes;
use proptest::prelude::*;

use crate::codec::{DecodeError, Reader, decode, encode};

#[test]
fn a_value_is_its_version_followed_by_big_endian_fields() {
    let bytes = encode(3, |out| {
        out.i16(-2);
        out.rest(Bytes::from_static(b"xy"));
        out.optional_text(Some("a"));
    });
    assert_eq!(bytes[..], [3, 0xff, 0xfe, b'x', b'y', 1, 0, 0, 0, 1, b'a']);
}

#[test]
fn invalid_values_are_rejected() {
    let read = |bytes: &'static [u8]| decode(Bytes::from_static(bytes), 2, Reader::optional_text);
    assert_eq!(read(&[1, 0]), Ok(None));
    assert_eq!(read(&[3, 0]), Err(DecodeError::NewerFormat { found: 3, known: 2 }));
    assert_eq!(read(&[2, 0, 0]), Err(DecodeError::Malformed), "a trailing byte");
    assert_eq!(read(&[2, 2]), Err(DecodeError::Malformed), "not a bool");
    assert_eq!(read(&[2, 1, 0, 0, 0, 1, 0xff]), Err(DecodeError::Malformed), "not UTF-8");
    assert_eq!(read(&[2, 1, 0xff, 0xff, 0xff, 0xff]), Err(DecodeError::Short));
}

proptest! {
    #[test]
    fn a_value_round_trips_and_no_prefix_of_it_decodes(text: String, numbers: Vec<i64>, last: u16) {
        let bytes = encode(1, |out| {
            out.text(&text);
            out.count(numbers.len());
            numbers.iter().for_each(|number| out.i64(*number));
            out.u16(last);
        });
        let read = |bytes| decode(bytes, 1, |from| Ok((from.text()?, from.list(Reader::i64)?, from.u16()?)));
        for length in 0..bytes.len() {
            prop_assert_eq!(read(bytes.slice(..length)), Err(DecodeError::Short));
        }
        prop_assert_eq!(read(bytes), Ok((text, numbers, last)));
    }
}
