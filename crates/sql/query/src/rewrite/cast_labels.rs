//! The planner names a cast after its operand, so it cannot group by both `at::date` and `at::time`, or compute both
//! `sum(a)` and `sum(a::float8)`. A label with the type makes the names different.

use std::ops::ControlFlow;

use datafusion::sql::sqlparser::ast::{Expr, Query, Value};

use super::call;
use crate::SqlError;
use crate::walk_ast::{Pass, walk};

pub(crate) fn label_casts(query: &mut Query) {
    let _ = walk(query, &mut Labels);
}

struct Labels;

impl Pass for Labels {
    fn post_visit_expr(&mut self, expr: &mut Expr) -> ControlFlow<SqlError> {
        if let Expr::Cast { expr: operand, data_type, .. } = expr
            && !matches!(**operand, Expr::Value(_))
        {
            let label = Expr::value(Value::SingleQuotedString(data_type.to_string()));
            let cast = std::mem::replace(expr, Expr::value(Value::Null));
            *expr = call("daybook_labeled", vec![cast, label]);
        }
        ControlFlow::Continue(())
    }
}
