//! Evaluates an expression that has large constants for a few rows at a time.
//!
//! Many functions first copy a constant for each row. In `name || $1` with a parameter of 200 KB, a batch of 8,192 rows
//! then needs 1.6 GB in one allocation, which can end the process. In pieces, the copies are freed after each piece. If the
//! results themselves are too large, the statement fails between two pieces.

use std::fmt;
use std::hash::{Hash, Hasher};
use std::sync::Arc;

use datafusion::arrow::array::RecordBatch;
use datafusion::arrow::compute::concat;
use datafusion::arrow::datatypes::{FieldRef, Schema};
use datafusion::common::Result;
use datafusion::logical_expr::ColumnarValue;
use datafusion::physical_expr::PhysicalExpr;
use datafusion::physical_expr::expressions::{InListExpr, Literal};

use crate::external;
use crate::work_limit::{check_interruption, check_memory};

/// The size of the copies in one piece.
const PIECE_BYTES: usize = 8 << 20;
/// A smaller constant is no larger than an ordinary column.
const LARGE_BYTES_MIN: usize = 1024;

#[derive(Debug)]
struct InPieces {
    expression: Arc<dyn PhysicalExpr>,
    rows_max: usize,
}

/// Returns an expression with the same values, whose memory does not grow with its constants times the rows.
pub fn bound_constants(expression: Arc<dyn PhysicalExpr>) -> Arc<dyn PhysicalExpr> {
    match piece_rows(large_constant_bytes(&expression)) {
        Some(rows_max) => Arc::new(InPieces { expression, rows_max }),
        None => expression,
    }
}

/// For how many rows at once constants of this size may be copied. `None` if there are none.
pub fn piece_rows(constant_bytes: usize) -> Option<usize> {
    PIECE_BYTES.checked_div(constant_bytes).map(|rows| rows.max(1))
}

/// The size of the large constants that the expression may copy for each row.
pub fn large_constant_bytes(expression: &Arc<dyn PhysicalExpr>) -> usize {
    let mut total = 0;
    let mut ahead = vec![expression];
    while let Some(part) = ahead.pop() {
        let bytes = part.downcast_ref::<Literal>().map_or(0, |constant| constant.value().size());
        if bytes >= LARGE_BYTES_MIN {
            total += bytes;
        }

        // IN compares with its constants without copying them.
        let is_list = part.downcast_ref::<InListExpr>().is_some();
        ahead.extend(part.children().into_iter().filter(|child| !is_list || child.downcast_ref::<Literal>().is_none()));
    }
    total
}

impl PhysicalExpr for InPieces {
    fn evaluate(&self, rows: &RecordBatch) -> Result<ColumnarValue> {
        check_interruption().map_err(external)?;
        if rows.num_rows() <= self.rows_max {
            return self.expression.evaluate(rows);
        }

        let mut results = Vec::new();
        let mut result_bytes = 0;
        for start in (0..rows.num_rows()).step_by(self.rows_max) {
            let count = self.rows_max.min(rows.num_rows() - start);
            let values = self.expression.evaluate(&rows.slice(start, count))?.into_array(count)?;
            result_bytes += values.to_data().get_slice_memory_size()?;
            results.push(values);

            check_memory("an expression with a large constant", result_bytes).map_err(external)?;
            check_interruption().map_err(external)?;
        }
        Ok(ColumnarValue::Array(concat(&Vec::from_iter(results.iter().map(|values| &**values)))?))
    }

    fn return_field(&self, input: &Schema) -> Result<FieldRef> {
        self.expression.return_field(input)
    }

    fn children(&self) -> Vec<&Arc<dyn PhysicalExpr>> {
        vec![&self.expression]
    }

    fn with_new_children(self: Arc<Self>, mut children: Vec<Arc<dyn PhysicalExpr>>) -> Result<Arc<dyn PhysicalExpr>> {
        Ok(bound_constants(children.swap_remove(0)))
    }

    fn fmt_sql(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.expression.fmt_sql(f)
    }
}

impl fmt::Display for InPieces {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(&self.expression, f)
    }
}

impl PartialEq for InPieces {
    fn eq(&self, other: &Self) -> bool {
        self.expression.eq(&other.expression)
    }
}

impl Eq for InPieces {}

impl Hash for InPieces {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.expression.hash(state);
    }
}
