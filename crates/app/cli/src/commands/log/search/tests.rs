//! Each stored form is written by the library that writes it in the server.

use std::sync::Arc;

use arrow::array::StringArray;
use arrow::compute::SortOptions;
use arrow::datatypes::DataType;
use arrow::row::{RowConverter, SortField};
use bytes::Bytes;
use daybook_kv::{Tables, TablesBatch, TablesOptions};
use daybook_record::{BatchBuilder, Compression};
use daybook_types::TimestampMs;

use super::scanner::{Scanner, WINDOW_BYTES};
use super::{Report, Search};

fn form_in(content: &[u8], text: &str) -> Option<&'static str> {
    let found = Scanner::new(&[text.to_owned()]).scan(&Bytes::copy_from_slice(content), content.len() as u64);
    found.unwrap().get(&0).map(|(_, form)| *form)
}

#[test]
fn text_is_found_in_batches_that_cross_a_window() {
    let text = "anna".repeat(30);
    let noise: Vec<u8> = (0..100_000).map(|_| rand::random()).collect();

    for compression in Compression::ALL {
        let mut batch = BatchBuilder::new(compression);
        batch.push(TimestampMs(1), Some(text.repeat(50).as_bytes()), Some(&noise), &[]);
        let file = [&vec![0; WINDOW_BYTES - 9][..], &batch.build().unwrap()[..]].concat();

        let expected = if compression == Compression::None { "plain" } else { "compressed batch" };
        assert_eq!(form_in(&file, &text), Some(expected), "{compression}");
        assert_eq!(form_in(&file, "annabelle"), None, "{compression}");
    }
}

#[test]
fn text_is_found_at_every_position_of_an_encoded_row() {
    for (descending, padding) in (0..70).flat_map(|padding| [(false, padding), (true, padding)]) {
        let field = SortField::new_with_options(DataType::Utf8, SortOptions { descending, nulls_first: true });
        let column = StringArray::from(vec![format!("{}ada@example.org", "-".repeat(padding))]);
        let rows = RowConverter::new(vec![field]).unwrap().convert_columns(&[Arc::new(column)]).unwrap();

        assert!(form_in(rows.row(0).data(), "ada@example.org").is_some(), "{descending} {padding}");
        assert_eq!(form_in(rows.row(0).data(), "ada@example.com"), None);
    }
}

#[test]
fn a_uuid_is_found_as_its_bytes() {
    let stored = 0xa0ee_bc99_9c0b_4ef8_bb6d_6bb9_bd38_ff11_u128.to_be_bytes();
    assert_eq!(form_in(&stored, "a0eebc99-9c0b-4ef8-bb6d-6bb9bd38ff11"), Some("plain"));
    assert_eq!(form_in(&stored, "a0eebc99-9c0b-4ef8-bb6d-6bb9bd38ff12"), None);
}

#[test]
fn text_is_found_with_the_escapes_of_json() {
    for stored in [r#"Müller \"M\""#, r#"M\u00fcller \"M\""#, r#"M\u00FCller \"M\""#] {
        assert_eq!(form_in(stored.as_bytes(), "Müller \"M\""), Some("plain"), "{stored}");
    }
}

#[test]
fn a_deleted_key_is_found_although_a_table_omits_its_beginning() {
    let dir = tempfile::tempdir().unwrap();
    let tables = Tables::open(dir.path(), TablesOptions::default()).unwrap();
    let table = tables.table("rows").unwrap();
    // The store writes a removal only if it has an older file. This one is large, so that the two are not merged.
    let mut older = TablesBatch::default();
    older.put(&table, b"older", vec![0; 10_000]).unwrap();
    tables.commit(older, false).unwrap();
    tables.flush_buffer().unwrap();

    let mut batch = TablesBatch::default();
    for number in 100..145 {
        batch.put(&table, format!("customer-{number}").as_bytes(), *b"row").unwrap();
    }
    batch.remove(&table, b"customer-141-deleted").unwrap();
    tables.commit(batch, true).unwrap();
    tables.flush_buffer().unwrap();
    drop((table, tables));

    let texts = &["customer-141-deleted", "customer-143", "customer-145"].map(str::to_owned);
    let scanner = Scanner::new(texts);
    let visited = Default::default();
    let report = Report::default();
    let mut search = Search { texts, scanner, progress: &mut |_| {}, visited, report };
    search.tree(dir.path()).unwrap();

    let in_tables = search.report.matches.iter().filter(|found| found.form == "block of a store");
    assert_eq!(Vec::from_iter(in_tables.map(|found| found.text.clone())), texts[..2]);
}
