//! Tests the texts by which Redis and OpenSearch identify a row: ordinary keys stay readable, and different keys never
//! get the same text.

use super::*;

fn key(parts: &[Option<&str>]) -> String {
    let columns = parts.iter().map(|part| Cells::Text(vec![*part].into())).collect();
    let mut text = RowText { columns, zone: Zone::named("UTC"), buffer: BytesMut::new() };
    text.key(0, &Vec::from_iter(0..parts.len())).unwrap()
}

#[test]
fn ordinary_keys_are_unchanged() {
    assert_eq!(key(&[Some("12:30")]), "12:30");
    assert_eq!(key(&[Some("north"), Some("7")]), "north:7");
}

#[test]
fn different_keys_have_different_texts() {
    let parts = [None, Some(""), Some(":"), Some("\\"), Some("\\:"), Some("\\N"), Some("N")];
    let pairs = parts.iter().flat_map(|first| parts.map(|second| key(&[*first, second])));

    assert_eq!(std::collections::BTreeSet::from_iter(pairs).len(), parts.len() * parts.len());
}
