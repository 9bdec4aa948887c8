//! Stored rows decode to their values, and keep their bytes in migrations.

use datafusion::arrow::array::ArrayRef;
use daybook_format::json;
use proptest::prelude::*;

use super::RowFormat;
use crate::columns::{Builder, Cell};
use crate::definition::TableDefinition;

/// Each type, and a pattern for the JSON of its values.
const TYPES: &[(&str, &str)] = &[
    ("boolean", "true|false"),
    ("smallint", "0|-?12[789]|32767|-32768"),
    ("bigint", "-?[1-9][0-9]{0,17}|-9223372036854775808"),
    ("real", r"-?[0-9]\.[0-9]"),
    ("double precision", r#"-?[0-9]\.[0-9]|"NaN""#),
    ("numeric(38,2)", r"-?[1-9][0-9]{0,35}\.[0-9]"),
    ("numeric(76,0)", "-?[1-9][0-9]{0,75}"),
    ("numeric", r#"-?(0|[1-9][0-9]{0,3}|[1-9][0-9]{120,135})(\.[0-9]{1,3}|\.0{60,66}[0-9])?|"NaN"|"-Infinity""#),
    ("text", r#""[a-zü]{0,80}""#),
    ("uuid", r#""[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}""#),
    ("date", r#""(19|20)[0-9]{2}-01-02""#),
    ("time", r#""0[0-9]:00:00""#),
    ("timestamptz", r#""(19|20)[0-9]{2}-01-02T03:04:05Z""#),
    ("interval", r#""-?[0-9] months -?[0-9] days -?[0-9] seconds""#),
    ("int[][]", r"\[\]|\[\[(null|[0-9])\],\[[0-9]\]\]"),
    ("int MISSING '5'", "[4-6]"),
];

fn table(columns: &str) -> TableDefinition {
    TableDefinition::parse(&format!("CREATE TABLE t ({columns}) FROM TOPIC t FORMAT JSON")).unwrap()
}

fn table_of_all_types() -> TableDefinition {
    table(&Vec::from_iter(TYPES.iter().enumerate().map(|(at, (name, _))| format!("c{at} {name}"))).join(", "))
}

fn arrays(table: &TableDefinition, rows: &[Vec<String>]) -> Vec<ArrayRef> {
    let mut arrays = Vec::new();
    for (at, column) in table.columns.iter().enumerate() {
        let mut builder = Builder::new(&column.data_type, column.pg_type, None).unwrap();
        for row in rows {
            builder.push(&Cell::of(&row[at], json::whole(&row[at]).unwrap())).unwrap();
        }
        arrays.push(builder.finish().unwrap());
    }
    arrays
}

fn bytes(columns: &str, values: &str) -> Vec<u8> {
    let table = table(columns);
    let row = arrays(&table, &[values.split(' ').map(str::to_owned).collect()]);
    RowFormat::of_table(&table).unwrap().encode(&row, 1).unwrap().row(0).to_vec()
}

fn any_row() -> impl Strategy<Value = Vec<String>> {
    Vec::from_iter(TYPES.iter().map(|(_, values)| prop::string::string_regex(&format!("null|{values}")).unwrap()))
}

proptest! {
    #[test]
    fn a_slice_of_rows_round_trips(rows in prop::collection::vec(any_row(), 1..5)) {
        let table = table_of_all_types();
        let format = RowFormat::of_table(&table).unwrap();
        let count = rows.len() - 1;
        let columns = Vec::from_iter(arrays(&table, &rows).iter().map(|array| array.slice(1, count)));

        let packed = format.encode(&columns, count).unwrap();
        prop_assert_eq!(format.decode((0..count).map(|row| packed.row(row))).unwrap(), columns);
    }

    #[test]
    fn arbitrary_bytes_do_not_panic(row in prop::collection::vec(prop_oneof![0..12_u8, any::<u8>()], 0..40)) {
        let format = RowFormat::of_table(&table_of_all_types()).unwrap();
        let _ = format.decode([&row[..], &format.without_dropped(&row)[..]]);
    }
}

#[test]
fn adding_renaming_and_widening_change_no_byte() {
    let row = bytes("id int, note text, code text", r#"7 null "ab""#);
    assert_eq!(row, [2, 7, 3, 4, b'a', b'b']);

    let migrated = "number bigint, note text, code text, paid boolean MISSING 'false', coupon text";
    assert_eq!(bytes(migrated, r#"7 null "ab" false null"#), row);
    assert_ne!(bytes(migrated, r#"7 null "ab" null null"#), row);
    assert_eq!(bytes("a numeric(5,2), b int[]", "-1.5 [3]"), bytes("a numeric(50,2), b bigint[]", "-1.5 [3]"));
}

#[test]
fn a_row_without_its_dropped_values_equals_a_new_row() {
    let old = bytes("a int, b text, c int, d int, e text", r#"1 "secret" null 4 "last""#);
    let columns = "a int, DROPPED FIELD 'b', c int, d int, DROPPED FIELD 'e'";
    let format = RowFormat::of_table(&table(columns)).unwrap();

    let new = bytes(columns, "1 null 4");
    assert_eq!(format.without_dropped(&old).into_owned(), new);
    assert_eq!(format.decode([&old[..]]).unwrap(), format.decode([&new[..]]).unwrap());
}

#[test]
fn uuids_and_small_numbers_are_short() {
    assert_eq!(bytes("a uuid", r#""a0eebc99-9c0b-4ef8-bb6d-6bb9bd380a11""#).len(), 17);
    assert_eq!(bytes("a numeric", "-12.50").len(), 5);
}
