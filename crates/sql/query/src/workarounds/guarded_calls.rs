//! Keeps functions that fail on some values from seeing the rows that a condition excludes.
//!
//! DataFusion evaluates both operands of AND and OR, and the arguments of an aggregate with FILTER, for all rows. This rule
//! turns `x > 0 AND ln(x) > 1` into `x > 0 AND ln(CASE x > 0 IS NOT FALSE WHEN true THEN x END) > 1`.
//!
//! ```sql
//! SELECT x FROM (VALUES (0), (1), (3)) v(x) WHERE x > 0 AND ln(x) > 1
//! -- 3
//! ```
//!
//! Such a condition is called a *guard*. Excluded rows pass NULL to the function, so it cannot fail for them. Names
//! such as `divided` and `plus` are the functions that our typing pass puts in the place of SQL's operators.

use std::cell::Cell;

use datafusion::arrow::datatypes::DECIMAL128_MAX_PRECISION;
use datafusion::arrow::error::ArrowError;
use datafusion::common::tree_node::{Transformed, TreeNode, TreeNodeRecursion};
use datafusion::common::{DFSchema, Result, ScalarValue};
use datafusion::logical_expr::utils::{conjunction, merge_schema, split_binary};
use datafusion::logical_expr::{Expr, ExprSchemable, Operator, case, lit};
use daybook_function::{CAPTURED_INPUT, external};
use daybook_value::{Comparison, NUMERIC};

use crate::walk::node_rule::{NodeRule, rewrite_matching};
use crate::walk::plan::on_expr;
use crate::{ClockComparison, TimeCondition, check_interruption};

/// None of these fails if its first argument is NULL.
const FALLIBLE: &[&str] = &[
    "abs",
    "ln",
    "log",
    "log10",
    "exp",
    "power",
    "asin",
    "acos",
    "acosh",
    "atanh",
    "chr",
    "make_date",
    "date",
    "time",
    "timestamp",
    "timestamptz",
    "interval",
    "to_date_by_pattern",
    "to_timestamp_by_pattern",
    "jsonb_scalar",
    "jsonb_array_length",
    "json_array_length",
    "json_in",
    "jsonb_in",
    "sqrt",
    "uuid_in",
    "bytea_in",
    "number_cast",
    "divided",
    "remainder",
    "numeric_divided",
    "numeric_remainder",
    "numeric_div",
    "numeric_sqrt",
    "numeric_exp",
    "numeric_ln",
    "numeric_log",
    "numeric_log10",
    "numeric_power",
    "daybook_convert",
    "daybook_single_row",
    "pg_cancel_backend",
    "pg_terminate_backend",
    "pg_stat_statements_reset",
];
/// Conditions are copied into every call, so their number and size are limited.
const GUARDS_MAX: usize = 16;
const GUARD_PARTS_MAX: usize = 200;
/// For all calls of one expression together.
const ALL_GUARDS_MAX: usize = 1024;

/// Must run after filters are merged, and before common subexpressions are moved out of their conditions.
pub(crate) const GUARDED_CALLS: NodeRule = NodeRule("guarded_calls", |node| {
    let schema = merge_schema(&node.inputs());
    rewrite_matching(node, &|part| is_fallible(part, &schema), &|expr| {
        // As in PostgreSQL, this fails even in a branch that no row takes.
        if has(&expr, &divides_constant_by_zero) {
            return Err(ArrowError::DivideByZero.into());
        }
        guard_all(expr, &schema)
    })
});

/// Whether `expr` has a call that fails on some values, so that the conditions beside it must be applied first.
pub fn needs_guard(expr: &Expr, schema: &DFSchema) -> bool {
    has(expr, &|part| is_fallible(part, schema))
}

/// Applies the rule to one expression, which was changed after its plan was optimized.
pub fn with_guards(expr: Expr, schema: &DFSchema) -> Result<Expr> {
    Ok(guard_all(expr, schema)?.data)
}

fn guard_all(expr: Expr, schema: &DFSchema) -> Result<Transformed<Expr>> {
    check_interruption().map_err(external)?;
    let mut calls = 0;
    expr.apply(|part| {
        calls += usize::from(is_fallible(part, schema));
        Ok(TreeNodeRecursion::Continue)
    })?;
    match GUARDS_MAX.min(ALL_GUARDS_MAX / calls.max(1)) {
        0 => Ok(Transformed::no(expr)),
        guards_max => guard(expr, &[], guards_max, schema),
    }
}

/// The value of `expr` matters only in rows for which all of `outer` are true.
///
/// Returns `expr` with a `CASE` around the first argument of each call that can fail. The guards of a call are `outer`,
/// and the conditions that each enclosing `AND`, `OR` or `FILTER` adds.
fn guard(expr: Expr, outer: &[Expr], guards_max: usize, schema: &DFSchema) -> Result<Transformed<Expr>> {
    let can_fail = |expr: &Expr| needs_guard(expr, schema);
    if !can_fail(&expr) {
        return Ok(Transformed::no(expr));
    }
    // A guard has copies of calls. If those were guarded by further copies, each pass would multiply their number.
    let mut guards: Vec<_> = outer.iter().filter(|outer| !(is_guard(&expr) && can_fail(outer))).cloned().collect();
    conditions(&expr)
        .into_iter()
        .filter(|condition| !can_fail(condition))
        .for_each(|condition| add(&mut guards, guards_max, condition));
    let op = if let Expr::BinaryExpr(binary) = &expr { Some(binary.op) } else { None };
    let guarded = expr.map_children(on_expr(&mut |child| {
        let child = guard(child, &guards, guards_max, schema)?;
        // Once it is guarded itself, an operand that can fail guards those after it.
        if let Some(op @ (Operator::And | Operator::Or)) = op {
            split_binary(&child.data, op)
                .into_iter()
                .for_each(|operand| add(&mut guards, guards_max, undecided(operand, op)));
        }
        Ok(child)
    }))?;
    guarded.transform_data(|mut expr| {
        // PostgreSQL computes a call on parameters before it reads rows. It must stay a constant, so that an index can use it.
        // `CAPTURED_INPUT` is the cast of a text to a type of a source's database, such as an enum.
        let is_input = matches!(&expr, Expr::ScalarFunction(call) if call.name() == CAPTURED_INPUT);
        if is_fallible(&expr, schema) && !expr.any_column_refs() && (is_input || has(&expr, &is_parameter)) {
            guards.retain(|guard| !guard.any_column_refs());
        }
        let first = match (is_fallible(&expr, schema), &mut expr) {
            (true, Expr::ScalarFunction(call)) => call.args.first_mut(),
            (true, Expr::Cast(cast)) => Some(&mut *cast.expr),
            _ => None,
        };
        // Such a CASE is the result of an earlier pass, or the query's own guard.
        if let Some(first) = first.filter(|first| !matches!(first, Expr::Case(case) if case.else_expr.is_none()))
            && let Some(condition) = conjunction(guards)
        {
            // With `CASE WHEN`, DataFusion would analyze the condition to find out whether the result can be NULL. That takes
            // exponential time in the depth of nested guards.
            *first = case(condition).when(lit(true), first.clone()).end()?;
            return Ok(Transformed::yes(expr));
        }
        Ok(Transformed::no(expr))
    })
}

fn is_parameter(expr: &Expr) -> bool {
    matches!(expr, Expr::Placeholder(_))
}

fn is_guard(expr: &Expr) -> bool {
    let Expr::Case(case) = expr else { return false };
    case.expr.is_some()
        && case.else_expr.is_none()
        && matches!(&case.when_then_expr[..], [(when, _)] if **when == lit(true))
}

fn add(guards: &mut Vec<Expr>, guards_max: usize, condition: Expr) {
    let parts = Cell::new(0);
    let is_unfit = |part: &Expr| parts.replace(parts.get() + 1) > GUARD_PARTS_MAX || cannot_be_copied(part);
    if guards.len() < guards_max && !guards.contains(&condition) && !has(&condition, &is_unfit) {
        guards.push(condition);
    }
}

/// What must be true for the other parts of `expr` to affect its value.
fn conditions(expr: &Expr) -> Vec<Expr> {
    match expr {
        Expr::BinaryExpr(binary) if binary.op.is_logic_operator() => {
            split_binary(expr, binary.op).into_iter().map(|operand| undecided(operand, binary.op)).collect()
        }
        Expr::AggregateFunction(call) => call.params.filter.as_deref().cloned().into_iter().collect(),
        _ => Vec::new(),
    }
}

/// The condition that `operand` does not decide the result of AND or OR.
fn undecided(operand: &Expr, op: Operator) -> Expr {
    if op == Operator::And { operand.clone().is_not_false() } else { operand.clone().is_not_true() }
}

fn is_fallible(expr: &Expr, schema: &DFSchema) -> bool {
    match expr {
        Expr::Cast(cast) => {
            !cast.field.data_type().is_string()
                && cast.expr.any_column_refs()
                && cast.expr.get_type(schema).is_ok_and(|kind| {
                    let to = cast.field.data_type();
                    kind.is_string()
                        || to.is_integer() && (kind.is_floating() || kind.primitive_width() > to.primitive_width())
                })
        }
        Expr::ScalarFunction(call) => match (call.name(), &call.args[..]) {
            ("divided" | "remainder" | "numeric_divided", [_, Expr::Literal(divisor, _), ..]) => {
                divisor.to_string() == "0"
            }
            // A decimal result has room for all digits, unless its precision is the largest.
            ("plus" | "minus" | "times", [_, _, Expr::Literal(result, _)]) => {
                !matches!(result, ScalarValue::Decimal128(_, ..DECIMAL128_MAX_PRECISION, _))
            }
            ("number_cast", [value, Expr::Literal(to, _)]) if to.data_type() == NUMERIC => {
                value.get_type(schema).is_ok_and(|kind| kind.is_string())
            }
            // Unlike the input of other types, that of an enum is not applied to a constant while PostgreSQL plans.
            (CAPTURED_INPUT, [value]) => value.any_column_refs() || is_enum(expr, schema),
            (name, _) => FALLIBLE.contains(&name),
        },
        _ => false,
    }
}

fn is_enum(value: &Expr, schema: &DFSchema) -> bool {
    value.to_field(schema).is_ok_and(|(_, field)| matches!(Comparison::of_field(&field), Some(Comparison::Enum(_))))
}

fn divides_constant_by_zero(expr: &Expr) -> bool {
    let Expr::ScalarFunction(call) = expr else { return false };
    let [Expr::Literal(value, _), Expr::Literal(divisor, _), _] = &call.args[..] else { return false };
    call.name() == "divided" && !value.is_null() && divisor.to_string() == "0"
}

fn cannot_be_copied(expr: &Expr) -> bool {
    expr.is_volatile_node()
        || TimeCondition::of(expr).is_some()
        || ClockComparison::of(expr).is_some()
        || matches!(
            expr,
            Expr::Exists(_) | Expr::InSubquery(_) | Expr::ScalarSubquery(_) | Expr::OuterReferenceColumn(..)
        )
}

fn has(expr: &Expr, test: &dyn Fn(&Expr) -> bool) -> bool {
    expr.exists(|part| Ok(test(part))).unwrap_or(true)
}
