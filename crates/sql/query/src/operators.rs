//! PostgreSQL operators that DataFusion lacks or implements differently.

use std::sync::Arc;

use datafusion::arrow::datatypes::{DataType, TimeUnit};
use datafusion::common::{DFSchema, Result};
use datafusion::execution::FunctionRegistry;
use datafusion::execution::session_state::SessionState;
use datafusion::logical_expr::expr::ScalarFunction;
use datafusion::logical_expr::planner::{ExprPlanner, PlannerResult, RawBinaryExpr};
use datafusion::logical_expr::{Expr, ExprSchemable, ScalarUDF, cast, lit};
use datafusion::scalar::ScalarValue;
use datafusion::sql::sqlparser::ast::BinaryOperator;

use crate::constants::beside_booleans;
use crate::functions::{DIVIDED, TIMES, bytea_of_text, difference};
use crate::types::PG_TYPE_KEY;
use crate::typing::STAND_IN;

pub(crate) fn register(state: &mut SessionState) {
    let named = |name: &str| state.scalar_functions().get(name).cloned().expect("the functions are registered before");
    let planner = Operators {
        get: named("jsonb_get"),
        get_text: named("jsonb_get_text"),
        get_path: named("jsonb_get_path"),
        get_path_text: named("jsonb_get_path_text"),
        contains: named("jsonb_contains"),
        exists: named("jsonb_exists"),
        exists_any: named("jsonb_exists_any"),
        exists_all: named("jsonb_exists_all"),
        delete: named("jsonb_delete"),
        concat: named("jsonb_concat"),
        times: named(TIMES),
        divided: named(DIVIDED),
        overlap: named("array_has_any"),
    };
    state.register_expr_planner(Arc::new(planner)).expect("a state takes planners of expressions");
}

/// The functions that implement operators on JSON, lists, intervals and decimals.
#[derive(Debug)]
struct Operators {
    get: Arc<ScalarUDF>,
    get_text: Arc<ScalarUDF>,
    get_path: Arc<ScalarUDF>,
    get_path_text: Arc<ScalarUDF>,
    contains: Arc<ScalarUDF>,
    exists: Arc<ScalarUDF>,
    exists_any: Arc<ScalarUDF>,
    exists_all: Arc<ScalarUDF>,
    delete: Arc<ScalarUDF>,
    concat: Arc<ScalarUDF>,
    times: Arc<ScalarUDF>,
    divided: Arc<ScalarUDF>,
    overlap: Arc<ScalarUDF>,
}

impl ExprPlanner for Operators {
    fn plan_binary_op(&self, mut expr: RawBinaryExpr, schema: &DFSchema) -> Result<PlannerResult<RawBinaryExpr>> {
        if is_bytea(&expr.left, schema) {
            read_bytea(&mut expr.right);
        } else if is_bytea(&expr.right, schema) {
            read_bytea(&mut expr.left);
        }
        if expr.op != BinaryOperator::StringConcat {
            beside_booleans(&mut [&mut expr.left, &mut expr.right], schema);
        }
        let RawBinaryExpr { op, left, right } = &expr;
        let planned = match op {
            BinaryOperator::Arrow => Some(call(&self.get, left, right)),
            BinaryOperator::LongArrow => Some(call(&self.get_text, left, right)),
            BinaryOperator::HashArrow => Some(call(&self.get_path, left, right)),
            BinaryOperator::HashLongArrow => Some(call(&self.get_path_text, left, right)),
            BinaryOperator::Question => Some(call(&self.exists, left, right)),
            BinaryOperator::QuestionPipe => Some(call(&self.exists_any, left, right)),
            BinaryOperator::QuestionAnd => Some(call(&self.exists_all, left, right)),
            BinaryOperator::AtArrow if is_text(left, schema) => Some(call(&self.contains, left, right)),
            BinaryOperator::ArrowAt if is_text(left, schema) => Some(call(&self.contains, right, left)),
            BinaryOperator::Minus if is_jsonb(left, schema) => Some(call(&self.delete, left, right)),
            BinaryOperator::StringConcat if is_jsonb(left, schema) || is_jsonb(right, schema) => {
                Some(call(&self.concat, left, right))
            }
            BinaryOperator::Multiply if is_scaled(left, right, schema) => Some(call(&self.times, left, right)),
            BinaryOperator::Multiply if is_scaled(right, left, schema) => Some(call(&self.times, right, left)),
            BinaryOperator::Divide if is_scaled(left, right, schema) => Some(call(&self.divided, left, right)),
            BinaryOperator::PGOverlap => Some(call(&self.overlap, left, right)),
            // The planner refuses a product with more than 38 decimal places.
            BinaryOperator::Multiply if scales(left, right, schema).is_some_and(|scale| scale > 38) => {
                Some(cast(left.clone(), STAND_IN) * cast(right.clone(), STAND_IN))
            }
            BinaryOperator::Minus => minus(left, right, schema),
            BinaryOperator::Plus => plus(left, right, schema).or_else(|| plus(right, left, schema)),
            _ => None,
        };
        Ok(planned.map_or(PlannerResult::Original(expr), PlannerResult::Planned))
    }
}

fn is_jsonb(expr: &Expr, schema: &DFSchema) -> bool {
    let field = expr.to_field(schema).ok();
    field.is_some_and(|(_, field)| field.metadata().get(PG_TYPE_KEY).is_some_and(|kind| kind == "jsonb"))
}

fn call(function: &Arc<ScalarUDF>, left: &Expr, right: &Expr) -> Expr {
    Expr::ScalarFunction(ScalarFunction::new_udf(Arc::clone(function), vec![left.clone(), right.clone()]))
}

fn type_of(expr: &Expr, schema: &DFSchema) -> Option<DataType> {
    expr.get_type(schema).ok()
}

fn is_text(expr: &Expr, schema: &DFSchema) -> bool {
    type_of(expr, schema).is_some_and(|kind| matches!(kind, DataType::Utf8 | DataType::Utf8View | DataType::LargeUtf8))
}

fn is_bytea(expr: &Expr, schema: &DFSchema) -> bool {
    matches!(type_of(expr, schema), Some(DataType::Binary | DataType::BinaryView))
}

/// A string combined with a `bytea` is parsed as `bytea`.
fn read_bytea(expr: &mut Expr) {
    if let Expr::Literal(ScalarValue::Utf8(Some(text)), _) = expr
        && let Some(bytes) = bytea_of_text(text)
    {
        *expr = lit(bytes);
    }
}

fn is_interval(kind: &DataType) -> bool {
    matches!(kind, DataType::Interval(_))
}

fn is_scaled(interval: &Expr, factor: &Expr, schema: &DFSchema) -> bool {
    type_of(interval, schema).is_some_and(|kind| is_interval(&kind))
        && type_of(factor, schema).is_some_and(|kind| kind.is_numeric())
}

/// The sum of both scales, if the operands are two decimals or a decimal and an integer.
fn scales(left: &Expr, right: &Expr, schema: &DFSchema) -> Option<i8> {
    match (type_of(left, schema)?, type_of(right, schema)?) {
        (DataType::Decimal128(_, left), DataType::Decimal128(_, right)) => Some(left.saturating_add(right)),
        (DataType::Decimal128(_, scale), whole) | (whole, DataType::Decimal128(_, scale)) if whole.is_integer() => {
            Some(scale)
        }
        _ => None,
    }
}

/// Between two dates: days. Between two timestamps: an interval of days and time. A date minus days: a date; minus an interval:
/// a timestamp.
fn minus(left: &Expr, right: &Expr, schema: &DFSchema) -> Option<Expr> {
    match (type_of(left, schema)?, type_of(right, schema)?) {
        (DataType::Date32, DataType::Date32) => Some(days(left) - days(right)),
        (DataType::Date32, kind) if kind.is_integer() => Some(date(days(left) - cast(right.clone(), DataType::Int32))),
        (DataType::Date32, kind) if is_interval(&kind) => Some(timestamp(left) - right.clone()),
        (DataType::Timestamp(..), DataType::Timestamp(..) | DataType::Date32)
        | (DataType::Date32, DataType::Timestamp(..)) => Some(call(&difference(), left, right)),
        _ => None,
    }
}

/// A date plus days is a date, a date plus an interval a timestamp.
fn plus(left: &Expr, right: &Expr, schema: &DFSchema) -> Option<Expr> {
    match (type_of(left, schema)?, type_of(right, schema)?) {
        (DataType::Date32, kind) if kind.is_integer() => Some(date(days(left) + cast(right.clone(), DataType::Int32))),
        (DataType::Date32, kind) if is_interval(&kind) => Some(timestamp(left) + right.clone()),
        _ => None,
    }
}

fn days(date: &Expr) -> Expr {
    cast(date.clone(), DataType::Int32)
}

fn date(days: Expr) -> Expr {
    cast(days, DataType::Date32)
}

fn timestamp(date: &Expr) -> Expr {
    cast(date.clone(), DataType::Timestamp(TimeUnit::Microsecond, None))
}
