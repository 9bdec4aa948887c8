//! Runs DataFusion's analyzer and optimizer over a logical plan. The analyzer adds implicit casts, and the optimizer
//! simplifies expressions and moves filters towards the scans.
//!
//! Some of DataFusion's rules fail or change the result for certain plans. One table here lists each rule that is
//! replaced, restricted or accompanied by one of ours. The reasons are in `workarounds/`.

mod conversions;
mod search_queries;
mod time_casts;
mod time_comparisons;
pub(crate) mod volatility;

use std::sync::Arc;
use std::time::Instant;

use datafusion::common::Result;
use datafusion::common::tree_node::Transformed;
use datafusion::execution::session_state::SessionState;
use datafusion::logical_expr::LogicalPlan;
use datafusion::optimizer::{Analyzer, AnalyzerRule, Optimizer, OptimizerConfig, OptimizerRule};
use daybook_account::Account;
use daybook_function::external;

use search_queries::SEARCH_QUERIES;
use time_comparisons::TimeComparisons;

use crate::SqlError;
use crate::correlated_subqueries::JoinUncorrelated;
use crate::row_filter::add_lookups;
use crate::subquery_order::PastPlaceholders;
use crate::time::clock::guards_a_term;
use crate::time::emit::SEPARATE_FILTERS;
use crate::workarounds::computed_lists::COMPUTED_LISTS;
use crate::workarounds::dependencies::{DISTINCT_AS_AGGREGATE, WholeKeysOnly};
use crate::workarounds::filter_constants::NormalizedFirst;
use crate::workarounds::guarded_calls::GUARDED_CALLS;
use crate::workarounds::in_subqueries::{NOT_IN_WITHOUT_KEY, NULLABLE_OPERANDS};
use crate::workarounds::repeated_sort_keys::UNIQUE_SORT_KEYS;
use crate::workarounds::restricted_rules::{
    has_dependent_window_calls, has_inner_join_of_nulls, has_narrow_sum, is_kept_barrier, joins_nulls, must_stay_above,
    repeats_a_key_name, unless,
};
use crate::workarounds::union_names::ByPosition;

pub(crate) type Rule = Arc<dyn OptimizerRule + Send + Sync>;

/// The name of one of DataFusion's rules, and a function from that rule to the rules that run in its place.
pub(crate) type Replacement<R> = (&'static str, fn(R) -> Vec<R>);

/// The logical rules of DataFusion that do not run unchanged. `unless(test, rule)` skips the rule where `test` is true.
/// A test checks that each name exists.
pub(crate) const REPLACEMENTS: &[Replacement<Rule>] = &[
    ("common_sub_expression_eliminate", |rule| vec![unless(has_dependent_window_calls, unless(guards_a_term, rule))]),
    ("decorrelate_predicate_subquery", |rule| vec![Arc::new(NULLABLE_OPERANDS), rule]),
    ("eliminate_cross_join", |rule| vec![unless(has_inner_join_of_nulls, rule), Arc::new(SEPARATE_FILTERS)]),
    ("eliminate_duplicated_expr", |rule| vec![Arc::new(WholeKeysOnly), rule]),
    ("eliminate_group_by_constant", |rule| vec![unless(repeats_a_key_name, rule)]),
    ("eliminate_join", |rule| vec![Arc::new(WholeKeysOnly), rule]),
    ("eliminate_limit", |rule| vec![unless(is_kept_barrier, rule)]),
    ("extract_equijoin_predicate", |rule| vec![unless(joins_nulls, rule), Arc::new(NOT_IN_WITHOUT_KEY)]),
    ("optimize_projections", |rule| vec![Arc::new(WholeKeysOnly), rule]),
    ("propagate_empty_relation", |rule| vec![Arc::new(ByPosition(rule))]),
    ("push_down_filter", |rule| {
        vec![Arc::new(TimeComparisons), unless(must_stay_above, Arc::new(PastPlaceholders(NormalizedFirst(rule))))]
    }),
    ("replace_distinct_aggregate", |rule| vec![Arc::new(DISTINCT_AS_AGGREGATE), Arc::new(WholeKeysOnly), rule]),
    ("scalar_subquery_to_join", |rule| vec![Arc::new(JoinUncorrelated), rule]),
    ("single_distinct_aggregation_to_group_by", |rule| vec![Arc::new(GUARDED_CALLS), unless(has_narrow_sum, rule)]),
];

/// Analyzes and optimizes `plan`. The deadline is checked before each rule. So is the *account* of the statement, which
/// records whether it was cancelled or has exceeded a limit. Finally, `add_lookups` lets the scans below row policies
/// use the query's conditions to find keys.
pub(crate) fn optimize(state: &SessionState, plan: &LogicalPlan, deadline: Option<Instant>) -> Result<LogicalPlan> {
    let account = Account::current();
    if deadline.is_none() && account.is_none() {
        return state.optimize(plan).and_then(add_lookups);
    }

    let check: Rule = Arc::new(Deadline(deadline, account));
    let rules = state.optimizers().iter().flat_map(|rule| [Arc::clone(&check), Arc::clone(rule)]);
    let analyzed = state.analyzer().execute_and_check(plan.clone(), state.config_options(), |_, _| {})?;
    Optimizer::with_rules(rules.collect()).optimize(analyzed, state, |_, _| {}).and_then(add_lookups)
}

pub(crate) fn analyzer_rules() -> Vec<Arc<dyn AnalyzerRule + Send + Sync>> {
    let mut rules = Analyzer::new().rules;
    rules.insert(0, Arc::new(conversions::CastLiteralArguments));
    rules.push(Arc::new(conversions::PostgresConversions));
    rules.push(Arc::new(time_casts::TimeCasts));
    rules
}

pub(crate) fn optimizer_rules() -> Vec<Rule> {
    let mut rules = replace(Optimizer::new().rules, |rule| rule.name(), REPLACEMENTS);
    rules.insert(0, Arc::new(SEARCH_QUERIES));
    rules.push(Arc::new(UNIQUE_SORT_KEYS));
    rules.push(Arc::new(COMPUTED_LISTS));
    rules
}

/// Replaces each rule that `replacements` names, and keeps the order of `rules`.
pub(crate) fn replace<R>(rules: Vec<R>, name_of: fn(&R) -> &str, replacements: &[Replacement<R>]) -> Vec<R> {
    let replaced = |rule| match replacements.iter().find(|(name, _)| *name == name_of(&rule)) {
        Some((_, replacement)) => replacement(rule),
        None => vec![rule],
    };
    rules.into_iter().flat_map(replaced).collect()
}

/// Fails with SQLSTATE 57014 once this time has passed or the account is interrupted. The session reports the exact reason.
#[derive(Debug)]
struct Deadline(Option<Instant>, Option<Account>);

impl OptimizerRule for Deadline {
    fn name(&self) -> &str {
        "deadline"
    }

    fn rewrite(&self, plan: LogicalPlan, _: &dyn OptimizerConfig) -> Result<Transformed<LogicalPlan>> {
        let is_late = self.0.is_some_and(|deadline| Instant::now() >= deadline);
        let is_interrupted = self.1.as_ref().is_some_and(|account| account.interruption().is_some());
        if is_late || is_interrupted { Err(external(SqlError::statement_timeout())) } else { Ok(Transformed::no(plan)) }
    }
}
