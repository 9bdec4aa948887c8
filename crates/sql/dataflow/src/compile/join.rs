//! Compiles a join in a materialized view. When a row of one side changes, the operator must find its partners, so it
//! stores the rows of both sides by their join keys.
//!
//! In `a JOIN b ON a.id = b.id AND a.price < b.price`, the keys are `a.id` and `b.id`. The rest of the condition is the
//! *residual*, which is tested for each pair with equal keys. This join gets the ordinary operator
//! (`operator/join.rs`). A join with a condition on times, or an inner join of append-only inputs, instead keeps its
//! rows sorted (`compile/join/sorted.rs`). `NOT IN` has a third operator, because of its rules for NULL.
//!
//! These are methods of `Compiler` (in `compile.rs`), which turns the plan of a materialized view into a list of
//! operators, `self.nodes`. Each operator computes the changes of its output from those of its inputs, and is
//! identified by its index in that list. It calls `join` for each join node.

mod sorted;

use std::sync::Arc;

use datafusion::common::{DFSchemaRef, JoinType, NullEquality};
use datafusion::logical_expr::{Expr, Join};
use datafusion::physical_expr::PhysicalExpr;

use super::{Compiler, NodeDescription, codec};
use crate::CompileError;
use crate::lineage::{Digest, Lineage};
use crate::operator::join::{Join as JoinOperator, Residual, Side, SideOutput};
use crate::operator::not_in::NotIn;

impl Compiler<'_> {
    /// Compiles both inputs and the join, and returns the index of its operator. `null_aware` marks `NOT IN`.
    pub(super) fn join(&mut self, join: &Join) -> Result<usize, CompileError> {
        let left = self.plan(&join.left)?;
        let right = self.plan(&join.right)?;
        let output = Arc::clone(join.schema.inner());
        let key = self.join_key(join, left, right);
        let about = NodeDescription::new("Join", detail(join));
        let (pairs, keep_left, keep_right) = kept(join.join_type);
        let (left_keys, right_keys): (Vec<_>, Vec<_>) = join.on.iter().cloned().unzip();
        let left_keys = self.expressions(&left_keys, join.left.schema())?;
        let right_keys = self.expressions(&right_keys, join.right.schema())?;
        self.check_keys(join, &left_keys, &right_keys)?;
        if join.null_aware {
            return self.not_in(join, (left, left_keys), (right, right_keys), key, about);
        }

        let residual = join.filter.as_ref().map(|filter| {
            let schema = join.left.schema().join(join.right.schema())?;
            let predicate = self.expression(filter, &schema)?;
            Ok::<_, CompileError>(Residual {
                predicate,
                failures: Default::default(),
                schema: Arc::clone(schema.inner()),
            })
        });
        let residual = residual.transpose()?;
        if let Some(inputs) = self.sorted_inputs(join, [left, right]) {
            return self.sorted_join(join, &inputs, [left_keys, right_keys], residual);
        }

        // Without output pairs or a residual predicate, a side's rows are only needed if they are output on their own.
        let counted = |keep| !pairs && residual.is_none() && keep == SideOutput::Nothing;
        let operator = JoinOperator {
            left: self.side("left", left_keys, join.left.schema(), keep_left, counted(keep_left))?,
            right: self.side("right", right_keys, join.right.schema(), keep_right, counted(keep_right))?,
            pairs,
            null_equals_null: join.null_equality == NullEquality::NullEqualsNull,
            residual,
            output: Arc::clone(&output),
        };
        let lineage = self.join_lineage(join, left, right)?;
        Ok(self.add(operator, vec![left, right], output, key, lineage, about))
    }

    /// Describes one input of the operator, and opens the stored table `name` for its rows. The codecs encode keys and
    /// rows as bytes. `keep` says which rows are output without a partner's columns. With `counted_only`, just the
    /// number of rows for each key is stored.
    fn side(
        &self,
        name: &str,
        keys: Vec<Arc<dyn PhysicalExpr>>,
        schema: &DFSchemaRef,
        keep: SideOutput,
        counted_only: bool,
    ) -> Result<Side, CompileError> {
        let key_codec = self.codec_of(&keys, schema.inner())?;
        let codec = Arc::new(codec(schema.inner())?);
        Ok(Side { keys, key_codec, codec, width: schema.fields().len(), keep, counted_only, rows: self.cache(name)? })
    }

    fn not_in(
        &mut self,
        join: &Join,
        (left, left_keys): (usize, Vec<Arc<dyn PhysicalExpr>>),
        (right, right_keys): (usize, Vec<Arc<dyn PhysicalExpr>>),
        key: Option<Vec<usize>>,
        about: NodeDescription,
    ) -> Result<usize, CompileError> {
        if join.join_type != JoinType::LeftAnti || join.on.len() != 1 || join.filter.is_some() {
            return Err(CompileError::unsupported(detail(join), "NOT IN over more than one plain value"));
        }
        let output = Arc::clone(join.schema.inner());
        // The left rows are output if they have no match. Of the right rows, only their number for each value is
        // needed.
        let operator = NotIn {
            left: self.side("left", left_keys, join.left.schema(), SideOutput::Unmatched, false)?,
            right: self.side("right", right_keys, join.right.schema(), SideOutput::Nothing, true)?,
            nulls: self.cache("nulls")?,
            totals: self.cache("totals")?,
            output: Arc::clone(&output),
        };
        let lineage = self.join_lineage(join, left, right)?;
        Ok(self.add(operator, vec![left, right], output, key, lineage, about))
    }

    /// Keys are compared by their bytes, so they must be of one type.
    fn check_keys(
        &self,
        join: &Join,
        left: &[Arc<dyn PhysicalExpr>],
        right: &[Arc<dyn PhysicalExpr>],
    ) -> Result<(), CompileError> {
        for ((left, right), (left_sql, right_sql)) in left.iter().zip(right).zip(&join.on) {
            let left = left.data_type(join.left.schema().as_arrow())?;
            let right = right.data_type(join.right.schema().as_arrow())?;
            if left != right {
                let what = format!("{left_sql} = {right_sql}");
                return Err(CompileError::unsupported(what, format!("one side is {left}, the other one {right}")));
            }
        }
        Ok(())
    }

    /// The *lineage* of the join: a hash of what its rows mean, by which a restarted view recognizes its stored state.
    /// The words that are hashed here are therefore a part of the disk format.
    fn join_lineage(&self, join: &Join, left: usize, right: usize) -> Result<Lineage, CompileError> {
        let of_left = &self.nodes[left].lineage;
        let of_right = &self.nodes[right].lineage;
        let mut conditions = of_left.expressions(join.on.iter().map(|(key, _)| key), join.left.schema())?;
        conditions.extend(of_right.expressions(join.on.iter().map(|(_, key)| key), join.right.schema())?);

        if let Some(filter) = &join.filter {
            // Both sides can read the same table, so a column is described by its index in the pair.
            let schema = join.left.schema().join(join.right.schema())?;
            let pairs = Lineage::of_operator(Digest::new("pairs", []), schema.as_arrow());
            conditions.push(pairs.filtered(filter, &schema)?.rows);
        }

        let (pairs, keep_left, keep_right) = kept(join.join_type);
        let null_equals_null = join.null_equality == NullEquality::NullEqualsNull;
        let words = format!("join {pairs} {keep_left:?} {keep_right:?} {null_equals_null} {}", join.null_aware);
        Ok(self.lineage(words, conditions, &[left, right], join.schema.inner()))
    }

    /// The output columns that identify a row of the result, if they are known. These are not the keys of the
    /// condition.
    fn join_key(&self, join: &Join, left: usize, right: usize) -> Option<Vec<usize>> {
        let left_key = self.nodes[left].key.clone();
        let right_key = self.nodes[right].key.clone();
        match join.join_type {
            JoinType::LeftSemi | JoinType::LeftAnti | JoinType::LeftMark => left_key,
            JoinType::RightSemi | JoinType::RightAnti | JoinType::RightMark => right_key,
            // With null padding on both sides, a key may no longer be unique.
            JoinType::Full => None,
            JoinType::Inner | JoinType::Left | JoinType::Right => {
                let width = self.nodes[left].schema.fields().len();
                let mut key = left_key?;
                key.extend(right_key?.into_iter().map(|column| column + width));
                Some(key)
            }
        }
    }
}

/// Whether the join outputs pairs, and which left and right rows it outputs on their own. `Extended` means the
/// unmatched rows, padded with nulls. `Marked` means all rows, with a column that says whether they match.
fn kept(join_type: JoinType) -> (bool, SideOutput, SideOutput) {
    match join_type {
        JoinType::Inner => (true, SideOutput::Nothing, SideOutput::Nothing),
        JoinType::Left => (true, SideOutput::Extended, SideOutput::Nothing),
        JoinType::Right => (true, SideOutput::Nothing, SideOutput::Extended),
        JoinType::Full => (true, SideOutput::Extended, SideOutput::Extended),
        JoinType::LeftSemi => (false, SideOutput::Matched, SideOutput::Nothing),
        JoinType::RightSemi => (false, SideOutput::Nothing, SideOutput::Matched),
        JoinType::LeftAnti => (false, SideOutput::Unmatched, SideOutput::Nothing),
        JoinType::RightAnti => (false, SideOutput::Nothing, SideOutput::Unmatched),
        JoinType::LeftMark => (false, SideOutput::Marked, SideOutput::Nothing),
        JoinType::RightMark => (false, SideOutput::Nothing, SideOutput::Marked),
    }
}

fn detail(join: &Join) -> String {
    let equal = |(left, right): &(Expr, Expr)| format!("{left} = {right}");
    let conditions = join.on.iter().map(equal).chain(join.filter.iter().map(ToString::to_string));
    let conditions = conditions.collect::<Vec<_>>().join(" AND ");
    if conditions.is_empty() { join.join_type.to_string() } else { format!("{} ON {conditions}", join.join_type) }
}
