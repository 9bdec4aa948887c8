//! Derives which rows of a join are *final*, so that no later input can change them. A view needs that to delete old
//! state, and to emit a row only once. The answer is a `Finality`. It says whether rows are only added, and gives each
//! time column (`times`) a *bound* (`watermark`), below which no row changes.
//!
//! The output for a row changes when that row changes, or when a matching row of the other side does. Suppose that
//! orders and payments are both complete up to 10:00, and a match requires `payment.at <= order.at + 15 minutes`. A new
//! payment can then match only orders from 9:45 on. So the bound of `order.at` in the join is 9:45, the lower of that
//! time and its own bound. Without such a condition, which is called a [`Precedence`] here, the column has no bound.
//!
//! `nodes.rs` calls [`of_join`] for each join, and [`Side::with_subquery`] for a correlated subquery, which is a join
//! with its outer rows.

use datafusion::common::{DFSchema, JoinType};
use datafusion::logical_expr::expr_rewriter::strip_outer_reference;
use datafusion::logical_expr::utils::split_conjunction;
use datafusion::logical_expr::{Between, BinaryExpr, Expr, Join, Operator};
use daybook_function::{ASOF_MARK, SYSTEM_TIME_MARK};

use super::values::{upper_bound, zone_of};
use super::{ColumnWatermark, Finality};
use crate::time::has_zone;
use crate::time::intervals::shifted_time;

/// One input of a join.
#[derive(Clone, Copy)]
pub(super) struct Side<'a> {
    pub rows: &'a Finality,
    pub schema: &'a DFSchema,
}

/// The condition `earlier + margin_us <= later`.
struct Precedence {
    earlier: Expr,
    later: Expr,
    margin_us: i64,
}

/// The finality of those rows of `join` that also satisfy `conditions`. Only an inner join can have such conditions.
pub(super) fn of_join(join: &Join, [left, right]: [&Finality; 2], conditions: &[&Expr]) -> Finality {
    let left = Side { rows: left, schema: join.left.schema() };
    let right = Side { rows: right, schema: join.right.schema() };
    let terms = Vec::from_iter(join.filter.iter().flat_map(split_conjunction));
    // A *join at a time* is `ASOF` or `FOR SYSTEM_TIME AS OF`. Its condition begins with a call that marks it.
    let mark = terms.first().and_then(|term| match term {
        Expr::ScalarFunction(call) if [ASOF_MARK, SYSTEM_TIME_MARK].contains(&call.name()) => Some(call),
        _ => None,
    });

    // In a join at a time, a right row that fails a later condition can still replace the match.
    let conditions = if mark.is_some() { &[] } else { conditions };
    // The sides of EXCEPT can have the same names, so an equal key is used in only one direction at a time. With
    // `GtEq`, the right side is the earlier one, which bounds the left rows that a new right row can affect.
    let order_of = |order| {
        let keys = join.on.iter().map(|(of_left, of_right)| Precedence::of_comparison(of_left, order, of_right));
        Vec::from_iter(keys.flatten().chain(terms.iter().chain(conditions).flat_map(|term| Precedence::of(term))))
    };

    // With NOT IN, a NULL on the right side affects all left rows.
    let right_first = if join.null_aware { Vec::new() } else { order_of(Operator::GtEq) };
    let of_left = left.matched_with(right, &right_first);

    if let Some(mark) = mark {
        let time = mark.args.first().filter(|_| mark.name() == SYSTEM_TIME_MARK);
        let rows = time.and_then(|time| left.with_versions(time, right)).unwrap_or(of_left);
        return rows.retracting("a later row of the right side can change the result of a join at a time");
    }

    let of_right = right.matched_with(left, &order_of(Operator::LtEq));
    match join.join_type {
        JoinType::LeftSemi => of_left,
        JoinType::RightSemi => of_right,
        JoinType::LeftAnti | JoinType::LeftMark => of_left.without_match_in(right.rows),
        JoinType::RightAnti | JoinType::RightMark => of_right.without_match_in(left.rows),
        JoinType::Inner | JoinType::Left | JoinType::Right | JoinType::Full => {
            padded(of_left.followed_by(&of_right, left.schema.fields().len()), join.join_type, [left, right])
        }
    }
}

/// Adds the unmatched rows of an outer join to its `pairs`. The columns of a side that can be missing become *padded*:
/// they can be NULL. If pairs are never retracted, a value in such a column *proves a match*, and so shows that the row
/// is final.
fn padded(mut pairs: Finality, join_type: JoinType, [left, right]: [Side<'_>; 2]) -> Finality {
    let width = left.schema.fields().len();
    let proves_match = pairs.is_append_only() && join_type != JoinType::Full;

    for (padding_type, side, columns) in [(JoinType::Right, left, 0..width), (JoinType::Left, right, width..usize::MAX)]
    {
        if join_type == padding_type || join_type == JoinType::Full {
            pairs = pairs.without_match_in(side.rows);
            for (_, time) in pairs.times.range_mut(columns) {
                time.is_padded = true;
                time.proves_match = proves_match;
            }
        }
    }
    pairs
}

impl Side<'_> {
    /// These rows, if a subquery reads for each of them only the rows of `inner` that satisfy `condition`.
    pub fn with_subquery(self, inner: Side<'_>, condition: &Expr) -> Finality {
        let all = split_conjunction(condition).into_iter().flat_map(Precedence::of);
        let of_outer_row = all.filter(|order| !order.later.any_column_refs());
        let order = of_outer_row.map(|order| Precedence { later: strip_outer_reference(order.later), ..order });
        self.matched_with(inner, &Vec::from_iter(order))
    }

    /// The finality of the columns of this side in a join whose matches satisfy `order`. Each precedence with an
    /// earlier time of `other` and a later time of this side gives a bound, and all bounds that do not follow from
    /// these are lost. If `other` reads no table (`is_constant`), it never changes, and so nothing is lost.
    fn matched_with(self, other: Side<'_>, order: &[Precedence]) -> Finality {
        if other.rows.is_constant {
            return self.rows.clone();
        }

        let bounds = order.iter().filter_map(|Precedence { earlier, later, margin_us }| {
            let watermark = other.watermark_of(earlier)?.shifted(*margin_us);
            self.bound(later, &watermark, zone_of(earlier, other.schema)?)
        });
        self.rows.bounded_by(bounds.collect()).with_input(other.rows)
    }

    /// The finality of this side after `FOR SYSTEM_TIME AS OF time`. No new version of a row of `table` begins before
    /// the watermark in `versions`, so rows with an earlier `time` keep their match. `None` if the table has no
    /// watermark.
    fn with_versions(self, time: &Expr, table: Side<'_>) -> Option<Finality> {
        let (column, watermark) = table.rows.versions.as_ref()?;
        let is_instant = has_zone(table.schema.fields().get(*column)?.data_type())?;
        let rows = self.rows.bounded_by(Vec::from_iter(self.bound(time, watermark, is_instant)));
        Some(Finality { is_constant: false, ..rows })
    }

    /// The bound of the column in `time`, if the other side affects only the rows whose `time` is at least `watermark`.
    /// A comparison of a local time with an instant depends on a time zone, and gives no bound.
    fn bound(self, time: &Expr, watermark: &ColumnWatermark, is_instant: bool) -> Option<(usize, ColumnWatermark)> {
        let (column, offset_us) = upper_bound(time, self.schema)?;
        let bound = self.rows.watermark(column)?.least(&watermark.shifted(offset_us.checked_neg()?));
        (zone_of(time, self.schema)? == is_instant).then_some((column, bound))
    }

    /// The bound of the expression `time`. It can add an interval of varying length, such as a month, to a column. The
    /// shortest length then counts.
    fn watermark_of(self, time: &Expr) -> Option<ColumnWatermark> {
        self.rows.watermark_of(time, self.schema).or_else(|| {
            let (inner, (least_us, _)) = shifted_time(time, self.schema)?;
            Some(self.rows.watermark_of(inner, self.schema)?.shifted(least_us))
        })
    }
}

impl Finality {
    /// Records that the output has rows which the first match in `other` retracts.
    fn without_match_in(self, other: &Self) -> Self {
        if other.is_constant {
            return self;
        }
        self.retracting("a later match can remove a row of an outer join, NOT EXISTS, NOT IN or EXCEPT")
    }

    /// Appends the columns of `right` to the `width` columns of these rows.
    fn followed_by(mut self, right: &Self, width: usize) -> Self {
        self.times.extend(right.times.iter().map(|(column, time)| (width + column, time.clone())));
        self.distances_us.extend(right.distances_us.iter().map(|(pair, us)| (pair.map(|column| width + column), *us)));
        self
    }
}

impl Precedence {
    /// The precedences that `condition` implies.
    fn of(condition: &Expr) -> Vec<Self> {
        match condition {
            Expr::BinaryExpr(BinaryExpr { left, op, right }) => Self::of_comparison(left, *op, right),
            Expr::Between(Between { expr, negated: false, low, high }) => {
                vec![Self::new(low, expr, 0), Self::new(expr, high, 0)]
            }
            _ => Vec::new(),
        }
    }

    fn of_comparison(left: &Expr, operator: Operator, right: &Expr) -> Vec<Self> {
        match operator {
            Operator::Eq => vec![Self::new(left, right, 0), Self::new(right, left, 0)],
            Operator::Lt | Operator::LtEq => vec![Self::new(left, right, (operator == Operator::Lt).into())],
            Operator::Gt | Operator::GtEq => vec![Self::new(right, left, (operator == Operator::Gt).into())],
            _ => Vec::new(),
        }
    }

    fn new(earlier: &Expr, later: &Expr, margin_us: i64) -> Self {
        Self { earlier: earlier.clone(), later: later.clone(), margin_us }
    }
}
