//! The comparison finds each kind of difference, whatever the order of the rows is.

use std::sync::Arc;

use datafusion::arrow::array::{ArrayRef, Int64Array, RecordBatch, StringArray};
use daybook_connector_statements::source::RowDifference;

use super::{RangeChecksums, RowDifferences, Side};

type Rows<'a> = &'a [(i64, Option<&'a str>)];

fn compare(key: &[usize], expected: Rows<'_>, actual: Rows<'_>) -> Option<RowDifferences> {
    let pass = |mut checksums: RangeChecksums| {
        for (side, rows) in [(Side::Expected, expected), (Side::Actual, actual)] {
            let ids: ArrayRef = Arc::new(Int64Array::from_iter_values(rows.iter().map(|row| row.0)));
            let notes: ArrayRef = Arc::new(StringArray::from_iter(rows.iter().map(|row| row.1)));
            checksums.add(side, &RecordBatch::try_from_iter([("id", ids), ("note", notes)]).unwrap()).unwrap();
        }
        checksums
    };
    pass(RangeChecksums::new(key.to_vec())).next_pass().map(|second| pass(second).differences())
}

#[test]
fn equal_rows_need_one_pass() {
    assert_eq!(compare(&[0], &[(1, Some("a")), (2, None)], &[(2, None), (1, Some("a"))]), None);
}

#[test]
fn the_second_pass_names_the_keys() {
    let expected = Vec::from_iter((0..20_000).map(|id| (id, Some(""))));
    let mut actual = expected.clone();
    actual[5].1 = None;
    actual[7].0 = -1;

    let mut found = compare(&[0], &expected, &actual).unwrap();
    found.examples.sort_by(|a, b| a.1.cmp(&b.1));
    let examples = [(RowDifference::Extra, -1), (RowDifference::Different, 5), (RowDifference::Missing, 7)];
    let examples = Vec::from(examples.map(|(kind, id)| (kind, format!("{{\"id\":{id}}}"))));
    assert_eq!(found, RowDifferences { missing: 1, different: 1, extra: 1, examples });
}

#[test]
fn rows_without_a_key_are_counted_and_not_shown() {
    let found = compare(&[], &[(1, Some("a")); 3], &[(1, Some("a")), (1, Some("b"))]);
    assert_eq!(found, Some(RowDifferences { missing: 2, different: 0, extra: 1, examples: vec![] }));
}
