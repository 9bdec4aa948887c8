//! Reads the rows of one table or materialized view in a short plan.
//!
//! `WHERE id = $1` gives a value for the whole primary key, so it becomes the lookup of one `key`. With an index on
//! `(customer, time)`, `WHERE customer = $1 ORDER BY time LIMIT 10` becomes a range of that index. `id = $1 OR customer = $2`
//! becomes two ranges. The values can also be constants, or come from a join or an outer query. If no key or index fits,
//! a small relation is read completely, and a large one has no short plan.
//!
//! If several indexes fit, each execution reads the one with the fewest entries. An index that gives the order competes
//! with the length of the prefix that the sort asks for, so a filter that drops most of its rows makes it lose.
//!
//! A session that writes finds keys through `TableLookup`, which includes its uncommitted rows, and does not wait. In any
//! other read, all uncommitted rows take the place of the stored rows with their keys.

use std::sync::Arc;

use datafusion::arrow::array::{ArrayRef, Int64Array, RecordBatch};
use datafusion::arrow::compute::{SortOptions, concat_batches, filter_record_batch};
use datafusion::arrow::datatypes::{DataType, Field, FieldRef, SchemaRef};
use datafusion::common::ScalarValue;
use datafusion::datasource::source_as_provider;
use datafusion::logical_expr::{self as logical, BinaryExpr, Expr, LogicalPlan, TableScan};
use daybook_table::write::WritableTable;
use daybook_table::{Relation, VersionRequest};
use daybook_view::{KeyRange, LOOKUP_ROWS_MAX, RangeRows, SnapshotError, TableHandle, ViewHandle};
use futures::FutureExt;

use super::compile::{Compiler, Order, ROWS_OF_LIST, ROWS_OF_PAGE, ROWS_OF_RANGE, ROWS_OF_RELATION_MIN, Wanted};
use super::expression::{Expression, batch, evaluate_all};
use super::given_rows::{scanned_columns, with_columns};
use super::nearest::NearestRows;
use super::row_order::RowOrder;
use super::{Node, Operator, Outcome, Reading, Refusal, Run};
use crate::scan::computed::{Computed, parameter_index};
use crate::scan::index_scan::{RangeScan, range_rows_max, read_narrowest, stored_rows};
use crate::scan::relations::{TopicScan, ViewScan};
use crate::scan::table_history::note_history;
use crate::scan::table_lookup::{TableLookup, names_keys};
use crate::scan::table_scan::report_omitted;

/// A whole range is read instead of a prefix if it has at most this many times as many rows, because a prefix can grow.
const ROWS_PER_PREFIX_ROW: usize = 2;
/// So is a range of this many rows, which costs about as much as one failed prefix.
const NARROW_ROWS: usize = 64;
/// Each read of a range decodes all rows that the transaction has written to the table.
const WRITTEN_ROWS_MAX: usize = 1024;

#[derive(Debug)]
struct Read {
    input: StoredInput,
    /// Each column of the key, with the value that it must equal.
    key: Option<Vec<(FieldRef, Computed)>>,
    /// The ranges of each choice together have all needed rows. If a join gives the values of `key`, a choice reads the
    /// rows when they are several.
    choices: Vec<Vec<RangeScan>>,
    ordered: Option<OrderedRange>,
    /// With the sort key in whose order it reads.
    nearest: Option<(NearestRows, Vec<Expression>)>,
    /// The most rows of the ranges, or of the whole relation.
    rows_max: usize,
    /// Whether the filter above relies on `key`, so that no other rows may be returned.
    is_exact: bool,
    columns: Vec<usize>,
    schema: SchemaRef,
}

/// A further choice, whose read can end early.
#[derive(Debug)]
struct OrderedRange {
    range: RangeScan,
    /// The index in `Run::prefixes`.
    prefix: usize,
    /// The sort keys in whose order it reads.
    keys: Vec<Expression>,
}

/// Returns one row with the number of rows.
#[derive(Debug)]
struct Count {
    input: StoredInput,
    schema: SchemaRef,
}

#[derive(Debug)]
struct StoredInput {
    view: ViewHandle,
    /// Set if `view` is the rows of a table.
    table: Option<ReadTable>,
}

#[derive(Debug)]
struct ReadTable {
    stored: TableHandle,
    relation: Arc<Relation>,
    topic: String,
    /// Set if SQL can write to it by its key.
    writable: Option<Arc<WritableTable>>,
}

impl Compiler<'_> {
    pub(super) fn read(&mut self, scan: &TableScan, wanted: Wanted) -> Outcome<Node> {
        let input = StoredInput::of(scan).ok_or(Refusal::NoStoredRows)?;
        let view = &input.view;
        let mut filters = scan.filters.clone();
        filters.extend(wanted.terms.into_iter().filter(|term| !scan.filters.contains(term)));

        let schema = view.schema();
        let with_value = |column: usize| {
            let field = &schema.fields()[column];
            Some((field, filters.iter().find_map(|filter| required_value(filter, field))?))
        };
        let key = view.key().and_then(|key| key.into_iter().map(with_value).collect::<Option<Vec<_>>>());
        // A range can have more rows than the conditions allow, but the lookup of one key is exact. So the conditions that
        // give it need not be tested again.
        let one_key = key.as_ref().filter(|key| !key.iter().any(|(_, value)| self.is_from_join(value)));
        let is_applied = |condition: &&Expr| {
            one_key.into_iter().flatten().any(|(field, value)| required_value(condition, field) == Some(*value))
        };
        let applied = filters.iter().filter(is_applied).cloned().collect();

        let is_exact = one_key.is_some();
        let order = wanted.order.filter(|_| key.is_none());
        let (choices, ordered) =
            if is_exact { Default::default() } else { self.choices(view, &filters, order.as_ref()) };

        let nearest = order.as_ref().and_then(|order| {
            let nearest = NearestRows::new(view, order, &filters, sees_all_rows(scan), self.state)?;
            Some((nearest, self.expressions([&order.keys[0].expr], &scan.projected_schema).ok()?))
        });
        let rows_max = range_rows_max(view, &filters);

        let costs = choices.iter().map(|ranges| ranges.iter().map(|range| cost_of(range, false)).sum());
        let cost = match costs.chain(ordered.iter().map(|range| cost_of(range, true))).min() {
            _ if key.is_some() => 1,
            _ if nearest.is_some() => ROWS_OF_PAGE,
            None if !view.has_few_rows() => return Err(Refusal::LargeRelation),
            // Only a physical plan looks up a key of the type `numeric`.
            None if input.table.as_ref().is_some_and(|table| table.has_named_keys(&scan.filters)) => {
                return Err(Refusal::Expression);
            }
            None => view.row_count().max(ROWS_OF_RELATION_MIN),
            Some(cost) => cost,
        };
        self.uses_keys |=
            key.is_some() || nearest.is_some() || choices.iter().flatten().chain(&ordered).any(RangeScan::is_selective);

        let ordered = ordered.zip(order).map(|(range, Order { keys, prefix })| {
            let keys = keys[..range.ordered_parts()].iter().map(|key| &key.expr);
            self.expressions(keys, &scan.projected_schema).map(|keys| OrderedRange { range, prefix, keys })
        });
        let ordered = ordered.transpose()?;

        let column =
            |(field, value): (&FieldRef, &Expr)| Some((Arc::clone(field), Computed::constant(value, self.state)?));
        let key = key.map(|key| key.into_iter().map(column).collect::<Option<_>>().ok_or(Refusal::Expression));
        let read = Read {
            key: key.transpose()?,
            input,
            choices,
            ordered,
            nearest,
            rows_max,
            is_exact,
            columns: scanned_columns(scan),
            schema: Arc::clone(scan.projected_schema.inner()),
        };
        Ok(Node { applied, ..Node::new(read, cost) })
    }

    /// A node with the number of rows of `plan`, if these are all rows of a relation.
    pub(super) fn row_count_of(&self, mut plan: &LogicalPlan, schema: &SchemaRef) -> Option<Node> {
        while let LogicalPlan::SubqueryAlias(alias) = plan {
            plan = &alias.input;
        }
        let LogicalPlan::TableScan(scan @ TableScan { fetch: None, skip: None, .. }) = plan else { return None };
        Some(Node::new(Count { input: StoredInput::of(scan)?, schema: Arc::clone(schema) }, 1))
    }

    /// The ways to read at least the rows that pass `filters`, and one that gives them in `order`.
    fn choices(
        &self,
        view: &ViewHandle,
        filters: &[Expr],
        order: Option<&Order>,
    ) -> (Vec<Vec<RangeScan>>, Option<RangeScan>) {
        let keys = order.map_or(&[][..], |order| &order.keys);
        let all = RangeScan::all(view, filters, keys, self.state);
        let ordered = order.and_then(|_| match keys {
            [] => all.first().cloned().or_else(|| RangeScan::of_whole_key(view)),
            _ => all.iter().find(|range| range.ordered_parts() > 0).cloned(),
        });

        let rivals = RangeScan::rivals(view, all, ordered.as_ref()).into_iter().map(|range| vec![range]);
        (rivals.chain(RangeScan::of_alternatives(view, filters, self.state)).collect(), ordered)
    }

    fn is_from_join(&self, value: &Expr) -> bool {
        let Expr::Placeholder(parameter) = value else { return false };
        parameter_index(&parameter.id).is_some_and(|at| self.join_values.contains(&at))
    }
}

impl Operator for Read {
    fn rows(&self, run: &mut Run<'_>) -> Outcome<RecordBatch> {
        let key = self.key_values(&run.values);
        let rows = match self.rows_with_writes(key.as_deref(), run) {
            Some(rows) => with_columns(&rows, &self.columns, &self.schema)?,
            None if !self.input.is_written(run) => self.stored_rows(key, run)?,
            None => self.with_written_rows(run)?,
        };
        run.spend(rows.num_rows())?;
        Ok(rows)
    }
}

impl Read {
    /// The rows of whole keys of a table that SQL can write, if the session writes.
    fn rows_with_writes(&self, key: Option<&[ScalarValue]>, run: &Run<'_>) -> Option<RecordBatch> {
        let at = run.reading.at;
        let table = self.input.table.as_ref().filter(|_| at.is_writing() && !at.rules().is_as_of)?;
        let writable = table.writable.as_ref()?;
        let values: Vec<ArrayRef> = match (key, self.choices.first().map_or(&[][..], Vec::as_slice)) {
            (Some(key), _) if key.iter().any(ScalarValue::is_null) => return None,
            (Some(key), _) => key.iter().map(|value| value.to_array().ok()).collect::<Option<_>>()?,
            (None, [only]) => only.whole_keys(&self.input.view, &run.values, run.rows_left)?,
            (None, _) => return None,
        };

        let columns = self.input.view.key()?;
        let of_column = |column: &usize| Some(Arc::clone(&values[columns.iter().position(|own| own == column)?]));
        let values = writable.definition.primary_key.iter().map(of_column).collect::<Option<Vec<_>>>()?;
        let lookup = TableLookup::new(Arc::clone(writable), Some(table.stored.clone()), run.reading.shared, at);
        // The lookup waits only if the table is far behind.
        let rows = lookup.rows(&values).now_or_never()??;
        at.note_index(&self.input.view, None);
        Some(rows)
    }

    fn stored_rows(&self, key: Option<Vec<ScalarValue>>, run: &mut Run<'_>) -> Outcome<RecordBatch> {
        self.input.check(run)?;
        let view = &self.input.view;
        if let Some(key) = key {
            if let Some(rows) = self.past_rows(&key, run) {
                return Ok(rows);
            }
            let found = view.lookup(run.reading.lsn, &key).map_err(|error| self.input.refusal(error))?;
            let mut found = found.ok_or(Refusal::Unreadable)?;
            // A view can have a group for NULL, but nothing equals NULL.
            if key.iter().any(ScalarValue::is_null) {
                found.clear();
            }
            run.reading.at.note_index(view, None);
            return self.joined(found.iter().map(|rows| with_columns(rows, &self.columns, &self.schema)));
        }
        if self.is_exact {
            return Err(Refusal::Expression);
        }

        if let Some(rows) = self.nearest_rows(run)? {
            return Ok(rows);
        }

        let (parts, last) = self.rows_without_key(&self.columns, run)?;
        let rows =
            self.joined(parts.iter().map(|rows| batch(&self.schema, rows.columns().to_vec(), rows.num_rows())))?;
        self.note_prefix(last.map(|last| rows.slice(last, 1)), run)?;
        Ok(rows)
    }

    /// For `AS OF`, the row of `key` in the history of a table, unless that needs a wait or fails.
    fn past_rows(&self, key: &[ScalarValue], run: &Run<'_>) -> Option<RecordBatch> {
        let Reading { at, lsn, .. } = run.reading;
        let history = self.input.table.as_ref()?.stored.history.as_ref().filter(|_| at.rules().is_as_of)?;
        let versions = history.reached(lsn).filter(|versions| versions.start() <= lsn && versions.finds_keys())?;

        let keys = key.iter().map(|value| value.to_array().ok()).collect::<Option<Vec<_>>>()?;
        let request =
            VersionRequest { reader: &history.reader, at: lsn, keys: Some(&keys), columns: Some(&self.columns) };
        let found = versions.rows(&request).and_then(Iterator::collect::<Result<Vec<_>, _>>).ok()?;
        note_history(at, &history.reader, true);
        self.joined(found.iter().map(|rows| with_columns(rows, &self.columns, &self.schema))).ok()
    }

    fn nearest_rows(&self, run: &mut Run<'_>) -> Outcome<Option<RecordBatch>> {
        let Some((nearest, key)) = &self.nearest else { return Ok(None) };
        let found = nearest.read(&self.input.view, &self.columns, run).map_err(|error| self.input.refusal(error))?;
        let Some((rows, has_more)) = found else { return Ok(None) };

        let rows = batch(&self.schema, rows.columns().to_vec(), rows.num_rows())?;
        if has_more {
            let distances = evaluate_all(key, &rows, run)?;
            let order = RowOrder::of(&distances, &distances, &[SortOptions::new(false, false)])?;
            let last = order.sorted(rows.num_rows()).pop();
            run.prefixes[nearest.prefix].last = last.map(|last| vec![distances[0].slice(last as usize, 1)]);
        }
        Ok(Some(rows))
    }

    /// The stored rows whose keys the transaction has not written, and all rows that it has written.
    fn with_written_rows(&self, run: &mut Run<'_>) -> Outcome<RecordBatch> {
        let Reading { at, shared, .. } = run.reading;
        let table = self.input.table.as_ref().and_then(|table| table.writable.as_ref());
        let table = table.filter(|_| !self.is_exact && !at.rules().is_as_of).ok_or(Refusal::OwnWrites)?;
        self.input.check(run)?;

        let own =
            at.read_writes(&shared.shard, &table.definition, |writes| writes.written_rows(table, WRITTEN_ROWS_MAX));
        let own = own.ok().flatten().ok_or(Refusal::OwnWrites)?;
        let (mut parts, last) = self.rows_without_key(&Vec::from_iter(0..own.num_columns()), run)?;
        let last = last.map(|last| with_columns(&parts[0].slice(last, 1), &self.columns, &self.schema));
        self.note_prefix(last.transpose()?, run)?;

        for rows in &mut parts {
            let is_kept = at.read_writes(&shared.shard, &table.definition, |writes| {
                let keys = table.deletions(rows)?.hashes;
                Ok(Vec::from_iter(keys.iter().map(|key| !writes.has_written(&table.definition.topic, key))))
            });
            *rows = filter_record_batch(rows, &is_kept.map_err(|_| Refusal::OwnWrites)?.into())?;
        }
        self.joined(parts.iter().chain([&own]).map(|rows| with_columns(rows, &self.columns, &self.schema)))
    }

    /// These `columns` of the ranges, or else of all rows. If a range has ended early, also the index of its last row.
    fn rows_without_key(&self, columns: &[usize], run: &Run<'_>) -> Outcome<(Vec<RecordBatch>, Option<usize>)> {
        let view = &self.input.view;
        let unreadable = |error| self.input.refusal(error);
        if let Some(RangeRows { rows, last }) = self.rows_of_ranges(columns, run).map_err(unreadable)? {
            return Ok((vec![rows], last));
        }

        if self.rows_max < LOOKUP_ROWS_MAX && view.row_count() > self.rows_max as u64 {
            return Err(Refusal::TooManyRows);
        }
        let found = view.all_if_few(run.reading.lsn, columns).map_err(unreadable)?;
        run.reading.at.note_read(|| format!("Full scan on {}", view.name()));
        Ok((found.ok_or(Refusal::TooManyRows)?, None))
    }

    /// Tells the sort the `last` row of its prefix, if more rows can follow.
    fn note_prefix(&self, last: Option<RecordBatch>, run: &mut Run<'_>) -> Outcome<()> {
        if let Some((ordered, last)) = self.ordered.as_ref().zip(last) {
            run.prefixes[ordered.prefix].last = Some(evaluate_all(&ordered.keys, &last, run)?);
        }
        Ok(())
    }

    /// `None` if there are no ranges, if their index is not ready, or if they have too many rows.
    fn rows_of_ranges(&self, columns: &[usize], run: &Run<'_>) -> Result<Option<RangeRows>, SnapshotError> {
        let Reading { at, lsn, .. } = run.reading;
        let view = &self.input.view;
        let rows_left = run.rows_left.min(self.rows_max);
        let read = |choices| read_narrowest((view, at), lsn, choices, Some(columns), rows_left);

        let mut choices = Vec::from_iter(self.choices.iter().filter_map(|ranges| Self::with_values(ranges, run)));
        let ordered = self.ordered.as_ref().and_then(|OrderedRange { range, prefix, .. }| {
            let count = Some(run.prefixes[*prefix].count).filter(|count| *count <= rows_left);
            range.with_values(&run.values, count, run.rows_left)
        });

        match ordered.map(|range| (range.first, range)) {
            Some((Some(first), range)) => {
                let rows_max = (first.count * ROWS_PER_PREFIX_ROW).max(NARROW_ROWS).min(run.rows_left);
                let narrower = if choices.is_empty() { None } else { view.narrowest(lsn, &choices, rows_max)? };
                if let Some(found) = read(vec![narrower.map_or_else(|| vec![range], |at| choices.swap_remove(at))])? {
                    return Ok(Some(found));
                }
            }
            whole => choices.extend(whole.map(|(_, range)| vec![range])),
        }
        read(choices)
    }

    fn with_values<'r>(ranges: &'r [RangeScan], run: &Run<'_>) -> Option<Vec<KeyRange<'r>>> {
        ranges.iter().map(|range| range.with_values(&run.values, None, run.rows_left)).collect()
    }

    fn joined(&self, parts: impl Iterator<Item = Outcome<RecordBatch>>) -> Outcome<RecordBatch> {
        match <[RecordBatch; 1]>::try_from(parts.collect::<Outcome<Vec<_>>>()?) {
            Ok([only]) => Ok(only),
            Err(parts) => Ok(concat_batches(&self.schema, &parts)?),
        }
    }

    /// `None` unless each column of the key has one value.
    fn key_values(&self, values: &[ScalarValue]) -> Option<Vec<ScalarValue>> {
        self.key.as_ref()?.iter().map(|(column, value)| key_value(column, value.scalar(values)?)).collect()
    }
}

impl Operator for Count {
    fn rows(&self, run: &mut Run<'_>) -> Outcome<RecordBatch> {
        if self.input.is_written(run) {
            return Err(Refusal::OwnWrites);
        }

        self.input.check(run)?;
        let view = &self.input.view;
        let count = view.count_at(run.reading.lsn).map_err(|error| self.input.refusal(error))?;
        run.reading.at.note_read(|| format!("Row count of {}", view.name()));
        batch(&self.schema, vec![Arc::new(Int64Array::from(vec![count.cast_signed()]))], 1)
    }
}

impl StoredInput {
    fn of(scan: &TableScan) -> Option<Self> {
        let view = stored_rows(scan)?;
        let provider = source_as_provider(&scan.source).ok()?;
        let Some(table) = provider.downcast_ref::<TopicScan>() else { return Some(Self { view, table: None }) };

        let Relation::Table { definition, .. } = &*table.relation else { return None };
        let table = ReadTable {
            stored: table.stored.clone()?,
            relation: Arc::clone(&table.relation),
            topic: definition.topic.clone(),
            writable: table.lookup.as_ref().map(|lookup| Arc::clone(&lookup.table)),
        };
        // A value that does not fit its column fails the read only if the query reads that column.
        Some(Self { view: view.reading_only(scan.projection.as_deref()), table: Some(table) })
    }

    fn is_written(&self, run: &Run<'_>) -> bool {
        let writes = run.reading.at.writes.lock();
        self.table.as_ref().zip(writes.as_ref()).is_some_and(|(table, writes)| writes.has_topic(&table.topic))
    }

    /// Gives up if the table omits records, and the client would not learn of that.
    fn check(&self, run: &Run<'_>) -> Outcome<()> {
        let Some(table) = &self.table else { return Ok(()) };
        let at = run.reading.at;

        // If the table has rejected records, or keys in several partitions, the client must get a notice.
        let (records, superseded) = table.stored.counts();
        if records.rejected + superseded > 0 {
            if !run.reading.sends_reports {
                return Err(Refusal::Unreadable);
            }
            report_omitted(at, &table.relation, &table.stored);
        }
        Ok(())
    }

    fn refusal(&self, error: SnapshotError) -> Refusal {
        match (&self.table, error) {
            (Some(table), SnapshotError::NotYet { .. }) => Refusal::Behind(Box::new(table.stored.clone())),
            (_, error) => error.into(),
        }
    }
}

impl ReadTable {
    fn has_named_keys(&self, filters: &[Expr]) -> bool {
        matches!(&*self.relation, Relation::Table { definition, .. } if names_keys(definition, filters))
    }
}

/// Whether no policy and no view hides rows of the relation from the user.
fn sees_all_rows(scan: &TableScan) -> bool {
    source_as_provider(&scan.source).is_ok_and(|provider| {
        provider.downcast_ref::<TopicScan>().is_some_and(|table| table.reports_size)
            || provider.downcast_ref::<ViewScan>().is_some_and(|view| view.reports_size)
    })
}

/// The guess is a few rows if all parts of an index are given, a page for some parts or a limit, and more otherwise.
fn cost_of(range: &RangeScan, has_limit: bool) -> u64 {
    match range.equal_parts() {
        parts if parts == range.key.parts.len() => ROWS_OF_LIST,
        1.. => 2 * ROWS_OF_LIST,
        _ if has_limit && (range.ordered_parts() > 0 || !range.is_selective()) => ROWS_OF_PAGE,
        _ => ROWS_OF_RANGE,
    }
}

fn key_value(column: &Field, value: ScalarValue) -> Option<ScalarValue> {
    match (value.data_type(), column.data_type()) {
        (from, to) if from == *to => Some(value),
        // A number that is out of range matches no row.
        (from, to) if is_widening(to, &from) => value.cast_to(to).or_else(|_| ScalarValue::try_new_null(to)).ok(),
        _ => None,
    }
}

/// The expression without columns that `condition` requires `column` to equal.
fn required_value<'e>(condition: &'e Expr, column: &Field) -> Option<&'e Expr> {
    let Expr::BinaryExpr(BinaryExpr { left, op: logical::Operator::Eq, right }) = condition else { return None };
    [(&**left, &**right), (&**right, &**left)].into_iter().find_map(|(side, value)| {
        let side = match side {
            Expr::Cast(cast) if is_widening(column.data_type(), cast.field.data_type()) => &*cast.expr,
            side => side,
        };
        (side.try_as_col()?.name == *column.name() && !value.any_column_refs()).then_some(value)
    })
}

fn is_widening(from: &DataType, to: &DataType) -> bool {
    from.is_signed_integer() && to.is_signed_integer() && from.primitive_width() <= to.primitive_width()
}
