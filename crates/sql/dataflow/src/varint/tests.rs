//! Tests that variable-length integers are read as they were written, and that reading arbitrary bytes does not panic.

use proptest::prelude::*;

use super::*;

proptest! {
    #[test]
    fn integers_and_bytes_round_trip(value: i128, unsigned: u128, bytes: Vec<u8>) {
        let mut out = Vec::new();
        put_signed(&mut out, value);
        put_unsigned(&mut out, unsigned);
        put_bytes(&mut out, &bytes);
        let mut rest = &out[..];
        prop_assert_eq!(take_signed(&mut rest), Some(value));
        prop_assert_eq!(take_unsigned(&mut rest), Some(unsigned));
        prop_assert_eq!(take_bytes(&mut rest), Some(&bytes[..]));
        prop_assert!(rest.is_empty());
    }

    #[test]
    fn anything_can_be_read(bytes: Vec<u8>) {
        let mut rest = &bytes[..];
        while take_signed(&mut rest).is_some() && take_bytes(&mut rest).is_some() {}
    }
}
