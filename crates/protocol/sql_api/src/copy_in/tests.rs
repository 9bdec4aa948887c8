use datafusion::arrow::array::AsArray;
use datafusion::arrow::datatypes::{DataType, Field};
use daybook_session::{CopyLines, CsvQuoting};
use proptest::prelude::*;

use super::*;
use crate::copy_out::BINARY_HEADER;

type Row = [Option<String>; 2];

fn formats() -> [CopyLines; 3] {
    let csv = |escape| Some(CsvQuoting { quote: b'"', escape });
    [
        CopyLines { header: false, delimiter: b'\t', null: "\\N".into(), csv: None },
        CopyLines { header: false, delimiter: b',', null: String::new(), csv: csv(b'"') },
        CopyLines { header: false, delimiter: b'\t', null: "N".into(), csv: csv(b'\\') },
    ]
}

/// Passes `step` more bytes each time.
fn read(input: &[u8], format: &CopyLines, step: usize) -> Result<Vec<Row>, RowError> {
    let mut lines = lines::Lines::new(&["a", "b"].map(|name| Field::new(name, DataType::Utf8, true)), format);
    let mut start = 0;
    let mut rows = Vec::new();
    for end in (0..input.len()).step_by(step).chain([input.len()]) {
        let split = lines.split(&input[start..end], end == input.len())?;
        start += split.bytes;
        if let [a, b] = &split.columns[..] {
            rows.extend(
                a.as_string::<i32>()
                    .iter()
                    .zip(b.as_string::<i32>())
                    .map(|(a, b)| [a, b].map(|text| text.map(String::from))),
            );
        }
    }
    Ok(rows)
}

proptest! {
    #[test]
    fn lines_are_read_as_they_were_written_wherever_a_message_ends(
        rows in prop::collection::vec(prop::array::uniform2(prop::option::of("[Né,.\"\\\\\t\r\n]{0,4}")), 0..5),
        format in prop::sample::select(formats().to_vec()),
        line_break in "\r?\n",
        step in 1..20_usize,
    ) {
        let mut input = BytesMut::new();
        for (text, end) in rows.iter().flat_map(|row| row.iter().zip([vec![format.delimiter], line_break.clone().into()])) {
            match text {
                Some(text) => format.put_field(&mut input, text.as_bytes()),
                None => input.extend(format.null.bytes()),
            }
            input.extend(end);
        }
        prop_assert_eq!(read(&input, &format, step).unwrap(), rows);
    }

    #[test]
    fn no_input_causes_a_panic(input in prop::collection::vec(prop::sample::select(b"\0\0\0\0\x01\x08\xff\\x7\",\t\r\n".to_vec()), 0..40)) {
        formats().iter().for_each(|format| drop(read(&input, format, 3)));
        let fields = [Field::new("a", DataType::Decimal128(5, 2), true)];
        drop(binary::Tuples::new(&fields).split(&[BINARY_HEADER, b"\0\x01\0\0", &input].concat(), true));
    }
}

#[test]
fn text_has_numeric_escapes_and_an_end_marker() {
    let rows = read(b"\\101\\x42\\xz\\q\t\\N\n\\.\nignored", &formats()[0], 1).unwrap();
    assert_eq!(rows, [[Some("ABxzq".to_owned()), None]]);
}

#[test]
fn an_error_has_the_number_of_its_row() {
    for (input, message) in
        [(&b"1"[..], "missing data"), (b"1,2,3", "extra data"), (b"1,\"2", "ends inside"), (b"\xff,2", "UTF8")]
    {
        let error = read(&[b"a,b\n", input].concat(), &formats()[1], 100).unwrap_err();
        assert!(error.row == Some(1) && error.error.message.contains(message), "{error:?}");
    }
}
