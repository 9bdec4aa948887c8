//! Queries that look up the rows of a view or a table by their full key, or in an index.
//!
//! A physical plan contains the read position and the parameters, so each execution needs its own. Building one takes much
//! longer than the lookup. A [`KeyLookup`] contains neither, and is kept with the plan of a prepared statement.

use std::sync::Arc;

use datafusion::arrow::array::{ArrayRef, RecordBatch, RecordBatchOptions};
use datafusion::arrow::compute::{concat_batches, filter_record_batch};
use datafusion::arrow::datatypes::{DataType, Field, FieldRef, Schema, SchemaRef};
use datafusion::common::cast::as_boolean_array;
use datafusion::common::tree_node::{Transformed, TreeNode};
use datafusion::common::{DFSchema, ScalarValue};
use datafusion::datasource::source_as_provider;
use datafusion::execution::session_state::SessionState;
use datafusion::logical_expr::physical_planning_context::PhysicalPlanningContext;
use datafusion::logical_expr::utils::{conjunction, split_conjunction};
use datafusion::logical_expr::{BinaryExpr, Expr, FetchType, LogicalPlan, Operator, SkipType, TableScan, ident};
use datafusion::physical_expr::{PhysicalExpr, create_physical_expr};
use daybook_query::QueryContext;
use daybook_types::Lsn;
use daybook_view::{TableHandle, ViewHandle};

use crate::read_at::ReadAt;
use crate::relations::{TopicScan, ViewScan};

/// It does not check privileges.
#[derive(Clone, Debug)]
pub(crate) struct KeyLookup {
    pub view: ViewHandle,
    /// If `view` is the rows of a table: that table, and the session that can have written to it.
    table: Option<(TableHandle, Arc<ReadAt>)>,
    /// The numbers of the columns in `key`.
    key_numbers: Vec<usize>,
    key: Vec<KeyColumn>,
    /// The columns `$1`, `$2`, …
    parameters: SchemaRef,
    stages: Vec<LookupStage>,
}

#[derive(Clone, Debug)]
struct KeyColumn {
    field: FieldRef,
    /// The expression that the column must equal.
    expr: Expr,
    value: KeyValue,
}

#[derive(Clone, Debug)]
enum KeyValue {
    Parameter(usize),
    /// Over one row of parameters.
    Computed(Arc<dyn PhysicalExpr>),
}

/// An operation on the rows that were found.
#[derive(Clone, Debug)]
enum LookupStage {
    Columns(Vec<usize>, SchemaRef),
    Filter(Arc<dyn PhysicalExpr>),
    Project(Vec<Arc<dyn PhysicalExpr>>, SchemaRef),
    Limit(usize),
}

impl KeyLookup {
    /// Returns `None` unless `plan` only filters, projects and limits the rows of one key of one view, and has parameters
    /// only in that key. A plan with a constant that fails is left to the physical planner, which reports it.
    pub fn compile(plan: &LogicalPlan, parameters: &[FieldRef], context: &QueryContext) -> Option<Self> {
        Self::of_plan(plan, parameters, context.state()).filter(|_| context.check_constants(plan).is_ok())
    }

    fn of_plan(plan: &LogicalPlan, parameters: &[FieldRef], session: &SessionState) -> Option<Self> {
        let compile = |input: &LogicalPlan| Self::of_plan(input, parameters, session);
        let (mut lookup, stage) = match plan {
            LogicalPlan::TableScan(scan) => return Self::of_scan(scan, parameters, session),
            LogicalPlan::SubqueryAlias(alias) => return compile(&alias.input),
            LogicalPlan::Filter(filter) => {
                let lookup = compile(&filter.input)?;
                let mut conditions = split_conjunction(&filter.predicate);
                // The lookup has applied the conditions on the key. After a projection, a name can mean another column.
                if let LogicalPlan::TableScan(_) = *filter.input {
                    for key in &lookup.key {
                        conditions.retain(|condition| required_value(condition, &key.field) != Some(&key.expr));
                    }
                }
                let Some(rest) = conjunction(conditions.into_iter().cloned()) else { return Some(lookup) };
                (lookup, LookupStage::Filter(physical(&rest, filter.input.schema(), session)?))
            }
            LogicalPlan::Projection(projection) => {
                let lookup = compile(&projection.input)?;
                let columns = projection.expr.iter().map(|expr| physical(expr, projection.input.schema(), session));
                (lookup, LookupStage::Project(columns.collect::<Option<_>>()?, Arc::clone(projection.schema.inner())))
            }
            LogicalPlan::Limit(limit) => match (limit.get_skip_type().ok()?, limit.get_fetch_type().ok()?) {
                (SkipType::Literal(0), FetchType::Literal(Some(count))) => {
                    (compile(&limit.input)?, LookupStage::Limit(count))
                }
                // The stages run in order, so they need no barrier.
                (SkipType::Literal(0), FetchType::Literal(None)) => return compile(&limit.input),
                _ => return None,
            },
            _ => return None,
        };
        lookup.stages.push(stage);
        Some(lookup)
    }

    fn of_scan(scan: &TableScan, parameters: &[FieldRef], session: &SessionState) -> Option<Self> {
        let provider = source_as_provider(&scan.source).ok()?;
        let table =
            provider.downcast_ref::<TopicScan>().and_then(|scan| Some((scan.stored.clone()?, Arc::clone(&scan.at))));
        let view = match &table {
            Some((table, _)) => Some(&table.rows).filter(|_| table.has_same_rows),
            None => provider.downcast_ref::<ViewScan>().map(|scan| &scan.view),
        };
        let view = view.filter(|_| scan.fetch.is_none())?.clone();
        let schema = view.schema();
        let named = parameters
            .iter()
            .zip(1..)
            .map(|(field, number)| Field::clone(field).with_name(format!("${number}")).with_nullable(true));
        let parameters = DFSchema::try_from(Schema::new(named.collect::<Vec<_>>())).ok()?;
        let key_column = |column: usize| {
            let field = Arc::clone(&schema.fields()[column]);
            let expr = scan.filters.iter().find_map(|filter| required_value(filter, &field))?.clone();
            Some(KeyColumn { value: KeyValue::compile(&expr, &parameters, session)?, field, expr })
        };
        let with_values =
            |numbers: Vec<usize>| Some((numbers.iter().copied().map(key_column).collect::<Option<_>>()?, numbers));
        let (key, key_numbers) = view.lookup_columns().into_iter().find_map(with_values)?;
        let columns = scan.projection.clone().filter(|columns| columns.iter().copied().ne(0..schema.fields().len()));
        let stages = columns.map(|columns| LookupStage::Columns(columns, Arc::clone(scan.projected_schema.inner())));
        Some(Self {
            view,
            table,
            key_numbers,
            key,
            parameters: Arc::clone(parameters.inner()),
            stages: stages.into_iter().collect(),
        })
    }

    /// The table that it reads, unless the session writes. Its transaction then needs more than the stored rows.
    pub fn table(&self) -> Option<&TableHandle> {
        let (table, at) = self.table.as_ref()?;
        let is_writing = at.writes.lock().is_some();
        (!is_writing && at.written.lock().is_none()).then_some(table)
    }

    /// The query's rows as of `at`. Returns `None` on any failure, which the physical plan then reports.
    pub fn rows(&self, at: Lsn, parameters: &[ScalarValue]) -> Option<RecordBatch> {
        // Only a scan reports the records that a table omits.
        if self.table.is_some()
            && self.table().map(TableHandle::counts).is_none_or(|(records, lost)| records.rejected + lost != 0)
        {
            return None;
        }

        let parameters = parameters.get(..self.parameters.fields().len())?;
        let key = self.key.iter().map(|column| self.value(column, parameters)).collect::<Option<Vec<_>>>()?;
        let mut found = self.view.lookup_by(at, &self.key_numbers, &key).ok()??;
        // A view can have a group for NULL, but nothing equals NULL.
        if key.iter().any(ScalarValue::is_null) {
            found.clear();
        }
        let rows = if found.len() == 1 { found.pop()? } else { concat_batches(&self.view.schema(), &found).ok()? };
        self.stages.iter().try_fold(rows, |rows, stage| stage.apply(&rows))
    }

    fn value(&self, column: &KeyColumn, parameters: &[ScalarValue]) -> Option<ScalarValue> {
        let parameter = |at: usize| match self.parameters.field(at).data_type() {
            kind if *kind == parameters[at].data_type() => Some(parameters[at].clone()),
            kind => parameters[at].cast_to(kind).ok(),
        };
        let value = match &column.value {
            KeyValue::Parameter(at) => parameter(*at)?,
            KeyValue::Computed(expr) => {
                let row = batch(&self.parameters, (0..parameters.len()).map(|at| parameter(at)?.to_array().ok()), 1)?;
                ScalarValue::try_from_array(&evaluate(expr, &row)?, 0).ok()?
            }
        };
        match (value.data_type(), column.field.data_type()) {
            (from, to) if from == *to => Some(value),
            // A number that is out of range matches no row.
            (from, to) if is_widening(to, &from) => value.cast_to(to).or_else(|_| ScalarValue::try_new_null(to)).ok(),
            _ => None,
        }
    }
}

impl KeyValue {
    fn compile(expr: &Expr, parameters: &DFSchema, session: &SessionState) -> Option<Self> {
        if let Expr::Placeholder(parameter) = expr {
            return parameters.index_of_column_by_name(None, &parameter.id).map(Self::Parameter);
        }
        let over_columns = expr.clone().transform(|part| match part {
            Expr::Placeholder(parameter) => Ok(Transformed::yes(ident(parameter.id))),
            other => Ok(Transformed::no(other)),
        });
        physical(&over_columns.ok()?.data, parameters, session).map(Self::Computed)
    }
}

impl LookupStage {
    fn apply(&self, rows: &RecordBatch) -> Option<RecordBatch> {
        let count = rows.num_rows();
        match self {
            Self::Columns(columns, schema) => {
                batch(schema, columns.iter().map(|at| rows.columns().get(*at).cloned()), count)
            }
            Self::Filter(predicate) => {
                filter_record_batch(rows, as_boolean_array(&evaluate(predicate, rows)?).ok()?).ok()
            }
            Self::Project(columns, schema) => batch(schema, columns.iter().map(|expr| evaluate(expr, rows)), count),
            Self::Limit(max) => Some(rows.slice(0, count.min(*max))),
        }
    }
}

/// The expression without columns that `condition` requires `column` to equal.
fn required_value<'e>(condition: &'e Expr, column: &Field) -> Option<&'e Expr> {
    let Expr::BinaryExpr(BinaryExpr { left, op: Operator::Eq, right }) = condition else { return None };
    [(&**left, &**right), (&**right, &**left)].into_iter().find_map(|(side, value)| {
        let side = match side {
            Expr::Cast(cast) if is_widening(column.data_type(), cast.field.data_type()) => &*cast.expr,
            side => side,
        };
        (side.try_as_col()?.name == *column.name() && !value.any_column_refs() && !value.is_volatile()).then_some(value)
    })
}

fn is_widening(from: &DataType, to: &DataType) -> bool {
    from.is_signed_integer() && to.is_signed_integer() && from.primitive_width() <= to.primitive_width()
}

fn physical(expr: &Expr, schema: &DFSchema, session: &SessionState) -> Option<Arc<dyn PhysicalExpr>> {
    create_physical_expr(expr, schema, session.execution_props(), &PhysicalPlanningContext::default()).ok()
}

fn evaluate(expr: &Arc<dyn PhysicalExpr>, rows: &RecordBatch) -> Option<ArrayRef> {
    expr.evaluate(rows).and_then(|value| value.into_array(rows.num_rows())).ok()
}

fn batch(schema: &SchemaRef, columns: impl Iterator<Item = Option<ArrayRef>>, rows: usize) -> Option<RecordBatch> {
    let options = RecordBatchOptions::new().with_row_count(Some(rows));
    RecordBatch::try_new_with_options(Arc::clone(schema), columns.collect::<Option<_>>()?, &options).ok()
}
