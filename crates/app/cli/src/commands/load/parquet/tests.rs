//! Files that other programs write, with the types for which Arrow's defaults are wrong.

use std::io::Seek;
use std::sync::Arc;

use arrow::array::{ArrayRef, DurationMillisecondArray, RecordBatch, TimestampSecondArray, UInt64Array};
use parquet::arrow::ArrowWriter;
use parquet::data_type::{self, ByteArrayType, FixedLenByteArrayType, Int96, Int96Type};
use parquet::file::writer::SerializedFileWriter;
use parquet::schema::parser::parse_message_type;

use super::*;

/// A file with one column, in which no value is null.
fn file_of<T: data_type::DataType>(column: &str, values: &[T::T]) -> File {
    let file = tempfile::tempfile().unwrap();
    let schema = Arc::new(parse_message_type(&format!("message m {{ {column} }}")).unwrap());
    let mut writer = SerializedFileWriter::new(file.try_clone().unwrap(), schema, Default::default()).unwrap();

    let mut group = writer.next_row_group().unwrap();
    let mut column = group.next_column().unwrap().unwrap();
    column.typed::<T>().write_batch(values, None, None).unwrap();
    column.close().unwrap();
    group.close().unwrap();
    writer.close().unwrap();
    file
}

/// The types, and then all values.
fn read(mut file: File) -> anyhow::Result<Vec<String>> {
    file.rewind()?;
    let mut rows = ParquetRows::new(file)?;
    let mut found = rows.types.clone();
    let mut row = Row::default();
    while rows.read(&mut row)? {
        let values = (0..row.fields.len()).map(|at| row.value(at).unwrap().1);
        found.extend(values.map(|value| String::from_utf8_lossy(value).into_owned()));
    }
    Ok(found)
}

#[test]
fn int96_keeps_distant_dates() {
    // Nanoseconds of the day in two words, and the Julian day.
    let times = [[0, 0, 5_373_484], [1000, 0, 1_721_426]].map(|words| Int96::from(words.to_vec()));
    let found = read(file_of::<Int96Type>("required int96 at;", &times)).unwrap();
    assert_eq!(found, ["TIMESTAMP", "9999-12-31 00:00:00", "0001-01-01 00:00:00.000001"]);

    let found = read(file_of::<Int96Type>("required group valid { required int96 c0; }", &times[..1])).unwrap();
    assert_eq!(found, ["JSONB", r#"{"c0":"9999-12-31T00:00:00"}"#]);
}

#[test]
fn an_interval_does_not_lose_its_months() {
    let file = |months: u32| {
        let bytes = [months, 2, 3000].map(u32::to_le_bytes).concat();
        file_of::<FixedLenByteArrayType>("required fixed_len_byte_array(12) term (INTERVAL);", &[bytes.into()])
    };
    assert_eq!(read(file(0)).unwrap(), ["INTERVAL", "2 days 00:00:03"]);
    assert!(read(file(1)).unwrap_err().to_string().contains("\"term\" has an interval with months"));
}

#[test]
fn nested_values_keep_their_types() {
    let nested = |field: &str| format!("required group a {{ required {field}; }}");
    let uuid = file_of::<FixedLenByteArrayType>(&nested("fixed_len_byte_array(16) b (UUID)"), &[vec![0; 16].into()]);
    assert_eq!(read(uuid).unwrap()[1], r#"{"b":"00000000-0000-0000-0000-000000000000"}"#);

    for (kind, value, expected) in [("ENUM", "NEW", r#"{"b":"NEW"}"#), ("JSON", "[1]", r#"{"b":[1]}"#)] {
        let file = file_of::<ByteArrayType>(&nested(&format!("binary b ({kind})")), &[value.into()]);
        assert_eq!(read(file).unwrap()[1], expected);
    }
}

#[test]
fn integers_keep_their_unit_and_their_sign() {
    let columns: [(&str, ArrayRef); 3] = [
        ("took", Arc::new(DurationMillisecondArray::from(vec![1500]))),
        ("at", Arc::new(TimestampSecondArray::from(vec![86_400]))),
        ("count", Arc::new(UInt64Array::from(vec![u64::MAX]))),
    ];
    let batch = RecordBatch::try_from_iter(columns).unwrap();
    let file = tempfile::tempfile().unwrap();
    let mut writer = ArrowWriter::try_new(file.try_clone().unwrap(), batch.schema(), None).unwrap();
    writer.write(&batch).unwrap();
    writer.close().unwrap();

    let expected = ["INTERVAL", "TIMESTAMP", "NUMERIC", "00:00:01.5", "1970-01-02 00:00:00", "18446744073709551615"];
    assert_eq!(read(file).unwrap(), expected);
}
