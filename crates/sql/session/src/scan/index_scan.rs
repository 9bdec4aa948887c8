//! Chooses the primary key or the index that can serve a scan, and reads that range of it.
//!
//! With an index on `(customer, time)`, the query `WHERE customer = 'ann' ORDER BY time DESC LIMIT 10` needs only ten
//! entries. A [`RangeScan`] has equal values for the first *parts* (columns or expressions) of an index, and limits or
//! an order for the next part. If several keys and indexes fit, the one with the fewest entries in its range is read.
//!
//! The scan returns at least the rows that the query needs, and the plan filters and sorts them as before. An index
//! therefore never changes an answer.
//!
//! A [`Computed`] is a compiled value, which can contain parameters. A `ViewHandle` reads the stored rows of a
//! materialized view or of a table with a key.

use std::cmp::Reverse;
use std::sync::Arc;

use datafusion::arrow::array::{Array, ArrayRef, AsArray, RecordBatch, StringArray, UInt32Array};
use datafusion::arrow::compute::{cast, concat, filter, is_not_null, take};
use datafusion::arrow::datatypes::{DataType, Schema};
use datafusion::catalog::Session;
use datafusion::common::{DFSchema, ScalarValue};
use datafusion::datasource::source_as_provider;
use datafusion::logical_expr::utils::{split_binary, split_conjunction};
use datafusion::logical_expr::{BinaryExpr, Expr, Operator, SortExpr, TableScan};
use daybook_query::comparable_form;
use daybook_types::Lsn;
use daybook_view::{FirstRows, IndexKey, KeyPart, KeyRange, LOOKUP_ROWS_MAX, RangeRows, SnapshotError, ViewHandle};

use crate::context::read_at::ReadAt;
use crate::scan::computed::Computed;
use crate::scan::relations::{TopicScan, ViewScan};

/// The most keys and indexes whose entries are counted for one read.
const RIVALS_MAX: usize = 4;
/// The most terms of an `OR` that get a range each.
const ALTERNATIVES_MAX: usize = 64;
/// If a search index serves a filter, it is faster than testing more rows than these.
const SEARCHED_ROWS_MAX: usize = 64;

/// A way to read the rows of a query from the key or from an index. Its values can be parameters.
#[derive(Clone, Debug)]
pub(crate) struct RangeScan {
    pub key: Arc<IndexKey>,
    /// For each of the first parts, the values of which it equals one. A value can also be an array of them.
    equal: Vec<Vec<Computed>>,
    /// The limits of the next parts, which are compared like a row.
    from: Vec<Computed>,
    to: Vec<Computed>,
    /// The pattern of `LIKE` for the next part.
    pattern: Option<Computed>,
    /// The first sort keys of the query, as far as the next parts have their order.
    order: Vec<SortExpr>,
}

/// What a condition requires of a value.
enum Test {
    Equal(Vec<Computed>),
    /// The limit is included. If the value equals it, the `further` values have limits too, as in `(a, b) > (1, 2)`.
    Limit {
        is_lower: bool,
        limit: Computed,
        further: Vec<(Expr, Computed)>,
    },
    Like(Computed),
}

/// The stored rows that `scan` reads. `None` if there are none, or if they do not have the columns that the query knows,
/// as after an uncommitted `ALTER TABLE` (`has_same_rows`).
pub(crate) fn stored_rows(scan: &TableScan) -> Option<ViewHandle> {
    let provider = source_as_provider(&scan.source).ok()?;
    if let Some(scan) = provider.downcast_ref::<ViewScan>() {
        return Some(scan.view.clone());
    }
    let scan = provider.downcast_ref::<TopicScan>()?;
    Some(scan.stored.as_ref().filter(|table| table.has_same_rows)?.rows.clone())
}

/// At least the rows at `lsn` that pass `filters`. `None` if that needs a scan.
pub(crate) fn read_range(
    state: &dyn Session,
    (view, at): (&ViewHandle, &ReadAt),
    lsn: Lsn,
    filters: &[Expr],
) -> Result<Option<RecordBatch>, SnapshotError> {
    let scans = RangeScan::rivals(view, RangeScan::all(view, filters, &[], state), None);
    let rows_max = range_rows_max(view, filters);
    let choices = scans.iter().filter_map(|scan| Some(vec![scan.with_values(&[], None, rows_max)?]));
    Ok(read_narrowest((view, at), lsn, choices.collect(), None, rows_max)?.map(|found| found.rows))
}

/// The most rows for which a range is better than a scan with these filters.
pub(crate) fn range_rows_max(view: &ViewHandle, filters: &[Expr]) -> usize {
    let indexes = view.search_indexes(&view.schema());
    let is_searched = indexes.iter().any(|index| filters.iter().any(|filter| index.is_used_by(filter)));
    if is_searched { SEARCHED_ROWS_MAX } else { LOOKUP_ROWS_MAX }
}

/// Reads the choice of ranges that has the fewest rows. `None` if each has too many, or is not ready.
pub(crate) fn read_narrowest(
    (view, at): (&ViewHandle, &ReadAt),
    lsn: Lsn,
    choices: Vec<Vec<KeyRange<'_>>>,
    columns: Option<&[usize]>,
    rows_max: usize,
) -> Result<Option<RangeRows>, SnapshotError> {
    // The choices share the budget, so that finding none costs no more than one read.
    let chosen = if choices.len() > 1 { view.narrowest(lsn, &choices, rows_max / choices.len())? } else { Some(0) };
    let Some(ranges) = chosen.and_then(|chosen| choices.get(chosen)) else { return Ok(None) };

    let found = view.ranges(lsn, ranges, columns, rows_max)?;
    ranges.iter().filter(|_| found.is_some()).for_each(|range| at.note_index(view, Some(range.key)));
    Ok(found)
}

impl RangeScan {
    /// The ranges of keys and indexes that can spare the query a full scan, the best one first. `order` is set if the
    /// query needs only its first rows.
    pub fn all(view: &ViewHandle, filters: &[Expr], order: &[SortExpr], state: &dyn Session) -> Vec<Self> {
        let schema = view.schema();
        let tests = Vec::from_iter(filters.iter().flat_map(|filter| tests_of(filter, &schema, state)));
        let order = Vec::from_iter(order.iter().map(|key| key.with_expr(comparable_form(key.expr.clone(), &schema))));
        if tests.is_empty() && order.is_empty() {
            return Vec::new();
        }

        let mut all = Vec::from_iter(view.index_keys().into_iter().map(|key| Self::new(key, &tests, &order, &schema)));
        all.retain(Self::is_selective);
        all.sort_by_key(|scan| {
            let is_whole_key = scan.equal.len() == scan.key.parts.len() && is_key(view, &scan.key);
            Reverse((is_whole_key, scan.rank(), scan.order.len()))
        });
        all
    }

    /// Those of `all` that can have fewer rows than the earlier ones, and than `chosen`.
    pub fn rivals(view: &ViewHandle, all: Vec<Self>, chosen: Option<&Self>) -> Vec<Self> {
        let mut rivals = Vec::<Self>::new();
        for scan in all.into_iter().filter(|scan| !scan.equal.is_empty() || scan.has_limits()) {
            // An index that is still being built must not displace another.
            let is_ready = |other: &Self| is_key(view, &other.key) || view.is_built(&other.key);
            let is_needless = rivals.iter().chain(chosen).any(|other| other.is_within(&scan) && is_ready(other));
            if !is_needless && rivals.len() < RIVALS_MAX {
                rivals.push(scan);
            }
        }
        rivals
    }

    /// One range for each term of an `OR` among `filters`, if all its terms have one.
    pub fn of_alternatives(view: &ViewHandle, filters: &[Expr], state: &dyn Session) -> Option<Vec<Self>> {
        let is_list = |filter: &Expr| matches!(tests_of(filter, &view.schema(), state)[..], [(_, Test::Equal(_))]);
        filters.iter().find_map(|filter| {
            let alternatives = split_binary(filter, Operator::Or);
            // A list of values for one part is a single range.
            if !(2..=ALTERNATIVES_MAX).contains(&alternatives.len()) || is_list(filter) {
                return None;
            }

            let others = Vec::from_iter(filters.iter().filter(|other| *other != filter).cloned());
            let common = Self::all(view, &others, &[], state);
            let best = |alternative: &&Expr| {
                let terms = Vec::from_iter(split_conjunction(alternative).into_iter().chain(&others).cloned());
                let is_its_own = |scan: &Self| !common.iter().any(|other| other.is_within(scan));
                Self::all(view, &terms, &[], state).into_iter().find(is_its_own)
            };
            alternatives.iter().map(best).collect()
        })
    }

    /// All rows in the order of the relation's key, for a query that needs any few of them.
    pub fn of_whole_key(view: &ViewHandle) -> Option<Self> {
        let key = view.index_keys().into_iter().find(|key| is_key(view, key) && !key.parts.is_empty())?;
        Some(Self::new(key, &[], &[], &view.schema()))
    }

    /// The number of parts that it compares for equality.
    pub fn equal_parts(&self) -> usize {
        self.equal.len()
    }

    /// The number of the query's sort keys in whose order it reads.
    pub fn ordered_parts(&self) -> usize {
        self.order.len()
    }

    /// Whether it has a condition or an order.
    pub fn is_selective(&self) -> bool {
        self.rank() != (0, 0)
    }

    /// The range for these `parameters`, or only its first `count` rows. `None` if it has all rows of the relation, or more
    /// than `rows_max` equal values.
    ///
    /// The ranges of several equal values are not in one order, so an ordered read of them cannot end early.
    pub fn with_values(
        &self,
        parameters: &[ScalarValue],
        count: Option<usize>,
        rows_max: usize,
    ) -> Option<KeyRange<'_>> {
        let equal = self.equal_values(parameters, rows_max)?;
        let (start, end) = self.prefix_limits(parameters).unwrap_or_default();
        let from = start.map_or_else(|| self.limits(&self.from, parameters), |start| vec![start]);
        let to = end.map_or_else(|| self.limits(&self.to, parameters), |end| vec![end]);

        let is_one_range = equal.first().is_none_or(|values| values.len() <= 1);
        let first = count.filter(|_| is_one_range || self.order.is_empty()).map(|count| FirstRows {
            count,
            is_descending: self.order.first().is_some_and(|key| !key.asc),
            has_nulls_first: self.order.first().is_none_or(|key| key.nulls_first),
        });
        let has_all_rows = equal.is_empty() && from.is_empty() && to.is_empty() && first.is_none();
        (!has_all_rows).then_some(KeyRange { key: &self.key, equal, from, to, first })
    }

    /// If the range is a list of whole keys of `view`, their values, with one array for each column.
    pub fn whole_keys(&self, view: &ViewHandle, parameters: &[ScalarValue], count_max: usize) -> Option<Vec<ArrayRef>> {
        let schema = view.schema();
        let has_column_type = |(part, column): (&Arc<KeyPart>, usize)| {
            part.compared.try_as_col().is_some() && part.data_type == *schema.field(column).data_type()
        };
        let is_whole = self.equal.len() == self.key.parts.len()
            && is_key(view, &self.key)
            && self.key.parts.iter().zip(view.key()?).all(has_column_type);
        is_whole.then(|| self.equal_values(parameters, count_max))?
    }

    fn new(key: Arc<IndexKey>, tests: &[(Expr, Test)], order: &[SortExpr], columns: &Schema) -> Self {
        let values = |part: &Arc<KeyPart>| {
            tests.iter().find_map(|(value, test)| match test {
                Test::Equal(values) if is_part(value, part) => Some(values.clone()),
                _ => None,
            })
        };
        let equal = Vec::from_iter(key.parts.iter().map_while(values));
        let next = &key.parts[equal.len()..];

        let mut from = Vec::new();
        let mut to = Vec::new();
        let mut pattern = None;
        for (_, test) in tests.iter().filter(|(value, _)| next.first().is_some_and(|next| is_part(value, next))) {
            match test {
                Test::Limit { is_lower, limit, further } => {
                    let further = further.iter().zip(&next[1..]).take_while(|((value, _), part)| is_part(value, part));
                    let limits = [limit].into_iter().chain(further.map(|((_, limit), _)| limit));
                    let limits = Vec::from_iter(limits.cloned());
                    let known = if *is_lower { &mut from } else { &mut to };
                    if limits.len() > known.len() {
                        *known = limits;
                    }
                }
                Test::Like(own) => _ = pattern.get_or_insert_with(|| own.clone()),
                Test::Equal(_) => {}
            }
        }

        // A read has one direction. It can put the NULLs of the first part at either end, but those of the others are lowest.
        let can_be_null = |key: &SortExpr| {
            let column = key.expr.try_as_col().and_then(|column| columns.field_with_name(&column.name).ok());
            column.is_none_or(|column| column.is_nullable())
        };
        let follows = |(at, (key, part)): &(usize, (&SortExpr, &Arc<KeyPart>))| {
            let has_direction = key.asc == order[0].asc && (key.nulls_first == key.asc || !can_be_null(key));
            is_part(&key.expr, part) && (*at == 0 || has_direction)
        };
        let order = order[..order.iter().zip(next).enumerate().take_while(follows).count()].to_vec();
        Self { key, equal, from, to, pattern, order }
    }

    fn has_limits(&self) -> bool {
        !self.from.is_empty() || !self.to.is_empty() || self.pattern.is_some()
    }

    /// Whether it tests all that `other` does.
    fn is_within(&self, other: &Self) -> bool {
        let [own, others] =
            [self, other].map(|scan| &scan.key.parts[..scan.equal.len() + usize::from(scan.has_limits())]);
        others.iter().all(|part| own.iter().any(|own| own.compared == part.compared))
    }

    fn rank(&self) -> (usize, usize) {
        let is_prefix = self.pattern.is_some();
        let limits = [!self.from.is_empty() || is_prefix, !self.to.is_empty() || is_prefix, !self.order.is_empty()];
        (self.equal.len(), limits.into_iter().filter(|has| *has).count())
    }

    /// The first values of `limits` that the key can use. One that had to be rounded is the last.
    fn limits(&self, limits: &[Computed], parameters: &[ScalarValue]) -> Vec<ArrayRef> {
        let mut values = Vec::new();
        for (limit, part) in limits.iter().zip(&self.key.parts[self.equal.len()..]) {
            let Some(given) = limit.value(parameters) else { break };
            let Some(value) = converted(&given, part).filter(|value| value.is_valid(0)) else { break };
            values.push(value);
            if given.data_type().is_decimal() && *given.data_type() != part.data_type {
                break;
            }
        }
        values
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

/// Whether `condition` is never true for a row in which all `columns` are NULL.
pub(crate) fn needs_a_value(condition: &Expr, columns: &DFSchema, state: &dyn Session) -> bool {
    let is_own = |value: &Expr| value.try_as_col().is_some();
    condition.column_refs().into_iter().all(|column| columns.has_column(column))
        && tests_of(condition, columns.as_arrow(), state).iter().any(|(value, _)| is_own(value))
}

/// The values that `condition` compares with constants, each with what it requires.
fn tests_of(condition: &Expr, columns: &Schema, state: &dyn Session) -> Vec<(Expr, Test)> {
    let constant = |expr: &Expr| Computed::constant(expr, state);
    let test = |value: &Expr, test: Option<Test>| {
        Vec::from_iter(test.map(|test| (comparable_form(value.clone(), columns), test)))
    };
    let limit =
        |is_lower: bool, limit: &Expr| Some(Test::Limit { is_lower, limit: constant(limit)?, further: Vec::new() });
    let comparison = |value: &Expr, op: Option<Operator>, other: &Expr| match op.filter(|_| value.any_column_refs()) {
        Some(Operator::Eq) => test(value, constant(other).map(|other| Test::Equal(vec![other]))),
        Some(Operator::Gt | Operator::GtEq) => test(value, limit(true, other)),
        Some(Operator::Lt | Operator::LtEq) => test(value, limit(false, other)),
        _ => Vec::new(),
    };

    match condition {
        // The optimizer turns a short list into OR.
        Expr::BinaryExpr(BinaryExpr { left, op: Operator::Or, right }) => {
            match (tests_of(left, columns, state).pop(), tests_of(right, columns, state).pop()) {
                (Some((value, Test::Equal(first))), Some((other, Test::Equal(second)))) if value == other => {
                    vec![(value, Test::Equal([first, second].concat()))]
                }
                _ => {
                    let (is_lower, limits) = row_limits(condition).unwrap_or_default();
                    let mut limits = limits
                        .into_iter()
                        .map_while(|(value, limit)| Some((comparable_form(value.clone(), columns), constant(limit)?)));
                    let first = limits.next();
                    let further = limits.collect();
                    Vec::from_iter(first.map(|(value, limit)| (value, Test::Limit { is_lower, limit, further })))
                }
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

/// Recognizes a comparison of rows, which the planner and many applications write as `a > 1 OR a = 1 AND b > 2`. Returns
/// whether it is a lower limit, and each value with its limit.
fn row_limits(condition: &Expr) -> Option<(bool, Vec<(&Expr, &Expr)>)> {
    let Expr::BinaryExpr(BinaryExpr { left, op: Operator::Or, right }) = condition else {
        let (value, op, limit) = compared(condition).filter(|(_, op, _)| *op != Operator::Eq)?;
        return Some((matches!(op, Operator::Gt | Operator::GtEq), vec![(value, limit)]));
    };

    [(left, right), (right, left)].into_iter().find_map(|(decided, tied)| {
        let (value, op, limit) = compared(decided).filter(|(_, op, _)| matches!(op, Operator::Lt | Operator::Gt))?;
        let is_lower = op == Operator::Gt;
        let terms = split_conjunction(tied);
        terms.iter().find(|term| compared(term) == Some((value, Operator::Eq, limit)))?;

        let further = terms.into_iter().filter_map(row_limits).filter(|(own, _)| *own == is_lower).take(1);
        Some((is_lower, [(value, limit)].into_iter().chain(further.flat_map(|(_, limits)| limits)).collect()))
    })
}

/// A comparison by `=` or by order, with the side that has columns first.
fn compared(condition: &Expr) -> Option<(&Expr, Operator, &Expr)> {
    use Operator::{Eq, Gt, GtEq, Lt, LtEq};
    let Expr::BinaryExpr(BinaryExpr { left, op: op @ (Eq | Lt | LtEq | Gt | GtEq), right }) = condition else {
        return None;
    };
    Some(if left.any_column_refs() { (left, *op, right) } else { (right, op.swap()?, left) })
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
