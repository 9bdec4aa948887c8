//! Compiles `WITH RECURSIVE` to ordinary operators for its two terms, and a `Recursive` operator that connects them.
//!
//! PostgreSQL runs the recursive term once for each iteration, over the *work table*: the rows of the previous iteration.
//! Here one set of operators holds all iterations. The work table gets a column with the iteration of each row, and the
//! term is rewritten to pass that column on.
//!
//! For example, the term `SELECT e.target FROM reached r JOIN edges e ON e.source = r.node` becomes `SELECT e.target,
//! r.__iteration FROM …`. A row then depends only on earlier iterations, so the rows of a cycle cannot keep each other
//! in the result after an edge is deleted.
//!
//! More rows in the work table must never remove a row from the term's result. Other terms, such as those with an
//! aggregate over the work table, are refused.
//!
//! The methods return the index of the new operator in `self.nodes`. The *lineage* of a node is a hash of what its rows
//! mean, by which a restarted view recognizes its stored state.
//!
//! `Compiler` (in `compile.rs`) turns the plan of a materialized view into a *dataflow*: a list of operators,
//! `self.nodes`, that compute the changes of the result from the changes of the inputs. `plan` compiles a part of the
//! plan, `add` appends an operator, and `cache` opens a stored table for the next one. The `path` of a `Recursive` has
//! the nodes from the work table to the end of the recursive term, which run again for each iteration.

use std::sync::Arc;

use datafusion::arrow::datatypes::{DataType, Field, Schema};
use datafusion::common::{DFSchema, JoinType, Result};
use datafusion::datasource::cte_worktable::CteWorkTable;
use datafusion::datasource::{provider_as_source, source_as_provider};
use datafusion::logical_expr::{
    Aggregate, Expr, Filter, Join, LogicalPlan, LogicalPlanBuilder, Projection, RecursiveQuery, SubqueryAlias,
    TableScan, Unnest, build_join_schema,
};

use super::{Compiler, NodeDescription, codec};
use crate::CompileError;
use crate::lineage::Digest;
use crate::operator::recursive_result_and_limits::{Recursive, WorkTable};
use crate::state::Sorted;

const ITERATION: &str = "__iteration";
/// The names of the operators.
const RECURSIVE: &str = "Recursive";
const WORK_TABLE: &str = "WorkTable";

const READS_IN_SUBQUERY: &str =
    "reads the earlier rows in a subquery or on the optional side of a join; use an inner join";

impl Compiler<'_> {
    pub(super) fn recursive(&mut self, query: &RecursiveQuery) -> Result<usize, CompileError> {
        let output = Arc::clone(query.schema.inner());
        let types = |schema: &DFSchema| Vec::from_iter(schema.iter().map(|(_, own)| Digest::of_type(own.data_type())));
        if [&query.static_term, &query.recursive_term].iter().any(|term| types(term.schema()) != types(&query.schema)) {
            return Err(refusal(&query.name, "has other types than the first term; cast both to the same types"));
        }
        if !reads(&query.recursive_term, &query.name) {
            return Err(refusal(&query.name, "does not depend on earlier rows; write the query without RECURSIVE"));
        }

        let term = with_iteration(&query.recursive_term, query, query.is_distinct)?;
        let term = only_columns(term, query.recursive_term.schema())?;
        let inputs = vec![self.plan(&query.static_term)?, self.plan(&term)?];
        let path = self.path_from_work_table(inputs[1]).expect("the recursive term reads the work table");

        let limit = self.state.recursion_limit;
        let key = query.is_distinct.then(|| Vec::from_iter(0..output.fields().len()));
        let operator = Recursive {
            name: query.name.clone(),
            is_distinct: query.is_distinct,
            limit,
            work_table: Arc::clone(&self.nodes[path[0]].schema),
            path,
            output: Arc::clone(&output),
            codec: codec(&output)?.with_keys(key.as_ref().map_or(0, Vec::len)),
            rows: self.cache("derivations")?,
            progress: Sorted::new(self.cache("progress")?),
            current: Default::default(),
            failures: Default::default(),
        };

        let words = format!("recursive {} {} {}", query.is_distinct, limit.iterations, limit.megabytes);
        let lineage = self.lineage(words, Vec::new(), &inputs, &output);
        let detail = format!("{}, {}", query.name, if query.is_distinct { "UNION" } else { "UNION ALL" });
        Ok(self.add(operator, inputs, output, key, lineage, NodeDescription::new(RECURSIVE, detail)))
    }

    /// Compiles a scan that [`with_iteration`] has made.
    pub(super) fn work_table(&mut self, scan: &TableScan) -> Result<usize, CompileError> {
        let schema = Arc::clone(scan.projected_schema.inner());
        // If only a subquery reads the work table, DataFusion plans a plain UNION, and nothing would fill that table.
        if schema.fields().last().is_none_or(|field| **field != iteration_field()) {
            return Err(refusal(scan.table_name.table(), READS_IN_SUBQUERY));
        }

        let lineage = self.lineage("work table", Vec::new(), &[], &schema);
        let about = NodeDescription::new(WORK_TABLE, &scan.table_name);
        Ok(self.add(WorkTable(Arc::clone(&schema)), Vec::new(), schema, None, lineage, about))
    }

    /// The nodes from a work table to `node`. Ignores the work tables of complete recursive queries.
    fn path_from_work_table(&self, node: usize) -> Option<Vec<usize>> {
        let mut path = match self.nodes[node].name {
            RECURSIVE => return None,
            WORK_TABLE => Vec::new(),
            _ => self.nodes[node].inputs.iter().find_map(|input| self.path_from_work_table(*input))?,
        };
        path.push(node);
        Some(path)
    }
}

/// The name of the recursive query whose work table `scan` reads, if it reads one.
pub(super) fn work_table_name(scan: &TableScan) -> Option<String> {
    let provider = source_as_provider(&scan.source).ok()?;
    provider.downcast_ref::<CteWorkTable>().map(|table| table.name().to_owned())
}

/// Whether `plan` reads the work table of the enclosing query `name`.
fn reads(plan: &LogicalPlan, name: &str) -> bool {
    match plan {
        LogicalPlan::TableScan(scan) => work_table_name(scan).as_deref() == Some(name),
        LogicalPlan::RecursiveQuery(inner) if inner.name == name => reads(&inner.static_term, name),
        _ => plan.inputs().into_iter().any(|input| reads(input, name)),
    }
}

/// Adds the column of the iteration, at any index, to a part of the recursive term that reads the work table.
/// `is_distinct` is true if a later operator removes the duplicates of this part.
fn with_iteration(plan: &LogicalPlan, query: &RecursiveQuery, is_distinct: bool) -> Result<LogicalPlan, CompileError> {
    if plan.inputs().into_iter().filter(|input| reads(input, &query.name)).count() > 1 {
        return Err(refusal(
            &query.name,
            "reads the earlier rows twice; if it has a correlated subquery, use a join instead",
        ));
    }

    let rewritten = |input: &LogicalPlan| with_iteration(input, query, is_distinct);
    Ok(match plan {
        LogicalPlan::TableScan(scan) => {
            let mut fields = scan.source.schema().fields().to_vec();
            fields.push(Arc::new(iteration_field()));
            let table = provider_as_source(Arc::new(CteWorkTable::new(&query.name, Arc::new(Schema::new(fields)))));
            only_columns(LogicalPlanBuilder::scan(scan.table_name.clone(), table, None)?.build()?, plan.schema())?
        }
        LogicalPlan::Projection(own) => project(rewritten(&own.input)?, own.expr.clone(), &own.schema)?,
        LogicalPlan::Filter(own) => {
            LogicalPlan::Filter(Filter::try_new(own.predicate.clone(), Arc::new(rewritten(&own.input)?))?)
        }
        LogicalPlan::SubqueryAlias(own) => {
            LogicalPlan::SubqueryAlias(SubqueryAlias::try_new(Arc::new(rewritten(&own.input)?), own.alias.clone())?)
        }
        LogicalPlan::Unnest(own) => {
            let input = Arc::new(rewritten(&own.input)?);
            LogicalPlan::Unnest(Unnest::try_new(input, own.exec_columns.clone(), own.options.clone())?)
        }
        LogicalPlan::Subquery(own) => rewritten(&own.subquery)?,
        LogicalPlan::Sort(own) if own.fetch.is_none() => rewritten(&own.input)?,
        LogicalPlan::Join(own) => join_with_iteration(own, query, is_distinct)?,
        LogicalPlan::Aggregate(own)
            if own.aggr_expr.is_empty() && !matches!(own.group_expr[..], [Expr::GroupingSet(_)]) =>
        {
            let rows = project(with_iteration(&own.input, query, true)?, own.group_expr.clone(), &own.schema)?;
            if is_distinct {
                return Ok(rows);
            }
            // DISTINCT applies within each iteration.
            let keys = columns(rows.schema());
            LogicalPlan::Aggregate(Aggregate::try_new(Arc::new(rows), keys, Vec::new())?)
        }
        other => return Err(refusal_of_operation(other, query)),
    })
}

fn join_with_iteration(join: &Join, query: &RecursiveQuery, is_distinct: bool) -> Result<LogicalPlan, CompileError> {
    use JoinType::*;
    let is_left = reads(&join.left, &query.name);
    let mut new = join.clone();
    match (join.join_type, is_left) {
        (Inner | Left | LeftSemi | LeftAnti | LeftMark, true) => {}
        (Inner | Right | RightSemi | RightAnti | RightMark, false) => {}
        // The optimizer makes these from an inner join, which differs only in duplicates.
        (LeftSemi | RightSemi, _) if is_distinct => new.join_type = Inner,
        _ => return Err(refusal(&query.name, READS_IN_SUBQUERY)),
    }

    let side = if is_left { &mut new.left } else { &mut new.right };
    *side = Arc::new(with_iteration(side, query, is_distinct)?);
    new.schema = Arc::new(build_join_schema(new.left.schema(), new.right.schema(), &new.join_type)?);
    if new.join_type == join.join_type {
        return Ok(LogicalPlan::Join(new));
    }
    Ok(only_columns(LogicalPlan::Join(new), &join.schema)?)
}

/// Selects the columns of `schema`, and then the iteration.
fn only_columns(input: LogicalPlan, schema: &DFSchema) -> Result<LogicalPlan> {
    project(input, columns(schema), schema)
}

/// Computes `values`, which `schema` describes, and then the iteration.
fn project(input: LogicalPlan, mut values: Vec<Expr>, schema: &DFSchema) -> Result<LogicalPlan> {
    let iteration = input.schema().qualified_field_with_unqualified_name(ITERATION)?;
    values.push(Expr::from(iteration));

    let fields = schema.iter().chain([iteration]).map(|(table, field)| (table.cloned(), Arc::clone(field)));
    let schema = Arc::new(DFSchema::new_with_metadata(fields.collect(), schema.metadata().clone())?);
    Projection::try_new_with_schema(values, Arc::new(input), schema).map(LogicalPlan::Projection)
}

fn iteration_field() -> Field {
    Field::new(ITERATION, DataType::UInt32, true)
}

fn columns(schema: &DFSchema) -> Vec<Expr> {
    schema.columns().into_iter().map(Expr::Column).collect()
}

fn refusal_of_operation(plan: &LogicalPlan, query: &RecursiveQuery) -> CompileError {
    let operation = match plan {
        LogicalPlan::Aggregate(_) => "an aggregate".to_owned(),
        LogicalPlan::Window(_) => "a window function or DISTINCT ON".to_owned(),
        LogicalPlan::Limit(_) | LogicalPlan::Sort(_) => "LIMIT or OFFSET".to_owned(),
        LogicalPlan::Union(_) => "another UNION".to_owned(),
        LogicalPlan::RecursiveQuery(_) => "another recursive query".to_owned(),
        other => other.display().to_string(),
    };
    refusal(
        &query.name,
        &format!("applies {operation} to the earlier rows; move that to the query that reads the result"),
    )
}

fn refusal(name: &str, reason: &str) -> CompileError {
    CompileError::unsupported(format!("WITH RECURSIVE {name}"), format!("its recursive term {reason}"))
}
