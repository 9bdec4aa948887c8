//! Limits the bytes that the expressions of one operator can copy from a batch.
//!
//! A batch has a fixed number of rows, however large they are. After a join, its 8,192 rows can all refer to one text of
//! a megabyte, which `upper(body)` copies for each. So can a constant or the result of a subquery. The input of an
//! operator is therefore divided until one copy of each value that its expressions name is small. An aggregate also
//! copies each row for each of its grouping sets.

use std::collections::BTreeMap;
use std::sync::Arc;

use datafusion::arrow::array::RecordBatch;
use datafusion::common::tree_node::{TreeNode, TreeNodeRecursion};
use datafusion::common::{DataFusionError, Result};
use datafusion::logical_expr::ColumnarValue;
use datafusion::physical_expr::PhysicalExpr;
use datafusion::physical_expr::expressions::Column;
use datafusion::physical_expr::scalar_subquery::ScalarSubqueryExpr;
use datafusion::physical_plan::ExecutionPlan;
use datafusion::physical_plan::aggregates::AggregateExec;
use datafusion::physical_plan::filter::FilterExec;
use daybook_query::{SqlError, copied_bytes, large_constant_bytes, piece_rows};
use daybook_text::sqlstate;

const PIECE_BYTES_MAX: usize = 32 << 20;
/// The rows of a piece times the grouping sets.
const GROUPED_ROWS_MAX: usize = 1 << 16;
/// One row cannot be divided.
const ROW_BYTES_MAX: usize = 4 << 30;

/// What the expressions of an operator name.
#[derive(Debug, Default)]
pub(super) struct CopiedValues {
    /// How often they name each column of the input.
    columns: BTreeMap<usize, usize>,
    subqueries: Vec<Arc<dyn PhysicalExpr>>,
    constant_bytes: usize,
    grouping_sets: usize,
}

impl CopiedValues {
    pub fn of(operator: &Arc<dyn ExecutionPlan>) -> Result<Self> {
        let first_stage =
            operator.downcast_ref::<AggregateExec>().filter(|aggregate| aggregate.group_expr().has_grouping_set());
        let grouping_sets = first_stage.map_or(0, |aggregate| aggregate.group_expr().groups().len());
        let mut copied = Self { grouping_sets, ..Self::default() };
        // A join limits its own batches. A condition usually searches the array of a subquery, without copying it.
        let has_one_input = operator.children().len() == 1;
        let is_filter = operator.is::<FilterExec>();
        operator.apply_expressions(&mut |expression| {
            copied.constant_bytes += large_constant_bytes(expression);
            expression.apply(|part| {
                if let Some(column) = part.downcast_ref::<Column>().filter(|_| has_one_input) {
                    *copied.columns.entry(column.index()).or_default() += 1;
                } else if part.downcast_ref::<ScalarSubqueryExpr>().is_some() && !is_filter {
                    copied.subqueries.push(Arc::clone(part));
                }
                Ok(TreeNodeRecursion::Continue)
            })
        })?;
        Ok(copied)
    }

    pub fn is_empty(&self) -> bool {
        self.columns.is_empty() && self.subqueries.is_empty() && self.constant_bytes == 0 && self.grouping_sets == 0
    }

    /// Set if the operator has large constants. It limits the batches that the operator makes itself, as a join does.
    pub fn own_rows_max(&self) -> Option<usize> {
        piece_rows(self.constant_bytes)
    }

    /// `None` if `rows` is small enough.
    pub fn halves(&self, rows: &RecordBatch) -> Result<Option<[RecordBatch; 2]>> {
        let count = rows.num_rows();
        let mut bytes = 0_usize;
        for subquery in &self.subqueries {
            if let ColumnarValue::Scalar(value) = subquery.evaluate(rows)? {
                bytes += count * value.size();
            }
        }
        // The last stage of an aggregate has the expressions of the first one, whose columns it does not get.
        for (column, copies) in self.columns.range(..rows.num_columns()) {
            bytes += copies * copied_bytes(rows.column(*column));
        }

        let has_many_rows = self.own_rows_max().is_some_and(|rows_max| count > rows_max)
            || count * self.grouping_sets > GROUPED_ROWS_MAX;
        if count > 1 && (bytes > PIECE_BYTES_MAX || has_many_rows) {
            return Ok(Some([rows.slice(0, count / 2), rows.slice(count / 2, count - count / 2)]));
        }
        if bytes > ROW_BYTES_MAX {
            let message = format!("the expressions use {bytes} bytes of one row, but the limit is {ROW_BYTES_MAX}");
            let error = SqlError::new(sqlstate::PROGRAM_LIMIT_EXCEEDED, message);
            return Err(DataFusionError::External(Box::new(error.with_hint("name a large value less often"))));
        }
        Ok(None)
    }
}
