//! Compiles a call of a user-defined aggregate, which is called a *fold*: a function that takes a state and one row,
//! and returns the next state.
//!
//! The result depends on the order of the rows, so the operator (`operator/aggregate/fold.rs`) normally keeps them
//! sorted. This file builds that order. It also detects the case in which each group is one event stream in the order
//! of its versions. No row can then arrive before the ones that were folded, so they need not be kept.
//!
//! An *event stream* is the history of one entity, whose events are numbered by the column `version`. So an example is
//! `SELECT stream, balance(data ORDER BY version) FROM … GROUP BY stream`.
//!
//! `Compiler` (in `compile.rs`) turns the plan of a materialized view into a *dataflow*: a list of operators,
//! `self.nodes`, that compute the changes of the result from the changes of the inputs. `self.sources` describes the
//! table that a scan reads, and `self.cache` opens a stored table for the operator that is added next. A `Source` node
//! is where the changes of a table enter. To *retract* a row is to remove it from the output of an operator. The
//! planner has already packed the arguments of a fold into one text.

use datafusion::arrow::compute::SortOptions;
use datafusion::arrow::datatypes::DataType;
use datafusion::arrow::row::SortField;
use datafusion::common::DataFusionError;
use datafusion::logical_expr::expr::AggregateFunction;
use datafusion::logical_expr::{Aggregate, Expr, ExprSchemable, LogicalPlan, when};
use daybook_query::Fold;

use super::{Compiler, NodeOperator};
use crate::CompileError;
use crate::codec::RowCodec;
use crate::operator::aggregate::{Call, FoldCall, Kind};
use crate::state::Sorted;

impl Compiler<'_> {
    /// Compiles one call of `aggregate`, and adds its state to `folds`. `input_node` is the index of the operator that
    /// provides the rows. The stored rows are sorted by the `ORDER BY` of the call, and then by its argument, which is
    /// a text. A row that `FILTER` excludes gets NULL as that argument.
    pub(super) fn fold(
        &self,
        fold: &Fold,
        call: &AggregateFunction,
        aggregate: &Aggregate,
        input_node: usize,
        folds: &mut Vec<FoldCall>,
    ) -> Result<Call, CompileError> {
        let schema = aggregate.input.schema();
        let input = call.params.args[0].clone().unalias();
        let order = &call.params.order_by;

        let mut columns = Vec::new();
        let mut fields = Vec::new();
        // The argument always comes last in the stored order, so the sort keys end where it appears among them.
        for key in order.iter().take_while(|key| key.expr.clone().unalias() != input) {
            let options = SortOptions::new(!key.asc, key.nulls_first);
            fields.push(SortField::new_with_options(key.expr.get_type(schema)?, options));
            columns.push(key.expr.clone());
        }
        let codec = RowCodec::sorted([fields, vec![SortField::new(DataType::Utf8)]].concat());
        let codec = codec.map_err(DataFusionError::from)?.with_keys(columns.len());
        columns.push(match &call.params.filter {
            Some(filter) => when((**filter).clone(), input).end()?,
            None => input,
        });

        let is = |value: &Expr, name| self.is_event_column(value, &aggregate.input, name);
        let follows_versions = self.only_maps_source(input_node)
            && aggregate.group_expr.iter().any(|key| is(key, "stream"))
            && order.first().is_some_and(|key| key.asc && !key.nulls_first && is(&key.expr, "version"));

        let at = folds.len();
        let stored = Sorted::new(self.cache(&format!("fold{at}"))?);
        folds.push(FoldCall { fold: fold.clone(), codec, follows_versions, stored });
        Ok(Call { kind: Kind::Fold { at }, arguments: self.expressions(&columns, schema)?, filter: None })
    }

    /// Whether `node` retracts a row only if its source does. A condition on `now()`, for example, has state and retracts.
    fn only_maps_source(&self, node: usize) -> bool {
        match (&self.nodes[node].operator, &self.nodes[node].inputs[..]) {
            (NodeOperator::Source(_), _) => true,
            (NodeOperator::Other(operator), [input]) => operator.states().is_empty() && self.only_maps_source(*input),
            (NodeOperator::Other(_), _) => false,
        }
    }

    /// Whether `value` is the column `name` of one event topic, and `plan` repeats no event.
    fn is_event_column(&self, value: &Expr, plan: &LogicalPlan, name: &str) -> bool {
        let Expr::Column(column) = value.clone().unalias() else { return false };
        let Some(at) = plan.schema().maybe_index_of_column(&column) else { return false };
        let same_column = |input: &LogicalPlan| Expr::from(input.schema().qualified_field(at));

        match plan {
            LogicalPlan::Projection(node) => self.is_event_column(&node.expr[at], &node.input, name),
            LogicalPlan::Filter(node) => self.is_event_column(value, &node.input, name),
            LogicalPlan::SubqueryAlias(node) => self.is_event_column(&same_column(&node.input), &node.input, name),
            LogicalPlan::TableScan(scan) => {
                column.name == name && (self.sources)(scan).is_some_and(|source| source.is_event_topic)
            }
            _ => false,
        }
    }
}
