//! Decides which constants of a query can become parameters, so that one cached plan serves `id = 7` as well as
//! `id = 8`.
//!
//! The value of a constant often decides the plan or a type, as in `ORDER BY 1`, `round(x, 2)` or `date_trunc('day', at)`.
//! So only these are replaced:
//!
//! - In `WHERE` and `ON`, the operands of comparisons, `BETWEEN`, `IN` and `= ANY (ARRAY[…])`, and the patterns of `LIKE`.
//! - Within such an operand or an item of an ungrouped select list, the operands of arithmetic.
//! - The `OFFSET` of the whole query.
//! - The arguments of `set_config` and of the functions for advisory locks.
//!
//! A *typed plan* has passed the stage that gives it PostgreSQL's types. Types that Arrow stores as strings are told
//! apart by the metadata of their field: `PG_TYPE_KEY` names the type, and `COMPARISON_KEY` marks one that does not
//! compare like text.

use std::collections::BTreeMap;
use std::ops::ControlFlow;
use std::sync::Arc;

use datafusion::arrow::datatypes::{DataType, Field, TimeUnit};
use datafusion::common::DFSchema;
use datafusion::common::tree_node::{Transformed, TreeNodeRecursion};
use datafusion::logical_expr::expr::Placeholder;
use datafusion::logical_expr::utils::merge_schema;
use datafusion::logical_expr::{self as logical, ExprSchemable, LogicalPlan};
use datafusion::sql::sqlparser::ast::{
    BinaryOperator, CastKind, DataType as SqlType, Expr, Function, FunctionArg, FunctionArgExpr, FunctionArguments,
    GroupByExpr, JoinConstraint, JoinOperator, LimitClause, Query, Select, SelectItem, TimezoneInfo, UnaryOperator,
    Value,
};
use daybook_function::NOW_FUNCTIONS;
use daybook_text::byte_of;
use daybook_value::{COMPARISON_KEY, PG_TYPE_KEY};

use crate::walk::ast::{Pass, walk};
use crate::walk::plan::rewrite;
use crate::{SqlError, to_sql_error, visit_expressions, visit_plan_expressions};

/// The functions whose result is compared as plain text, whatever their arguments are.
const TEXT_FUNCTIONS: [&str; 3] = ["lower", "upper", "jsonb_get_text"];

/// Where a constant gets its type from.
#[derive(Clone, Copy, Debug)]
pub enum ConstantPlace {
    /// It is a number, or a text with a cast.
    Typed,
    /// It is a text that takes the type of the other operand.
    ComparedText,
}

/// Gets the byte at which a constant is in the text. Returns the expression for its place, or `None` to keep it.
type Replace<'a> = &'a mut dyn FnMut(usize, &Value, ConstantPlace) -> Option<Expr>;

/// Offers each constant of `query` that can be a parameter to `replace`. The query must have been parsed from `text`.
/// Returns `None` if the parser has copied a replaced constant to a place in which it must remain.
pub fn replace_constants(mut query: Query, text: &str, replace: Replace<'_>) -> Option<Query> {
    let mut constants = Constants { text, replace, replaced: Vec::new() };
    let _ = walk(&mut query, &mut constants);
    if let Some(LimitClause::LimitOffset { offset: Some(offset), .. }) = &mut query.limit_clause {
        constants.number(&mut offset.value);
    }

    let mut has_copy = false;
    visit_expressions(&mut query, &mut |part| {
        has_copy |= matches!(part, Expr::Value(value) if constants.replaced.contains(&(value.span.start.line, value.span.start.column)));
    });
    (!has_copy).then_some(query)
}

/// The parameters of a typed plan that can stand for a text constant, by their indexes. Each has the type to which its text
/// must be cast, unless it stays text. Other types, such as enums and `char(n)`, treat a constant in their own way.
pub fn compared_types(plan: &LogicalPlan) -> BTreeMap<usize, Option<SqlType>> {
    let mut uses = BTreeMap::<usize, usize>::new();
    let mut types = BTreeMap::<usize, Vec<Option<SqlType>>>::new();
    let _ = visit_plan_expressions(plan, &mut |node, part| {
        if let Some(index) = parameter_index(part) {
            *uses.entry(index).or_default() += 1;
        }
        for (value, other) in compared_pairs(part) {
            if let Some(index) = parameter_index(other) {
                types.entry(index).or_default().extend(type_of_text(value, &merge_schema(&node.inputs())));
            }
        }
        Ok(TreeNodeRecursion::Continue)
    });

    // A parameter qualifies only if each of its uses is such a comparison, and all of them need the same cast.
    let only_type = |(index, found): (usize, Vec<Option<SqlType>>)| {
        let first = found.first().filter(|first| found.iter().all(|other| other == *first))?;
        (uses.get(&index) == Some(&found.len())).then(|| (index, first.clone()))
    };
    types.into_iter().filter_map(only_type).collect()
}

/// In a plan that several sessions share, the parameters from the index `first` on stand for the user and for settings.
/// This gives them the type text, which the planner does not know within views and policies.
pub fn with_session_parameters(plan: LogicalPlan, first: usize) -> Result<LogicalPlan, SqlError> {
    let typed = rewrite(plan, &|part, _| match parameter_index(&part).filter(|index| *index >= first) {
        Some(index) => Ok(Transformed::yes(parameter(index, Field::new("", DataType::Utf8, true)))),
        None => Ok(Transformed::no(part)),
    });
    typed.map_err(to_sql_error)
}

/// Replaces `now()` by the parameter with this `index`, so that the plan can be used again.
pub fn with_clock_parameter(plan: LogicalPlan, index: usize) -> Result<LogicalPlan, SqlError> {
    let replaced = rewrite(plan, &|part, columns| match &part {
        logical::Expr::ScalarFunction(call) if NOW_FUNCTIONS.contains(&call.name()) => {
            Ok(Transformed::yes(parameter(index, Field::new("", part.get_type(columns)?, false))))
        }
        _ => Ok(Transformed::no(part)),
    });
    replaced.map_err(to_sql_error)
}

fn parameter(index: usize, field: Field) -> logical::Expr {
    logical::Expr::Placeholder(Placeholder::new_with_field(format!("${}", index + 1), Some(Arc::new(field))))
}

struct Constants<'a> {
    text: &'a str,
    replace: Replace<'a>,
    /// The line and the column of each replaced constant.
    replaced: Vec<(u64, u64)>,
}

impl Pass for Constants<'_> {
    fn pre_visit_select(&mut self, select: &mut Select) -> ControlFlow<SqlError> {
        use JoinOperator::{Inner, Join, Left, LeftOuter, Right, RightOuter};
        select.selection.iter_mut().for_each(|condition| self.condition(condition));
        for join in select.from.iter_mut().flat_map(|from| &mut from.joins) {
            if let Join(on) | Inner(on) | Left(on) | LeftOuter(on) | Right(on) | RightOuter(on) =
                &mut join.join_operator
                && let JoinConstraint::On(condition) = on
            {
                self.condition(condition);
            }
        }

        // With grouping, an item must be equal to an expression of another clause.
        let is_grouped = !matches!(&select.group_by, GroupByExpr::Expressions(keys, _) if keys.is_empty());
        for item in select.projection.iter_mut().filter(|_| !is_grouped && select.distinct.is_none()) {
            let (SelectItem::UnnamedExpr(expr) | SelectItem::ExprWithAlias { expr, .. }) = item else { continue };
            match expr {
                Expr::BinaryOp { .. } | Expr::Nested(_) => self.typed(expr),
                Expr::Function(call) => self.arguments(call),
                _ => {}
            }
        }
        ControlFlow::Continue(())
    }
}

impl Constants<'_> {
    fn condition(&mut self, condition: &mut Expr) {
        use BinaryOperator::{And, Eq, Gt, GtEq, Lt, LtEq, NotEq, Or};
        match condition {
            Expr::Nested(inner) | Expr::UnaryOp { op: UnaryOperator::Not, expr: inner } => self.condition(inner),
            Expr::BinaryOp { left, op: And | Or, right } => {
                self.condition(left);
                self.condition(right);
            }
            // The optimizer removes a condition such as `1 = 1`.
            Expr::BinaryOp { left, right, .. } if is_constant(left) && is_constant(right) => {}
            Expr::BinaryOp { left, op: Eq | NotEq | Lt | LtEq | Gt | GtEq, right } => {
                self.compared(left);
                self.compared(right);
            }
            Expr::Between { low, high, .. } => {
                self.compared(low);
                self.compared(high);
            }
            Expr::Like { pattern, any: false, escape_char: None, .. }
            | Expr::ILike { pattern, any: false, escape_char: None, .. }
                if is_text(pattern) =>
            {
                self.offer(pattern, ConstantPlace::ComparedText);
            }
            // In a mixed list, the other items also decide the type of a text.
            Expr::InList { list, .. } if list.iter().all(is_text) => {
                list.iter_mut().for_each(|item| self.compared(item))
            }
            Expr::InList { list, .. } => list.iter_mut().for_each(|item| self.typed(item)),
            Expr::AnyOp { compare_op: Eq, right, .. } => {
                if let Expr::Array(array) = &mut **right {
                    array.elem.iter_mut().for_each(|item| self.typed(item));
                }
            }
            _ => {}
        }
    }

    fn compared(&mut self, operand: &mut Expr) {
        match operand {
            Expr::Tuple(columns) => columns.iter_mut().for_each(|column| self.compared(column)),
            _ if is_text(operand) => self.offer(operand, ConstantPlace::ComparedText),
            _ => self.typed(operand),
        }
    }

    fn arguments(&mut self, call: &mut Function) {
        let name = call.name.to_string().to_lowercase();
        let name = name.trim_start_matches("pg_catalog.");
        let FunctionArguments::List(list) = &mut call.args else { return };
        for (at, argument) in list.args.iter_mut().enumerate() {
            let FunctionArg::Unnamed(FunctionArgExpr::Expr(value)) = argument else { continue };
            if name == "set_config" && at < 2 && is_text(value) {
                self.offer(value, ConstantPlace::Typed);
            } else if name.starts_with("pg_advisory_") || name.starts_with("pg_try_advisory_") {
                self.typed(value);
            }
        }
    }

    /// Offers the constants of `operand` whose types do not depend on other operands.
    fn typed(&mut self, operand: &mut Expr) {
        use BinaryOperator::{Divide, Minus, Modulo, Multiply, Plus};
        match operand {
            Expr::Nested(inner) | Expr::UnaryOp { op: UnaryOperator::Minus, expr: inner } => self.typed(inner),
            Expr::BinaryOp { left, op: Plus | Minus | Multiply | Divide | Modulo, right } => {
                self.typed(left);
                self.typed(right);
            }
            Expr::Cast { kind: CastKind::Cast | CastKind::DoubleColon, expr, data_type, .. } => match data_type {
                SqlType::Int(None) | SqlType::Integer(None) | SqlType::BigInt(None) => self.number(expr),
                SqlType::Uuid | SqlType::Date | SqlType::Timestamp(None, _) | SqlType::Text if is_text(expr) => {
                    self.offer(expr, ConstantPlace::Typed);
                }
                _ => {}
            },
            _ => self.number(operand),
        }
    }

    fn number(&mut self, operand: &mut Expr) {
        if matches!(operand, Expr::Value(own) if matches!(own.value, Value::Number(..))) {
            self.offer(operand, ConstantPlace::Typed);
        }
    }

    fn offer(&mut self, constant: &mut Expr, place: ConstantPlace) {
        let Expr::Value(own) = constant else { return };
        let start = own.span.start;
        // A constant that the parser has added has no line.
        let byte = (start.line > 0).then(|| byte_of(self.text, start.line, start.column));
        if let Some(new) = byte.and_then(|byte| (self.replace)(byte, &own.value, place)) {
            self.replaced.push((start.line, start.column));
            *constant = new;
        }
    }
}

fn is_constant(operand: &Expr) -> bool {
    matches!(operand, Expr::Value(_))
}

fn is_text(operand: &Expr) -> bool {
    matches!(operand, Expr::Value(own) if matches!(own.value, Value::SingleQuotedString(_)))
}

fn parameter_index(part: &logical::Expr) -> Option<usize> {
    let logical::Expr::Placeholder(parameter) = part else { return None };
    parameter.id.strip_prefix('$')?.parse::<usize>().ok()?.checked_sub(1)
}

/// Each value that `part` compares, with an operand that it is compared with.
fn compared_pairs(part: &logical::Expr) -> Vec<(&logical::Expr, &logical::Expr)> {
    use logical::Operator::{Eq, Gt, GtEq, Lt, LtEq, NotEq};
    match part {
        logical::Expr::BinaryExpr(logical::BinaryExpr { left, op: Eq | NotEq | Lt | LtEq | Gt | GtEq, right }) => {
            vec![(left, right), (right, left)]
        }
        logical::Expr::Between(range) => vec![(&range.expr, &range.low), (&range.expr, &range.high)],
        logical::Expr::Like(own) => vec![(&own.expr, &own.pattern)],
        logical::Expr::ScalarFunction(call) if matches!(call.name(), "daybook_like" | "daybook_ilike") => {
            vec![(&call.args[0], &call.args[1])]
        }
        logical::Expr::InList(own) => own.list.iter().map(|item| (&*own.expr, item)).collect(),
        _ => Vec::new(),
    }
}

/// The cast that a text needs for a comparison with `value`. `Some(None)` if it needs none, and `None` if no cast is
/// known to give the same result as the constant.
fn type_of_text(value: &logical::Expr, columns: &DFSchema) -> Option<Option<SqlType>> {
    let is_known = match value {
        logical::Expr::ScalarFunction(call) => TEXT_FUNCTIONS.contains(&call.name()),
        other => other.try_as_col().is_some(),
    };
    let (_, field) = value.to_field(columns).ok().filter(|_| is_known)?;
    if field.metadata().contains_key(COMPARISON_KEY) {
        return None;
    }

    let marked = field.metadata().get(PG_TYPE_KEY).map(String::as_str);
    Some(Some(match (field.data_type(), marked) {
        (DataType::Utf8, None | Some("varchar")) => return Some(None),
        (DataType::Utf8, Some("uuid")) => SqlType::Uuid,
        (DataType::Int32, None) => SqlType::Integer(None),
        (DataType::Int64, None) => SqlType::BigInt(None),
        (DataType::Date32, None) => SqlType::Date,
        (DataType::Timestamp(TimeUnit::Microsecond, None), None) => SqlType::Timestamp(None, TimezoneInfo::None),
        (DataType::Timestamp(TimeUnit::Microsecond, Some(_)), None) => SqlType::Timestamp(None, TimezoneInfo::Tz),
        _ => return None,
    }))
}
