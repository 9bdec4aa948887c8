//! The order of the elements of an array, of a set-returning function and of `VALUES`.
//!
//! PostgreSQL returns them in order, and queries such as `ARRAY(SELECT f(x) FROM unnest(a) x)` rely on that.
//!
//! A materialized view keeps no order of rows, and neither does a join or a sort. Where the order is needed there, this
//! file adds the position of each element as a column, by which a later node sorts. `with_keys` does the same for any
//! input that has an order: it returns the plan with its sort keys as additional last columns.

use std::sync::Arc;

use datafusion::arrow::datatypes::{DataType, Field, Metadata};
use datafusion::common::{Column, DFSchema, Result};
use datafusion::functions_window::expr_fn::row_number;
use datafusion::logical_expr::{Expr, LogicalPlan, Sort, SortExpr, Unnest, Values, Window, lit};
use daybook_function::positions;

use super::row_identity::with_placeholder;
use super::{before_projection, by_last_columns, has_subquery, project, unused_names, with_keys};
use crate::walk::plan::columns;

/// Which elements get their positions as sort keys.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Elements {
    None,
    /// Only the rows of a function in FROM and of `VALUES`. A query keeps the order of the others without a sort
    /// ([`is_in_order`]).
    OfOneRow,
    /// All that a query can have, for rows that then pass through a join or a sort. Rows without a position are numbered.
    Numbered,
    /// All that a view can have. Its rows do not arrive in an order, so ties are sorted by a hash of their values.
    All,
}

/// Whether a query gets the rows of `node` in order without a sort.
pub(super) fn is_in_order(node: &LogicalPlan) -> bool {
    match node {
        LogicalPlan::TableScan(scan) => {
            ["generate_series", "range()"].iter().any(|name| scan.table_name.table().starts_with(name))
        }
        node => matches!(node, LogicalPlan::Unnest(_) | LogicalPlan::Values(_) | LogicalPlan::RecursiveQuery(_)),
    }
}

/// Returns `plan` with the positions of its elements as additional last columns, and the order by those.
pub(super) fn with_positions(plan: &LogicalPlan, wanted: Elements) -> Result<Option<(LogicalPlan, Vec<SortExpr>)>> {
    match plan {
        LogicalPlan::Unnest(own) => unnest(own, wanted),
        LogicalPlan::Values(own) if wanted != Elements::None => {
            (own.values.len() > 1).then(|| values(own).map(by_last_column)).transpose()
        }
        _ if wanted == Elements::Numbered && is_in_order(plan) => without_ties(plan.clone(), vec![], wanted).map(Some),
        _ => Ok(None),
    }
}

/// Adds last columns in which no two rows of `plan` tie, and last keys for them. A query numbers the rows as they arrive.
pub(super) fn without_ties(
    plan: LogicalPlan,
    keys: Vec<SortExpr>,
    wanted: Elements,
) -> Result<(LogicalPlan, Vec<SortExpr>)> {
    let (plan, last) = if wanted == Elements::All {
        with_placeholder(plan)?
    } else {
        let number = row_number().alias(unused_names("daybook_row", &plan).next().unwrap_or_default());
        by_last_column(LogicalPlan::Window(Window::try_new(vec![number], Arc::new(plan))?))
    };
    Ok((plan, [keys, last].concat()))
}

/// Whether PostgreSQL sorts first and then calls the set-returning functions of the select list, as it does if no key needs them.
pub(super) fn follow_sort(sort: &Sort) -> bool {
    let LogicalPlan::Projection(list) = &*sort.input else { return false };
    let LogicalPlan::Unnest(own) = &*list.input else { return false };
    let is_element = |column: &Column| {
        own.list_type_columns.iter().any(|(at, _)| own.schema.maybe_index_of_column(column) == Some(*at))
    };
    let is_independent = |key: Expr| !key.column_refs().into_iter().any(is_element);
    sort.expr
        .iter()
        .all(|key| !has_subquery(key) && before_projection(key.expr.clone(), list).is_ok_and(is_independent))
}

fn by_last_column(plan: LogicalPlan) -> (LogicalPlan, Vec<SortExpr>) {
    let key = columns(&plan).pop().map(|position| position.sort(true, false));
    (plan, key.into_iter().collect())
}

/// The order is that of the input rows, and then of the elements. Each list gets its own positions, because the lists can have
/// different lengths.
fn unnest(own: &Unnest, wanted: Elements) -> Result<Option<(LogicalPlan, Vec<SortExpr>)>> {
    let LogicalPlan::Projection(input) = &*own.input else { return Ok(None) };
    let lists: Vec<_> = own.list_type_columns.iter().map(|(at, _)| input.expr[*at].clone().unalias()).collect();
    if lists.is_empty() || lists.iter().any(Expr::is_volatile) {
        return Ok(None);
    }
    let is_one_row = matches!(*input.input, LogicalPlan::EmptyRelation(_));
    let (rows, mut keys) = match (with_keys(&input.input, wanted)?, wanted) {
        (Some((rows, keys)), _) => without_ties(rows, keys, wanted)?,
        (None, Elements::None) => return Ok(None),
        (None, _) if is_one_row => ((*input.input).clone(), vec![]),
        (None, Elements::OfOneRow) => return Ok(None),
        (None, _) => without_ties((*input.input).clone(), vec![], wanted)?,
    };
    let of_rows = keys.len();
    keys.extend(lists.into_iter().map(|list| positions(list).sort(true, false)));
    let added =
        keys.iter().zip(unused_names("daybook_position", &own.input)).map(|(key, name)| key.expr.clone().alias(name));
    let extended = project(rows, input.expr.iter().cloned().chain(added).collect())?;
    let positions = extended.schema().columns().split_off(input.expr.len() + of_rows);
    let unnested =
        Unnest::try_new(Arc::new(extended), [own.exec_columns.clone(), positions].concat(), own.options.clone());
    let unnested = LogicalPlan::Unnest(unnested?);
    let keys = by_last_columns(&unnested, &keys);
    Ok(Some((unnested, keys)))
}

fn values(own: &Values) -> Result<LogicalPlan> {
    let field = Field::new(format!("column{}", own.schema.fields().len() + 1), DataType::Int64, true);
    let schema = own.schema.join(&DFSchema::from_unqualified_fields(vec![field].into(), Metadata::new())?)?;
    let values =
        own.values.iter().zip(1_i64..).map(|(row, at)| row.iter().cloned().chain([lit(at)]).collect()).collect();
    Ok(LogicalPlan::Values(Values { schema: Arc::new(schema), values }))
}
