//! `ORDER BY`, `LIMIT` and `OFFSET` in a short plan. A limit ends an ordered read early, also above joins and filters.
//!
//! For `… JOIN customers c ON … WHERE c.city = 'Oslo' ORDER BY o.at DESC LIMIT 20`, the sort needs 20 rows. It asks the
//! read of the orders for a *prefix*: the first 22 in an index on `at`. The join and the filter leave perhaps 5 of them.
//! The sort then asks for a longer prefix, and its input runs again. The lengths grow geometrically, so the repetitions
//! cost less than the last run, and no node between the two has a state.
//!
//! The sort checks the order of the rows itself. The read reports the sort keys of the last row of its prefix, and a
//! result row is *certain* only if no unread row can precede it. So a read may also return rows after its prefix.

use datafusion::arrow::array::{Array, ArrayRef, AsArray, RecordBatch, UInt32Array};
use datafusion::arrow::compute::{SortOptions, cast};
use datafusion::arrow::datatypes::{DataType, Int64Type};
use datafusion::logical_expr::{self as logical, Expr, LogicalPlan, SortExpr, lit};

use super::compile::{Compiler, Order, Wanted};
use super::expression::{Expression, batch, cost_with, evaluate_all};
use super::row_order::{RowOrder, options_of, taken};
use super::{Node, Operator, Outcome, Refusal, Run};
use crate::scan::computed::Computed;

/// The row at a limit that the query excludes is read too, and one more shows that the last needed row has no ties.
const EXTRA_ROWS: usize = 2;
/// By how much a prefix grows.
const GROWTH_MIN: usize = 2;
const GROWTH_MAX: usize = 8;

/// What a sort and its read tell each other.
#[derive(Clone, Debug, Default)]
pub(super) struct Prefix {
    pub count: usize,
    /// If more rows can follow the prefix: its last row's values of the first sort keys, as far as the read has their order.
    pub last: Option<Vec<ArrayRef>>,
}

/// The values of `OFFSET` and `LIMIT`.
#[derive(Clone, Debug)]
pub(super) struct RowCount {
    skip: Option<Computed>,
    fetch: Option<Computed>,
}

#[derive(Debug)]
struct Limit {
    input: Node,
    count: RowCount,
}

#[derive(Debug)]
struct Sort {
    input: Node,
    keys: Vec<Expression>,
    options: Vec<SortOptions>,
    /// If only the first rows are needed: how many, and the index in `Run::prefixes`.
    first: Option<(RowCount, usize)>,
}

impl Compiler<'_> {
    pub(super) fn limit(&mut self, limit: &logical::Limit) -> Outcome<Node> {
        let count = self.row_count(limit.skip.as_deref(), limit.fetch.as_deref())?;
        let mut below = &*limit.input;
        while let LogicalPlan::Projection(_) | LogicalPlan::SubqueryAlias(_) = below {
            below = below.inputs()[0];
        }

        let input = match below {
            _ if count.fetch.is_none() => self.node(&limit.input, Wanted::default())?,
            LogicalPlan::Sort(_) => {
                self.node(&limit.input, Wanted { count: Some(count.clone()), ..Wanted::default() })?
            }
            _ => self.first_rows(&limit.input, &[], count.clone())?,
        };
        let cost = input.cost;
        Ok(Node::new(Limit { input, count }, cost))
    }

    pub(super) fn sort(&mut self, sort: &logical::Sort, wanted: Wanted) -> Outcome<Node> {
        let own_count = sort.fetch.map(|fetch| self.row_count(None, Some(&lit(fetch as u64)))).transpose()?;
        match own_count.or(wanted.count) {
            Some(count) => self.first_rows(&sort.input, &sort.expr, count),
            None => self.sorted(&sort.input, &sort.expr, Wanted::with_terms(wanted.terms), None),
        }
    }

    /// The first `count` rows of `plan` in the order of `keys`, including those that `count` skips.
    fn first_rows(&mut self, plan: &LogicalPlan, keys: &[SortExpr], count: RowCount) -> Outcome<Node> {
        let prefix = self.slots.prefixes;
        self.slots.prefixes += 1;
        let unnamed = keys.iter().map(|key| key.with_expr(key.expr.clone().unalias_nested().data));
        let wanted = Wanted { order: Some(Order { keys: unnamed.collect(), prefix }), ..Wanted::default() };
        self.sorted(plan, keys, wanted, Some((count, prefix)))
    }

    fn sorted(
        &mut self,
        plan: &LogicalPlan,
        keys: &[SortExpr],
        wanted: Wanted,
        first: Option<(RowCount, usize)>,
    ) -> Outcome<Node> {
        let input = self.node(plan, wanted)?;
        let options = keys.iter().map(options_of).collect();
        let keys = self.expressions(keys.iter().map(|key| &key.expr), plan.schema())?;
        let cost = cost_with(&input, &keys);
        Ok(Node::new(Sort { input, keys, options, first }, cost))
    }

    fn row_count(&self, skip: Option<&Expr>, fetch: Option<&Expr>) -> Outcome<RowCount> {
        let compile = |value: &Expr| Computed::constant(value, self.state).ok_or(Refusal::Expression);
        Ok(RowCount { skip: skip.map(compile).transpose()?, fetch: fetch.map(compile).transpose()? })
    }
}

impl RowCount {
    /// The number of rows to skip, and the number after which the limit ends.
    fn range(&self, run: &Run<'_>) -> Outcome<(usize, usize)> {
        let skip = count_of(self.skip.as_ref(), run)?.unwrap_or(0);
        Ok((skip, skip.saturating_add(count_of(self.fetch.as_ref(), run)?.unwrap_or(usize::MAX))))
    }
}

impl Operator for Limit {
    fn rows(&self, run: &mut Run<'_>) -> Outcome<RecordBatch> {
        let (start, end) = self.count.range(run)?;
        let rows = self.input.rows(run)?;
        let start = start.min(rows.num_rows());
        Ok(rows.slice(start, end.min(rows.num_rows()) - start))
    }
}

impl Operator for Sort {
    fn rows(&self, run: &mut Run<'_>) -> Outcome<RecordBatch> {
        let needed = self.first.as_ref().map_or(Ok(usize::MAX), |(count, _)| count.range(run).map(|(_, end)| end))?;
        let mut count = if self.keys.is_empty() { needed } else { needed.saturating_add(EXTRA_ROWS) };
        loop {
            self.first.iter().for_each(|(_, prefix)| run.prefixes[*prefix] = Prefix { count, last: None });
            let rows = self.input.rows(run)?;
            let keys = evaluate_all(&self.keys, &rows, run)?;
            let mut sorted = RowOrder::of(&keys, &keys, &self.options)?.sorted(rows.num_rows());
            sorted.truncate(needed);

            let last = self.first.as_ref().and_then(|(_, prefix)| run.prefixes[*prefix].last.take());
            let certain = last.map_or(Ok(needed), |last| self.certain(&keys, &sorted, &last))?;
            if certain >= needed {
                let sorted = UInt32Array::from(sorted);
                return batch(rows.schema_ref(), taken(&rows, &sorted)?, sorted.len());
            }
            count = count.saturating_mul((needed / certain.max(1) + 1).clamp(GROWTH_MIN, GROWTH_MAX));
        }
    }
}

impl Sort {
    /// How many of the `sorted` rows precede all rows that follow a prefix with these `last` values.
    fn certain(&self, keys: &[ArrayRef], sorted: &[u32], last: &[ArrayRef]) -> Outcome<usize> {
        let order = RowOrder::of(keys, last, &self.options)?;
        // An unread row can tie with the last one. That matters only if further keys decide between them.
        let has_all_keys = last.len() == keys.len();
        Ok(sorted.partition_point(|row| {
            let order = order.compare(*row, 0);
            order.is_lt() || order.is_eq() && has_all_keys
        }))
    }
}

/// The value of `LIMIT` or `OFFSET`, which can be missing or NULL.
fn count_of(number: Option<&Computed>, run: &Run<'_>) -> Outcome<Option<usize>> {
    let Some(number) = number else { return Ok(None) };
    let value = number.value(&run.values).ok_or(Refusal::Failure)?;
    if value.logical_null_count() > 0 {
        return Ok(None);
    }
    let count = cast(&value, &DataType::Int64)?.as_primitive::<Int64Type>().iter().next().flatten();
    count.and_then(|count| usize::try_from(count).ok()).map(Some).ok_or(Refusal::Failure)
}
