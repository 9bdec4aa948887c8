//! Converts the constant of a comparison of times instead of its column.
//!
//! In `day < DATE '2024-01-01' + INTERVAL '1 year'`, the constant is a timestamp, so the column would be converted in
//! each row. A scan or an index could not use that condition. This rule makes it `day < DATE '2025-01-01'`. The plans
//! of materialized views are not changed.

use datafusion::arrow::datatypes::{DataType, TimeUnit};
use datafusion::common::tree_node::Transformed;
use datafusion::common::{DFSchema, Result, ScalarValue};
use datafusion::logical_expr::utils::merge_schema;
use datafusion::logical_expr::{BinaryExpr, Expr, ExprSchemable, LogicalPlan, Operator, binary_expr, lit};
use datafusion::optimizer::{ApplyOrder, OptimizerConfig, OptimizerRule};
use daybook_value::Zone;
use daybook_value::calendar::DAY_MICROS;

use crate::walk::node_rule::rewrite_matching;
use crate::walk::plan::transform_expr;

/// Two offsets from UTC differ by less than half of this. So a change of the offset that is further from the constant cannot
/// affect a comparison.
const STEADY_DAYS: i64 = 4;
/// About 30,000 years. It excludes the infinities.
const MICROS_MAX: u64 = 1_000_000_000_000_000_000;

/// Must run after constants are folded, and before filters are moved into scans.
#[derive(Debug)]
pub(super) struct TimeComparisons;

impl OptimizerRule for TimeComparisons {
    fn name(&self) -> &str {
        "time_comparisons"
    }

    fn apply_order(&self) -> Option<ApplyOrder> {
        Some(ApplyOrder::TopDown)
    }

    fn rewrite(&self, node: LogicalPlan, config: &dyn OptimizerConfig) -> Result<Transformed<LogicalPlan>> {
        // Only the optimizer of a materialized view turns this option off.
        let is_view = !config.options().optimizer.enable_physical_uncorrelated_scalar_subquery;
        if is_view || !matches!(node, LogicalPlan::Filter(_) | LogicalPlan::Join(_)) {
            return Ok(Transformed::no(node));
        }

        let schema = merge_schema(&node.inputs());
        rewrite_matching(node, &|part| of_column(part, &schema).is_some(), &|condition| {
            transform_expr(condition, &mut |part| {
                Ok(of_column(&part, &schema).map_or_else(|| Transformed::no(part), Transformed::yes))
            })
        })
    }
}

/// The same comparison without the conversion of its column.
fn of_column(comparison: &Expr, schema: &DFSchema) -> Option<Expr> {
    use Operator::{Eq, Gt, GtEq, Lt, LtEq, NotEq};
    let Expr::BinaryExpr(BinaryExpr { left, op: op @ (Eq | NotEq | Lt | LtEq | Gt | GtEq), right }) = comparison else {
        return None;
    };
    let (converted, op, constant) = match (&**left, &**right) {
        (value, Expr::Literal(ScalarValue::TimestampMicrosecond(constant, _), _)) => (value, *op, *constant),
        (Expr::Literal(ScalarValue::TimestampMicrosecond(constant, _), _), value) => (value, op.swap()?, *constant),
        _ => return None,
    };
    let constant = constant.filter(|micros| micros.unsigned_abs() < MICROS_MAX)?;
    let Expr::ScalarFunction(call) = converted else { return None };
    let ("timestamp" | "timestamptz", [column @ Expr::Column(_)]) = (call.name(), &call.args[..]) else { return None };

    let local = match converted.get_type(schema).ok()? {
        DataType::Timestamp(_, Some(zone)) => steady_local_time(Zone::named(&zone), constant)?,
        _ => constant,
    };
    let (op, constant) = match column.get_type(schema).ok()? {
        DataType::Timestamp(TimeUnit::Microsecond, None) => (op, ScalarValue::TimestampMicrosecond(Some(local), None)),
        DataType::Date32 => {
            // A date is its midnight. If the constant is later in its day, `day < constant` includes that day, and `day
            // >= constant` excludes it.
            let op = match op {
                _ if local % DAY_MICROS == 0 => op,
                Lt | LtEq => LtEq,
                Gt | GtEq => Gt,
                _ => return None,
            };
            (op, ScalarValue::Date32(Some(i32::try_from(local.div_euclid(DAY_MICROS)).ok()?)))
        }
        _ => return None,
    };
    Some(binary_expr(column.clone(), op, lit(constant)))
}

/// `None` near a change of the offset, where local times are skipped or repeated.
fn steady_local_time(zone: Zone, instant: i64) -> Option<i64> {
    let offset = zone.offset_seconds(instant);
    let is_steady = (-STEADY_DAYS..=STEADY_DAYS).all(|days| zone.offset_seconds(instant + days * DAY_MICROS) == offset);
    is_steady.then(|| zone.local(instant))
}
