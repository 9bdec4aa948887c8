//! Expresses `LIMIT` and `OFFSET` as bounds for the number of a row: `LIMIT 10 OFFSET 20` keeps the rows 21 to 30. The
//! planner needs this form where it replaces a limit by a condition on a window function, in a correlated subquery and
//! for `WITH TIES`.

use datafusion::common::tree_node::TreeNode;
use datafusion::common::{Result, not_impl_err};
use datafusion::logical_expr::logical_plan::{FetchType, SkipType};
use datafusion::logical_expr::{Expr, Limit, lit};
use daybook_function::{last_row, skipped_rows};

use crate::walk::plan::subquery;

/// The rows whose numbers are greater than `skipped`, and at most `last`. The first row has the number 1.
pub(crate) struct RowRange {
    pub skipped: Option<Expr>,
    pub last: Option<Expr>,
}

impl RowRange {
    pub fn constant(skip: usize, fetch: Option<usize>) -> Self {
        Self {
            skipped: (skip > 0).then(|| lit(skip as u64)),
            last: fetch.map(|fetch| lit(skip.saturating_add(fetch) as u64)),
        }
    }

    /// Fails if a value of `limit` can differ between rows.
    pub fn of(limit: &Limit) -> Result<Self> {
        if let (SkipType::Literal(skip), FetchType::Literal(fetch)) = (limit.get_skip_type()?, limit.get_fetch_type()?)
        {
            return Ok(Self::constant(skip, fetch));
        }

        let offset = limit.skip.as_deref();
        let count = limit.fetch.as_deref();
        for value in offset.into_iter().chain(count) {
            if value.is_volatile() || value.contains_outer() || value.exists(|part| Ok(subquery(part).is_some()))? {
                return not_impl_err!("LIMIT and OFFSET must be constants or parameters");
            }
        }
        Ok(Self {
            skipped: offset.cloned().map(skipped_rows),
            last: count.map(|count| last_row(offset.cloned(), count.clone())),
        })
    }
}
