use crate::text::{date_text, decimal_text, digits, timestamp_text};
use proptest::prelude::*;

use super::{
    boolean, bytes, date, decimal128, float, integer, iso_interval, long_decimal, scaled, short_decimal, time,
    timestamp, unscaled,
};

const DAY: i64 = 86_400_000_000;

#[test]
fn whole_numbers_are_exact_or_nothing() {
    assert_eq!(integer("9223372036854775807"), Some(i64::MAX));
    assert_eq!(integer("-9223372036854775808"), Some(i64::MIN));
    assert_eq!(integer("-9223372036854775808.0"), Some(i64::MIN));
    assert_eq!(integer("9223372036854775808"), None);
    assert_eq!(integer("9007199254740993"), Some(9_007_199_254_740_993));
    assert_eq!(integer("5.0"), Some(5));
    assert_eq!(integer("5e3"), Some(5000));
    assert_eq!(integer("1500e-2"), Some(15));
    assert_eq!(integer("0.5"), None);
    assert_eq!(integer("1e-400"), None);
    for nonsense in ["", "-", "1x", "1e99999999999999999999", "1e9223372036854775807", "1e-9223372036854775808"] {
        assert_eq!(integer(nonsense), None, "of {nonsense:?}");
    }
}

#[test]
fn decimals_keep_their_digits_and_round_half_away_from_zero() {
    assert_eq!(decimal128("0.1", 18, 2), Some(10));
    assert_eq!(decimal128("-12345678901234567890.12", 38, 2), Some(-1_234_567_890_123_456_789_012));
    assert_eq!(decimal128("1.005", 18, 2), Some(101));
    assert_eq!(decimal128("-1.005", 18, 2), Some(-101));
    assert_eq!(decimal128("1.0049999", 18, 2), Some(100));
    assert_eq!(decimal128("9.999", 3, 2), None);
    assert_eq!(decimal128("0.004", 3, 2), Some(0));
    assert_eq!(decimal128("0.005", 3, 2), Some(1));
    assert_eq!(decimal128("0.0005", 3, 2), Some(0));
    assert_eq!(decimal128("1.5e1", 3, 1), Some(150));
    assert_eq!(decimal128("0e500", 3, 1), Some(0));
    assert_eq!(decimal128("1e500", 3, 1), None);
    assert_eq!(decimal128("1e-9223372036854775807", 3, 1), Some(0));
    assert_eq!(unscaled("-1.5", 50, 3), Some("-01500".to_owned()));
}

#[test]
fn floats_are_finite_unless_they_say_so() {
    assert_eq!(float("1.5e3"), Some(1500.0));
    assert_eq!(float("1e999"), None);
    assert_eq!(float("-Infinity"), Some(f64::NEG_INFINITY));
    assert!(float("NaN").is_some_and(f64::is_nan));
}

#[test]
fn moments_are_read_in_iso_8601() {
    assert_eq!(date("1970-01-01"), Some(0));
    assert_eq!(date("2024-02-29"), Some(19_782));
    assert_eq!(date("2023-02-29"), None);
    assert_eq!(date("1900-02-29"), None);
    assert_eq!(date("0001-01-01"), Some(-719_162));
    assert_eq!(date("2024-02-29T10:00:00Z"), Some(19_782));
    assert_eq!(time("13:30"), Some(48_600_000_000));
    assert_eq!(time("23:59:59.9999996"), Some(DAY));
    assert_eq!(time("24:00:00"), Some(DAY));
    assert_eq!(time("24:00:01"), None);
    assert_eq!(timestamp("1970-01-02"), Some((DAY, None)));
    assert_eq!(timestamp("1970-01-01T00:00:01.5Z"), Some((1_500_000, Some(0))));
    assert_eq!(timestamp("1970-01-01 02:00:00+02"), Some((7_200_000_000, Some(7_200_000_000))));
    assert_eq!(timestamp("1970-01-01T02:00:00-0530"), Some((7_200_000_000, Some(-19_800_000_000))));
    for nonsense in ["1970-01-01T", "1970-1-1", "1970-01-01T25:00:00", "1970-01-01T00:00:00+99", "now", "1970-01-01x"] {
        assert_eq!(timestamp(nonsense), None, "of {nonsense:?}");
    }
    assert_eq!(scaled("1700000000123.4567", 3), Some(1_700_000_000_123_457));
    assert_eq!(scaled("-1", 3), Some(-1000));
    assert_eq!(timestamp_text(-1), "1969-12-31T23:59:59.999999");
    assert_eq!(timestamp(&timestamp_text(1_709_213_400_000_001)), Some((1_709_213_400_000_001, None)));
}

#[test]
fn digits_take_their_point() {
    assert_eq!(["7", "-7", "-1234"].map(|digits| decimal_text(digits, 2)), ["0.07", "-0.07", "-12.34"]);
    assert_eq!(decimal_text("12", 0), "12");
}

#[test]
fn durations_are_read_in_iso_8601() {
    assert_eq!(iso_interval("P1Y2M3W4DT5H6M7.5S"), Some((14, 25, 18_367_500_000_000)));
    assert_eq!(iso_interval("-PT0.000001S"), Some((0, 0, -1000)));
    assert_eq!(iso_interval("PT-1H"), Some((0, 0, -3_600_000_000_000)));
    for nonsense in ["P", "PT", "P1H", "PT1D", "P1", "1D", "PTT1H", "P1DT", "PxD"] {
        assert_eq!(iso_interval(nonsense), None, "of {nonsense:?}");
    }
}

#[test]
fn other_values_are_read_as_postgresql_does() {
    assert_eq!(boolean(" Yes "), Some(true));
    assert_eq!(boolean("off"), Some(false));
    assert_eq!(boolean("2"), None);
    assert_eq!(bytes("\\x00fF"), Some(vec![0, 255]));
    assert_eq!(bytes("\\x0"), None);
    assert_eq!(bytes("AP8="), Some(vec![0, 255]));
    assert_eq!(digits(&[0xff, 0x38]).as_deref(), Some("-200"));
    assert_eq!(digits(&[]), None);
    assert_eq!(digits(&[1; 33]), None);
}

proptest! {
    #[test]
    fn decimal_text_round_trips(value: i64, scale in 0..18_i8) {
        let sign = if value < 0 { "-" } else { "" };
        let text = format!("{:019}", value.unsigned_abs());
        let (whole, fraction) = text.split_at(text.len() - scale as usize);
        prop_assert_eq!(decimal128(&format!("{sign}{whole}.{fraction}"), 38, scale), Some(value.into()));
    }

    #[test]
    fn the_short_way_to_a_decimal_leads_where_the_long_one_does(
        text in "-?[0-9]{0,12}(\\.[0-9]{0,8})?", precision in 1..39_u8, scale in 0..6_i8
    ) {
        if let Some(value) = short_decimal(&text, precision, scale.min(precision as i8)) {
            prop_assert_eq!(long_decimal(&text, precision, scale.min(precision as i8)), Some(value));
        }
    }

    #[test]
    fn no_text_makes_a_reader_fail(text in ".*") {
        let _ = (integer(&text), float(&text), decimal128(&text, 10, 2), unscaled(&text, 70, 2), boolean(&text));
        let _ = (iso_interval(&text), iso_interval(&format!("P{text}")));
        let _ = (date(&text), time(&text), timestamp(&text), scaled(&text, 3), bytes(&text));
    }

    #[test]
    fn dates_follow_each_other(days in -719_162..2_000_000_i64) {
        let (year, month, day) = civil(days);
        let text = format!("{year:04}-{month:02}-{day:02}");
        prop_assert_eq!(date(&text), Some(days as i32));
        prop_assert_eq!(date_text(days), text);
    }
}

/// The calendar, walked year by year and month by month.
fn civil(days: i64) -> (i64, i64, i64) {
    let mut year = 1;
    let mut left = days + 719_162;
    let length = |year: i64| if super::days_of_month(year, 2) == 29 { 366 } else { 365 };
    while left >= 146_097 {
        left -= 146_097;
        year += 400;
    }
    while left >= length(year) {
        left -= length(year);
        year += 1;
    }
    let mut month = 1;
    while left >= super::days_of_month(year, month) {
        left -= super::days_of_month(year, month);
        month += 1;
    }
    (year, month, left + 1)
}
