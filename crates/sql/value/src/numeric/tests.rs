//! The stored forms. The query crate compares arithmetic with PostgreSQL.

use num_bigint::BigInt;

use super::{Numeric, NumericSum, Rounding, SmallNumeric, divide, small_quotient};

const ASCENDING: &str = "-Infinity -1000 -10.5 -10 -1.01 -1.00 -0.001 0.00 0.001 0.1 1 1.01 9 10.0 \
                         123456789012345678901234567890123456789012.5 Infinity NaN";

fn number(text: &str) -> Numeric {
    text.parse().expect(text)
}

fn encoded(text: &str) -> Vec<u8> {
    number(text).encode().expect(text)
}

#[test]
fn the_encoding_keeps_the_text_and_the_order() {
    for text in ASCENDING.split(' ') {
        assert_eq!(Numeric::decode(&encoded(text)).expect(text).to_string(), text);
    }
    assert_eq!(encoded("10.50"), b"\x03\x80\0\0\x02105\0\0\x02");
    assert!(ASCENDING.split(' ').map(encoded).is_sorted());
    assert_eq!(Numeric::key(&encoded("-1.50")), Numeric::key(&encoded("-15e-1")));
}

#[test]
fn the_fast_paths_for_text_agree_with_the_general_ones() {
    let others = "0 -0.0 007.10 .5 5. -.050 +1 1e3 . - 1.2.3 --1 -9223372036854775808 0.0000000000000000001 1e-200";
    for text in ASCENDING.split(' ').chain(others.split(' ')).chain(["", " 1 "]) {
        let mut bytes = vec![7];
        let direct = Numeric::encode_text_into(text, &mut bytes).map(|()| bytes);
        assert_eq!(direct, text.parse::<Numeric>().and_then(|number| number.encode()), "{text}");

        if direct.is_ok() {
            let cells = crate::Cells::AnyNumeric(vec![Some(number(text))]);
            let mut out = bytes::BytesMut::new();
            crate::write_text(&mut out, &cells, 0, crate::Zone::UTC).unwrap();
            assert_eq!(out, number(text).to_string());
        }
    }
}

#[test]
fn damaged_encodings_do_not_panic() {
    let whole = encoded("-10.50");
    for at in 0..whole.len() {
        assert!(Numeric::decode(&whole[..at]).is_err());
        for byte in [0, 0x7f, 0x80, 0xff] {
            let mut damaged = whole.clone();
            damaged[at] = byte;
            assert!(damaged == whole || Numeric::decode(&damaged) != Numeric::decode(&whole));
        }
    }
}

#[test]
fn a_sum_forgets_the_scale_of_a_removed_value() {
    let mut sum = NumericSum::default();
    for (text, weight, expected) in
        [("1.5", 2, "3.0"), ("0.125", 1, "3.125"), ("NaN", 1, "NaN"), ("NaN", -1, "3.125"), ("0.125", -1, "3.0")]
    {
        sum.add(&number(text), weight);
        let mut bytes = Vec::new();
        sum.encode(&mut bytes);
        sum = NumericSum::decode(&mut &bytes[..]).expect("a sum");
        assert_eq!(sum.value(), Some(number(expected)));
    }
}

#[test]
fn small_and_large_numbers_are_rounded_alike() {
    use Rounding::{Down, Nearest, TowardZero, Up};
    let numbers = [i128::MIN, i128::MIN + 1, -15, -10, -4, -1, 1, 2, 10, 14, 15, i128::MAX];
    for (rounding, of_halves) in [(Nearest, [-2, 2]), (TowardZero, [-1, 1]), (Down, [-2, 1]), (Up, [-1, 2])] {
        assert_eq!([-15, 15].map(|dividend| small_quotient(dividend, 10, rounding)), of_halves.map(Some::<i128>));
        for (a, b) in numbers.into_iter().flat_map(|a| numbers.map(|b| (a, b))) {
            let large = divide(&BigInt::from(a), &BigInt::from(b), rounding);
            assert_eq!(small_quotient(a, b, rounding), i128::try_from(large).ok(), "{a} / {b}");
        }
    }
}

#[test]
fn small_numbers_give_the_results_of_large_ones() {
    let others = "0 3 -7.50 9999 10000 0.00009999 86400 1704067200.123456 -0.5 2.5 1e-30 1e30 9007199254740993 \
                  0.1234567890123456789012 18446744073709551616 -170141183460469231731687303715884105727 1e-101";
    let texts = Vec::from_iter(ASCENDING.split(' ').chain(others.split(' ')));
    let smalls = Vec::from_iter(texts.iter().filter_map(|text| Some((SmallNumeric::decode(&encoded(text))?, *text))));
    assert_eq!(texts.len() - smalls.len(), 5);

    let mut compared = 0;
    let mut compare = |small: Option<SmallNumeric>, large: Option<Numeric>, what: &str| {
        let Some(small) = small else { return };
        let mut bytes = Vec::new();
        small.encode(&mut bytes);
        assert_eq!(Some(bytes), large.map(|large| large.encode().unwrap()), "{what}");
        compared += 1;
    };
    for (small, text) in &smalls {
        let large = number(text);
        assert_eq!(small.to_f64(), Some(large.to_f64()), "{text}");
        compare(small.negated(), Some(large.negated()), text);
        compare(small.abs(), Some(large.abs()), text);
        for rounding in [Rounding::Nearest, Rounding::TowardZero, Rounding::Down, Rounding::Up] {
            for places in [i32::MIN, -40, -2, 0, 1, 5, 200, i32::MAX] {
                let Some(rounded) = small.round(places, rounding) else { continue };
                compare(Some(rounded), Some(large.round(places, rounding)), &format!("{text} to {places}"));
            }
        }

        for (other, other_text) in &smalls {
            let right = number(other_text);
            let what = format!("{text} and {other_text}");
            compare(small.plus(*other), Some(large.plus(&right)), &what);
            compare(small.minus(*other), Some(large.minus(&right)), &what);
            compare(small.times(*other), Some(large.times(&right)), &what);
            compare(small.divided(*other), large.divided(&right).ok(), &what);
            compare(small.remainder(*other), large.remainder(&right).ok(), &what);
            let whole = large.quotient(&right, 0, Rounding::TowardZero).ok();
            compare(small.quotient(*other, 0, Rounding::TowardZero), whole, &what);
        }
    }
    assert!(compared > 4000, "{compared}");
}

#[test]
fn a_sum_of_small_numbers_can_be_large() {
    let values = ["1e38", "1e38", "0.5", "1e50", "-0.25", "1"].map(encoded);
    let mut sum = NumericSum::default();
    sum.add_encoded(values.iter().map(Vec::as_slice), 1).unwrap();
    assert_eq!(sum.value().unwrap().to_string(), "100000000000200000000000000000000000000000000000001.25");

    sum.add_encoded(values[..5].iter().map(Vec::as_slice), -1).unwrap();
    assert_eq!(sum.value().unwrap().to_string(), "1");
}
