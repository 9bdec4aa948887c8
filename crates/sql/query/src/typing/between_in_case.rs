//! Types `BETWEEN`, `IN`, `ANY`, `ALL` and `CASE x`, which compare one value with several others. DataFusion would
//! convert all of them to one type. Where that could change the result, the expression is split into separate
//! comparisons.
//!
//! PostgreSQL chooses a type for each pair. In `day BETWEEN '2024-01-01 10:00' AND now()`, the string is a date.

use std::mem::take;

use datafusion::arrow::datatypes::DataType::Float64;
use datafusion::common::{DFSchema, Result};
use datafusion::logical_expr::{Between, Case, Expr, Operator, binary_expr, lit};
use daybook_function::{QUANTIFIED, Type};

use super::alternatives::unify;
use super::numbers::{convert_all, for_operator, number_types, operands};
use super::refusals::kind;
use super::repeated::check_repeatable;

/// Separate comparisons, if their types differ. Otherwise `None`, because scans and the optimizer make use of the whole form.
/// `typed` is called for each new comparison.
pub(super) fn separated(expr: &Expr, schema: &DFSchema, typed: &dyn Fn(Expr) -> Result<Expr>) -> Result<Option<Expr>> {
    let negate = |test: Expr, negated: bool| if negated { !test } else { test };
    Ok(match expr {
        Expr::Between(Between { expr: value, negated, low, high }) if is_mixed(value, [&**low, &**high], schema) => {
            check_repeatable(value, 2)?;
            let low = value.clone().gt_eq((**low).clone());
            let high = value.clone().lt_eq((**high).clone());
            Some(negate(typed(low)?.and(typed(high)?), *negated))
        }
        Expr::InList(own)
            if own.list.len() > 1
                && own.list.iter().any(Expr::any_column_refs)
                && (kind(&own.expr, schema) == Type::Real || is_mixed(&own.expr, &own.list, schema)) =>
        {
            // The constants become one array. Beside a `real` it is a `real[]`, although a single number would be a double.
            let (others, constants): (Vec<_>, Vec<_>) = own.list.iter().cloned().partition(Expr::any_column_refs);
            check_repeatable(&own.expr, others.len() + 1)?;
            let lists = [constants].into_iter().chain(others.into_iter().map(|item| vec![item]));
            let tests = lists.filter(|list| !list.is_empty()).map(|list| typed(own.expr.clone().in_list(list, false)));
            Some(negate(combined(tests.collect::<Result<_>>()?, Expr::or), own.negated))
        }
        Expr::Case(Case { expr: Some(value), when_then_expr: branches, else_expr })
            if is_mixed(value, branches.iter().map(|(test, _)| &**test), schema) =>
        {
            check_repeatable(value, branches.len())?;
            let mut branches = branches.clone();
            for (test, _) in &mut branches {
                **test = typed((**value).clone().eq(take(&mut **test)))?;
            }
            Some(typed(Expr::Case(Case::new(None, branches, else_expr.clone())))?)
        }
        Expr::ScalarFunction(call) if call.name() == QUANTIFIED => quantified(&call.args, schema, typed)?,
        _ => None,
    })
}

/// Expands `x < ALL (ARRAY[a, b])`, which an earlier rewrite has turned into a call with the arguments `'<', true, x,
/// a, b`. Unlike those of a list, the elements of an array get their common type without regard to the value.
fn quantified(arguments: &[Expr], schema: &DFSchema, typed: &dyn Fn(Expr) -> Result<Expr>) -> Result<Option<Expr>> {
    use Operator::{Eq, Gt, GtEq, Lt, LtEq, NotEq};
    let [name, is_all, _, _, ..] = arguments else { return Ok(None) };
    let operators = [("=", Eq), ("<>", NotEq), ("<", Lt), ("<=", LtEq), (">", Gt), (">=", GtEq)];
    let Some((_, op)) = operators.into_iter().find(|(own, _)| lit(*own) == *name) else { return Ok(None) };
    let is_all = *is_all == lit(true);
    let mut list = arguments[2..].to_vec();
    // Exact numbers compare alike in each of their types, and scans recognize them only without casts.
    if !list.iter().all(|item| matches!(kind(item, schema), Type::Int | Type::Numeric)) {
        let mut all = operands(&mut list, schema);
        unify(&mut all[1..])?;
        if number_types(&mut all)?.is_some_and(|kinds| for_operator(&kinds) == Float64) {
            convert_all(&mut all, &Float64)?;
        }
    }
    let value = list.remove(0);
    if op == if is_all { NotEq } else { Eq } {
        return typed(value.in_list(list, is_all)).map(Some);
    }
    check_repeatable(&value, list.len())?;
    let tests = list.into_iter().map(|item| typed(binary_expr(value.clone(), op, item)));
    Ok(Some(combined(tests.collect::<Result<_>>()?, if is_all { Expr::and } else { Expr::or })))
}

/// Whether one type for all pairs could change a result.
fn is_mixed<'a>(value: &Expr, others: impl IntoIterator<Item = &'a Expr>, schema: &DFSchema) -> bool {
    let own = kind(value, schema);
    let mut kinds = others.into_iter().map(|other| match (own.clone(), kind(other, schema)) {
        // Integers are converted to `numeric` without loss.
        (Type::Int, Type::Int | Type::Numeric | Type::Null) | (Type::Null, Type::Int) => Type::Numeric,
        (Type::Real | Type::Float, Type::Int | Type::Numeric)
        | (Type::Int | Type::Numeric, Type::Real | Type::Float) => Type::Float,
        (one, other) => one.max(other),
    });
    kinds.next().is_some_and(|first| kinds.any(|other| other != first))
}

/// A balanced tree, because a list can be too long for the stack.
fn combined(mut tests: Vec<Expr>, join: fn(Expr, Expr) -> Expr) -> Expr {
    if tests.len() < 2 {
        return tests.pop().unwrap_or_default();
    }
    let rest = tests.split_off(tests.len() / 2);
    join(combined(tests, join), combined(rest, join))
}
