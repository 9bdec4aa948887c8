//! Query semantics and planning: names, types and operators.
//!
//! A `QueryContext` plans one SELECT over the relations of its `Names`, with PostgreSQL's semantics where DataFusion's
//! differ. It does not execute plans and has no session: the SQL engine runs ad hoc plans, and views run maintained
//! ones.
//!
//! A query passes through these stages, which `context` calls in this order:
//!
//! 1. `parse` turns text into a syntax tree. In a stored query, `scope` gives relations their current names. `user_functions`
//!    replaces the calls of defined functions, and `file_calls` those that read files.
//! 2. `rewrite` resolves the names in the tree, and replaces syntax that DataFusion lacks or reads differently.
//! 3. `bind` turns the tree into a logical plan, and expands views and each `row_filter`. `time` adds the conditions on the
//!    clock and on watermarks.
//! 4. `subquery_order` passes the order of a subquery to the nodes that depend on it.
//! 5. `typing` gives each expression PostgreSQL's type, operators and functions. `as_of_joins` then turns joins at a time
//!    into window functions.
//! 6. `shared_rows` marks the copies of a node that must return the same rows.
//! 7. `correlated_subqueries` turns subqueries into joins.
//! 8. `optimize` applies the analyzer and optimizer rules.
//! 9. `physical` creates the plan that an ad hoc query executes. It orders joins by the statistics of the scans, and lets them spill.
//!
//! `workarounds` corrects faults of DataFusion in several stages. The functions are in the crate `daybook-function`.
//!
//! Where to look:
//!
//! - What a name refers to: `rewrite/scopes`; in a stored query, `scope` and `bound_columns`.
//! - Operators and casts: `bind/operators` and `rewrite`. Enums, `citext`, `char(n)` and `money`:
//!   `typing/compared_text`. The order of text by a language: `typing/collation`.
//! - Ranges, `hstore`, network addresses and vectors: `typing/captured_types`. The order of enums in views: `enum_orders`.
//! - Which rows `FOR UPDATE` and `FOR SHARE` lock: `row_locks`.
//! - `FETCH FIRST … WITH TIES`: `bind/with_ties`. `GROUP BY` a primary key: `rewrite/scopes/grouping_keys`.
//! - Which constants become the parameters of a shared plan: `open_constants`.
//! - The limits of nested views: `bind/expansion`.
//! - Time windows: `parse/time_windows`. `now()` in views: `time/clock`.
//! - Which rows are final, and `EMIT ON WINDOW CLOSE`: `time/finality` and `time/emit`.
//! - The order of joins, and joins on disk: `physical/join_order` and `physical/spilling_join`.
//! - What makes `ORDER BY … LIMIT` and selective joins cheap: `physical/late_columns` and `physical/scan_hints`.
//! - The memory and the temporary files of running queries: `query_memory` and `spill_files`.
//! - The lists of rules: `optimize` and `physical`.
//! - For all stages: `build` creates syntax trees, `walk` traverses trees and plans, and `error` converts DataFusion's
//!   errors.
//! - The expected results of functions, operators and casts: `src/tests/answers.rs`.
//!
//! `docs/design/queries.md` explains the design.

mod as_of_joins;
mod bind;
mod bound_columns;
pub mod build;
mod comparable_form;
mod context;
mod correlated_subqueries;
mod direct_inputs;
mod enum_orders;
mod error;
mod file_calls;
mod fixed_times;
mod forward_scan;
mod internal_schemas;
mod interruption;
mod json_shapes;
mod names;
mod one_relation;
mod open_constants;
mod optimize;
mod parse;
mod physical;
mod query_memory;
mod rewrite;
mod row_filter;
mod row_locks;
mod row_range;
mod scope;
mod settings;
mod shared_rows;
mod spill_files;
mod stored_query;
mod subquery_order;
mod time;
mod typing;
mod user_functions;
mod walk;
mod workarounds;

#[cfg(test)]
mod tests;

pub use bind::expansion::check_expansion;
pub use bound_columns::type_category;
pub use comparable_form::comparable_form;
pub use context::{Extras, QueryContext, QueryPlans, finish_view_plan, result_columns};
pub use correlated_subqueries::nested::{LateralJoin, NestedPlan, NestedQuery, SubqueryCall, SubqueryForm};
pub use daybook_function::{
    FOLD_INPUT, Fold, NOW_FUNCTIONS, SESSION_END, SESSION_START, VERSION, WindowResults, adds_time_zone,
    bound_constants, bounded_window, bytea_of_text, copied_bytes, fold_of_window, jsonb_field, large_constant_bytes,
    move_to_utc, piece_rows, uuid_field,
};
pub use daybook_text::SqlError;
pub use daybook_value::PG_TYPE_KEY;
pub use direct_inputs::{DirectInputs, FindFunction};
pub use error::{to_sql_error, with_sql_types};
pub use file_calls::{FileCall, FileFormat};
pub use fixed_times::with_offsets_of;
pub use internal_schemas::WRITTEN_SCHEMA;
pub use interruption::{check_interruption, interrupted};
pub use json_shapes::json_shapes;
pub use names::{Named, Names, Versions};
pub use one_relation::{context_of_rows, is_row_by_row, over_scan, select_from_rows};
pub use open_constants::{
    ConstantPlace, compared_types, replace_constants, with_clock_parameter, with_session_parameters,
};
pub use parse::as_of::{AsOf, cut_as_of};
pub use parse::column_names::{columns_of, with_column_names, written_like};
pub use parse::create_function::CreateFunction;
pub use parse::create_policy::{CreatePolicy, PolicyClauses, PolicyCommand, PolicyCondition};
pub use parse::create_view::{CreateView, view_options};
pub use parse::operator_chains::STACK_BYTES;
pub use parse::print::printed_query;
pub use parse::role_name::RoleName;
pub use parse::{parse_expression, parse_from_list, parse_query, parse_select_list, parse_statement, parse_with};
pub use physical::compact_forms::{ScanValue, ScanValues, SearchedValue, SearchedValues, Variant};
pub use physical::join_order::{JoinChooser, JoinStep, order_joins, rows_into_joins};
pub use physical::scan_hints::{FirstValues, JoinKeys, NeededValues, ScanHint};
pub use physical::with_bounded_windows;
pub use query_memory::QueryMemory;
pub use rewrite::{cast_parameters, column_names, output_name, parameter_number, print_catalog_vectors, without_marks};
pub use row_filter::{RowFilter, over_input, with_lookup};
pub use row_locks::{KeyedQuery, LOCKED_PREFIX, LockableTable, LockedTable, RowLocks, misplaced_lock, take_row_locks};
pub use scope::{SchemaSearch, apply_scope, function_names, relation_names, scope_in_path, with_public_schema};
pub use settings::QuerySettings;
pub use spill_files::SpillFiles;
pub use stored_query::StoredQuery;
pub use time::clock::{ClockComparison, is_in as uses_clock};
pub use time::emit::awaited_watermarks;
pub use time::finality::{Finality, PlanFinality};
pub use time::intervals::{length_range_us, literal, shifted_time};
pub use time::watermark::{ColumnWatermark, WatermarkKey};
pub use time::{TimeCondition, constant_length_us};
pub use typing::{DECIMAL_PARAMETER, is_char_field};
pub use walk::ast::visit_expressions;
pub use walk::plan::{on_expr, on_plan, transform_plan, visit_plan_expressions};
pub use workarounds::guarded_calls::{needs_guard, with_guards};
pub use workarounds::restricted_rules::is_barrier;
