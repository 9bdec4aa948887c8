//! Plans the operators of PostgreSQL that DataFusion lacks or implements differently, such as those for JSON, arrays
//! and times. DataFusion's planner asks this file first for each operator, and usually gets a call of one of our
//! functions. The types are still approximate at this stage, so the typing pass can correct the choice.
//!
//! A *captured* type is one that comes from a PostgreSQL source and is stored as text, such as a range or `hstore`.
//! Only an *annotation* in the metadata of the field tells it from text. `STAND_IN` is the decimal type that stands for
//! `numeric` without a precision until the typing pass.
//!
//! The *typing pass* is the later stage of the planner that gives each expression PostgreSQL's type and function.
//! `overloaded(name, zone)` is our function with that name, which chooses among its signatures by the types of the
//! arguments.

use std::sync::Arc;

use datafusion::arrow::datatypes::{DataType, Field};
use datafusion::common::{DFSchema, Result};
use datafusion::functions_nested::expr_fn::array_has_any;
use datafusion::logical_expr::expr::Placeholder;
use datafusion::logical_expr::planner::{ExprPlanner, PlannerResult, RawBinaryExpr, RawFieldAccessExpr};
use datafusion::logical_expr::{Expr, ExprSchemable, GetFieldAccess, cast, lit};
use datafusion::scalar::ScalarValue;
use datafusion::sql::sqlparser::ast::BinaryOperator::{self, Divide, Minus, Multiply, Plus, StringConcat};
use daybook_function::{STAND_IN, Type, bytea_of_text, failure, operator_function, overloaded};
use daybook_text::sqlstate;

use crate::typing::{element, with_element};

#[derive(Debug)]
pub(crate) struct Operators {
    pub session_zone: String,
}

impl ExprPlanner for Operators {
    fn plan_binary_op(&self, expr: RawBinaryExpr, schema: &DFSchema) -> Result<PlannerResult<RawBinaryExpr>> {
        let RawBinaryExpr { op, mut left, mut right } = expr;
        let kinds = [&left, &right].map(|side| side.get_type(schema).unwrap_or(DataType::Null));
        if let Some(name) = of_captured_type(&op, [&left, &right], &kinds, schema)? {
            return Ok(PlannerResult::Planned(overloaded(name, &self.session_zone).call(vec![left, right])));
        }
        if let Some(name) = function(&op, &left, &kinds) {
            let silent = name.starts_with("jsonb_path").then(|| [lit("{}"), lit(true)]);
            let arguments = [left, right].into_iter().chain(silent.into_iter().flatten()).collect();
            return Ok(PlannerResult::Planned(overloaded(name, &self.session_zone).call(arguments)));
        }
        read_constant(&mut left, &op, &kinds[1]);
        read_constant(&mut right, &op, &kinds[0]);
        Ok(match (&op, kinds) {
            (BinaryOperator::PGOverlap, _) => PlannerResult::Planned(array_has_any(left, right)),
            // The planner refuses a product with more than 38 decimal places.
            (Multiply, [DataType::Decimal128(_, one), DataType::Decimal128(_, other)])
                if one.saturating_add(other) > 38 =>
            {
                PlannerResult::Planned(cast(left, STAND_IN) * cast(right, STAND_IN))
            }
            _ => PlannerResult::Original(RawBinaryExpr { op, left, right }),
        })
    }

    fn plan_field_access(
        &self,
        access: RawFieldAccessExpr,
        schema: &DFSchema,
    ) -> Result<PlannerResult<RawFieldAccessExpr>> {
        let key = match (&access.field_access, access.expr.get_type(schema)) {
            (GetFieldAccess::NamedStructField { name }, Ok(DataType::Utf8)) => lit(name.clone()),
            (GetFieldAccess::ListIndex { key }, Ok(DataType::Utf8)) => (**key).clone(),
            _ => return Ok(PlannerResult::Original(access)),
        };
        let name = if is_captured(&access.expr, schema) { "operator->" } else { "jsonb_subscript" };
        Ok(PlannerResult::Planned(overloaded(name, &self.session_zone).call(vec![access.expr, key])))
    }
}

/// The function for an operator of ranges, `hstore`, network addresses, vectors or search. The annotation of such a type is often
/// missing here. If the other operand does not show the type either, the typing pass corrects the choice.
fn of_captured_type(
    op: &BinaryOperator,
    sides: [&Expr; 2],
    kinds: &[DataType; 2],
    schema: &DFSchema,
) -> Result<Option<&'static str>> {
    use BinaryOperator::{And, Eq, Gt, GtEq, Lt, LtEq, NotEq, Or};
    if matches!(op, And | Or | Eq | NotEq | Lt | LtEq | Gt | GtEq) {
        return Ok(None);
    }
    if *op == StringConcat {
        let is_of_search =
            |side: &&Expr| matches!(Type::of_expr(side, schema), Type::Captured(kind) if kind.is_of_search());
        return Ok(operator_function("||").filter(|_| kinds[0].is_string() && sides.iter().all(is_of_search)));
    }

    let symbol = match op {
        BinaryOperator::PGCustomBinaryOperator(parts) => parts.last().cloned().unwrap_or_default(),
        other => other.to_string(),
    };
    let has_text_column =
        (0..2).any(|at| kinds[at].is_string() && !matches!(sides[at], Expr::Literal(..) | Expr::Placeholder(_)));
    let is_own = match symbol.as_str() {
        "<->" | "<=>" | "<#>" | "<+>" | "<<=" | ">>=" | "-|-" | "&<" | "&>" => true,
        "<%" | "%>" | "<<%" | "%>>" | "<<->" | "<->>" | "<<<->" | "<->>>" => true,
        _ if !kinds.iter().any(DataType::is_string) => false,
        "%" => kinds.iter().all(|kind| kind.is_string() || kind.is_null()),
        "@>" | "<@" if kinds.iter().any(|kind| kind.is_temporal() || kind.is_numeric()) => true,
        "&&" | "<<" | ">>" if has_text_column && kinds.iter().all(|kind| kind.is_string() || kind.is_null()) => true,
        _ => sides.iter().any(|side| is_captured(side, schema)),
    };

    match operator_function(&symbol) {
        _ if !is_own => Ok(None),
        Some(name) => Ok(Some(name)),
        None => {
            let [left, right] = sides.map(|side| Type::of_expr(side, schema));
            Err(failure(sqlstate::UNDEFINED_FUNCTION, format!("operator does not exist: {left} {symbol} {right}")))
        }
    }
}

fn is_captured(value: &Expr, schema: &DFSchema) -> bool {
    matches!(Type::of_expr(value, schema), Type::Captured(_))
}

/// The function for an operator on times or JSON. Only the typing pass can tell `jsonb` from `json` and text.
fn function(op: &BinaryOperator, left: &Expr, kinds: &[DataType; 2]) -> Option<&'static str> {
    let has_time = kinds.iter().any(DataType::is_temporal);
    let has_array = kinds.iter().any(DataType::is_nested);
    Some(match op {
        Plus if has_time => "operator+",
        Minus if has_time => "operator-",
        Multiply if has_time => "operator*",
        Divide if has_time => "operator/",
        Minus if kinds[0].is_string() && !matches!(left, Expr::Literal(..) | Expr::Placeholder(_)) => "jsonb_delete",
        BinaryOperator::Arrow => "jsonb_get",
        BinaryOperator::LongArrow => "jsonb_get_text",
        BinaryOperator::HashArrow => "jsonb_get_path",
        BinaryOperator::HashLongArrow => "jsonb_get_path_text",
        BinaryOperator::HashMinus => "jsonb_delete_path",
        BinaryOperator::Question => "jsonb_exists",
        BinaryOperator::QuestionPipe => "jsonb_exists_any",
        BinaryOperator::QuestionAnd => "jsonb_exists_all",
        BinaryOperator::AtQuestion => "jsonb_path_exists",
        BinaryOperator::AtAt => "jsonb_path_match",
        BinaryOperator::AtArrow if !has_array => "jsonb_contains",
        BinaryOperator::ArrowAt if !has_array => "jsonb_contained",
        _ => return None,
    })
}

/// A string constant takes the type of the other operand. So does a parameter beside an array, and a NULL that is
/// appended to one.
fn read_constant(value: &mut Expr, op: &BinaryOperator, other: &DataType) {
    // The elements of an array keep their own scales.
    let array = if element(other).is_decimal() { with_element(other, &STAND_IN) } else { other.clone() };
    if let Expr::Placeholder(Placeholder { field: open @ None, .. }) = value
        && matches!(op, StringConcat | BinaryOperator::AtArrow | BinaryOperator::ArrowAt | BinaryOperator::PGOverlap)
        && matches!(other, DataType::List(_))
    {
        *open = Some(Arc::new(Field::new("", array.clone(), true)));
    }
    if matches!((&*value, op, other), (Expr::Literal(ScalarValue::Null, _), StringConcat, DataType::List(_))) {
        *value = cast(value.clone(), array.clone());
    }
    let Expr::Literal(ScalarValue::Utf8(Some(text)), _) = value else { return };
    *value = match Type::of(other) {
        Type::Bytea => bytea_of_text(text).map_or_else(|| overloaded("bytea", "UTC").call(vec![lit(&**text)]), lit),
        Type::Array(_) => cast(value.clone(), array),
        _ if other.is_numeric() && matches!(op, Plus | Minus | Multiply | Divide | BinaryOperator::Modulo) => {
            cast(value.clone(), if other.is_decimal() { STAND_IN } else { other.clone() })
        }
        Type::Bool | Type::Interval if *op != StringConcat => cast(value.clone(), other.clone()),
        _ => return,
    };
}
