//! PostgreSQL's arithmetic and ordering: integer overflow is an error, `bigint` sums use a wider type, floats round to
//! even, and intervals compare by duration.

use std::sync::{Arc, LazyLock};

use datafusion::arrow::array::{ArrayRef, AsArray, Datum, Decimal128Array};
use datafusion::arrow::compute::kernels::numeric::{add, mul, sub};
use datafusion::arrow::datatypes::{DataType, Field, FieldRef, IntervalMonthDayNanoType, IntervalUnit};
use datafusion::arrow::error::ArrowError;
use datafusion::common::config::ConfigOptions;
use datafusion::common::tree_node::{Transformed, TreeNodeRecursion};
use datafusion::common::{DFSchema, Result};
use datafusion::logical_expr::expr::{AggregateFunction, WindowFunction, WindowFunctionDefinition};
use datafusion::logical_expr::expr_rewriter::NamePreserver;
use datafusion::logical_expr::utils::merge_schema;
use datafusion::logical_expr::{
    BinaryExpr, ColumnarValue, Expr, ExprSchemable, LogicalPlan, Operator, ReturnFieldArgs, ScalarFunctionArgs,
    ScalarUDF, Signature, Volatility, cast,
};
use datafusion::optimizer::AnalyzerRule;
use datafusion::physical_expr_common::datum::apply;

use crate::functions::{Function, round_to_even};
use crate::walk_plan::{transform_expr, transform_plan, visit_plan_expressions};

/// The precision of a sum's arguments: the number of digits in the largest `bigint`.
const BIGINT_DIGITS: u8 = 19;
const INTERVAL: DataType = DataType::Interval(IntervalUnit::MonthDayNano);
const DAY_NANOS: i128 = 86_400_000_000_000;
/// Days per month in PostgreSQL's interval comparison.
const MONTH_DAYS: i128 = 30;

static PLUS: LazyLock<Arc<ScalarUDF>> = LazyLock::new(|| checked("plus", |args, _| compute(&args, add)));
static MINUS: LazyLock<Arc<ScalarUDF>> = LazyLock::new(|| checked("minus", |args, _| compute(&args, sub)));
static TIMES: LazyLock<Arc<ScalarUDF>> = LazyLock::new(|| checked("times", |args, _| compute(&args, mul)));
static ROUND: LazyLock<Arc<ScalarUDF>> = LazyLock::new(round_to_even);
static LENGTH: LazyLock<Arc<ScalarUDF>> = LazyLock::new(|| {
    Function::new("interval_length", Signature::any(1, Volatility::Immutable), length_field, lengths).build()
});

type Kernel = fn(&dyn Datum, &dyn Datum) -> std::result::Result<ArrayRef, ArrowError>;

fn checked(name: &'static str, call: fn(ScalarFunctionArgs, &str) -> Result<ColumnarValue>) -> Arc<ScalarUDF> {
    Function::new(name, Signature::any(2, Volatility::Immutable), same_type, call).build()
}

fn same_type(args: &ReturnFieldArgs<'_>, _: &str) -> Result<FieldRef> {
    let is_nullable = args.arg_fields.iter().any(|field| field.is_nullable());
    Ok(Arc::new(Field::new("result", args.arg_fields[0].data_type().clone(), is_nullable)))
}

fn compute(args: &ScalarFunctionArgs, kernel: Kernel) -> Result<ColumnarValue> {
    apply(&args.args[0], &args.args[1], kernel)
}

fn length_field(args: &ReturnFieldArgs<'_>, _: &str) -> Result<FieldRef> {
    Ok(Arc::new(Field::new("length", DataType::Decimal128(38, 0), args.arg_fields[0].is_nullable())))
}

/// The durations of intervals in nanoseconds.
fn lengths(args: ScalarFunctionArgs, _: &str) -> Result<ColumnarValue> {
    let intervals = args.args[0].to_array(args.number_rows)?;
    let intervals = intervals.as_primitive::<IntervalMonthDayNanoType>();
    let lengths = intervals.iter().map(|interval| {
        let interval = interval?;
        let days = i128::from(interval.months) * MONTH_DAYS + i128::from(interval.days);
        Some(days * DAY_NANOS + i128::from(interval.nanoseconds))
    });
    let lengths: Decimal128Array = lengths.collect();
    Ok(ColumnarValue::Array(Arc::new(lengths.with_precision_and_scale(38, 0)?)))
}

/// Runs after types were coerced, so that both sides of an operator are of one type.
#[derive(Debug)]
pub(crate) struct PostgresArithmetic;

impl AnalyzerRule for PostgresArithmetic {
    fn name(&self) -> &'static str {
        "postgres_arithmetic"
    }

    fn analyze(&self, plan: LogicalPlan, _: &ConfigOptions) -> Result<LogicalPlan> {
        let plan = rewrite(plan, &|expr, schema| {
            if let Expr::ScalarFunction(call) = &expr
                && let ("round", [argument]) = (call.func.name(), &call.args[..])
                && argument.get_type(schema).is_ok_and(|kind| kind.is_floating())
            {
                return Ok(Transformed::yes(ROUND.call(vec![argument.clone()])));
            }
            let Expr::BinaryExpr(BinaryExpr { left, op, right }) = &expr else { return Ok(Transformed::no(expr)) };
            let Ok(kind) = left.get_type(schema) else { return Ok(Transformed::no(expr)) };
            if kind == INTERVAL && op.supports_propagation() {
                let (left, right) = (length(left), length(right));
                return Ok(Transformed::yes(Expr::BinaryExpr(BinaryExpr::new(left.into(), *op, right.into()))));
            }
            let function = match op {
                Operator::Plus => &PLUS,
                Operator::Minus => &MINUS,
                Operator::Multiply => &TIMES,
                _ => return Ok(Transformed::no(expr)),
            };
            if !kind.is_integer() || right.get_type(schema).ok() != Some(kind) {
                return Ok(Transformed::no(expr));
            }
            Ok(Transformed::yes(function.call(vec![(**left).clone(), (**right).clone()])))
        })?;
        let sorted = transform_plan(plan, &mut |node| {
            let LogicalPlan::Sort(mut sort) = node else { return Ok(Transformed::no(node)) };
            for key in &mut sort.expr {
                if key.expr.get_type(sort.input.schema())? == INTERVAL {
                    key.expr = length(&key.expr);
                }
            }
            Ok(Transformed::yes(LogicalPlan::Sort(sort)))
        })?;
        Ok(sorted.data)
    }
}

fn length(interval: &Expr) -> Expr {
    LENGTH.call(vec![interval.clone()])
}

/// Sums of `bigint` as `numeric`, which is their type in PostgreSQL.
pub(crate) fn widen_sums(plan: LogicalPlan) -> Result<LogicalPlan> {
    let mut has_sums = false;
    visit_plan_expressions(&plan, &mut |_, expr| {
        has_sums |= summed(expr).is_some();
        Ok(if has_sums { TreeNodeRecursion::Stop } else { TreeNodeRecursion::Continue })
    })?;
    if !has_sums {
        return Ok(plan);
    }
    rewrite(plan, &|mut expr, schema| {
        let is_bigint = |argument: &Expr| matches!(argument.get_type(schema), Ok(DataType::Int64 | DataType::UInt64));
        match summed(&expr) {
            Some(argument) if is_bigint(argument) => {}
            _ => return Ok(Transformed::no(expr)),
        }
        let arguments = match &mut expr {
            Expr::AggregateFunction(call) => &mut call.params.args,
            Expr::WindowFunction(call) => &mut call.params.args,
            _ => return Ok(Transformed::no(expr)),
        };
        arguments[0] = cast(arguments[0].clone(), DataType::Decimal128(BIGINT_DIGITS, 0));
        Ok(Transformed::yes(expr))
    })
}

/// Returns the argument if `expr` is a sum.
fn summed(expr: &Expr) -> Option<&Expr> {
    let (name, arguments) = match expr {
        Expr::AggregateFunction(AggregateFunction { func, params }) => (func.name(), &params.args),
        Expr::WindowFunction(call) => match &**call {
            WindowFunction { fun: WindowFunctionDefinition::AggregateUDF(func), params } => (func.name(), &params.args),
            WindowFunction { .. } => return None,
        },
        _ => return None,
    };
    if name == "sum" { arguments.first() } else { None }
}

/// Rewrites all subexpressions while preserving names. `change` receives the input schema.
pub(crate) fn rewrite(
    plan: LogicalPlan,
    change: &dyn Fn(Expr, &DFSchema) -> Result<Transformed<Expr>>,
) -> Result<LogicalPlan> {
    let rewritten = transform_plan(plan, &mut |node| {
        let mut schema = merge_schema(&node.inputs());
        if let LogicalPlan::TableScan(scan) = &node {
            schema.merge(&DFSchema::try_from_qualified_schema(scan.table_name.clone(), &scan.source.schema())?);
        }
        let names = NamePreserver::new(&node);
        let node = node.map_expressions(|expr| {
            // Grouping set expressions are matched by equality, so they must not change.
            if matches!(expr, Expr::GroupingSet(_)) {
                return Ok(Transformed::no(expr));
            }
            let name = names.save(&expr);
            Ok(transform_expr(expr, &mut |part| change(part, &schema))?.update_data(|expr| name.restore(expr)))
        })?;
        node.map_data(LogicalPlan::recompute_schema)
    })?;
    Ok(rewritten.data)
}
