//! Rewrites comparisons of rows column by column: `(a, b) = (1, 2)` becomes `a = 1 AND b = 2`. DataFusion would compare
//! them as structs, in which NULL is an ordinary value. In PostgreSQL, a NULL in a column can make the result NULL.

use datafusion::sql::sqlparser::ast::BinaryOperator::{self, And, Eq, Gt, GtEq, Lt, LtEq, NotEq, Or};
use datafusion::sql::sqlparser::ast::{Expr, FunctionArg, FunctionArgExpr, FunctionArguments, UnaryOperator, Value};
use daybook_text::sqlstate;

use super::random_values::check_copied;
use super::result_names::last;
use crate::SqlError;
use crate::walk::ast::{EachExpr, walk};

/// The maximum number of subexpressions in rows whose columns are repeated. Nested comparisons grow exponentially.
const REPEATED_PARTS_MAX: usize = 256;
/// Longer chains of AND and OR are split, to limit the depth of the tree.
const CHAIN_TERMS_MAX: usize = 16;

pub(super) fn by_columns(expr: &mut Expr) -> Result<(), SqlError> {
    let repeated = match &*expr {
        Expr::BinaryOp { left, op: Lt | LtEq | Gt | GtEq, right } => vec![left, right],
        Expr::Between { expr, low, high, .. } => vec![expr, low, high],
        Expr::InList { expr, .. } => vec![expr],
        _ => vec![],
    };
    check_repeatable(repeated.into_iter().filter_map(|row| columns(row)).flatten().collect())?;
    if let Some(condition) = condition(expr) {
        *expr = nested(condition);
    }
    Ok(())
}

/// Fails if the values are random, or too large to be copied.
pub(super) fn check_repeatable(mut values: Vec<Expr>) -> Result<(), SqlError> {
    check_copied(&mut values)?;
    let mut parts = 0;
    let _ = walk(&mut values, &mut EachExpr(&mut |_| parts += 1));
    if parts > REPEATED_PARTS_MAX {
        return Err(SqlError::new(
            sqlstate::STATEMENT_TOO_COMPLEX,
            format!("a comparison has more than {REPEATED_PARTS_MAX} subexpressions"),
        ));
    }
    Ok(())
}

fn condition(expr: &Expr) -> Option<Expr> {
    let all = |row: &Expr, test: fn(Box<Expr>) -> Expr| {
        Some(combined(columns(row)?.into_iter().map(|column| test(Box::new(column))).collect(), &And))
    };
    let (condition, is_negated) = match expr {
        Expr::BinaryOp { left, op, right } => return compare(left, op, right),
        Expr::IsNull(row) => return all(row, Expr::IsNull),
        Expr::IsNotNull(row) => return all(row, Expr::IsNotNull),
        Expr::Between { expr, negated, low, high } => {
            (binary(compare(expr, &GtEq, low)?, And, compare(expr, &LtEq, high)?), *negated)
        }
        Expr::InList { expr, list, negated } => {
            (combined(list.iter().map(|row| compare(expr, &Eq, row)).collect::<Option<_>>()?, &Or), *negated)
        }
        _ => return None,
    };
    Some(if is_negated {
        Expr::UnaryOp { op: UnaryOperator::Not, expr: Box::new(nested(condition)) }
    } else {
        condition
    })
}

fn compare(left: &Expr, op: &BinaryOperator, right: &Expr) -> Option<Expr> {
    let left = columns(left)?;
    let right = columns(right)?;
    if left.len() != right.len() {
        return None;
    }
    let mut pairs = left.into_iter().zip(right);
    let pair = |(left, right)| binary(left, op.clone(), right);
    let strict = match op {
        Eq => return Some(combined(pairs.map(pair).collect(), &And)),
        NotEq => return Some(combined(pairs.map(pair).collect(), &Or)),
        Lt | LtEq => Lt,
        Gt | GtEq => Gt,
        _ => return None,
    };
    // The first pair that is not equal decides.
    let end = pair(pairs.next_back()?);
    Some(pairs.rfold(end, |rest, (left, right)| {
        let decided = binary(left.clone(), strict.clone(), right.clone());
        nested(binary(decided, Or, binary(binary(left, Eq, right), And, rest)))
    }))
}

/// The columns of `(a, b)` or `ROW(a, b)`, each in parentheses.
pub(super) fn columns(row: &Expr) -> Option<Vec<Expr>> {
    match row {
        Expr::Nested(row) => columns(row),
        Expr::Tuple(columns) => Some(columns.iter().cloned().map(nested).collect()),
        Expr::Function(function) if last(&function.name)? == "row" => {
            let FunctionArguments::List(list) = &function.args else { return None };
            let columns = list.args.iter().map(|argument| match argument {
                FunctionArg::Unnamed(FunctionArgExpr::Expr(column)) => Some(nested(column.clone())),
                _ => None,
            });
            columns.collect()
        }
        _ => None,
    }
}

/// Combines conditions with `op`, which is AND or OR.
pub(super) fn combined(mut terms: Vec<Expr>, op: &BinaryOperator) -> Expr {
    if terms.len() > CHAIN_TERMS_MAX {
        let rest = terms.split_off(terms.len() / 2);
        terms = vec![nested(combined(terms, op)), nested(combined(rest, op))];
    }
    let chain = terms.into_iter().reduce(|left, right| binary(left, op.clone(), right));
    chain.unwrap_or_else(|| Expr::value(Value::Boolean(*op == And)))
}

pub(super) fn binary(left: Expr, op: BinaryOperator, right: Expr) -> Expr {
    Expr::BinaryOp { left: Box::new(left), op, right: Box::new(right) }
}

fn nested(expr: Expr) -> Expr {
    Expr::Nested(Box::new(expr))
}
