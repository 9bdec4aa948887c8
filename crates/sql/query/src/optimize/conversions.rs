//! Two rules of the analyzer that replace Arrow's casts by calls of our own functions, where Arrow would give another
//! result than PostgreSQL. DataFusion's *type coercion* adds the implicit casts of a plan, so one rule runs before it
//! and one after it.

use datafusion::common::Result;
use datafusion::common::config::ConfigOptions;
use datafusion::logical_expr::LogicalPlan;
use datafusion::optimizer::AnalyzerRule;
use daybook_function::{cast_literal_arguments, correct_conversion};

use crate::walk::plan::rewrite;

/// Must run before type coercion.
#[derive(Debug)]
pub(super) struct CastLiteralArguments;

impl AnalyzerRule for CastLiteralArguments {
    fn name(&self) -> &'static str {
        "cast_literal_arguments"
    }

    fn analyze(&self, plan: LogicalPlan, _: &ConfigOptions) -> Result<LogicalPlan> {
        rewrite(plan, &cast_literal_arguments)
    }
}

/// Must run after type coercion.
#[derive(Debug)]
pub(super) struct PostgresConversions;

impl AnalyzerRule for PostgresConversions {
    fn name(&self) -> &'static str {
        "postgres_conversions"
    }

    fn analyze(&self, plan: LogicalPlan, _: &ConfigOptions) -> Result<LogicalPlan> {
        rewrite(plan, &correct_conversion)
    }
}
