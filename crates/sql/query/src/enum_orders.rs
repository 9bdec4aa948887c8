//! Gives a plan the order of an enum's labels, where it sorts a column that has only the name of that type. An enum is
//! stored as text, but is sorted in the order in which its database has declared the labels.
//!
//! A materialized view sees no labels in its inputs, and has none in its result, so that a new label changes no column.
//! A plan needs them only where it sorts such a column, as in `SELECT * FROM totals ORDER BY state`. The typing pass
//! has already replaced the column there by a call that computes its sort key. This pass gives that call the present
//! labels.

use datafusion::common::Result;
use datafusion::common::tree_node::{Transformed, TreeNodeRecursion};
use datafusion::logical_expr::{Expr, LogicalPlan};
use daybook_function::{ComparedText, external};
use daybook_text::sqlstate;
use daybook_value::Comparison;

use crate::walk::plan::{rewrite, visit_plan_expressions};
use crate::{Names, SqlError};

/// Adds the labels. `is_maintained` is set for a materialized view, which can store the sort keys. They must remain
/// valid when labels are added, so it uses *ranks*: numbers that sort like the labels, and that a new label does not
/// change. Otherwise the key of a label is its position.
pub(crate) fn insert(plan: LogicalPlan, names: &dyn Names, is_maintained: bool) -> Result<LogicalPlan> {
    let search = visit_plan_expressions(&plan, &mut |_, part| {
        let is_found = ComparedText::lacking_labels(part).is_some();
        Ok(if is_found { TreeNodeRecursion::Stop } else { TreeNodeRecursion::Continue })
    })?;
    if search != TreeNodeRecursion::Stop {
        return Ok(plan);
    }

    rewrite(plan, &|part, _| match (ComparedText::lacking_labels(&part), part) {
        (Some((conversion, name)), Expr::ScalarFunction(mut call)) => {
            let Some(order) = names.enum_order(&name) else {
                let message = format!("the order of the enum \"{}\" is not available here", name.name);
                let error = SqlError::new(sqlstate::FEATURE_NOT_SUPPORTED, message);
                return Err(external(error.with_hint("use array_position(ARRAY['first', …], value::text)")));
            };
            let kind = if is_maintained { order.kind } else { order.kind.without_ranks() };
            Ok(Transformed::yes(conversion.call(&Comparison::Enum(kind), call.args.swap_remove(0))))
        }
        (_, part) => Ok(Transformed::no(part)),
    })
}
