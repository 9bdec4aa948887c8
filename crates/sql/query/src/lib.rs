//! Query semantics and planning: names, functions, types and operators.
//!
//! A `QueryContext` plans one SELECT over the relations of its `Names`, with PostgreSQL's semantics where DataFusion's
//! differ. It does not execute plans and has no session: the SQL engine runs ad hoc plans, and views run maintained
//! ones.

mod aggregates;
mod as_of;
mod ast;
mod barriers;
mod computed_lists;
mod constants;
mod context;
mod correlated_subqueries;
mod create_view;
mod dependencies;
mod dialect;
mod except_intersect;
mod failing_constants;
mod filter_constants;
mod function_scans;
mod functions;
mod grouped_subqueries;
mod guarded_calls;
mod in_subqueries;
mod late_projections;
mod names;
mod nested_keys;
mod nested_loops;
mod node_rule;
mod operator_chains;
mod operators;
mod optimizer;
mod provider;
mod range_frames;
mod revisions;
mod rewrite;
mod settings;
mod shared_rows;
mod sorted_limits;
mod sqlstate;
mod subquery_order;
mod time_casts;
mod types;
mod typing;
mod union_names;
mod volatility;
mod walk_ast;
mod walk_plan;

#[cfg(test)]
mod tests;

pub use as_of::{AsOf, cut_as_of};
pub use ast::{parse_query, parse_statement};
pub use context::{Extras, QueryContext, finish_view_plan};
pub use create_view::CreateView;
pub use daybook_text::SqlError;
pub use functions::{VERSION, bytea_of_text};
pub use names::{Named, Names};
pub use operator_chains::STACK_BYTES;
pub use revisions::revised_functions;
pub use rewrite::{cast_parameters, column_names, output_name};
pub use settings::QuerySettings;
pub use sqlstate::to_sql_error;
pub use types::{PG_TYPE_KEY, jsonb_field, uuid_field};
pub use walk_ast::visit_expressions;
pub use walk_plan::{transform_plan, visit_plan_expressions};
