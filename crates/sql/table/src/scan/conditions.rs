//! Finds the partitions, offsets and record times that the conditions of a query allow, so that the scan of an
//! append-only table reads only those records. This works for the columns that are declared `FROM PARTITION`,
//! `FROM OFFSET` or `FROM TIMESTAMP`, and for the time of an event. For example, `partition = 2 AND offset >= 100`
//! gives one `Alternative`, and each `OR` adds another.
//!
//! The result includes every record whose row can satisfy them. The plan still evaluates the conditions, so any form that
//! is not recognized here only costs time.

use std::ops::Range;

use datafusion::arrow::array::{Array, ArrayRef, AsArray, RecordBatch, RecordBatchOptions};
use datafusion::arrow::compute::cast;
use datafusion::arrow::datatypes::{DataType, Int64Type, Schema, TimeUnit};
use datafusion::catalog::Session;
use datafusion::common::DFSchema;
use datafusion::common::tree_node::TreeNode;
use datafusion::logical_expr::{BinaryExpr, Expr, Operator};
use daybook_types::calendar::DAY_MICROS;
use daybook_types::{Offset, PartitionIndex, TimestampMs};

use crate::definition::ColumnOrigin;
use crate::relation::Relation;

/// More alternatives than these are replaced by one that includes them all.
const ALTERNATIVES_MAX: usize = 256;
/// Conditions that are nested more deeply are not examined.
const DEPTH_MAX: usize = 64;
const DAY_MS: i64 = DAY_MICROS / 1000;

/// The records that satisfy any of the alternatives.
#[derive(Debug)]
pub(super) struct WantedRecords(Vec<Alternative>);

/// All limits are included.
#[derive(Clone, Copy, Debug, PartialEq)]
struct Alternative {
    partitions: [i64; 2],
    offsets: [i64; 2],
    /// The earliest timestamp. There is no upper limit: timestamps need not ascend, and the index of the log has only
    /// the largest ones.
    since_ms: i64,
}

/// The part of a record that an expression has.
#[derive(Clone, Copy)]
enum Field {
    Partition,
    Offset,
    /// The expression can be this much later than the timestamp.
    Time {
        ahead_ms: i64,
    },
}

struct Finder<'a> {
    relation: &'a Relation,
    state: &'a dyn Session,
}

const ALL: Alternative = Alternative { partitions: [0, i64::MAX], offsets: [0, i64::MAX], since_ms: i64::MIN };

impl WantedRecords {
    pub fn of(relation: &Relation, filters: &[Expr], state: &dyn Session) -> Self {
        let finder = Finder { relation, state };
        let filters = filters.iter().filter(|_| relation.only_grows());
        Self(filters.map(|filter| finder.alternatives(filter, 0)).fold(vec![ALL], both))
    }

    /// The wanted ranges among `within`, ascending and without overlaps.
    pub fn offsets(&self, partition: PartitionIndex, within: Range<Offset>) -> Vec<Range<Offset>> {
        let range =
            |[first, last]: [i64; 2]| Offset(first).max(within.start)..Offset(last.saturating_add(1)).min(within.end);
        let mut ranges = Vec::from_iter(self.in_partition(partition).map(|wanted| range(wanted.offsets)));
        ranges.retain(|range| !range.is_empty());
        ranges.sort_by_key(|range| range.start);

        ranges.dedup_by(|next, last| {
            let touches = next.start <= last.end;
            if touches {
                last.end = last.end.max(next.end);
            }
            touches
        });
        ranges
    }

    /// No wanted record of the partition has an earlier timestamp.
    pub fn since(&self, partition: PartitionIndex) -> Option<TimestampMs> {
        self.in_partition(partition).map(|wanted| wanted.since_ms).min().filter(|since| *since > 0).map(TimestampMs)
    }

    fn in_partition(&self, partition: PartitionIndex) -> impl Iterator<Item = &Alternative> {
        let index = i64::from(partition.0);
        self.0.iter().filter(move |wanted| wanted.partitions[0] <= index && index <= wanted.partitions[1])
    }
}

impl Finder<'_> {
    fn alternatives(&self, condition: &Expr, depth: usize) -> Vec<Alternative> {
        let inner = |condition: &Expr| self.alternatives(condition, depth + 1);
        let found = match condition {
            _ if depth > DEPTH_MAX => None,
            Expr::BinaryExpr(BinaryExpr { left, op: Operator::And, right }) => Some(both(inner(left), inner(right))),
            Expr::BinaryExpr(BinaryExpr { left, op: Operator::Or, right }) => {
                Some([inner(left), inner(right)].concat())
            }
            Expr::BinaryExpr(BinaryExpr { left, op, right }) => {
                self.comparison(left, *op, right).or_else(|| self.comparison(right, op.swap()?, left))
            }
            Expr::Between(range) if !range.negated => {
                let limit = |op, value: &Expr| self.comparison(&range.expr, op, value).unwrap_or_else(|| vec![ALL]);
                Some(both(limit(Operator::GtEq, &range.low), limit(Operator::LtEq, &range.high)))
            }
            Expr::InList(list) if !list.negated => {
                let each = list.list.iter().map(|value| self.comparison(&list.expr, Operator::Eq, value));
                each.collect::<Option<Vec<_>>>().map(|each| each.concat())
            }
            Expr::ScalarFunction(call) => match (call.name(), &call.args[..]) {
                ("array_has", [array, value]) => self.comparison(value, Operator::Eq, array),
                // This call returns its argument. The planner uses it to hide a list with a parameter or NULL from the
                // optimizer.
                ("daybook_optional", [hidden]) => Some(inner(hidden)),
                _ => None,
            },
            _ => None,
        };
        found.map_or_else(|| vec![ALL], limited)
    }

    /// If `other` is an array, the comparison holds for any of its elements.
    fn comparison(&self, value: &Expr, op: Operator, other: &Expr) -> Option<Vec<Alternative>> {
        let limits: fn(i64) -> [i64; 2] = match op {
            Operator::Eq => |value| [value, value],
            Operator::Gt => |value| [value.saturating_add(1), i64::MAX],
            Operator::GtEq => |value| [value, i64::MAX],
            Operator::Lt => |value| [i64::MIN, value.saturating_sub(1)],
            Operator::LtEq => |value| [i64::MIN, value],
            _ => return None,
        };
        let field = self.field(value)?;
        let values = self.constant(other)?;
        let values = values.as_list_opt::<i32>().map(|list| list.value(0)).unwrap_or(values);

        let to_ms: fn(i64) -> i64 = match (values.data_type(), field) {
            (kind, _) if kind.is_signed_integer() => |ms| ms,
            (DataType::Timestamp(TimeUnit::Microsecond, _), Field::Time { .. }) => {
                |micros| micros.saturating_add(999).div_euclid(1000)
            }
            (DataType::Date32, Field::Time { .. }) => |days| days.saturating_mul(DAY_MS),
            _ => return None,
        };
        let alternative = |limits: [i64; 2]| match field {
            Field::Partition => Alternative { partitions: limits, ..ALL },
            Field::Offset => Alternative { offsets: limits, ..ALL },
            Field::Time { ahead_ms } => Alternative { since_ms: to_ms(limits[0]).saturating_sub(ahead_ms), ..ALL },
        };

        // A comparison with NULL is never true.
        let numbers = cast(&values, &DataType::Int64).ok()?;
        Some(numbers.as_primitive::<Int64Type>().iter().flatten().map(limits).map(alternative).collect())
    }

    fn field(&self, value: &Expr) -> Option<Field> {
        match value {
            Expr::Column(column) => self.column(&column.name).map(|(field, _)| field),
            Expr::Cast(cast) if *cast.field.data_type() == DataType::Int64 => {
                let (field, kind) = self.column(&cast.expr.try_as_col()?.name)?;
                kind.is_signed_integer().then_some(field)
            }
            // A time without a zone gets that of the session, which is less than a day from UTC.
            Expr::ScalarFunction(call) if call.name() == "timestamptz" => {
                let [Expr::Column(column)] = &call.args[..] else { return None };
                let zone = self.state.config_options().execution.time_zone.as_ref();
                let ahead_ms = if zone.is_some_and(|zone| zone.as_str() == "UTC") { 0 } else { DAY_MS };
                let (field, kind) = self.column(&column.name)?;
                (matches!(field, Field::Time { .. }) && kind.is_temporal()).then_some(Field::Time { ahead_ms })
            }
            _ => None,
        }
    }

    fn column(&self, name: &str) -> Option<(Field, &DataType)> {
        let (index, column) = self.relation.schema().column_with_name(name)?;
        let origin = match self.relation {
            Relation::Table { definition, .. } => &definition.columns[index].origin,
            Relation::Events { .. } if name == "time" => &ColumnOrigin::Timestamp,
            Relation::Events { .. } => return None,
        };

        let kind = column.data_type();
        let field = match (origin, kind) {
            (ColumnOrigin::Partition, _) if kind.is_signed_integer() => Field::Partition,
            (ColumnOrigin::Offset, DataType::Int64) => Field::Offset,
            (ColumnOrigin::Timestamp, DataType::Int64 | DataType::Date32 | DataType::Timestamp(..)) => {
                Field::Time { ahead_ms: 0 }
            }
            _ => return None,
        };
        Some((field, kind))
    }

    /// An array with one element. `None` unless `value` is the same for the whole statement, and does not fail.
    fn constant(&self, value: &Expr) -> Option<ArrayRef> {
        if let Expr::Literal(value, _) = value {
            return value.to_array().ok();
        }

        let is_plain = |part: &Expr| {
            use Expr::{Alias, BinaryExpr, Cast, Literal, Negative, ScalarFunction};
            matches!(part, Alias(_) | BinaryExpr(_) | Cast(_) | Literal(..) | Negative(_) | ScalarFunction(_))
        };
        if value.is_volatile() || value.exists(|part| Ok(!is_plain(part))).ok()? {
            return None;
        }

        let options = RecordBatchOptions::new().with_row_count(Some(1));
        let row = RecordBatch::try_new_with_options(Schema::empty().into(), Vec::new(), &options).ok()?;
        let value = self.state.create_physical_expr(value.clone(), &DFSchema::empty()).ok()?;
        value.evaluate(&row).ok()?.into_array(1).ok()
    }
}

/// The records that both lists allow.
fn both(first: Vec<Alternative>, second: Vec<Alternative>) -> Vec<Alternative> {
    let common = |[a, b]: [i64; 2], [c, d]: [i64; 2]| Some([a.max(c), b.min(d)]).filter(|[first, last]| first <= last);
    let pairs = first.iter().flat_map(|first| second.iter().map(move |second| (first, second)));
    let all = pairs.filter_map(|(first, second)| {
        Some(Alternative {
            partitions: common(first.partitions, second.partitions)?,
            offsets: common(first.offsets, second.offsets)?,
            since_ms: first.since_ms.max(second.since_ms),
        })
    });
    limited(all.collect())
}

fn limited(all: Vec<Alternative>) -> Vec<Alternative> {
    if all.len() <= ALTERNATIVES_MAX {
        return all;
    }

    let around = |[a, b]: [i64; 2], [c, d]: [i64; 2]| [a.min(c), b.max(d)];
    Vec::from_iter(all.into_iter().reduce(|first, second| Alternative {
        partitions: around(first.partitions, second.partitions),
        offsets: around(first.offsets, second.offsets),
        since_ms: first.since_ms.min(second.since_ms),
    }))
}
