//! Replaces Arrow's casts to dates, times and intervals, which read other formats than PostgreSQL, ignore the session's
//! time zone, and treat the infinities as ordinary numbers.

use datafusion::common::Result;
use datafusion::common::config::ConfigOptions;
use datafusion::common::tree_node::Transformed;
use datafusion::logical_expr::{Expr, ExprSchemable, LogicalPlan};
use datafusion::optimizer::AnalyzerRule;
use daybook_function::{Type, failure, overloaded};
use daybook_text::sqlstate;

use crate::walk::plan::rewrite;

/// Runs after type coercion, which adds the implicit casts.
#[derive(Debug)]
pub(crate) struct TimeCasts;

impl AnalyzerRule for TimeCasts {
    fn name(&self) -> &'static str {
        "time_casts"
    }

    fn analyze(&self, plan: LogicalPlan, options: &ConfigOptions) -> Result<LogicalPlan> {
        let zone = options.execution.time_zone.as_ref().map_or("UTC", |zone| zone.as_str());
        rewrite(plan, &|expr, schema| {
            let Expr::Cast(cast) = &expr else { return Ok(Transformed::no(expr)) };
            let from = Type::of_expr(&cast.expr, schema);
            let to = Type::of(cast.field.data_type());
            if from.is_temporal() && cast.field.data_type().is_numeric() {
                return Err(failure(
                    sqlstate::CANNOT_COERCE,
                    format!("cannot cast type {from} to a number; use extract(epoch FROM …)"),
                ));
            }
            if !to.is_temporal() || from == to || from == Type::Null {
                return Ok(Transformed::no(expr));
            }
            // Our function with the name of the type, such as `date(…)`, does the cast.
            let converted = overloaded(to.name(), zone).call(vec![(*cast.expr).clone()]);
            converted.cast_to(cast.field.data_type(), schema).map(Transformed::yes)
        })
    }
}
