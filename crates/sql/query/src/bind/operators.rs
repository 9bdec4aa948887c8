//! PostgreSQL operators that DataFusion lacks or implements differently. Consulted before DataFusion's own planners.

use std::sync::Arc;

use datafusion::arrow::datatypes::{DataType, Field};
use datafusion::common::{DFSchema, Result};
use datafusion::functions_nested::expr_fn::array_has_any;
use datafusion::logical_expr::expr::Placeholder;
use datafusion::logical_expr::planner::{ExprPlanner, PlannerResult, RawBinaryExpr, RawFieldAccessExpr};
use datafusion::logical_expr::{Expr, ExprSchemable, GetFieldAccess, cast, lit};
use datafusion::scalar::ScalarValue;
use datafusion::sql::sqlparser::ast::BinaryOperator::{self, Divide, Minus, Multiply, Plus, StringConcat};
use daybook_function::{STAND_IN, Type, bytea_of_text, overloaded};

use crate::typing::{element, with_element};

#[derive(Debug)]
pub(crate) struct Operators {
    pub session_zone: String,
}

impl ExprPlanner for Operators {
    fn plan_binary_op(&self, expr: RawBinaryExpr, schema: &DFSchema) -> Result<PlannerResult<RawBinaryExpr>> {
        let RawBinaryExpr { op, mut left, mut right } = expr;
        let kinds = [&left, &right].map(|side| side.get_type(schema).unwrap_or(DataType::Null));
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
        Ok(PlannerResult::Planned(overloaded("jsonb_subscript", &self.session_zone).call(vec![access.expr, key])))
    }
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

/// A string constant takes the type of the other operand. So does a parameter or NULL that is appended to an array.
fn read_constant(value: &mut Expr, op: &BinaryOperator, other: &DataType) {
    // The elements of an array keep their own scales.
    let array = if element(other).is_decimal() { with_element(other, &STAND_IN) } else { other.clone() };
    if let Expr::Placeholder(Placeholder { field: open @ None, .. }) = value
        && matches!((op, other), (StringConcat, DataType::List(_)))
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
        Type::Bool | Type::Interval if *op != StringConcat => cast(value.clone(), other.clone()),
        _ => return,
    };
}
