//! Partitions and the conversion of values.

use std::sync::Arc;

use arrow::array::{ArrayRef, ListArray, RecordBatch, TimestampMicrosecondArray};
use arrow::datatypes::Date32Type;

use super::columns;
use super::partitioning::{Partitioning, Period, split};

#[test]
fn a_time_before_1970_belongs_to_the_period_that_began_before_it() {
    let times = TimestampMicrosecondArray::from(vec![Some(-1), None, Some(0), Some(i64::MAX)]);
    let rows = RecordBatch::try_from_iter([("_at", Arc::new(times) as ArrayRef)]).unwrap();

    for (period, directory) in [
        (Period::Year, "at_year=1969"),
        (Period::Month, "at_month=1969-12"),
        (Period::Day, "at_day=1969-12-31"),
        (Period::Hour, "at_hour=1969-12-31-23"),
    ] {
        let by = Partitioning { period, column: "_at".to_owned() };
        let expected = [(None, vec![1, 3]), (Some(-1), vec![0]), (Some(0), vec![2])];
        assert_eq!(split(Some(&by), &rows, |_| true).unwrap(), expected.into());
        assert_eq!(by.directory(Some(-1)), directory);
    }
}

#[test]
fn an_infinite_element_refuses_only_its_row() {
    let (finite, infinite) = (Some(vec![Some(1)]), Some(vec![None, Some(i32::MAX)]));
    let lists = ListArray::from_iter_primitive::<Date32Type, _, _>([infinite.clone(), finite, None, infinite]);
    let rows = RecordBatch::try_from_iter([("days", Arc::new(lists) as ArrayRef)]).unwrap();

    let (_, refusals) = columns::convert(&rows.slice(1, 3)).unwrap();
    assert_eq!(Vec::from_iter(refusals.into_keys()), [2]);
}
