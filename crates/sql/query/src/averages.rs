//! Computes `avg` of decimals as sum divided by count, with PostgreSQL's scale. DataFusion adds only four digits to the
//! column's scale and truncates the rest.

use std::sync::{Arc, LazyLock};

use datafusion::arrow::datatypes::DataType;
use datafusion::common::tree_node::Transformed;
use datafusion::common::{Column, DFSchema, Result};
use datafusion::functions_aggregate::count::count_udaf;
use datafusion::functions_aggregate::sum::sum_udaf;
use datafusion::logical_expr::expr::AggregateFunction;
use datafusion::logical_expr::{
    Aggregate, AggregateUDF, Expr, ExprSchemable, LogicalPlan, LogicalPlanBuilder, ScalarUDF,
};

use crate::aggregates::accurate;
use crate::functions::quotient;
use crate::walk_plan::transform_plan;

static QUOTIENT: LazyLock<Arc<ScalarUDF>> = LazyLock::new(quotient);

pub(crate) fn as_quotients(plan: LogicalPlan) -> Result<LogicalPlan> {
    let rewritten = transform_plan(plan, &mut |node| {
        let LogicalPlan::Aggregate(aggregate) = &node else { return Ok(Transformed::no(node)) };
        let schema = aggregate.input.schema();
        if !aggregate.aggr_expr.iter().any(|value| average(value, schema).is_some()) {
            return Ok(Transformed::no(node));
        }
        Ok(Transformed::yes(with_quotients(aggregate)?))
    })?;
    Ok(rewritten.data)
}

fn with_quotients(aggregate: &Aggregate) -> Result<LogicalPlan> {
    let columns = aggregate.schema.columns();
    let (groups, values) = columns.split_at(columns.len() - aggregate.aggr_expr.len());
    let mut parts = Vec::new();
    let mut results: Vec<Expr> = groups.iter().cloned().map(Expr::Column).collect();
    for (value, column) in aggregate.aggr_expr.iter().zip(values) {
        let Some(call) = average(value, aggregate.input.schema()) else {
            parts.push(value.clone());
            results.push(Expr::Column(column.clone()));
            continue;
        };
        let mut part = |function: Arc<AggregateUDF>| {
            let name = format!("daybook_{}{}", function.name(), parts.len());
            parts.push(
                Expr::AggregateFunction(AggregateFunction { func: function, params: call.params.clone() }).alias(&name),
            );
            Expr::Column(Column::from_name(name))
        };
        // For no rows, the sum is NULL and so is the quotient.
        let quotient = QUOTIENT.call(vec![part(accurate(sum_udaf())), part(count_udaf())]);
        results.push(quotient.alias_qualified(column.relation.clone(), &column.name));
    }
    let input = LogicalPlanBuilder::from((*aggregate.input).clone());
    input.aggregate(aggregate.group_expr.clone(), parts)?.project(results)?.build()
}

/// The call, if this is an average of decimals.
fn average<'e>(value: &'e Expr, schema: &DFSchema) -> Option<&'e AggregateFunction> {
    let call = match value {
        Expr::Alias(alias) => return average(&alias.expr, schema),
        Expr::AggregateFunction(call) if call.func.name() == "avg" => call,
        _ => return None,
    };
    let argument = call.params.args.first()?.get_type(schema).ok()?;
    matches!(argument, DataType::Decimal128(..)).then_some(call)
}
