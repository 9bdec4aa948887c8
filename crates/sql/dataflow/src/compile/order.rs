//! Compiles the queries that need only the first rows in some order to the operator `TopN`.
//!
//! These are `ORDER BY … LIMIT`, `OFFSET`, and a filter such as `row_number() OVER (…) <= 3`. Recognizing that filter
//! matters, because a general window operator would renumber all later rows for each new one. `ORDER BY` without a
//! limit needs no operator, because the rows of a view have no order.
//!
//! A `Limit` node with neither a limit nor an offset is handled here too. The planner puts it above a row policy as a
//! *barrier*, so that the expressions of the user never get a row that the policy hides.
//!
//! The methods return the index of the last new operator in `self.nodes`. The *finality* of a node says which of its
//! rows can no longer change, and its *lineage* is the hash by which its stored state is recognized.
//!
//! `Compiler` (in `compile.rs`) turns the plan of a materialized view into a *dataflow*: a list of operators,
//! `self.nodes`, that compute the changes of the result from the changes of the inputs. `plan` compiles an input, `add`
//! appends an operator, and `cache` opens a stored table for the next one. A *codec* encodes rows as bytes. A *step* is
//! one update of the view, and a *watermark* is the time before which a table expects no more rows.

use std::sync::Arc;

use datafusion::arrow::compute::SortOptions;
use datafusion::arrow::datatypes::FieldRef;
use datafusion::arrow::row::SortField;
use datafusion::common::tree_node::TreeNode;
use datafusion::common::{DFSchema, DFSchemaRef, ScalarValue};
use datafusion::logical_expr::expr::WindowFunctionParams;
use datafusion::logical_expr::utils::split_conjunction;
use datafusion::logical_expr::{
    BinaryExpr, Expr, FetchType, Filter, Limit, LogicalPlan, Operator as Op, Projection, SkipType, Sort, SortExpr,
    Window,
};

use super::{Compiler, NodeDescription, codec};
use crate::CompileError;
use crate::codec::RowCodec;
use crate::lineage::directions;
use crate::operator::top_n::{Numbering, Selection, TopN};

/// A window that only numbers rows, where only the first rows are needed.
pub(super) struct FirstNumbers<'a> {
    pub window: &'a Window,
    pub params: &'a WindowFunctionParams,
    pub count: usize,
    pub numbering: Numbering,
    /// The projections between the window and the filter, from top to bottom.
    pub projections: Vec<&'a Projection>,
}

/// Detects a `filter` that selects the first rows of each partition by row number or rank.
pub(super) fn first_numbers(filter: &Filter) -> Option<FirstNumbers<'_>> {
    let mut projections = Vec::new();
    let mut plan = &*filter.input;
    let window = loop {
        match plan {
            LogicalPlan::Window(window) => break window,
            LogicalPlan::SubqueryAlias(alias) => plan = &alias.input,
            LogicalPlan::Projection(projection) => {
                projections.push(projection);
                plan = &projection.input;
            }
            _ => return None,
        }
    };
    let [call] = &window.window_expr[..] else { return None };
    let call = super::window::call(call)?;
    let numbering = match (call.fun.name(), &call.params.filter) {
        ("row_number", None) => Numbering::RowNumber,
        ("rank", None) => Numbering::Rank,
        ("dense_rank", None) => Numbering::DenseRank,
        _ => return None,
    };

    // Track the row number column through the projections, from the window upwards.
    let mut column_index = window.schema.fields().len() - 1;
    for projection in projections.iter().rev() {
        let number = &projection.input.schema().columns()[column_index];
        let is_number =
            |expression: &Expr| matches!(expression.clone().unalias(), Expr::Column(column) if column == *number);
        column_index = projection.expr.iter().position(is_number)?;
    }
    let number = &filter.input.schema().columns()[column_index];
    let bounds = split_conjunction(&filter.predicate).into_iter().filter_map(|part| bound(part, number));
    Some(FirstNumbers { window, params: &call.params, count: bounds.min()?, numbering, projections })
}

/// The largest row number that can satisfy the predicate.
fn bound(predicate: &Expr, number: &datafusion::common::Column) -> Option<usize> {
    let Expr::BinaryExpr(BinaryExpr { left, op, right }) = predicate else { return None };
    let (op, value) = match (&**left, &**right) {
        (Expr::Column(column), Expr::Literal(value, _)) if column == number => (*op, value),
        (Expr::Literal(value, _), Expr::Column(column)) if column == number => (op.swap()?, value),
        _ => return None,
    };
    let value = match value.cast_to(&datafusion::arrow::datatypes::DataType::Int64) {
        Ok(ScalarValue::Int64(Some(value))) => value,
        _ => return None,
    };
    let greatest = match op {
        Op::LtEq | Op::Eq => value,
        Op::Lt => value - 1,
        _ => return None,
    };
    Some(usize::try_from(greatest).unwrap_or_default())
}

/// The requested range of the sorted rows.
struct RowRange {
    skip: usize,
    fetch: usize,
}

impl Compiler<'_> {
    /// Compiles the window and the projections of `first`. The caller still applies the filter, which can have further
    /// conditions.
    pub(super) fn numbered(&mut self, first: FirstNumbers<'_>) -> Result<usize, CompileError> {
        let FirstNumbers { window, params, count, numbering, projections } = first;
        let input = self.plan(&window.input)?;
        let span = RowRange { skip: 0, fetch: count };
        let schema = window.input.schema();
        let numbered = Some((&window.schema, numbering));
        let top = self.top_n(&params.partition_by, &params.order_by, schema, span, numbered, input)?;
        self.nodes[top].finality = self.nodes[input].finality.after_window(window);
        // If the partition key includes a time with a watermark, the state of past partitions is deleted.
        let top = self.close_partitions(top, &params.partition_by, schema)?;
        projections.into_iter().rev().try_fold(top, |input, projection| self.projection(projection, input))
    }

    pub(super) fn sort(&mut self, sort: &Sort) -> Result<usize, CompileError> {
        let input = self.plan(&sort.input)?;
        match sort.fetch {
            // A materialized result is unordered; the reader sorts it.
            None => Ok(input),
            Some(fetch) => self.top_n(&[], &sort.expr, sort.input.schema(), RowRange { skip: 0, fetch }, None, input),
        }
    }

    pub(super) fn limit(&mut self, limit: &Limit) -> Result<usize, CompileError> {
        let (SkipType::Literal(skip), FetchType::Literal(fetch)) = (limit.get_skip_type()?, limit.get_fetch_type()?)
        else {
            return Err(CompileError::unsupported("LIMIT or OFFSET", "its value isn't a constant"));
        };
        if skip == 0 && fetch.is_none() {
            let node = self.plan(&limit.input)?;
            self.nodes[node].hides_rows = true;
            // A join in the policy can add and remove a hidden row in one step. With a codec in `barrier`, the dataflow
            // cancels such pairs before it passes the rows on.
            if limit.input.exists(|below| Ok(matches!(below, LogicalPlan::Join(_))))? {
                self.nodes[node].barrier = Some(codec(&self.nodes[node].schema)?);
            }
            return Ok(node);
        }
        let span = RowRange { skip, fetch: fetch.unwrap_or(usize::MAX) };
        self.limited(&limit.input, span)
    }

    /// Searches for the sort below order-preserving nodes.
    fn limited(&mut self, plan: &LogicalPlan, span: RowRange) -> Result<usize, CompileError> {
        match plan {
            LogicalPlan::Projection(projection) => {
                let input = self.limited(&projection.input, span)?;
                self.projection(projection, input)
            }
            LogicalPlan::SubqueryAlias(alias) => self.limited(&alias.input, span),
            LogicalPlan::Sort(sort) => {
                let input = self.plan(&sort.input)?;
                let fetch = sort.fetch.map_or(span.fetch, |fetch| span.fetch.min(fetch.saturating_sub(span.skip)));
                self.top_n(&[], &sort.expr, sort.input.schema(), RowRange { fetch, ..span }, None, input)
            }
            // Without an order, any rows are valid. Use the smallest, so that the choice is stable.
            other => {
                let input = self.plan(other)?;
                self.top_n(&[], &[], other.schema(), span, None, input)
            }
        }
    }

    /// Adds the operator that keeps the rows in `span` of each partition. If it also outputs their numbers, `numbered`
    /// has the schema with that last column, and the kind of numbering.
    fn top_n(
        &mut self,
        partition: &[Expr],
        order: &[SortExpr],
        schema: &DFSchemaRef,
        span: RowRange,
        numbered: Option<(&DFSchemaRef, Numbering)>,
        input: usize,
    ) -> Result<usize, CompileError> {
        let (output, numbering) = numbered.unwrap_or((schema, Numbering::None));
        let output = Arc::clone(output.inner());
        let [skip, end] =
            [span.skip, span.skip.saturating_add(span.fetch)].map(|rows| rows.try_into().unwrap_or(i64::MAX));

        let expressions = order.iter().map(|sort| sort.expr.clone()).collect::<Vec<_>>();
        let partition_by = self.expressions(partition, schema)?;
        let top_n = TopN {
            partition_codec: self.codec_of(&partition_by, schema.inner())?,
            partition: partition_by,
            order: self.expressions(&expressions, schema)?,
            codec: ordered_codec(order, schema, schema.fields())?,
            order_codec: sort_key_codec(order, schema)?,
            input_codec: codec(schema.inner())?,
            selection: Selection { skip, end, numbering },
            append_only: self.nodes[input].finality.is_append_only(),
            output: Arc::clone(&output),
            rows: self.cache(if numbering.has_ties() { "ranked" } else { "rows" })?,
        };

        let keys = self.nodes[input].lineage.expressions(partition.iter().chain(&expressions), schema)?;
        let ties = if numbering.has_ties() { format!(" {numbering:?}") } else { String::new() };
        let words = format!("top{ties} {} {} {}", span.skip, span.fetch, directions(order));
        let lineage = self.lineage(words, keys, &[input], &output);

        let key = self.nodes[input].key.clone();
        let order = order.iter().map(ToString::to_string).collect::<Vec<_>>().join(", ");
        let mut detail = format!("ORDER BY {order}");
        if !partition.is_empty() {
            detail = format!("PARTITION BY {} {detail}", super::list(partition));
        }
        if span.skip > 0 {
            detail = format!("{detail} OFFSET {}", span.skip);
        }
        if span.fetch < usize::MAX {
            detail = format!("{detail} LIMIT {}{ties}", span.fetch);
        }
        Ok(self.add(top_n, vec![input], output, key, lineage, NodeDescription::new("TopN", detail)))
    }
}

pub(super) fn sort_key_codec(order: &[SortExpr], schema: &DFSchema) -> Result<RowCodec, CompileError> {
    Ok(ordered_codec(order, schema, &[])?.with_keys(order.len()))
}

/// Encodes the sort columns in their sort order, followed by `columns`.
fn ordered_codec(order: &[SortExpr], schema: &DFSchema, columns: &[FieldRef]) -> Result<RowCodec, CompileError> {
    use datafusion::logical_expr::ExprSchemable;
    let mut fields = Vec::new();
    for sort in order {
        let options = SortOptions { descending: !sort.asc, nulls_first: sort.nulls_first };
        fields.push(SortField::new_with_options(sort.expr.get_type(schema)?, options));
    }
    fields.extend(columns.iter().map(|field| SortField::new(field.data_type().clone())));
    RowCodec::sorted(fields).map_err(|_| {
        CompileError::unsupported("an ORDER BY over rows of such types", "they cannot be stored in sorted order")
    })
}
