use super::*;

fn text(pg_type: &Type, input: &str, wanted: &DataType) -> Result<ScalarValue, SqlError> {
    decode(Bound { pg_type, format: Format::Text, bytes: Some(input.as_bytes()) }, wanted, "Europe/Berlin")
}

fn binary(pg_type: &Type, bytes: &[u8], wanted: &DataType) -> Result<ScalarValue, SqlError> {
    decode(Bound { pg_type, format: Format::Binary, bytes: Some(bytes) }, wanted, "UTC")
}

#[test]
fn texts_are_read_as_postgresql_reads_them() {
    for (input, expected) in [("t", true), (" YES ", true), ("off", false), ("0", false)] {
        assert_eq!(text(&Type::BOOL, input, &DataType::Boolean).unwrap(), ScalarValue::Boolean(Some(expected)));
    }
    assert_eq!(text(&Type::INT4, " 7 ", &DataType::Int32).unwrap(), ScalarValue::Int32(Some(7)));
    let bytes = |input| text(&Type::BYTEA, input, &DataType::Binary).unwrap();
    assert_eq!(bytes("\\x00ff"), ScalarValue::Binary(Some(vec![0, 255])));
    assert_eq!(bytes("a\\\\b\\001"), ScalarValue::Binary(Some(b"a\\b\x01".to_vec())));
    for (pg_type, input) in
        [(Type::BOOL, "maybe"), (Type::INT4, "x"), (Type::INT2, "40000"), (Type::UUID, "12"), (Type::JSONB, "{")]
    {
        assert_eq!(text(&pg_type, input, &DataType::Utf8).unwrap_err().sqlstate, "22P02", "{input}");
    }
    assert_eq!(text(&Type::DATE, "soon", &DataType::Utf8).unwrap_err().sqlstate, "22007");
}

#[test]
fn only_the_spaces_of_ascii_are_ignored() {
    let list = |items: &[&str]| {
        let items = Vec::from_iter(items.iter().map(|item| ScalarValue::from(*item)));
        ScalarValue::List(ScalarValue::new_list(&items, &DataType::Utf8, true))
    };
    let expected = list(&["a\u{a0}", "\u{3000}", "c ", "NULL", "d"]);
    let read = text(&Type::TEXT_ARRAY, "{a\u{a0}, \u{3000} ,c\\ ,\\NULL,\u{b}d\t}", &expected.data_type());
    assert_eq!(read.unwrap(), expected);

    for pg_type in [Type::BOOL, Type::INT4, Type::FLOAT8, Type::NUMERIC] {
        assert_eq!(text(&pg_type, "1\u{a0}", &DataType::Utf8).unwrap_err().sqlstate, "22P02", "{pg_type}");
        text(&pg_type, "\u{b}1 ", &DataType::Utf8).unwrap();
    }
}

#[test]
fn a_moment_without_a_zone_is_of_the_session() {
    let wanted = data_type_of_moment();
    let at = |input: &str| match text(&Type::TIMESTAMPTZ, input, &wanted).unwrap() {
        ScalarValue::TimestampMicrosecond(Some(micros), _) => micros,
        other => panic!("{other:?}"),
    };
    assert_eq!(at("2024-07-03 11:46:40"), 1_720_000_000_000_000);
    assert_eq!(at("2024-07-03 09:46:40+00"), 1_720_000_000_000_000);
    assert_eq!(at("2024-07-03T09:46:40.5Z"), 1_720_000_000_500_000);
    assert_eq!(at("infinity"), i64::MAX);
}

fn data_type_of_moment() -> DataType {
    daybook_value::data_type_of(&Type::TIMESTAMPTZ, "Europe/Berlin").unwrap()
}

#[test]
fn a_decimal_keeps_its_digits_whatever_was_described() {
    let wanted = DataType::Decimal128(18, 2);
    let read = |input| text(&Type::NUMERIC, input, &wanted).unwrap();
    assert_eq!(read("12.3"), ScalarValue::Decimal128(Some(1230), 18, 2));
    assert_eq!(read("1e3"), ScalarValue::Decimal128(Some(100_000), 18, 2));
    assert_eq!(read("12.300"), ScalarValue::Decimal128(Some(1230), 18, 2));
    assert_eq!(read("12.345"), ScalarValue::Decimal128(Some(12_345), 38, 3));
    assert_eq!(text(&Type::NUMERIC, "NaN", &wanted).unwrap_err().sqlstate, "22003");
    assert_eq!(text(&Type::NUMERIC, "1e99", &wanted).unwrap_err().sqlstate, "22003");
    assert_eq!(text(&Type::NUMERIC, "1.2.3", &wanted).unwrap_err().sqlstate, "22P02");
    assert_eq!(text(&Type::NUMERIC, "", &wanted).unwrap_err().sqlstate, "22P02");
}

#[test]
fn each_element_of_an_array_of_decimals_keeps_its_scale() {
    let of = |kind| DataType::new_list(kind, true);
    let read = |input| text(&Type::NUMERIC_ARRAY, input, &of(DataType::Decimal128(3, 1))).unwrap().data_type();
    assert_eq!(read("{1.54,2}"), of(daybook_value::NUMERIC));
    assert_eq!(read("{100}"), of(DataType::Decimal128(38, 0)));
    assert_eq!(read("{1.50,NULL}"), of(DataType::Decimal128(38, 2)));
}

#[test]
fn a_null_has_the_type_that_is_wanted() {
    let bound = Bound { pg_type: &Type::INT4, format: Format::Binary, bytes: None };
    assert_eq!(decode(bound, &DataType::Int64, "UTC").unwrap(), ScalarValue::Int64(None));
}

#[test]
fn a_number_fits_the_type_that_is_wanted_or_is_refused() {
    assert_eq!(binary(&Type::INT8, &7i64.to_be_bytes(), &DataType::Int16).unwrap(), ScalarValue::Int16(Some(7)));
    assert_eq!(binary(&Type::INT8, &70_000i64.to_be_bytes(), &DataType::Int16).unwrap_err().sqlstate, "22003");
}

#[test]
fn invalid_bytes_are_refused() {
    let types = [
        Type::BOOL,
        Type::INT2,
        Type::INT4,
        Type::INT8,
        Type::FLOAT8,
        Type::NUMERIC,
        Type::UUID,
        Type::JSONB,
        Type::DATE,
        Type::TIME,
        Type::TIMESTAMPTZ,
        Type::INTERVAL,
        Type::INT4_ARRAY,
    ];
    for pg_type in types {
        assert_eq!(binary(&pg_type, &[9, 2, 3], &DataType::Utf8).unwrap_err().sqlstate, "22P03", "{pg_type}");
    }
    // An array of two billion elements in twenty bytes.
    let huge = [1i32, 0, 23, i32::MAX, 1].map(i32::to_be_bytes).concat();
    assert_eq!(binary(&Type::INT4_ARRAY, &huge, &DataType::Utf8).unwrap_err().sqlstate, "22P03");
    assert_eq!(binary(&Type::TEXT, &[0xFF], &DataType::Utf8).unwrap_err().sqlstate, "22021");
}
