//! Estimates how many rows each node of a plan returns, so that the joins with the smallest results can be done first.
//!
//! It begins with the statistics of the scans: their rows, and the range and the distinct values of each column. It
//! assumes that the values of a column are spread evenly, and that columns are independent. For example, if `x` lies
//! between 0 and 100, then `x < 25` keeps a quarter of the rows. A wrong estimate only costs time.

use std::collections::HashMap;

use datafusion::arrow::datatypes::DataType;
use datafusion::common::{Column, ColumnStatistics, JoinType, ScalarValue};
use datafusion::logical_expr::utils::{split_binary, split_conjunction};
use datafusion::logical_expr::{BinaryExpr, Expr, FetchType, Join, LogicalPlan, Operator, TableScan};

use super::JoinChooser;

/// The share of rows that pass an equality or a pattern, if the statistics do not help.
const EQUAL_SHARE: f64 = 0.05;
/// The share of rows that pass any other condition, if the statistics do not help.
const OTHER_SHARE: f64 = 0.33;
/// A range can have newer rows than its statistics know, so it is never estimated as empty.
const RANGE_SHARE_MIN: f64 = 0.001;
/// The share of rows that an anti join keeps at least.
const UNMATCHED_SHARE_MIN: f64 = 0.25;
const ELEMENTS_PER_ARRAY: f64 = 10.0;
/// Keeps products finite.
const ROWS_MAX: f64 = 1e30;

#[derive(Clone, Debug, Default)]
pub(super) struct Estimate {
    pub rows: f64,
    columns: HashMap<Column, Values>,
}

/// The values that a column can have. Conditions on other columns do not change this, so the estimate for several joins does
/// not depend on their order.
#[derive(Clone, Copy, Debug)]
struct Values {
    distinct: Option<f64>,
    range: Option<(f64, f64)>,
    /// The rows of the scan from which the column comes.
    source_rows: f64,
}

/// The sizes of the inputs of a join, and the share of their combinations that satisfy its conditions.
pub(super) struct Matches {
    left: f64,
    right: f64,
    share: f64,
}

impl Estimate {
    /// Estimates the result of a node other than a join, from the estimates of its inputs.
    pub fn of(plan: &LogicalPlan, inputs: &[Self], chooser: &dyn JoinChooser) -> Self {
        let limited = |input: &Self, rows_max: Option<usize>| Self {
            rows: rows_max.map_or(input.rows, |rows| input.rows.min(rows as f64)),
            ..input.clone()
        };
        let estimate = match (plan, inputs) {
            (LogicalPlan::TableScan(scan), _) => Self::of_scan(scan, chooser).unwrap_or_default(),
            (LogicalPlan::Values(own), _) => Self { rows: own.values.len() as f64, ..Self::default() },
            (LogicalPlan::Filter(own), [input]) => input.filtered(&own.predicate),
            (LogicalPlan::Projection(own), [input]) => input.computed(plan, &own.expr),
            (LogicalPlan::SubqueryAlias(own), [input]) => {
                input.computed(plan, &Vec::from_iter(own.input.schema().columns().into_iter().map(Expr::Column)))
            }
            (LogicalPlan::Aggregate(own), [input]) => {
                let groups: f64 = own.group_expr.iter().map(|key| input.values(key).distinct_or_rows()).product();
                Self { rows: groups.min(input.rows), ..input.computed(plan, &own.group_expr) }
            }
            (LogicalPlan::Sort(own), [input]) => limited(input, own.fetch),
            (LogicalPlan::Limit(own), [input]) => match own.get_fetch_type() {
                Ok(FetchType::Literal(rows)) => limited(input, rows),
                _ => input.clone(),
            },
            (LogicalPlan::Unnest(_), [input]) => Self { rows: input.rows * ELEMENTS_PER_ARRAY, ..input.clone() },
            (_, [input]) => input.clone(),
            _ => Self { rows: inputs.iter().map(|input| input.rows).sum(), ..Self::default() },
        };
        Self { rows: bounded(estimate.rows), ..estimate }
    }

    pub fn of_join(join: &Join, left: &Self, right: &Self) -> Self {
        let values = |column: Column| {
            let values = *left.columns.get(&column).or_else(|| right.columns.get(&column))?;
            Some((column, values))
        };
        let columns = join.schema.columns().into_iter().filter_map(values).collect();
        Self { rows: Matches::of_join(join, left, right).rows(join.join_type), columns }
    }

    fn of_scan(scan: &TableScan, chooser: &dyn JoinChooser) -> Option<Self> {
        let statistics = chooser.statistics(scan)?;
        let rows = bounded(*statistics.num_rows.get_value()? as f64);
        let values = statistics.column_statistics.iter().map(|column| Values::new(column, rows));
        Some(Self { rows, columns: scan.projected_schema.columns().into_iter().zip(values).collect() })
    }

    /// The same rows, with `values` as the first columns of `plan`.
    fn computed(&self, plan: &LogicalPlan, values: &[Expr]) -> Self {
        let values = values.iter().map(|value| self.values(value));
        Self { rows: self.rows, columns: plan.schema().columns().into_iter().zip(values).collect() }
    }

    fn values(&self, value: &Expr) -> Values {
        let unknown = Values { distinct: None, range: None, source_rows: self.rows };
        match value {
            Expr::Column(column) => self.columns.get(column).copied().unwrap_or(unknown),
            Expr::Literal(..) | Expr::ScalarSubquery(_) => Values { distinct: Some(1.0), ..unknown },
            Expr::Alias(named) => self.values(&named.expr),
            Expr::Cast(cast) => self.values(&cast.expr),
            // Most calls with one argument are conversions and comparison keys.
            Expr::ScalarFunction(call) if call.args.len() == 1 => Values { range: None, ..self.values(&call.args[0]) },
            _ => unknown,
        }
    }

    fn filtered(&self, condition: &Expr) -> Self {
        let mut result = self.clone();
        for (column, share) in self.shares(condition) {
            result.rows *= share;
            if let Some(values) = column.and_then(|column| result.columns.get_mut(column)) {
                values.distinct = values.distinct.map(|distinct| bounded(distinct * share));
            }
        }
        result
    }

    /// The share of rows that pass each independent part of a condition, with its column if it reads only one.
    fn shares<'a>(&self, condition: &'a Expr) -> Vec<(Option<&'a Column>, f64)> {
        let mut shares = Vec::new();
        let mut ranges = Vec::<(&Column, f64, f64)>::new();
        for term in split_conjunction(condition) {
            let columns = term.column_refs();
            let column = columns.iter().next().copied().filter(|_| columns.len() == 1);
            let Some((column, (from, to))) = column.zip(self.part_of_range(term)) else {
                shares.push((column, self.share(term)));
                continue;
            };
            match ranges.iter_mut().find(|range| range.0 == column) {
                Some(range) => *range = (column, range.1.max(from), range.2.min(to)),
                None => ranges.push((column, from, to)),
            }
        }
        shares.extend(ranges.into_iter().map(|(column, from, to)| (Some(column), (to - from).max(RANGE_SHARE_MIN))));
        shares
    }

    /// Where the values that pass a comparison with a constant begin and end, from 0 for the minimum to 1 for the maximum.
    fn part_of_range(&self, term: &Expr) -> Option<(f64, f64)> {
        let Expr::BinaryExpr(BinaryExpr { left, op, right }) = term else { return None };
        let (value, op, limit) = match (&**left, &**right) {
            (value, Expr::Literal(limit, _)) => (value, *op, limit),
            (Expr::Literal(limit, _), value) => (value, op.swap()?, limit),
            _ => return None,
        };
        let (min, max) = self.values(value).range.filter(|(min, max)| min < max)?;
        let fraction = ((number(limit)? - min) / (max - min)).clamp(0.0, 1.0);
        match op {
            Operator::Lt | Operator::LtEq => Some((0.0, fraction)),
            Operator::Gt | Operator::GtEq => Some((fraction, 1.0)),
            _ => None,
        }
    }

    /// The share of rows that pass `term`, which is not a conjunction.
    fn share(&self, term: &Expr) -> f64 {
        let of_all = |condition: &Expr| self.shares(condition).into_iter().map(|(_, share)| share).product::<f64>();
        let equal = |left: &Expr, right: &Expr| {
            let distinct = self.values(left).distinct.zip(self.values(right).distinct);
            distinct.map_or(EQUAL_SHARE, |(left, right)| 1.0 / left.max(right))
        };
        let unless = |is_negated: bool, share: f64| if is_negated { (1.0 - share).max(EQUAL_SHARE) } else { share };

        match term {
            Expr::BinaryExpr(BinaryExpr { left, op, right }) => match op {
                Operator::Eq | Operator::IsNotDistinctFrom => equal(left, right),
                Operator::NotEq | Operator::IsDistinctFrom => unless(true, equal(left, right)),
                Operator::Or => split_binary(term, Operator::Or).into_iter().map(of_all).sum::<f64>().min(1.0),
                _ => OTHER_SHARE,
            },
            Expr::InList(own) => {
                unless(own.negated, own.list.iter().map(|item| equal(&own.expr, item)).sum::<f64>().min(1.0))
            }
            Expr::Like(own) => unless(own.negated, EQUAL_SHARE),
            Expr::IsNull(_) => EQUAL_SHARE,
            Expr::IsNotNull(_) => unless(true, EQUAL_SHARE),
            Expr::Not(negated) => unless(true, of_all(negated)),
            _ => OTHER_SHARE,
        }
    }
}

impl Values {
    fn new(statistics: &ColumnStatistics, rows: f64) -> Self {
        let min = statistics.min_value.get_value();
        let max = statistics.max_value.get_value();
        let range = min.and_then(number).zip(max.and_then(number));
        let is_whole =
            min.map(ScalarValue::data_type).is_some_and(|kind| kind.is_integer() || kind == DataType::Date32);

        let possible = range.filter(|_| is_whole).map(|(min, max)| max - min + 1.0);
        let counted = statistics.distinct_count.get_value().map(|count| *count as f64);
        let distinct = possible.into_iter().chain(counted).reduce(f64::min).map(|count| bounded(count.min(rows)));
        Self { distinct, range, source_rows: rows }
    }

    fn distinct_or_rows(self) -> f64 {
        self.distinct.unwrap_or(self.source_rows)
    }
}

impl Matches {
    pub fn of_join(join: &Join, left: &Estimate, right: &Estimate) -> Self {
        let keys = Vec::from_iter(join.on.iter().map(|(left, right)| (left, right)));
        Self::new(left, right, &keys, join.filter.iter().flat_map(split_conjunction).count())
    }

    /// Estimates how the rows of `left` and `right` match in a join on `keys`. `filters` is the number of conditions
    /// besides the keys.
    pub fn new(left: &Estimate, right: &Estimate, keys: &[(&Expr, &Expr)], filters: usize) -> Self {
        let mut largest = 1.0_f64;
        let mut product = 1.0_f64;
        let mut source_rows = 1.0_f64;
        for (of_left, of_right) in keys {
            let one = left.values(of_left);
            let other = right.values(of_right);
            // Without better knowledge, the join is taken to follow a foreign key to the smaller table.
            let smaller_rows = one.source_rows.min(other.source_rows);
            let distinct = one.distinct.into_iter().chain(other.distinct).reduce(f64::max).unwrap_or(smaller_rows);

            largest = largest.max(distinct);
            product *= distinct;
            source_rows = source_rows.max(smaller_rows);
        }

        // The columns of one key are not independent: a table has at most one combination for each row.
        let combinations = product.min(source_rows).max(largest);
        Self { left: left.rows, right: right.rows, share: OTHER_SHARE.powf(filters as f64) / combinations }
    }

    pub fn rows(&self, join_type: JoinType) -> f64 {
        let Self { left, right, share } = *self;
        let pairs = left * right * share;
        let unmatched = |rows: f64| (rows - pairs).max(rows * UNMATCHED_SHARE_MIN);
        bounded(match join_type {
            JoinType::Inner => pairs,
            JoinType::Left => pairs.max(left),
            JoinType::Right => pairs.max(right),
            JoinType::Full => pairs.max(left).max(right),
            JoinType::LeftSemi => pairs.min(left),
            JoinType::RightSemi => pairs.min(right),
            JoinType::LeftAnti => unmatched(left),
            JoinType::RightAnti => unmatched(right),
            JoinType::LeftMark => left,
            JoinType::RightMark => right,
        })
    }
}

fn bounded(rows: f64) -> f64 {
    if rows.is_nan() { 1.0 } else { rows.clamp(1.0, ROWS_MAX) }
}

/// The position of a value among the others of its type.
fn number(value: &ScalarValue) -> Option<f64> {
    let number = match *value {
        ScalarValue::Int16(value) => f64::from(value?),
        ScalarValue::Int32(value) | ScalarValue::Date32(value) => f64::from(value?),
        ScalarValue::Int64(value) | ScalarValue::TimestampMicrosecond(value, _) => value? as f64,
        ScalarValue::Float32(value) => f64::from(value?),
        ScalarValue::Float64(value) => value?,
        ScalarValue::Decimal128(digits, _, scale) => digits? as f64 / 10_f64.powi(scale.into()),
        _ => return None,
    };
    number.is_finite().then_some(number)
}
