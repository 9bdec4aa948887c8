//! Decides whether a join should keep its rows in sorted pages, and compiles such a join (`operator/join/sorted.rs`).
//!
//! That is better in two cases. If both inputs only append, rows that arrive together share a page on disk. And if the
//! condition limits the distance between two times, as in `b.at BETWEEN a.at AND a.at + INTERVAL '1' HOUR`, each row
//! has a *period* in which it can match. This file finds the columns and the length of that period in the condition.
//! With watermarks, a row is deleted after its period.
//!
//! A *watermark* is the time before which a table expects no more rows, and the `finality` of a node says which of its
//! columns have one. In the example, a row of `a` has the period from `a.at` to one hour later. It can be deleted when
//! the watermark of `b.at` has passed the end of that period.
//!
//! `Compiler` (in `compile.rs`) turns the plan of a materialized view into a *dataflow*: a list of operators,
//! `self.nodes`, that compute the changes of the result from the changes of the inputs. `has_append_layout` says
//! whether an input only appends, and `cache` opens a stored table for the operator that is added next. `kept` tells
//! whether a type of join outputs pairs, and which rows of each side it outputs on their own. The *residual* is the
//! condition besides the equal keys. `Timers` list the keys by the time at which their rows can be deleted.

use std::sync::Arc;

use datafusion::arrow::datatypes::{DataType, TimeUnit};
use datafusion::common::{DFSchema, JoinType, NullEquality};
use datafusion::logical_expr::utils::split_conjunction;
use datafusion::logical_expr::{Expr, Join, Operator};
use datafusion::physical_expr::PhysicalExpr;
use daybook_query::{ColumnWatermark, shifted_time};

use super::{detail, kept};
use crate::CompileError;
use crate::compile::{Compiler, NodeDescription, codec};
use crate::lineage::{Digest, Lineage};
use crate::operator::join::sorted::{PeriodColumns, SortedJoin, TimedRows};
use crate::operator::join::{Residual, Side, SideOutput};
use crate::state::Sorted;

/// The two input nodes of a join over sorted state, and their periods.
#[derive(Clone, Copy)]
pub(super) struct SortedInputs {
    nodes: [usize; 2],
    periods: [PeriodColumns; 2],
}

impl Compiler<'_> {
    /// Returns `None` if the join should use the ordinary operator, which stores its rows grouped by key, and writes
    /// less when single rows change. `nodes` are the indexes of the operators for its two inputs.
    pub(super) fn sorted_inputs(&self, join: &Join, nodes: [usize; 2]) -> Option<SortedInputs> {
        let schemas = [join.left.schema(), join.right.schema()];
        let mut periods = [PeriodColumns::default(); 2];
        for (side, other) in [(0, 1), (1, 0)] {
            let conditions = join.filter.iter().flat_map(split_conjunction);
            let limits = conditions.filter_map(|condition| time_limit(condition, schemas[side], schemas[other]));
            let has_watermark = |column| self.nodes[nodes[side]].finality.watermark(column).is_some();
            // A limit `side.start <= other.end + n` gives this side the start of its period, and the other side its
            // end. Prefer a start with a watermark, which allows deletions, and then the shortest period.
            let best = limits.min_by_key(|&(start, (end, added_us))| (!has_watermark(start), added_us, start, end));
            (periods[side].start, periods[other].end) = best.unzip();
        }

        let only_appends = join.join_type == JoinType::Inner
            && self.has_append_layout(&join.left, nodes[0])
            && self.has_append_layout(&join.right, nodes[1]);
        let is_suitable = only_appends || periods[0] != PeriodColumns::default();
        is_suitable.then_some(SortedInputs { nodes, periods })
    }

    pub(super) fn sorted_join(
        &mut self,
        join: &Join,
        inputs: &SortedInputs,
        keys: [Vec<Arc<dyn PhysicalExpr>>; 2],
        residual: Option<Residual>,
    ) -> Result<usize, CompileError> {
        let SortedInputs { nodes: [left, right], periods } = *inputs;
        let output = Arc::clone(join.schema.inner());
        let (pairs, keep_left, keep_right) = kept(join.join_type);
        let [left_keys, right_keys] = keys;
        let operator = SortedJoin {
            sides: [
                self.sorted_side(inputs, 0, left_keys, keep_left)?,
                self.sorted_side(inputs, 1, right_keys, keep_right)?,
            ],
            pairs,
            null_equals_null: join.null_equality == NullEquality::NullEqualsNull,
            residual,
            output: Arc::clone(&output),
        };

        // The lineage is the hash by which stored state is recognized. It must differ from that of the ordinary join,
        // whose state has another layout.
        let rows = Digest::new(format!("sorted {periods:?}"), [self.join_lineage(join, left, right)?.rows]);
        let lineage = Lineage::of_operator(rows, &output);
        let key = self.join_key(join, left, right);
        let about = NodeDescription::new(
            if periods[0] == PeriodColumns::default() { "Join" } else { "IntervalJoin" },
            detail(join),
        );
        Ok(self.add(operator, vec![left, right], output, key, lineage, about))
    }

    fn sorted_side(
        &self,
        inputs: &SortedInputs,
        side: usize,
        keys: Vec<Arc<dyn PhysicalExpr>>,
        keep: SideOutput,
    ) -> Result<Side<TimedRows>, CompileError> {
        // The rows of this side expire by the watermark of the other side, whose later rows could still match them.
        let timers = self
            .start_watermark(inputs, 1 - side)
            .map(|watermark| self.timers(&format!("timers{side}"), watermark.clone()));
        let sorted = Sorted::new(self.cache(&format!("sorted{side}"))?);
        let rows = TimedRows { period: inputs.periods[side], sorted, timers: timers.transpose()? };

        let schema = &self.nodes[inputs.nodes[side]].schema;
        Ok(Side {
            key_codec: self.codec_of(&keys, schema)?,
            keys,
            codec: Arc::new(codec(schema)?),
            width: schema.fields().len(),
            keep,
            counted_only: false,
            rows,
        })
    }

    fn start_watermark(&self, inputs: &SortedInputs, side: usize) -> Option<&ColumnWatermark> {
        self.nodes[inputs.nodes[side]].finality.watermark(inputs.periods[side].start?)
    }
}

/// If `condition` implies `a <= b + n` for a column `a` of `side`, a column `b` of `other` and `n` microseconds: `(a, (b, n))`.
fn time_limit(condition: &Expr, side: &DFSchema, other: &DFSchema) -> Option<(usize, (usize, i64))> {
    let Expr::BinaryExpr(both) = condition else { return None };
    let (earlier, later) = match both.op {
        Operator::Lt | Operator::LtEq => (&both.left, &both.right),
        Operator::Gt | Operator::GtEq => (&both.right, &both.left),
        _ => return None,
    };

    let (start, (least, _)) = time_column(earlier, side)?;
    let (end, (_, greatest)) = time_column(later, other)?;
    Some((start, (end, greatest.checked_sub(least)?)))
}

/// A timestamp column, with the least and the greatest amount that `value` adds to it.
fn time_column(value: &Expr, schema: &DFSchema) -> Option<(usize, (i64, i64))> {
    let (time, added_us) = shifted_time(value, schema).unwrap_or((value, (0, 0)));
    let column = schema.maybe_index_of_column(time.try_as_col()?)?;
    matches!(schema.field(column).data_type(), DataType::Timestamp(TimeUnit::Microsecond, _))
        .then_some((column, added_us))
}
