//! `EXCEPT ALL` and `INTERSECT ALL`, which respect duplicates. DataFusion joins the sides on their columns, which
//! matches all equal rows or none. Numbering the duplicates and also joining on that number matches rows one to one.
//!
//! ```sql
//! SELECT a FROM (VALUES (1), (1), (1)) v(a) EXCEPT ALL SELECT 1
//! -- 1; 1
//! ```

use datafusion::common::tree_node::Transformed;
use datafusion::common::{Column, JoinType, NullEquality, Result};
use datafusion::functions_window::expr_fn::row_number;
use datafusion::logical_expr::{Distinct, Expr, ExprFunctionExt, Join, LogicalPlan, LogicalPlanBuilder};

use crate::walk::plan::transform_plan;

/// The columns that number the duplicates on each side.
const NUMBERS: [&str; 2] = ["daybook_nth_left", "daybook_nth_right"];

pub(crate) fn count_equal_rows(plan: LogicalPlan) -> Result<LogicalPlan> {
    let counted = transform_plan(plan, &mut |node| match &node {
        LogicalPlan::Join(join) if is_of_all(join) => Ok(Transformed::yes(counted(join)?)),
        _ => Ok(Transformed::no(node)),
    })?;
    Ok(counted.data)
}

/// Only these operations produce such a join: without ALL the left side is distinct, and user-written conditions do not
/// treat nulls as equal.
fn is_of_all(join: &Join) -> bool {
    matches!(join.join_type, JoinType::LeftAnti | JoinType::LeftSemi)
        && join.null_equality == NullEquality::NullEqualsNull
        && !matches!(&*join.left, LogicalPlan::Distinct(Distinct::All(_)))
}

fn counted(join: &Join) -> Result<LogicalPlan> {
    let side = |plan: &LogicalPlan, name: &str| {
        let columns: Vec<_> = plan.schema().columns().into_iter().map(Expr::Column).collect();
        let number = row_number().partition_by(columns.clone()).build()?;
        let numbered = Expr::Column(Column::from_name(number.schema_name().to_string())).alias(name);
        LogicalPlanBuilder::from(plan.clone()).window([number])?.project(columns.into_iter().chain([numbered]))?.build()
    };
    let left = side(&join.left, NUMBERS[0])?;
    let right = side(&join.right, NUMBERS[1])?;
    let keys = |side: usize| {
        let of_side = join.on.iter().map(move |pair| if side == 0 { &pair.0 } else { &pair.1 });
        let columns = of_side.filter_map(|key| key.try_as_col().cloned());
        columns.chain([Column::from_name(NUMBERS[side])]).collect::<Vec<_>>()
    };
    let joined = LogicalPlanBuilder::from(left);
    let joined = joined.join_detailed(right, join.join_type, (keys(0), keys(1)), None, join.null_equality)?;
    joined.project(join.left.schema().columns().into_iter().map(Expr::Column))?.build()
}
