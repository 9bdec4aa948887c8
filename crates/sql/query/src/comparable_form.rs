//! The form in which the expression of an index is compared with those of a query.

use datafusion::arrow::datatypes::{DataType, Schema};
use datafusion::common::Column;
use datafusion::common::tree_node::{Transformed, TreeNode};
use datafusion::logical_expr::Expr;
use daybook_function::move_to_utc;

use crate::walk::plan::on_expr;

/// Removes what differs between sessions, or between conditions and sorts. If the result equals a part of an index, it has
/// the order of `value`, because no part depends on the time zone.
pub fn comparable_form(value: Expr, columns: &Schema) -> Expr {
    let type_of = |expr: &Expr| Some(columns.field_with_name(&expr.try_as_col()?.name).ok()?.data_type().clone());
    let simplified = value.clone().transform_up(on_expr(&mut |part| {
        Ok(match part {
            Expr::Column(column) => Transformed::yes(Expr::Column(Column::new_unqualified(column.name))),
            Expr::Cast(cast)
                if type_of(&cast.expr).is_some_and(|from| is_same_instant(&from, cast.field.data_type())) =>
            {
                Transformed::yes(*cast.expr)
            }
            Expr::ScalarFunction(mut call)
                if call.name() == "sort_key"
                    && call.args.first().and_then(type_of).is_some_and(|kind| kind.is_floating()) =>
            {
                Transformed::yes(call.args.swap_remove(0))
            }
            Expr::ScalarFunction(mut call) => {
                move_to_utc(&mut call);
                Transformed::yes(Expr::ScalarFunction(call))
            }
            other => Transformed::no(other),
        })
    }));
    simplified.map_or(value, |simplified| simplified.data)
}

fn is_same_instant(from: &DataType, to: &DataType) -> bool {
    matches!((from, to), (DataType::Timestamp(from, Some(_)), DataType::Timestamp(to, Some(_))) if from == to)
}
