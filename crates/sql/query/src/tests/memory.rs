//! Tests that joins and sorts continue on disk if their rows do not fit in the memory that they are given.

use std::sync::Arc;

use datafusion::execution::memory_pool::FairSpillPool;
use datafusion::execution::runtime_env::RuntimeEnvBuilder;

use super::{Fixed, rows_in};
use crate::{Extras, QueryContext, QuerySettings};

/// About 40 MB.
const WIDE: &str = "SELECT g, repeat('x', 1000) || g AS w FROM generate_series(1, 40000) g";
/// Has several partitions.
const DIGITS: &str = "SELECT g % 10 AS d FROM generate_series(1, 100000) g GROUP BY 1";

pub(super) fn answer(query: &str) -> Result<Vec<String>, &'static str> {
    let settings = QuerySettings { partitions: 2, batch_rows: 500, ..QuerySettings::default() };
    rows_in(&with_memory(Fixed::default(), settings, 32 << 20), query).map_err(|error| error.sqlstate)
}

pub(super) fn with_memory(names: Fixed, settings: QuerySettings, bytes: usize) -> QueryContext {
    let runtime = RuntimeEnvBuilder::new().with_memory_pool(Arc::new(FairSpillPool::new(bytes))).build_arc();
    QueryContext::with_settings(Arc::new(names), settings, runtime.unwrap(), Extras::default())
}

#[test]
fn a_join_without_keys_continues_on_disk() {
    for (rows, expected) in [
        (format!("({WIDE}) x WHERE NOT EXISTS (SELECT FROM ({DIGITS}) y WHERE g < d)"), "39992|1004"),
        (format!("({WIDE}) x LEFT JOIN ({DIGITS}) y ON g < d"), "40028|1004"),
    ] {
        let counted = answer(&format!("SELECT count(*), length(max(w)) FROM {rows}"));
        assert_eq!(counted, Ok(vec![expected.to_owned()]), "{rows}");
    }
}

#[test]
fn a_sort_below_a_nested_loop_join_can_spill() {
    let numbered = format!("SELECT row_number() OVER (ORDER BY w) AS n FROM ({WIDE}) x");
    let query = format!("SELECT count(*) FROM ({numbered}) s LEFT JOIN (VALUES (2), (3)) v(d) ON n < d");
    assert_eq!(answer(&query), Ok(vec!["40001".to_owned()]));
}
