//! The order of the elements of an array, of a set-returning function and of `VALUES`.
//!
//! PostgreSQL returns them in order, and queries such as `ARRAY(SELECT f(x) FROM unnest(a) x)` rely on that.

use std::sync::Arc;

use datafusion::arrow::datatypes::{DataType, Field};
use datafusion::common::{DFSchema, Result};
use datafusion::logical_expr::{Expr, LogicalPlan, SortExpr, Unnest, Values, lit};

use super::{columns, project};
use crate::functions::positions;

/// Which elements get their positions as sort keys.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Elements {
    None,
    /// Those of a function in FROM and of `VALUES`. A query keeps the order of the others by [`is_in_order`].
    OfOneRow,
    /// Also the branches of any `UNION ALL`, because the rows of a correlated subquery pass through a join.
    Correlated,
    /// Also those of several input rows, which are then interleaved. A view has no other order.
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
    let extended = match plan {
        _ if wanted == Elements::None => None,
        LogicalPlan::Unnest(own) => unnest(own, wanted)?,
        LogicalPlan::Values(own) if own.values.len() > 1 => Some(values(own)?),
        _ => None,
    };
    Ok(extended.map(|extended| {
        let added = columns(&extended).split_off(plan.schema().fields().len());
        (extended, added.into_iter().map(|position| position.sort(true, false)).collect())
    }))
}

/// Each list gets its own positions, because the lists can have different lengths.
fn unnest(own: &Unnest, wanted: Elements) -> Result<Option<LogicalPlan>> {
    let LogicalPlan::Projection(input) = &*own.input else { return Ok(None) };
    let lists: Vec<_> = own.list_type_columns.iter().map(|(at, _)| input.expr[*at].clone().unalias()).collect();
    let is_wanted = wanted == Elements::All || matches!(*input.input, LogicalPlan::EmptyRelation(_));
    if !is_wanted || lists.is_empty() || lists.iter().any(Expr::is_volatile) {
        return Ok(None);
    }
    let names = (0_usize..).map(|at| format!("daybook_position{at}"));
    let names = names.filter(|name| !input.schema.has_column_with_unqualified_name(name));
    let added = lists.into_iter().zip(names).map(|(list, name)| positions(list).alias(name));
    let extended = project((*input.input).clone(), input.expr.iter().cloned().chain(added).collect())?;
    let unnested = [own.exec_columns.clone(), extended.schema().columns().split_off(input.expr.len())].concat();
    Ok(Some(LogicalPlan::Unnest(Unnest::try_new(Arc::new(extended), unnested, own.options.clone())?)))
}

fn values(own: &Values) -> Result<LogicalPlan> {
    let field = Field::new(format!("column{}", own.schema.fields().len() + 1), DataType::Int64, true);
    let schema = own.schema.join(&DFSchema::from_unqualified_fields(vec![field].into(), Default::default())?)?;
    let values =
        own.values.iter().zip(1_i64..).map(|(row, at)| row.iter().cloned().chain([lit(at)]).collect()).collect();
    Ok(LogicalPlan::Values(Values { schema: Arc::new(schema), values }))
}
