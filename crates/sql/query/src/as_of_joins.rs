//! Plans `ASOF` joins and `FOR SYSTEM_TIME AS OF`, which give each left row the right row that was current at its time.
//! DataFusion has no such join, so it becomes a window function. This query finds the exchange rate that applied to
//! each order:
//!
//! ```sql
//! SELECT o.id, r.rate FROM orders o ASOF LEFT JOIN rates r ON o.currency = r.currency AND o.at >= r.at
//! ```
//!
//! The rows of both sides are merged with `UNION ALL`, partitioned by `currency` and ordered by `at`. Each left row takes the
//! values of the last right row before it. Queries and views run the same plan.

mod versions;

use std::sync::Arc;

use datafusion::common::metadata::FieldMetadata;
use datafusion::common::tree_node::Transformed;
use datafusion::common::{DataFusionError, Result, ScalarValue};
use datafusion::logical_expr::binary::BinaryTypeCoercer;
use datafusion::logical_expr::utils::{conjunction, split_conjunction};
use datafusion::logical_expr::{
    BinaryExpr, Expr, ExprFunctionExt, ExprSchemable, Join, JoinType, LogicalPlan, LogicalPlanBuilder, Operator,
    SortExpr, WindowFrame, ident, lit, when,
};
use daybook_function::{ASOF_MARK, SYSTEM_TIME_MARK, external, latest, unless_unfit, unless_unknown};

use crate::walk::plan::{columns, transform_plan};
use crate::{Names, SqlError};

/// The columns of the merged rows. All but the first two are followed by a number.
const TIME: &str = "asof_time";
const IS_RIGHT: &str = "asof_is_right";
const KEY: &str = "asof_key";
const LEFT: &str = "asof_left";
const RIGHT: &str = "asof_right";
const TIE: &str = "asof_tie";
const MATCH: &str = "asof_match";

/// How a left row finds its right row. Each pair has an expression of the left side and one of the right side.
struct Lookup {
    right: LogicalPlan,
    keys: Vec<[Expr; 2]>,
    times: [Expr; 2],
    comparison: Operator,
    /// The greatest of these decides between right rows with the same time. If there are none, the columns decide.
    ties: Vec<Expr>,
    /// If this is not true for the right row, the left row has no match.
    is_match: Expr,
    /// For some of the right columns, by their indexes: whether the value is only a placeholder for an *unfit* one,
    /// which the record has but the column cannot store. A left row that uses a placeholder fails. The index after the
    /// last column stands for `is_match`.
    unfit: Vec<(usize, Expr)>,
    /// Whether the right row only stands for the time before its capture began. A left row that finds it fails.
    is_unknown: Option<Expr>,
}

/// The parts of `ON`.
#[derive(Default)]
struct Conditions {
    keys: Vec<[Expr; 2]>,
    inequalities: Vec<([Expr; 2], Operator)>,
    of_right: Vec<Expr>,
}

/// Replaces each marked join of a plan that has its final types. The *mark* is a call at the start of the join's
/// condition, which stands for the syntax that DataFusion does not know.
pub(crate) fn replace(plan: LogicalPlan, names: &dyn Names) -> Result<LogicalPlan> {
    let replaced = transform_plan(plan, &mut |node| {
        let LogicalPlan::Join(join @ Join { filter: Some(filter), .. }) = &node else {
            return Ok(Transformed::no(node));
        };
        let parts = split_conjunction(filter);

        let lookup = match &parts[..] {
            [Expr::ScalarFunction(mark), rest @ ..] if mark.name() == ASOF_MARK => {
                nearest_row(join, Conditions::of(join, rest)?)?
            }
            [Expr::ScalarFunction(mark), rest @ ..] if mark.name() == SYSTEM_TIME_MARK => {
                versions::lookup(join, &mark.args[0], Conditions::of(join, rest)?, names)?
            }
            _ => return Ok(Transformed::no(node)),
        };
        lookup.plan(join).map(Transformed::yes)
    })?;
    Ok(replaced.data)
}

fn nearest_row(join: &Join, conditions: Conditions) -> Result<Lookup> {
    let Ok([(times, comparison)]) = <[_; 1]>::try_from(conditions.inequalities) else {
        return Err(refusal(
            "an ASOF join needs exactly one comparison of both sides with >=, >, <= or <",
            "write a condition such as ON a.key = b.key AND a.at >= b.at",
        ));
    };

    let right = filtered(LogicalPlan::clone(&join.right), conditions.of_right)?.build()?;
    Ok(Lookup {
        right,
        keys: conditions.keys,
        times,
        comparison,
        ties: Vec::new(),
        is_match: lit(true),
        unfit: Vec::new(),
        is_unknown: None,
    })
}

impl Conditions {
    fn of(join: &Join, parts: &[&Expr]) -> Result<Self> {
        let mut conditions = Self::default();
        for part in parts {
            match comparison_of_sides(join, part) {
                _ if reads_only(part, &join.right) => conditions.of_right.push(Expr::clone(part)),
                Some((pair, Operator::Eq)) => conditions.keys.push(pair),
                Some(found @ (_, Operator::Gt | Operator::GtEq | Operator::Lt | Operator::LtEq)) => {
                    conditions.inequalities.push(found)
                }
                _ => return Err(unsupported_condition()),
            }
        }
        Ok(conditions)
    }
}

fn comparison_of_sides(join: &Join, condition: &Expr) -> Option<([Expr; 2], Operator)> {
    let Expr::BinaryExpr(BinaryExpr { left, op, right }) = condition else { return None };
    let is_of = |value: &Expr, side| value.any_column_refs() && reads_only(value, side);

    let forms = [(left, *op, right), (right, op.swap()?, left)];
    let (left, op, right) =
        forms.into_iter().find(|(left, _, right)| is_of(left, &join.left) && is_of(right, &join.right))?;
    Some(([Expr::clone(left), Expr::clone(right)], op))
}

impl Lookup {
    fn plan(self, join: &Join) -> Result<LogicalPlan> {
        let right_width = join.right.schema().fields().len();
        let (merged, left_values) = self.merged(join)?;

        // A row without a time gets a partition without right rows.
        let partition = Vec::from_iter(numbered(KEY, self.keys.len()).chain([ident(TIME).is_null()]));
        let order = self.order(right_width);
        // The right values are the columns, then `is_match`, then the flags of `unfit` and `is_unknown`. For each of them, `latest_in`
        // takes the value of the last right row up to the current one. Without such a row, `is_match` is NULL.
        let unknown_flag = right_width + 1 + self.unfit.len();
        let calls = numbered(RIGHT, unknown_flag + self.is_unknown.iter().len()).enumerate().map(|(at, value)| {
            Ok(latest_in(value, ident(IS_RIGHT), &partition, &order)?.alias(format!("{MATCH}{at}")))
        });
        let matched = merged.window(calls.collect::<Result<Vec<_>>>()?)?.build()?;

        // A placeholder fails only the left rows that use it.
        let matched_value = |at: usize| ident(format!("{MATCH}{at}"));
        let checked_value = |at: usize| match self.unfit.iter().position(|(column, _)| *column == at) {
            Some(flag) => unless_unfit(matched_value(at), matched_value(right_width + 1 + flag).and(!ident(IS_RIGHT))),
            None => matched_value(at),
        };

        let mut is_match = checked_value(right_width);
        if self.is_unknown.is_some() {
            is_match = unless_unknown(is_match, matched_value(unknown_flag).and(!ident(IS_RIGHT)));
        }
        let is_inner = join.join_type == JoinType::Inner;
        let mut values = left_values;
        for value in (0..right_width).map(checked_value) {
            let is_certain = is_inner || self.is_match == lit(true);
            values.push(if is_certain { value } else { when(is_match.clone(), value).end()? });
        }

        let kept = [!ident(IS_RIGHT)].into_iter().chain(is_inner.then_some(is_match));
        filtered(matched, kept)?.project(named_like(values, &join.schema))?.build()
    }

    /// Returns the rows of both sides, and the columns that have the values of a left row.
    fn merged(&self, join: &Join) -> Result<(LogicalPlanBuilder, Vec<Expr>)> {
        let schemas = [join.left.schema(), self.right.schema()];
        let mut merged = Vec::new();
        let names = (0..self.keys.len()).map(|at| format!("{KEY}{at}")).chain([TIME.to_owned()]);
        for (name, [left, right]) in names.zip(self.keys.iter().chain([&self.times]).cloned()) {
            let types = (left.get_type(schemas[0])?, right.get_type(schemas[1])?);
            let (common, _) = BinaryTypeCoercer::new(&types.0, &Operator::Eq, &types.1).get_input_types()?;
            merged.push((name, [left.cast_to(&common, schemas[0])?, right.cast_to(&common, schemas[1])?]));
        }
        let can_match = Vec::from_iter(merged.iter().map(|(_, [_, right])| right.clone().is_not_null()));

        let null_like = |value: &Expr, side: usize| ScalarValue::try_new_null(&value.get_type(schemas[side])?).map(lit);
        let mut left_values = Vec::new();
        for (at, value) in columns(&join.left).into_iter().enumerate() {
            // A key or the time is not repeated, so that it keeps its *watermark*, the time up to which a materialized
            // view knows the column to be complete.
            let index = merged.iter().position(|(_, [left, _])| *left == value).unwrap_or(merged.len());
            if index == merged.len() {
                merged.push((format!("{LEFT}{at}"), [value.clone(), null_like(&value, 0)?]));
            }
            left_values.push(ident(&merged[index].0));
        }

        let unfit = Vec::from_iter(self.unfit.iter().map(|(_, is_unfit)| is_unfit.clone()));
        let right_values =
            [columns(&join.right), vec![self.is_match.clone()], unfit, Vec::from_iter(self.is_unknown.clone())]
                .concat();
        for (name, values) in [(RIGHT, &right_values), (TIE, &self.ties)] {
            for (at, value) in values.iter().enumerate() {
                merged.push((format!("{name}{at}"), [null_like(value, 1)?, value.clone()]));
            }
        }
        merged.push((IS_RIGHT.to_owned(), [lit(false), lit(true)]));

        let of_side = |side: usize| Vec::from_iter(merged.iter().map(|(name, pair)| pair[side].clone().alias(name)));
        let right = filtered(self.right.clone(), can_match)?.project(of_side(1))?.build()?;
        Ok((LogicalPlanBuilder::from(Arc::clone(&join.left)).project(of_side(0))?.union(right)?, left_values))
    }

    fn order(&self, right_width: usize) -> Vec<SortExpr> {
        let looks_back = matches!(self.comparison, Operator::Gt | Operator::GtEq);
        let is_strict = matches!(self.comparison, Operator::Gt | Operator::Lt);
        let ties = if self.ties.is_empty() { numbered(RIGHT, right_width) } else { numbered(TIE, self.ties.len()) };

        // At equal times, right rows come first for `>=` and `<=`, so that they match. For `>` and `<`, they come last.
        let first = [ident(TIME).sort(looks_back, false), ident(IS_RIGHT).sort(is_strict, false)];
        first.into_iter().chain(ties.map(|tie| tie.sort(true, true))).collect()
    }
}

fn latest_in(value: Expr, is_present: Expr, partition: &[Expr], order: &[SortExpr]) -> Result<Expr> {
    let up_to_current_row = WindowFrame::new(Some(true));
    latest(value, is_present)
        .partition_by(partition.to_vec())
        .order_by(order.to_vec())
        .window_frame(up_to_current_row)
        .build()
}

/// Gives `values` the names and PostgreSQL types of `schema`.
fn named_like(values: Vec<Expr>, schema: &datafusion::common::DFSchema) -> Vec<Expr> {
    let named = values.into_iter().zip(schema.iter()).map(|(value, (table, field))| {
        let metadata = Some(FieldMetadata::from(field.as_ref())).filter(|metadata| !metadata.is_empty());
        value.alias_qualified_with_metadata(table.cloned(), field.name(), metadata)
    });
    named.collect()
}

fn numbered(name: &'static str, count: usize) -> impl Iterator<Item = Expr> {
    (0..count).map(move |at| ident(format!("{name}{at}")))
}

fn filtered(plan: LogicalPlan, conditions: impl IntoIterator<Item = Expr>) -> Result<LogicalPlanBuilder> {
    conjunction(conditions).into_iter().try_fold(LogicalPlanBuilder::from(plan), LogicalPlanBuilder::filter)
}

fn reads_only(value: &Expr, side: &LogicalPlan) -> bool {
    value.column_refs().iter().all(|column| side.schema().has_column(column))
}

fn unsupported_condition() -> DataFusionError {
    refusal(
        "besides the time, this join supports only equal keys and conditions on its right side",
        "move the other conditions to WHERE",
    )
}

fn refusal(message: &str, hint: &str) -> DataFusionError {
    external(SqlError::unsupported(message).with_hint(hint))
}
