//! Gives different names to expressions that differ only in a cast or a subquery. DataFusion identifies each computed
//! column by a name that it derives from the expression, and refuses a plan in which two are equal.
//!
//! It names a cast after its operand, so it cannot group by both `at::date` and `at::time`, or compute both `sum(a)`
//! and `sum(a::float8)`. A *label* with the type makes the names different. A subquery, which is named after its
//! column, is labeled with its text. The planner uses this only in a second attempt, after the first has failed.

use std::ops::ControlFlow;

use datafusion::sql::sqlparser::ast::{Expr, Query, Value};

use super::OPTIONAL;
use crate::SqlError;
use crate::build::call;
use crate::walk::ast::{Pass, walk};

pub(crate) fn add_labels(query: &mut Query) {
    let _ = walk(query, &mut Labels);
}

struct Labels;

impl Pass for Labels {
    fn post_visit_expr(&mut self, expr: &mut Expr) -> ControlFlow<SqlError> {
        let label = match &*expr {
            Expr::Cast { expr: operand, data_type, .. } if !matches!(**operand, Expr::Value(_)) => {
                data_type.to_string()
            }
            // An earlier rewrite has wrapped each scalar subquery in a call of `OPTIONAL`.
            Expr::Function(function) if function.name.to_string() == OPTIONAL => function.args.to_string(),
            _ => return ControlFlow::Continue(()),
        };
        let value = std::mem::replace(expr, Expr::value(Value::Null));
        // This function returns its first argument unchanged.
        *expr = call("daybook_labeled", vec![value, Expr::value(Value::SingleQuotedString(label))]);
        ControlFlow::Continue(())
    }
}
