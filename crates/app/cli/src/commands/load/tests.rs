//! Reading, inference and the text for `COPY`, without a server.

use std::io::Write;

use super::chunks::{Chunks, Encoding};
use super::infer;
use super::input::{Input, ReadArguments};

/// The columns, and the rows with `|` for tabs.
fn converted(bytes: &[u8]) -> anyhow::Result<(String, String)> {
    let mut file = tempfile::NamedTempFile::new()?;
    file.write_all(bytes)?;
    let input = Input::open(file.path(), &ReadArguments::default())?;

    let columns = infer::merge(&[infer::columns(&input, true)?])?;
    let types: Vec<_> = columns.iter().map(|column| column.sql_type.as_deref().unwrap_or("?")).collect();
    let encodings = types.iter().map(|name| Encoding { name_bytes: 0, is_json: *name == "JSONB", is_array: false });
    let text = Chunks::new(input.read()?, encodings.collect())?.read()?.map(|chunk| chunk.text).unwrap_or_default();

    let columns: Vec<_> = columns.iter().zip(types).map(|(column, name)| format!("{} {name}", column.name)).collect();
    Ok((columns.join(", "), String::from_utf8_lossy(&text).replace('\t', "|")))
}

const VALID: [(&str, &str, &str); 8] = [
    (
        "\u{feff}Id;\"a,b,c\";\r\n1;\"\";\r\n\r\n2;\"x\"\"\r\ny\";5\" \\",
        "id BIGINT, a,b,c TEXT, column3 TEXT",
        "1||\\N\n2|x\"\\r\\ny|5\" \\\\\n",
    ),
    ("a\tB\r1\t\r", "a BIGINT, b ?", "1|\\N\n"),
    ("{\"ID\":1}{\"Id\":2}", "id BIGINT", "1\n2\n"),
    ("a\n1\n\n2\n", "a BIGINT", "1\n\\N\n2\n"),
    ("a,b\n", "a ?, b ?", ""),
    (
        "{\"b\":\"1\",\"a\":\"}\\\"\"}\n\n{\"c\":null,\"a\":[1]}",
        "b TEXT, a JSONB, c ?",
        "1|\"}\\\\\"\"|\\N\n\\N|[1]|\\N\n",
    ),
    (" [ {\"a\": 1},\n {\n\"a\": 0.10000000000000000001}, {} ]\n", "a NUMERIC", "1\n0.10000000000000000001\n\\N\n"),
    ("{\"a\":\"x\\ty\"}{\"a\":true}", "a TEXT", "x\\ty\ntrue\n"),
];

#[test]
fn formats_and_compression_are_recognized() {
    for (text, columns, rows) in VALID {
        let mut gzip = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::fast());
        gzip.write_all(text.as_bytes()).unwrap();

        let gzip = gzip.finish().unwrap();
        let zstd = zstd::encode_all(text.as_bytes(), 1).unwrap();
        for bytes in [text.as_bytes(), &gzip, &zstd] {
            assert_eq!(converted(bytes).unwrap(), (columns.to_owned(), rows.to_owned()), "{text:?}");
        }
        assert!(converted(&gzip[..gzip.len() - 1]).is_err() && converted(&zstd[..zstd.len() - 1]).is_err());
    }
}

#[test]
fn a_column_has_the_type_of_all_its_values() {
    for (values, expected) in [
        ("0\n-9223372036854775808", "BIGINT"),
        ("1\n9223372036854775808", "NUMERIC"),
        ("1\n2.5\n1e-7", "NUMERIC"),
        ("10115\n01067", "TEXT"),
        ("+4930123", "TEXT"),
        ("12e45678", "TEXT"),
        ("TRUE\nfalse", "BOOLEAN"),
        ("2024-02-29", "DATE"),
        ("2025-02-29", "TEXT"),
        ("2026-01-01\n2026-01-01 10:00", "TIMESTAMP"),
        ("2026-01-01T10:00:00.5Z\n2026-01-01 10:00:00+05:30", "TIMESTAMPTZ"),
        ("2026-01-01T10:00:00Z\n2026-01-01T10:00:00", "TEXT"),
        ("123e4567-e89b-12d3-a456-426614174000", "UUID"),
    ] {
        assert_eq!(converted(format!("a\n{values}").as_bytes()).unwrap().0, format!("a {expected}"), "{values}");
    }
}

#[test]
fn files_can_spell_a_name_in_different_case() {
    let file = |name: &str| vec![infer::FileColumn { name: name.to_owned(), sql_type: None }];
    let merged = infer::merge(&[file("ID"), file("Id")]).unwrap();
    assert_eq!(Vec::from_iter(merged.into_iter().map(|column| column.name)), ["id"]);
}

#[test]
fn an_invalid_row_is_reported_with_its_line() {
    for (text, expected) in [
        ("a,b\n\"1\n\",2\n\n3\n", "line 5: expected 2 fields"),
        ("a,b\n1,\"2\n3,4\n", "line 2: a quote is not closed"),
        ("a,b\n1,\"2\"3\n", "line 2: text follows a closing quote"),
        ("A,a\n", "the header has \"a\" twice"),
        ("{\"A\":1,\"a\":2}", "line 1: the object has \"a\" twice"),
        ("{\"a\":1}\n{\"a\":2\n{\"a\":3}\n", "line 2: the object is not closed"),
        ("{\n\"a\":1}\n{\"a\":x}", "line 3: invalid JSON"),
        ("[{\"a\":1},\n7]", "line 2: expected a JSON object"),
        ("[{\"a\":1},\n", "line 2: the array is not closed"),
    ] {
        let error = format!("{:#}", converted(text.as_bytes()).unwrap_err());
        assert!(error.starts_with(expected), "{text:?}: {error}");
    }
}

#[test]
fn damaged_input_gives_an_error_or_complete_rows() {
    for (text, ..) in VALID {
        for (at, byte) in (0..text.len()).flat_map(|at| b"\"\\\n\r,{}\xff".map(|byte| (at, byte))) {
            let mut bytes = text.as_bytes().to_vec();
            bytes[at] = byte;

            for (_, rows) in [&bytes[..], &bytes[..=at]].into_iter().flat_map(converted) {
                let widths: Vec<_> = rows.lines().map(|row| row.matches('|').count()).collect();
                assert!(widths.iter().all(|width| *width == widths[0]), "{bytes:?}");
            }
        }
    }
}
