//! Queries whose rows do not fit in memory.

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
    let runtime = RuntimeEnvBuilder::new().with_memory_pool(Arc::new(FairSpillPool::new(32 << 20))).build_arc();
    let settings = QuerySettings { partitions: 2, batch_rows: 500, ..QuerySettings::default() };
    let context =
        QueryContext::with_settings(Arc::new(Fixed::default()), settings, runtime.unwrap(), Extras::default());
    rows_in(&context, query).map_err(|error| error.sqlstate)
}

#[test]
fn a_nested_loop_join_fails_if_its_buffered_side_does_not_fit() {
    for rows in [
        format!("({WIDE}) x WHERE NOT EXISTS (SELECT FROM ({DIGITS}) y WHERE g < d)"),
        format!("({WIDE}) x LEFT JOIN ({DIGITS}) y ON g < d"),
        format!("({WIDE} GROUP BY 1) x JOIN ({DIGITS}) y ON g < d"),
    ] {
        assert_eq!(answer(&format!("SELECT count(*), length(max(w)) FROM {rows}")), Err("53200"), "{rows}");
    }
}

#[test]
fn a_sort_below_a_nested_loop_join_can_spill() {
    let numbered = format!("SELECT row_number() OVER (ORDER BY w) AS n FROM ({WIDE}) x");
    let query = format!("SELECT count(*) FROM ({numbered}) s LEFT JOIN (VALUES (2), (3)) v(d) ON n < d");
    assert_eq!(answer(&query), Ok(vec!["40001".to_owned()]));
}
