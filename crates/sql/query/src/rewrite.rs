//! Rewrites the syntax tree of a query before DataFusion plans it, so that it gets PostgreSQL's meaning.
//!
//! DataFusion lacks some of PostgreSQL's syntax, and gives some of it another meaning. For example, its cast of 1.7 to
//! an integer truncates, whereas PostgreSQL rounds. Each such form is replaced by one that DataFusion plans correctly,
//! often a call of one of our functions. This file walks the tree, and calls the rule for each subject in `rewrite/`.
//! Rules that need the types of operands are in `typing` instead.

mod argument_types;
mod arguments;
mod arrays;
mod casts;
mod catalog_vectors;
mod invalid;
mod labels;
mod literals;
mod named_windows;
mod numbers;
mod parameters;
mod patterns;
mod quantified;
mod random_values;
mod result_names;
mod rows;
mod scopes;
mod set_returning_functions;
mod subqueries;
mod synonyms;
mod times;
mod unsupported_syntax;
mod unused_with_queries;

use std::collections::{HashMap, HashSet};
use std::ops::ControlFlow;

use datafusion::logical_expr::LogicalPlan;
use datafusion::sql::sqlparser::ast::{
    AccessExpr, BinaryOperator, Expr, Ident, ObjectName, Query, Select, SetExpr, TableFactor, Value,
};
use daybook_function::COLLATE;
use daybook_text::sqlstate;
use daybook_value::Locale;

use crate::SqlError;
use crate::build::call;
use crate::parse::operator_chains;
use crate::subquery_order::Destination;
use crate::walk::ast::{EachRelation, Pass, visit_expressions, visit_own_expressions, walk};
use arguments::unnested;
pub(crate) use arrays::arrays_as_calls;
pub use catalog_vectors::print_catalog_vectors;
pub(crate) use invalid::reads;
pub(crate) use labels::add_labels;
pub(crate) use parameters::{cast_numeric_arrays, enclose_typed_elements};
pub use parameters::{cast_parameters, number as parameter_number};
pub(crate) use random_values::{check_copied, repeated_random_value};
pub(crate) use result_names::folded;
pub use result_names::{column_names, output_name, without_marks};
pub(crate) use scopes::resolve_names;
use set_returning_functions::row_function;
pub(crate) use subqueries::{IN_RELATION, OPTIONAL};
pub(crate) use unsupported_syntax::{aggregate_clause, refuse_ignored};
pub(crate) use unused_with_queries::with_unread_queries;

/// Applies all rules to `query`. `may_repeat` is set in a later attempt to plan it, after DataFusion has refused a
/// repeated name. A column may then have the same name as one of a wildcard whose columns are not known yet. A
/// materialized view (`is_maintained`) needs other forms of the functions in `FROM`.
pub(crate) fn rewrite(query: &mut Query, may_repeat: bool, destination: Destination) -> Result<(), SqlError> {
    let _ = walk(query, &mut operator_chains::Balance);
    invalid::refuse(query)?;
    let _ = walk(query, &mut argument_types::QuotedIntegers);
    visit_expressions(query, &mut |expr| {
        qualified_subscript(expr);
        subqueries::quantified_row(expr);
        subqueries::compared_row(expr);
        casts::bits_as_integer(expr);
        casts::catalog_array_type(expr);
    });
    catalog_vectors::shift_positions(query);
    let is_maintained = matches!(destination, Destination::MaterializedView);
    match walk(query, &mut Rewriter { may_repeat, is_maintained, elements: HashSet::new(), typed: 0 }) {
        ControlFlow::Continue(()) => Ok(()),
        ControlFlow::Break(error) => Err(error),
    }
}

struct Rewriter {
    may_repeat: bool,
    is_maintained: bool,
    /// Aliases of JSON element functions in FROM. Each alias also names the function's only column.
    elements: HashSet<String>,
    /// The number of casts and arrays that enclose the current expression.
    typed: usize,
}

/// Maximum number of relations per query.
const RELATIONS_MAX: usize = 1000;

/// Counts the relations that a query reads. A WITH query is planned once per reference, so a short text can produce an
/// exponentially large plan.
fn relations(query: &mut Query) -> usize {
    let mut known: HashMap<String, usize> = HashMap::new();
    let count = |query: &mut Query, known: &HashMap<String, usize>| {
        let mut count = 0_usize;
        let mut add = |name: &ObjectName| {
            count = count.saturating_add(known.get(&name.to_string()).copied().unwrap_or(1));
        };
        let _ = walk(query, &mut EachRelation(&mut add));
        count
    };
    for named in query.with.iter_mut().flat_map(|with| &mut with.cte_tables) {
        let reads = count(&mut named.query, &known).max(1);
        known.insert(named.alias.name.to_string(), reads);
    }
    let with = query.with.take();
    let reads = count(query, &known);
    query.with = with;
    reads
}

/// Maximum nesting of casts and arrays. Each level derives all inner types again, so planning time grows quickly.
const TYPED_MAX: usize = 32;

fn is_typed(expr: &Expr) -> bool {
    matches!(expr, Expr::Cast { .. } | Expr::Array(_))
}

impl Pass for Rewriter {
    fn pre_visit_query(&mut self, query: &mut Query) -> ControlFlow<SqlError> {
        if relations(query) > RELATIONS_MAX {
            let message = format!("the statement is too complex: it reads more than {RELATIONS_MAX} relations");
            let hint = "a query in WITH counts each time it is referred to; make it a materialized view";
            return ControlFlow::Break(SqlError::new(sqlstate::STATEMENT_TOO_COMPLEX, message).with_hint(hint));
        }
        synonyms::fetch_first(query);
        synonyms::merge_parenthesized(query);
        if let SetExpr::Values(values) = &mut *query.body {
            casts::cast_alike(&mut values.rows);
        }
        subqueries::as_values(&mut query.order_by);
        ControlFlow::Continue(())
    }

    fn post_visit_query(&mut self, query: &mut Query) -> ControlFlow<SqlError> {
        numbers::protect_casts(query);
        ControlFlow::Continue(())
    }

    fn pre_visit_select(&mut self, select: &mut Select) -> ControlFlow<SqlError> {
        select.selection.iter_mut().chain(&mut select.having).for_each(subqueries::rows_in_condition);
        result_names::name_columns(&mut select.projection, self.may_repeat);
        let joined = select.from.iter().flat_map(|from| from.joins.iter().map(|join| &join.relation));
        let factors = select.from.iter().map(|from| &from.relation).chain(joined);
        self.elements.extend(factors.filter_map(set_returning_functions::name_of_elements));
        subqueries::as_values(&mut select.projection);
        let _ = visit_own_expressions(&mut select.projection, &mut expand_set);
        let _ = visit_own_expressions(&mut select.group_by, &mut expand_set);
        ControlFlow::Continue(())
    }

    fn pre_visit_table_factor(&mut self, factor: &mut TableFactor) -> ControlFlow<SqlError> {
        set_returning_functions::rewrite(factor, self.is_maintained)
            .map_or_else(ControlFlow::Break, ControlFlow::Continue)
    }

    fn pre_visit_expr(&mut self, expr: &mut Expr) -> ControlFlow<SqlError> {
        subqueries::exists_with_offset(expr);
        arguments::convert_row_in_subquery(expr);
        synonyms::prefix_operator(expr);
        synonyms::type_of_constant(expr);
        self.typed += usize::from(is_typed(expr));
        if self.typed > TYPED_MAX {
            let message = format!("casts and arrays are nested more than {TYPED_MAX} levels deep");
            return ControlFlow::Break(SqlError::new(sqlstate::STATEMENT_TOO_COMPLEX, message));
        }
        ControlFlow::Continue(())
    }

    fn post_visit_expr(&mut self, expr: &mut Expr) -> ControlFlow<SqlError> {
        self.typed -= usize::from(is_typed(expr));
        if self.typed == 0 && matches!(expr, Expr::Array(array) if array.elem.is_empty()) {
            let error = SqlError::new(sqlstate::INDETERMINATE_DATATYPE, "cannot determine the type of an empty array");
            return ControlFlow::Break(error.with_hint("add a cast, as in ARRAY[]::integer[]"));
        }
        if let Err(error) =
            quantified::by_elements(expr).and_then(|()| rows::by_columns(expr)).and_then(|()| times::rewrite(expr))
        {
            return ControlFlow::Break(error);
        }
        match expr {
            Expr::Cast { .. } | Expr::TypedString(_) => {
                if let Err(error) = casts::checked(expr) {
                    return ControlFlow::Break(error);
                }
            }
            // Without parentheses, DataFusion negates only the first field of an interval.
            Expr::UnaryOp { expr: inner, .. } if matches!(**inner, Expr::Interval(_)) => {
                **inner = Expr::Nested(inner.clone())
            }
            Expr::AtTimeZone { timestamp, time_zone } => {
                let arguments = vec![(**time_zone).clone(), (**timestamp).clone()];
                *expr = call("timezone", arguments);
            }
            Expr::Function(function) => {
                unqualify(&mut function.name);
                arguments::constant_sort_keys(function);
                if let Err(error) = arguments::positional(function).and_then(|()| synonyms::approx_percentile(function))
                {
                    return ControlFlow::Break(error);
                }
                if let Some(other) = subqueries::as_array(function).or_else(|| synonyms::function(function)) {
                    *expr = other;
                }
                if let Err(error) = casts::of_call(expr) {
                    return ControlFlow::Break(error);
                }
            }
            Expr::CompoundIdentifier(parts) => {
                // In `jsonb_array_elements(…) AS item`, the column is named `item` here, but PostgreSQL also calls it
                // `item.value`.
                if let [table, column] = &mut parts[..]
                    && column.value.eq_ignore_ascii_case("value")
                    && self.elements.contains(&table.value.to_lowercase())
                {
                    *column = table.clone();
                }
            }
            Expr::Collate { expr: inner, collation } => {
                let value = std::mem::replace(&mut **inner, Expr::value(Value::Null));
                *expr = match result_names::last(collation).and_then(|name| Locale::named(&name)) {
                    Some(locale) => call(COLLATE, vec![value, literals::text(locale.name())]),
                    // The only other name that is accepted is "default".
                    None => value,
                };
            }
            Expr::BinaryOp { op, .. } => plain_operator(op),
            Expr::InSubquery { .. } => subqueries::row_in(expr),
            Expr::Like { pattern, escape_char, .. } | Expr::ILike { pattern, escape_char, .. } => {
                let is_other =
                    |escape: &mut Box<Expr>| **escape != Expr::value(Value::SingleQuotedString("\\".to_owned()));
                if let Some(escape) = escape_char.take_if(is_other) {
                    let given = std::mem::replace(&mut **pattern, Expr::value(Value::Null));
                    **pattern = call("like_escape", vec![given, *escape]);
                }
            }
            Expr::CompoundFieldAccess { root, access_chain } => {
                if let Some(field) = field(root, access_chain) {
                    *expr = field;
                }
            }
            Expr::Subquery(_) => {
                let value = std::mem::replace(expr, Expr::value(Value::Null));
                *expr = call(subqueries::OPTIONAL, vec![value]);
            }
            Expr::AnyOp { right, .. } | Expr::AllOp { right, .. } => subqueries::unwrap_set_subquery(right),
            Expr::Value(_) => numbers::literal(expr),
            _ => {}
        }
        casts::mark_compared_varchars(expr);
        patterns::as_call(expr);
        arrays::rewrite(expr);
        ControlFlow::Continue(())
    }
}

/// `pg_catalog.f(…)` is `f(…)`.
fn unqualify(name: &mut ObjectName) {
    let is_system = |schema: &Ident| ["pg_catalog", "information_schema"].contains(&&*schema.value.to_lowercase());
    if name.0.len() == 2 && name.0[0].as_ident().is_some_and(is_system) {
        name.0.remove(0);
    }
}

/// `OPERATOR(pg_catalog.~)` is `~`.
fn plain_operator(op: &mut BinaryOperator) {
    let BinaryOperator::PGCustomBinaryOperator(parts) = op else { return };
    *op = match parts.last().map(String::as_str) {
        Some("~") => BinaryOperator::PGRegexMatch,
        Some("~*") => BinaryOperator::PGRegexIMatch,
        Some("!~") => BinaryOperator::PGRegexNotMatch,
        Some("!~*") => BinaryOperator::PGRegexNotIMatch,
        Some("=") => BinaryOperator::Eq,
        Some("<>") => BinaryOperator::NotEq,
        Some("+") => BinaryOperator::Plus,
        Some("-") => BinaryOperator::Minus,
        Some("||") => BinaryOperator::StringConcat,
        _ => return,
    };
}

/// The parser reads `t.a[1]` as the field `a` of a column `t`.
fn qualified_subscript(expr: &mut Expr) {
    let Expr::CompoundFieldAccess { root, access_chain } = expr else { return };
    let Expr::Identifier(first) = &**root else { return };
    let names = access_chain.iter().map_while(|access| match access {
        AccessExpr::Dot(Expr::Identifier(name)) => Some(name),
        _ => None,
    });
    let parts: Vec<_> = [first].into_iter().chain(names).cloned().collect();
    if parts.len() > 1 {
        access_chain.drain(..parts.len() - 1);
        **root = Expr::CompoundIdentifier(parts);
    }
}

/// `(x).a` of a composite value, which may be a function's row.
fn field(root: &mut Expr, access: &[AccessExpr]) -> Option<Expr> {
    let Expr::Nested(value) = root else { return None };
    let name = |access: &AccessExpr| match access {
        AccessExpr::Dot(Expr::Identifier(name)) => Some(Expr::value(Value::SingleQuotedString(folded(name)))),
        _ => None,
    };
    let names = access.iter().map(name).collect::<Option<Vec<_>>>()?;
    let value = std::mem::replace(&mut **value, Expr::value(Value::Null));
    Some(names.into_iter().fold(value, |value, name| call("get_field", vec![value, name])))
}

/// Turns the array that a set-returning function computes into rows. Operands are visited first.
fn expand_set(expr: &mut Expr) -> Result<(), SqlError> {
    if row_function(expr).is_some() {
        *expr = call("unnest", vec![expr.clone()]);
    } else if let Some(inner) = unnested(expr)
        && let Some(set) = unnested(inner)
        && row_function(set).is_some_and(|set| result_names::last(&set.name).as_deref() != Some("regexp_matches"))
    {
        // DataFusion's form, `unnest(generate_series(…))`, is accepted too.
        *expr = inner.clone();
    }
    Ok(())
}

/// A view's columns must have different names.
pub(crate) fn refuse_equal_names(plan: &LogicalPlan) -> Result<(), SqlError> {
    let mut seen = HashSet::new();
    match plan.schema().fields().iter().find(|field| !seen.insert(output_name(field.name()).to_owned())) {
        Some(field) => {
            let name = output_name(field.name());
            Err(SqlError::new(sqlstate::DUPLICATE_COLUMN, format!("column \"{name}\" specified more than once"))
                .with_hint("give one of them another name with AS"))
        }
        None => Ok(()),
    }
}
