//! Merged join columns, such as `a` in `RIGHT JOIN … USING (a)`. They should take the value of the side that has a row,
//! but the planner always uses the left side. A query that reads one is therefore refused with a hint.

use datafusion::sql::sqlparser::ast::{Expr, JoinConstraint, JoinOperator, Select, SelectItem};

use crate::SqlError;
use crate::walk_ast::{EachExpr, walk};

pub(super) fn refuse(select: &mut Select) -> Result<(), SqlError> {
    let mut merged = Vec::new();
    for join in select.from.iter().flat_map(|from| &from.joins) {
        let (JoinOperator::Right(on) | JoinOperator::RightOuter(on) | JoinOperator::FullOuter(on)) =
            &join.join_operator
        else {
            continue;
        };
        match on {
            JoinConstraint::Natural => return Err(unsupported("NATURAL")),
            JoinConstraint::Using(names) => {
                merged.extend(names.iter().map(|name| name.to_string().trim_matches('"').to_lowercase()));
            }
            _ => {}
        }
    }
    if merged.is_empty() {
        return Ok(());
    }
    let mut is_used = select.projection.iter().any(|item| matches!(item, SelectItem::Wildcard(_)));
    let mut find = |expr: &mut Expr| {
        is_used |= matches!(expr, Expr::Identifier(name) if merged.contains(&name.value.to_lowercase()));
    };
    let _ = walk(select, &mut EachExpr(&mut find));
    if is_used { Err(unsupported("USING")) } else { Ok(()) }
}

fn unsupported(what: &str) -> SqlError {
    SqlError::unsupported(format!("reading a column merged by a RIGHT or FULL JOIN with {what} is not supported"))
        .with_hint("write ON l.a = r.a, and coalesce(l.a, r.a) for the column")
}
