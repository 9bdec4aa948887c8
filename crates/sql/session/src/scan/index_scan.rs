//! Chooses the primary key or the index that can serve a scan, and reads that range of it.
//!
//! With an index on `(customer, time)`, the query `WHERE customer = 'ann' ORDER BY time DESC LIMIT 10` needs only ten
//! entries. A [`RangeScan`] has equal values for the first *parts* (columns or expressions) of an index, and limits or
//! an order for the next part. The primary key is tried first if the query gives all its columns. Otherwise the key or
//! index with the most equal parts is.
//!
//! The scan returns at least the rows that the query needs, and the plan filters and sorts them as before. An index
//! therefore never changes an answer.
//!
//! [`RowSteps`] is the compiled form of the filters, projections, sort and limit above the scan. With it, the scan can
//! tell when it has read enough rows. A [`Computed`] is a compiled value, which can contain parameters. A `ViewHandle`
//! reads the stored rows of a materialized view or of a table with a key.

use std::cmp::Reverse;
use std::sync::Arc;

use datafusion::arrow::array::{Array, ArrayRef, AsArray, RecordBatch, StringArray, UInt32Array};
use datafusion::arrow::compute::{cast, concat, filter, is_not_null, take};
use datafusion::arrow::datatypes::{DataType, Schema};
use datafusion::catalog::{Session, TableProvider};
use datafusion::common::ScalarValue;
use datafusion::common::tree_node::{Transformed, TreeNode};
use datafusion::datasource::{provider_as_source, source_as_provider};
use datafusion::logical_expr::{BinaryExpr, Expr, LogicalPlan, Operator, TableScan};
use daybook_query::{SqlError, on_plan, to_sql_error, transform_plan};
use daybook_types::Lsn;
use daybook_view::{
    FirstRows, IndexKey, KeyPart, KeyRange, LOOKUP_ROWS_MAX, SnapshotError, ViewHandle, comparable_form,
};

use crate::context::read_at::ReadAt;
use crate::scan::computed::Computed;
use crate::scan::relations::{TopicScan, ViewScan};
use crate::scan::row_steps::{RowSteps, scan_below};

/// If an index has too many rows or is not built yet, a scan tries the next best one.
const ATTEMPTS_MAX: usize = 3;

/// A way to read the rows of a query from the key or from an index. Its values can be parameters.
#[derive(Clone, Debug)]
pub(crate) struct RangeScan {
    pub key: Arc<IndexKey>,
    /// For each of the first parts, the values of which it equals one. A value can also be an array of them.
    equal: Vec<Vec<Computed>>,
    /// The conditions on the next part.
    from: Option<Computed>,
    to: Option<Computed>,
    pattern: Option<Computed>,
    /// Whether the query needs only the first rows in the order of the next part.
    is_ordered: bool,
}

/// What a condition requires of a value. A limit is included.
enum Test {
    Equal(Vec<Computed>),
    From(Computed),
    To(Computed),
    Like(Computed),
}

/// Tells each scan of stored rows in `plan` if only its first rows are needed.
pub(crate) fn with_ordered_limits(plan: LogicalPlan, state: &dyn Session) -> Result<LogicalPlan, SqlError> {
    let marked = transform_plan(plan, &mut |node| {
        let scan = matches!(node, LogicalPlan::Sort(_) | LogicalPlan::Limit(_)).then(|| scan_below(&node)).flatten();
        let steps = scan.and_then(stored_rows).and_then(|_| RowSteps::compile(&node, state, &|_| false));
        let Some(steps) = steps.filter(|steps| steps.order.is_some()).map(Arc::new) else {
            return Ok(Transformed::no(node));
        };

        node.transform_up(on_plan(&mut |node| {
            let LogicalPlan::TableScan(scan) = node else { return Ok(Transformed::no(node)) };
            let source = limited(&scan, &steps).map_or_else(|| Arc::clone(&scan.source), provider_as_source);
            Ok(Transformed::yes(LogicalPlan::TableScan(TableScan { source, ..scan })))
        }))
    });
    Ok(marked.map_err(to_sql_error)?.data)
}

/// The stored rows that `scan` reads, and the steps that [`with_ordered_limits`] has given to it.
/// `None` if there are none, or if they do not have the columns that the query knows, as after an uncommitted `ALTER
/// TABLE` (`has_same_rows`).
pub(crate) fn stored_rows(scan: &TableScan) -> Option<(ViewHandle, Option<Arc<RowSteps>>)> {
    let provider = source_as_provider(&scan.source).ok()?;
    if let Some(scan) = provider.downcast_ref::<ViewScan>() {
        return Some((scan.view.clone(), scan.limit.clone()));
    }
    let scan = provider.downcast_ref::<TopicScan>()?;
    Some((scan.stored.as_ref().filter(|table| table.has_same_rows)?.rows.clone(), scan.limit.clone()))
}

/// At least the rows at `lsn` that a query with these `filters` and this `limit` needs. `None` if that needs a scan.
pub(crate) fn read_range(
    state: &dyn Session,
    (view, at): (&ViewHandle, &ReadAt),
    lsn: Lsn,
    (filters, limit): (&[Expr], Option<&RowSteps>),
) -> Result<Option<RecordBatch>, SnapshotError> {
    for scan in RangeScan::all(view, filters, limit, state).iter().take(ATTEMPTS_MAX) {
        if let Some(rows) = scan.read((view, lsn), limit, &[], LOOKUP_ROWS_MAX)? {
            at.note_index(view, Some(&scan.key));
            return Ok(Some(rows));
        }
    }
    Ok(None)
}

impl RangeScan {
    /// The ranges of keys and indexes that can spare the query a full scan, the best one first. `steps` are what the
    /// query does with the rows.
    pub fn all(view: &ViewHandle, filters: &[Expr], steps: Option<&RowSteps>, state: &dyn Session) -> Vec<Self> {
        let schema = view.schema();
        let tests = Vec::from_iter(filters.iter().flat_map(|filter| tests_of(filter, &schema, state)));
        let order = steps.and_then(|steps| steps.order.as_ref());
        let order = order.map(|order| comparable_form(order.value.clone(), &schema));
        if tests.is_empty() && order.is_none() {
            return Vec::new();
        }

        let mut all = Vec::from_iter(view.index_keys().into_iter().map(|key| Self::new(key, &tests, order.as_ref())));
        all.retain(|scan| scan.rank() != (0, 0));
        all.sort_by_key(|scan| {
            let is_whole_key = scan.equal.len() == scan.key.parts.len() && is_key(view, &scan.key);
            Reverse((is_whole_key, scan.rank()))
        });
        all
    }

    /// The number of parts that it compares for equality.
    pub fn equal_parts(&self) -> usize {
        self.equal.len()
    }

    /// Reads the rows in this range as of `lsn`. Returns `None` if the caller has to scan. `steps` must be those with
    /// which it was chosen.
    ///
    /// For `ORDER BY … LIMIT`, the read stops when enough rows have passed the filters. That works only within one
    /// range, because the ranges of several equal values are not in one order. If the sort has further keys, the rows
    /// that tie with the last one are needed too.
    pub fn read(
        &self,
        (view, lsn): (&ViewHandle, Lsn),
        steps: Option<&RowSteps>,
        parameters: &[ScalarValue],
        rows_max: usize,
    ) -> Result<Option<RecordBatch>, SnapshotError> {
        let Some(equal) = self.equal_values(parameters, rows_max) else { return Ok(None) };
        let limit = |value: &Option<Computed>| {
            let value = converted(&value.as_ref()?.value(parameters)?, &self.key.parts[equal.len()])?;
            Some(value).filter(|value| value.is_valid(0))
        };
        let (start, end) = self.prefix_limits(parameters).unwrap_or_default();
        let from = start.or_else(|| limit(&self.from));
        let to = end.or_else(|| limit(&self.to));

        let passing = |rows: &RecordBatch| steps?.passing(rows, parameters);
        let is_one_range = equal.first().is_none_or(|values| values.len() <= 1);
        let first = steps.filter(|_| self.is_ordered && is_one_range).and_then(|steps| {
            let order = steps.order.as_ref()?;
            Some(FirstRows {
                count: steps.needed(parameters).filter(|count| *count < rows_max)?,
                is_descending: order.options.descending,
                has_nulls_first: order.options.nulls_first,
                needs_ties: order.has_more_keys,
                passing: &passing,
            })
        });

        if equal.is_empty() && from.is_none() && to.is_none() && first.is_none() {
            return Ok(None);
        }
        view.range(lsn, &KeyRange { key: &self.key, equal, from, to, first, rows_max })
    }

    fn new(key: Arc<IndexKey>, tests: &[(Expr, Test)], order: Option<&Expr>) -> Self {
        let values = |part: &Arc<KeyPart>| {
            tests.iter().find_map(|(value, test)| match test {
                Test::Equal(values) if is_part(value, part) => Some(values.clone()),
                _ => None,
            })
        };
        let equal = Vec::from_iter(key.parts.iter().map_while(values));

        let next = key.parts.get(equal.len()).cloned();
        let is_next = |value: &Expr| next.as_ref().is_some_and(|next| is_part(value, next));
        let mut scan = Self { key, equal, from: None, to: None, pattern: None, is_ordered: order.is_some_and(is_next) };
        for (_, test) in tests.iter().filter(|(value, _)| is_next(value)) {
            let (slot, value) = match test {
                Test::From(value) => (&mut scan.from, value),
                Test::To(value) => (&mut scan.to, value),
                Test::Like(value) => (&mut scan.pattern, value),
                Test::Equal(_) => continue,
            };
            slot.get_or_insert_with(|| value.clone());
        }
        scan
    }

    fn rank(&self) -> (usize, usize) {
        let is_prefix = self.pattern.is_some();
        let limits = [self.from.is_some() || is_prefix, self.to.is_some() || is_prefix, self.is_ordered];
        (self.equal.len(), limits.into_iter().filter(|has| *has).count())
    }

    /// All combinations of the equal values, with one array for each part. `None` if they are more than `count_max`.
    fn equal_values(&self, parameters: &[ScalarValue], count_max: usize) -> Option<Vec<ArrayRef>> {
        let of_part = |(values, part): (&Vec<Computed>, &Arc<KeyPart>)| {
            let elements = |value: &Computed| {
                let value = value.value(parameters)?;
                converted(&value.as_list_opt::<i32>().map(|list| list.value(0)).unwrap_or(value), part)
            };
            let values = values.iter().map(elements).collect::<Option<Vec<_>>>()?;
            let values = concat(&Vec::from_iter(values.iter().map(AsRef::as_ref))).ok()?;
            // Nothing equals NULL, or a number outside the range of the type.
            filter(&values, &is_not_null(&values).ok()?).ok()
        };
        combinations(self.equal.iter().zip(&self.key.parts).map(of_part).collect::<Option<_>>()?, count_max)
    }

    /// The limits of the texts that begin like the pattern of LIKE.
    fn prefix_limits(&self, parameters: &[ScalarValue]) -> Option<(Option<ArrayRef>, Option<ArrayRef>)> {
        let pattern = cast(&self.pattern.as_ref()?.value(parameters)?, &DataType::Utf8).ok()?;
        let prefix = pattern.as_string::<i32>().iter().next()??.split(['%', '_', '\\']).next()?;
        let text =
            |text: &str| converted(&(Arc::new(StringArray::from(vec![text])) as _), &self.key.parts[self.equal.len()]);

        // The upper limit is the prefix with its last character increased, so `'ab%'` gives the range from `ab` to
        // `ac`.
        let after = prefix.char_indices().rev().find_map(|(at, last)| {
            let next = (last..=char::MAX).nth(1)?;
            Some(format!("{}{next}", &prefix[..at]))
        });
        (!prefix.is_empty()).then(|| (text(prefix), after.and_then(|after| text(&after))))
    }
}

/// Arrays of one length that have each combination of `values` once. `None` if those are more than `count_max`.
pub(crate) fn combinations(mut values: Vec<ArrayRef>, count_max: usize) -> Option<Vec<ArrayRef>> {
    let count =
        values.iter().try_fold(1, |count, values| Some(count * values.len()).filter(|count| *count <= count_max))?;

    let mut repeats = 1;
    for values in values.iter_mut().filter(|values| values.len() != count) {
        let rows = UInt32Array::from_iter_values((0..count).map(|row| (row / repeats % values.len()) as u32));
        repeats *= values.len();
        *values = take(values, &rows, None).ok()?;
    }
    Some(values)
}

fn is_key(view: &ViewHandle, key: &IndexKey) -> bool {
    view.key().is_some_and(|columns| key.has_columns(&columns))
}

fn limited(scan: &TableScan, steps: &Arc<RowSteps>) -> Option<Arc<dyn TableProvider>> {
    let provider = source_as_provider(&scan.source).ok()?;
    let limit = Some(Arc::clone(steps));
    if let Some(view) = provider.downcast_ref::<ViewScan>() {
        return Some(Arc::new(ViewScan { limit, ..view.clone() }));
    }
    Some(Arc::new(TopicScan { limit, ..provider.downcast_ref::<TopicScan>()?.clone() }))
}

/// The values that `condition` compares with constants, each with what it requires.
fn tests_of(condition: &Expr, columns: &Schema, state: &dyn Session) -> Vec<(Expr, Test)> {
    let constant = |expr: &Expr| Computed::constant(expr, state);
    let test = |value: &Expr, test: Option<Test>| {
        Vec::from_iter(test.map(|test| (comparable_form(value.clone(), columns), test)))
    };
    let comparison = |value: &Expr, op: Option<Operator>, other: &Expr| match op.filter(|_| value.any_column_refs()) {
        Some(Operator::Eq) => test(value, constant(other).map(|other| Test::Equal(vec![other]))),
        Some(Operator::Gt | Operator::GtEq) => test(value, constant(other).map(Test::From)),
        Some(Operator::Lt | Operator::LtEq) => test(value, constant(other).map(Test::To)),
        _ => Vec::new(),
    };

    match condition {
        // The optimizer turns a short list into OR.
        Expr::BinaryExpr(BinaryExpr { left, op: Operator::Or, right }) => {
            match (tests_of(left, columns, state).pop(), tests_of(right, columns, state).pop()) {
                (Some((value, Test::Equal(first))), Some((other, Test::Equal(second)))) if value == other => {
                    vec![(value, Test::Equal([first, second].concat()))]
                }
                _ => Vec::new(),
            }
        }
        Expr::BinaryExpr(BinaryExpr { left, op, right }) => {
            comparison(left, Some(*op), right).into_iter().chain(comparison(right, op.swap(), left)).collect()
        }
        Expr::Between(range) if !range.negated => {
            let from = comparison(&range.expr, Some(Operator::GtEq), &range.low);
            from.into_iter().chain(comparison(&range.expr, Some(Operator::LtEq), &range.high)).collect()
        }
        Expr::InList(list) if !list.negated => {
            test(&list.expr, list.list.iter().map(constant).collect::<Option<_>>().map(Test::Equal))
        }
        Expr::ScalarFunction(call) => match (call.name(), &call.args[..]) {
            ("array_has", [array, value]) => comparison(value, Some(Operator::Eq), array),
            ("daybook_like", [value, pattern]) => test(value, constant(pattern).map(Test::Like)),
            // This call returns its argument. The planner uses it to hide a list with a parameter or NULL from the
            // optimizer.
            ("daybook_optional", [hidden]) => tests_of(hidden, columns, state),
            _ => Vec::new(),
        },
        Expr::Like(like)
            if !like.negated && !like.case_insensitive && matches!(like.escape_char, None | Some('\\')) =>
        {
            test(&like.expr, constant(&like.pattern).map(Test::Like))
        }
        _ => Vec::new(),
    }
}

/// Whether `value` is in the order of the bytes that the index has for `part`.
fn is_part(value: &Expr, part: &KeyPart) -> bool {
    let is_converted = |value: &Expr| matches!(value, Expr::Cast(cast) if *cast.expr == part.compared && keeps_order(&part.data_type, cast.field.data_type()));
    is_ordered(&part.data_type) && (*value == part.compared || is_converted(value))
}

/// A value outside the range of the part becomes NULL. A decimal is rounded, which loses no row because limits are included.
fn converted(values: &ArrayRef, part: &KeyPart) -> Option<ArrayRef> {
    let is_comparable = keeps_order(&part.data_type, values.data_type()) || values.data_type().is_null();
    is_comparable.then(|| cast(values, &part.data_type).ok())?
}

/// Whether a cast keeps each value as it is.
pub(crate) fn keeps_order(from: &DataType, to: &DataType) -> bool {
    match (from, to) {
        (DataType::Timestamp(from, Some(_)), DataType::Timestamp(to, Some(_))) => from == to,
        (DataType::Decimal128(digits, scale), DataType::Decimal128(new_digits, new_scale)) => {
            scale <= new_scale
                && i16::from(*digits) - i16::from(*scale) <= i16::from(*new_digits) - i16::from(*new_scale)
        }
        _ if from.is_signed_integer() && to.is_signed_integer() => from.primitive_width() <= to.primitive_width(),
        _ => from == to || from.is_string() && to.is_string(),
    }
}

/// Whether the stored bytes of the type sort as SQL compares its values.
pub(crate) fn is_ordered(kind: &DataType) -> bool {
    use DataType::*;
    let is_number = kind.is_integer() || kind.is_decimal() || matches!(kind, Float32 | Float64);
    is_number || kind.is_string() || matches!(kind, Date32 | Time64(_) | Timestamp(..) | Boolean | Binary)
}
