//! Turns a rewritten syntax tree into a logical plan, by calling DataFusion's planner. This resolves each name to a
//! relation, a column or a function, which is called *binding*. The modules in `bind/` supply our relations, types and
//! operators to that planner. The types in the plan are approximate, and `typing` corrects them later.

pub(crate) mod expansion;
pub(crate) mod grouped_subqueries;
pub(crate) mod operators;
pub(crate) mod provider;
pub(crate) mod types;
mod with_ties;

use datafusion::arrow::datatypes::FieldRef;
use datafusion::logical_expr::LogicalPlan;
use datafusion::sql::planner::{NullOrdering, ParserOptions, PlannerContext, SqlToRel};
use datafusion::sql::sqlparser::ast::{Query, Statement};

use crate::workarounds::{dependencies, with_queries};
use crate::{SqlError, correlated_subqueries, to_sql_error};
use provider::Provider;

pub(crate) fn plan(
    mut query: Query,
    provider: &Provider<'_>,
    parameters: &[Option<FieldRef>],
) -> Result<LogicalPlan, SqlError> {
    // DataFusion would refuse a recursive query whose terms differ in their approximate types, so these are hidden from
    // it and restored below. The next call keeps it from assuming wrong keys in a `GROUP BY`.
    let has_hidden_types = with_queries::prepare(&mut query);
    dependencies::hide_from_planner(&mut query);
    let with = correlated_subqueries::WithNames::of(&mut query);

    let planner = SqlToRel::new_with_options(provider, parser_options());
    let mut context = PlannerContext::new().with_prepare_param_data_types(parameters.to_vec());
    planner
        .sql_statement_to_plan_with_context(Statement::Query(Box::new(query)), &mut context)
        .and_then(|plan| if provider.reads_views() { expansion::check_size(&plan).map(|()| plan) } else { Ok(plan) })
        .and_then(|plan| if has_hidden_types { with_queries::restore_types(plan) } else { Ok(plan) })
        .and_then(with_ties::replace)
        .and_then(grouped_subqueries::read_grouped_operands)
        .and_then(|plan| correlated_subqueries::refuse_shared_random_values(plan, &with))
        .map_err(to_sql_error)
}

fn parser_options() -> ParserOptions {
    ParserOptions {
        parse_float_as_decimal: true,
        enable_ident_normalization: true,
        support_varchar_with_length: true,
        enable_options_value_normalization: false,
        collect_spans: true,
        map_string_types_to_utf8view: false,
        default_null_ordering: NullOrdering::NullsMax,
    }
}
