use std::collections::HashMap;
use std::sync::Arc;

use bytes::BytesMut;
use datafusion::arrow::array::{Array, ArrayRef, RecordBatch};
use datafusion::arrow::datatypes::{DataType, Field, IntervalMonthDayNano, Schema, i256};
use datafusion::scalar::ScalarValue;
use daybook_value::{type_of_field, uuid_text, write_json};
use postgres_types::Type;
use proptest::prelude::*;

use super::*;
use crate::parameter::{self, Bound};

/// A column with one value, marked with a PostgreSQL type if there is one.
fn cells(value: &ScalarValue, mark: Option<&str>) -> (Cells, Type) {
    let array = value.to_array().unwrap();
    let metadata = mark.map(|mark| HashMap::from([("pg_type".to_owned(), mark.to_owned())])).unwrap_or_default();
    let field = Field::new("c", array.data_type().clone(), true).with_metadata(metadata);
    (Cells::of(&field, &array).unwrap(), type_of_field(&field))
}

fn text_in(value: &ScalarValue, mark: Option<&str>, zone: &str) -> String {
    let mut out = BytesMut::new();
    write_text(&mut out, &cells(value, mark).0, 0, Zone::named(zone)).unwrap();
    String::from_utf8(out.to_vec()).unwrap()
}

fn text(value: ScalarValue) -> String {
    text_in(&value, None, "UTC")
}

fn binary(value: ScalarValue) -> Vec<u8> {
    let mut out = BytesMut::new();
    write_binary(&mut out, &cells(&value, None).0, 0, Zone::named("UTC")).unwrap();
    out.to_vec()
}

fn moment(micros: i64) -> ScalarValue {
    ScalarValue::TimestampMicrosecond(Some(micros), Some("UTC".into()))
}

fn interval(months: i32, days: i32, micros: i64) -> ScalarValue {
    ScalarValue::IntervalMonthDayNano(Some(IntervalMonthDayNano::new(months, days, micros * 1000)))
}

#[test]
fn floats_are_the_shortest_as_postgresql_writes_them() {
    let cases = [
        (0.0, "0"),
        (-0.0, "-0"),
        (0.1, "0.1"),
        (1.0, "1"),
        (-2.5, "-2.5"),
        (100.0, "100"),
        (123456789012345.0, "123456789012345"),
        (1e15, "1e+15"),
        (1.5e300, "1.5e+300"),
        (0.0001, "0.0001"),
        (0.00001, "1e-05"),
        (1.25e-7, "1.25e-07"),
        (5e-324, "5e-324"),
        (0.30000000000000004, "0.30000000000000004"),
        (f64::NAN, "NaN"),
        (f64::INFINITY, "Infinity"),
        (f64::NEG_INFINITY, "-Infinity"),
    ];
    for (value, expected) in cases {
        assert_eq!(text(ScalarValue::Float64(Some(value))), expected);
    }
    for (value, expected) in
        [(0.1, "0.1"), (123456.0, "123456"), (1e6, "1e+06"), (1234567.0, "1.234567e+06"), (16777216.0, "1.6777216e+07")]
    {
        assert_eq!(text(ScalarValue::Float32(Some(value))), expected);
    }
}

#[test]
fn decimals_are_exact() {
    let decimal = |value, scale| ScalarValue::Decimal128(Some(value), 38, scale);
    for (value, expected) in [
        (decimal(1234, 2), "12.34"),
        (decimal(-5, 3), "-0.005"),
        (decimal(0, 2), "0.00"),
        (decimal(7, 0), "7"),
        (decimal(12, -3), "12000"),
        (decimal(i128::from(u64::MAX), 1), "1844674407370955161.5"),
        (ScalarValue::Decimal256(Some(i256::from_i128(-12345)), 76, 4), "-1.2345"),
        (ScalarValue::UInt64(Some(u64::MAX)), "18446744073709551615"),
    ] {
        assert_eq!(text(value), expected);
    }
    // Digits in groups of four around the point: 1, 2345, 6789 of weight 1.
    assert_eq!(binary(decimal(123456789, 4)), [0, 3, 0, 1, 0, 0, 0, 4, 0, 1, 0x09, 0x29, 0x1A, 0x85]);
    assert_eq!(binary(decimal(0, 2)), [0, 0, 0, 0, 0, 0, 0, 2]);
    // 0.00005 is 5000 ten-thousandths of a ten-thousandth: weight -2.
    assert_eq!(binary(decimal(-5, 5)), [0, 1, 0xFF, 0xFE, 0x40, 0, 0, 5, 0x13, 0x88]);
    assert_eq!(binary(decimal(10_000, 0)), [0, 1, 0, 1, 0, 0, 0, 0, 0, 1]);
}

#[test]
fn days_and_moments_are_those_of_the_gregorian_calendar() {
    let date = |days| text(ScalarValue::Date32(Some(days)));
    assert_eq!(date(0), "1970-01-01");
    assert_eq!(date(19_782), "2024-02-29");
    assert_eq!(date(-719_162), "0001-01-01");
    assert_eq!(date(-719_163), "0001-12-31 BC");
    assert_eq!(date(2_932_897), "10000-01-01");
    assert_eq!(date(i32::MAX), "infinity");
    assert_eq!(date(i32::MIN), "-infinity");
    let local = |micros| text(ScalarValue::TimestampMicrosecond(Some(micros), None));
    assert_eq!(local(0), "1970-01-01 00:00:00");
    assert_eq!(local(-1), "1969-12-31 23:59:59.999999");
    assert_eq!(local(1_709_208_000_120_000), "2024-02-29 12:00:00.12");
    assert_eq!(local(i64::MAX), "infinity");
    assert_eq!(text(ScalarValue::Time64Microsecond(Some(3_723_000_001))), "01:02:03.000001");
    assert_eq!(binary(ScalarValue::Date32(Some(10_957))), 0i32.to_be_bytes());
    assert_eq!(binary(moment(946_684_800_000_001)), 1i64.to_be_bytes());
    assert_eq!(binary(moment(i64::MAX)), i64::MAX.to_be_bytes());
}

#[test]
fn moments_are_written_in_the_zone_of_the_session() {
    let summer = moment(1_720_000_000_000_000);
    assert_eq!(text_in(&summer, None, "UTC"), "2024-07-03 09:46:40+00");
    assert_eq!(text_in(&summer, None, "Europe/Berlin"), "2024-07-03 11:46:40+02");
    assert_eq!(text_in(&summer, None, "Asia/Kolkata"), "2024-07-03 15:16:40+05:30");
    assert_eq!(text_in(&summer, None, "-03:30"), "2024-07-03 06:16:40-03:30");
    let winter = moment(1_705_000_000_000_000);
    assert_eq!(text_in(&winter, None, "Europe/Berlin"), "2024-01-11 20:06:40+01");
    // Before standard time zones, offsets were local mean time and included seconds.
    assert_eq!(text_in(&moment(-3_000_000_000_000_000), None, "Europe/Berlin"), "1874-12-07 19:33:28+00:53:28");
}

#[test]
fn intervals_are_in_postgresqls_style() {
    for (value, expected) in [
        (interval(0, 0, 0), "00:00:00"),
        (interval(14, 3, 14_706_500_000), "1 year 2 mons 3 days 04:05:06.5"),
        (interval(-1, 1, -1_000_000), "-1 mons +1 day -00:00:01"),
        (interval(0, -1, 7_200_000_000), "-1 days +02:00:00"),
        (interval(1, 0, 0), "1 mon"),
        (interval(0, 2, 0), "2 days"),
        (interval(0, 0, 360_000_000_000), "100:00:00"),
    ] {
        assert_eq!(text(value), expected);
    }
}

#[test]
fn bytes_uuids_and_json_have_their_types() {
    assert_eq!(text(ScalarValue::Binary(Some(vec![0, 0xAB, 0xFF]))), "\\x00abff");
    let uuid = ScalarValue::Utf8(Some("123e4567-e89b-12d3-a456-426614174000".to_owned()));
    assert_eq!(cells(&uuid, Some("uuid")).1, Type::UUID);
    let mut out = BytesMut::new();
    write_binary(&mut out, &cells(&uuid, Some("uuid")).0, 0, Zone::named("UTC")).unwrap();
    assert_eq!(out[..4], [0x12, 0x3e, 0x45, 0x67]);
    let json = ScalarValue::Utf8(Some("{\"a\": 1}".to_owned()));
    out.clear();
    write_binary(&mut out, &cells(&json, Some("jsonb")).0, 0, Zone::named("UTC")).unwrap();
    assert_eq!(&out[..], b"\x01{\"a\": 1}");
    let no_uuid = ScalarValue::Utf8(Some("x".to_owned()));
    assert!(write_binary(&mut out, &cells(&no_uuid, Some("uuid")).0, 0, Zone::named("UTC")).is_err());
    // A type annotation that does not match the column is ignored.
    assert_eq!(cells(&ScalarValue::Int64(Some(1)), Some("uuid")).1, Type::INT8);
}

fn list(items: &[ScalarValue], data_type: &DataType) -> ScalarValue {
    ScalarValue::List(ScalarValue::new_list(items, data_type, true))
}

#[test]
fn arrays_are_quoted_where_they_must_be() {
    let texts =
        ["a", "", "null", "a b", "x,y", "q\"", "back\\", "{}"].map(|text| ScalarValue::Utf8(Some(text.to_owned())));
    let value = list(&[&texts[..], &[ScalarValue::Utf8(None)]].concat(), &DataType::Utf8);
    assert_eq!(text(value), r#"{a,"","null","a b","x,y","q\"","back\\","{}",NULL}"#);
    let row = |numbers: &[i32]| {
        list(&numbers.iter().map(|number| ScalarValue::Int32(Some(*number))).collect::<Vec<_>>(), &DataType::Int32)
    };
    let matrix = list(&[row(&[1, 2]), row(&[3, 4])], &row(&[]).data_type());
    assert_eq!(text(matrix.clone()), "{{1,2},{3,4}}");
    assert_eq!(cells(&matrix, None).1, Type::INT4_ARRAY);
    let bytes = binary(matrix);
    assert_eq!(bytes[..4], 2i32.to_be_bytes());
    assert_eq!(bytes.len(), 12 + 2 * 8 + 4 * 8);
    assert_eq!(binary(row(&[])), [0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 23]);
    let ragged = list(&[row(&[1, 2]), row(&[3])], &row(&[]).data_type());
    let mut out = BytesMut::new();
    let refused = write_binary(&mut out, &cells(&ragged, None).0, 0, Zone::named("UTC"));
    assert!(matches!(refused, Err(EncodeError::Ragged)));
}

#[test]
fn json_keeps_numbers_and_json_and_quotes_the_rest() {
    let json = |value: ScalarValue, mark| {
        let mut out = BytesMut::new();
        write_json(&mut out, &cells(&value, mark).0, 0, Zone::named("Europe/Berlin")).unwrap();
        String::from_utf8(out.to_vec()).unwrap()
    };
    assert_eq!(json(ScalarValue::Int64(Some(i64::MIN)), None), "-9223372036854775808");
    assert_eq!(json(ScalarValue::Decimal128(Some(110), 10, 2), None), "1.10");
    assert_eq!(json(ScalarValue::Float64(Some(f64::NAN)), None), "\"NaN\"");
    assert_eq!(json(ScalarValue::Utf8(None), None), "null");
    assert_eq!(json(ScalarValue::Utf8(Some("a\"\n\u{1}ü".to_owned())), None), "\"a\\\"\\n\\u0001ü\"");
    assert_eq!(json(ScalarValue::Utf8(Some("[1, 2]".to_owned())), Some("jsonb")), "[1, 2]");
    assert_eq!(json(ScalarValue::Utf8(Some("[1,".to_owned())), Some("jsonb")), "\"[1,\"");
    assert_eq!(json(moment(1_720_000_000_000_000), None), "\"2024-07-03T11:46:40+02:00\"");
    assert_eq!(
        json(list(&[ScalarValue::Int32(Some(1)), ScalarValue::Int32(None)], &DataType::Int32), None),
        "[1,null]"
    );
}

#[test]
fn a_row_is_one_message() {
    let columns: Vec<ArrayRef> = vec![
        ScalarValue::Int32(Some(7)).to_array().unwrap(),
        ScalarValue::Utf8(None).to_array().unwrap(),
        ScalarValue::Boolean(Some(true)).to_array().unwrap(),
    ];
    let fields: Vec<_> = columns.iter().map(|column| Field::new("c", column.data_type().clone(), true)).collect();
    let batch = RecordBatch::try_new(Arc::new(Schema::new(fields)), columns).unwrap();
    let rows = RowEncoder::new(&batch).unwrap();
    let mut out = BytesMut::new();
    rows.write(&mut out, 0, &[Format::Binary, Format::Text, Format::Text], Zone::named("UTC")).unwrap();
    let expected = [&b"D\0\0\0\x17\0\x03"[..], b"\0\0\0\x04\0\0\0\x07", b"\xff\xff\xff\xff", b"\0\0\0\x01t"].concat();
    assert_eq!(out, expected);
}

/// A value of a type, with its mark if it has one.
fn value() -> impl Strategy<Value = (ScalarValue, Option<&'static str>)> {
    let number = || (-(10i128.pow(20))..10i128.pow(20), 0i8..=10);
    let plain = prop_oneof![
        any::<bool>().prop_map(|value| ScalarValue::Boolean(Some(value))),
        any::<i16>().prop_map(|value| ScalarValue::Int16(Some(value))),
        any::<i32>().prop_map(|value| ScalarValue::Int32(Some(value))),
        any::<i64>().prop_map(|value| ScalarValue::Int64(Some(value))),
        any::<f32>().prop_map(|value| ScalarValue::Float32(Some(value))),
        any::<f64>().prop_map(|value| ScalarValue::Float64(Some(value))),
        number().prop_map(|(value, scale)| ScalarValue::Decimal128(Some(value), 38, scale)),
        "[^\\x00]*".prop_map(|value| ScalarValue::Utf8(Some(value))),
        proptest::collection::vec(any::<u8>(), 0..40).prop_map(|value| ScalarValue::Binary(Some(value))),
        (-700_000..2_900_000i32).prop_map(|value| ScalarValue::Date32(Some(value))),
        (0..86_400_000_000i64).prop_map(|value| ScalarValue::Time64Microsecond(Some(value))),
        (-60_000_000_000_000_000..200_000_000_000_000_000i64)
            .prop_map(|value| ScalarValue::TimestampMicrosecond(Some(value), None)),
        (-60_000_000_000_000_000..200_000_000_000_000_000i64).prop_map(moment),
        (any::<i32>(), any::<i32>(), -(1i64 << 50)..1i64 << 50)
            .prop_map(|(months, days, micros)| interval(months, days, micros)),
        proptest::collection::vec(proptest::option::of("[^\\x00]*"), 0..5)
            .prop_map(|texts| { list(&texts.into_iter().map(ScalarValue::Utf8).collect::<Vec<_>>(), &DataType::Utf8) }),
        proptest::collection::vec(proptest::option::of(any::<i64>()), 0..5).prop_map(|numbers| {
            list(&numbers.into_iter().map(ScalarValue::Int64).collect::<Vec<_>>(), &DataType::Int64)
        }),
    ];
    prop_oneof![
        16 => plain.prop_map(|value| (value, None)),
        1 => any::<[u8; 16]>().prop_map(|bytes| (ScalarValue::Utf8(Some(uuid_text(&bytes))), Some("uuid"))),
        1 => any::<i64>().prop_map(|number| (ScalarValue::Utf8(Some(format!("{{\"a\": [{number}]}}"))), Some("jsonb"))),
    ]
}

proptest! {
    /// A result value bound as a parameter round-trips in both formats.
    #[test]
    fn written_and_read_is_the_same((value, mark) in value()) {
        let (cells, pg_type) = cells(&value, mark);
        for format in [Format::Text, Format::Binary] {
            // Arrow parses interval text, with different unit names and limits.
            if pg_type == Type::INTERVAL && format == Format::Text {
                continue;
            }
            let mut out = BytesMut::new();
            match format {
                Format::Text => write_text(&mut out, &cells, 0, Zone::named("UTC")).unwrap(),
                Format::Binary => write_binary(&mut out, &cells, 0, Zone::named("UTC")).unwrap(),
            }
            let bound = Bound { pg_type: &pg_type, format, bytes: Some(&out) };
            let read = parameter::decode(bound, &value.data_type(), "UTC");
            let read = read.map_err(|error| TestCaseError::fail(format!("{error}: {out:?}")))?;
            let is_same = match (&read, &value) {
                (ScalarValue::Float64(Some(a)), ScalarValue::Float64(Some(b))) => a.to_bits() == b.to_bits() || a.is_nan() && b.is_nan(),
                (ScalarValue::Float32(Some(a)), ScalarValue::Float32(Some(b))) => a.to_bits() == b.to_bits() || a.is_nan() && b.is_nan(),
                (read, value) => read == value,
            };
            prop_assert!(is_same, "{read:?} is not {value:?}: {out:?}");
        }
    }
}
