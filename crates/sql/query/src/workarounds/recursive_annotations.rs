//! DataFusion refuses a recursive query if the fields of its two terms have different *annotations*, the metadata in
//! which we record what an Arrow type cannot express. That happens if one term returns a `varchar` or a text with a
//! collation, and the other computes a text. So each term is cast to the fields of the result.
//!
//! ```sql
//! WITH RECURSIVE r(path, n) AS (SELECT x::varchar, 0 FROM (VALUES (1)) v(x) UNION ALL SELECT (path || 'x')::varchar(9), n + 1 FROM r WHERE n < 1)
//! SELECT max(path) FROM r
//! -- 1x
//! ```

use std::sync::Arc;

use datafusion::common::tree_node::Transformed;
use datafusion::common::{DFSchema, Result};
use datafusion::logical_expr::{Cast, Expr, LogicalPlan, Projection};

use crate::typing::element;
use crate::walk::plan::transform_plan;

/// Must run after the optimizer, which removes these casts.
pub(crate) fn align(plan: LogicalPlan) -> Result<LogicalPlan> {
    let aligned = transform_plan(plan, &mut |mut node| {
        let LogicalPlan::RecursiveQuery(query) = &mut node else { return Ok(Transformed::no(node)) };
        if !query.schema.fields().iter().any(|field| element(field.data_type()).is_string()) {
            return Ok(Transformed::no(node));
        }

        query.static_term = with_fields(&query.static_term, &query.schema)?;
        query.recursive_term = with_fields(&query.recursive_term, &query.schema)?;
        Ok(Transformed::yes(node))
    })?;
    Ok(aligned.data)
}

fn with_fields(term: &Arc<LogicalPlan>, result: &DFSchema) -> Result<Arc<LogicalPlan>> {
    let values = term.schema().columns().into_iter().zip(result.fields()).map(|(column, field)| {
        let value = Expr::Column(column.clone());
        if !element(field.data_type()).is_string() {
            return value;
        }
        let cast = Expr::Cast(Cast::new_from_field(Box::new(value), Arc::clone(field)));
        cast.alias_qualified(column.relation, column.name)
    });
    Ok(Arc::new(LogicalPlan::Projection(Projection::try_new(values.collect(), Arc::clone(term))?)))
}
