//! Replaces the casts in which Arrow differs from PostgreSQL with calls of functions.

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
