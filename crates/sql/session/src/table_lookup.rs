//! Reads the rows of a table by their primary key, instead of scanning its topic.

use std::sync::Arc;

use datafusion::arrow::array::{ArrayRef, AsArray, LargeBinaryArray, RecordBatch, RecordBatchOptions, UInt32Array};
use datafusion::arrow::compute::{concat, take};
use datafusion::catalog::Session;
use datafusion::common::{DFSchema, DataFusionError, Result};
use datafusion::logical_expr::{BinaryExpr, Expr, Operator};
use daybook_query::SqlError;
use daybook_relation::{Column, Relation};
use daybook_shards::Cut;
use daybook_types::TimestampMs;
use daybook_value::{NUMERIC, Numeric, Zone};
use daybook_write::{Destination, Found, KeyHash, Table, assign, in_background};

use crate::engine::Shared;
use crate::read_at::ReadAt;

/// A query that names more keys scans the table.
const KEYS_MAX: usize = 65_536;

#[derive(Clone, Debug)]
pub(crate) struct TableLookup {
    pub table: Arc<Table>,
    pub shared: Arc<Shared>,
    pub at: Arc<ReadAt>,
}

impl TableLookup {
    /// A table over the topic of other producers has an index only in the statements that write to it.
    pub fn new(relation: &Relation, shared: &Arc<Shared>, at: &Arc<ReadAt>) -> Option<Self> {
        let Relation::Table { definition, .. } = relation else { return None };
        let table = Arc::new(Table::new(Some(definition).filter(|table| table.is_keyed())?, &shared.shard).ok()?);
        let lookup = Self { table, shared: Arc::clone(shared), at: Arc::clone(at) };
        (definition.own_topic.is_some() || lookup.is_written()).then_some(lookup)
    }

    pub fn can_use(&self, filter: &Expr) -> bool {
        self.key_columns().any(|column| required(filter, column).is_some())
    }

    /// At least the rows that pass the filters. `None` if that needs a scan.
    pub async fn rows(&self, state: &dyn Session, filters: &[Expr]) -> Result<Option<RecordBatch>> {
        let Some(keys) = self.keys(state, filters) else { return Ok(None) };
        match self.find(self.at.cut(), keys).await {
            Err(error) if self.is_written() => Err(DataFusionError::External(Box::new(error))),
            // The index has only the latest record of each key.
            found => Ok(found.ok().map(|found| found.rows)),
        }
    }

    pub async fn find(&self, snapshot: Cut, keys: Vec<KeyHash>) -> Result<Found, SqlError> {
        let Self { table, shared, at } = self.clone();
        in_background(move || {
            at.read_writes(&shared.shard, &table.definition, |writes| {
                writes.find(&table, &shared.key_indexes, &snapshot, &keys)
            })
        })
        .await
    }

    /// See [`daybook_write::Writes::destinations`].
    pub async fn destinations(
        &self,
        snapshot: Cut,
        keys: Vec<KeyHash>,
        now: TimestampMs,
    ) -> Result<Vec<Option<Destination>>, SqlError> {
        let Self { table, shared, at } = self.clone();
        in_background(move || {
            at.read_writes(&shared.shard, &table.definition, |writes| {
                writes.destinations(&table, &shared.key_indexes, &snapshot, &keys, now)
            })
        })
        .await
    }

    fn is_written(&self) -> bool {
        self.at
            .written
            .lock()
            .as_ref()
            .is_some_and(|written| written.table.definition.name == self.table.definition.name)
    }

    fn key_columns(&self) -> impl Iterator<Item = &Column> {
        self.table.key.iter().map(|at| &self.table.definition.columns[*at])
    }

    /// All combinations of the values that the filters allow for the columns of the key.
    fn keys(&self, state: &dyn Session, filters: &[Expr]) -> Option<Vec<KeyHash>> {
        let values = |column| filters.iter().find_map(|filter| evaluate(state, &required(filter, column)?, column));
        let mut columns = self.key_columns().map(values).collect::<Option<Vec<_>>>()?;
        let count = columns
            .iter()
            .try_fold(1, |count, values| Some(count * values.len()).filter(|count| *count <= KEYS_MAX))?;

        let mut repeats = 1;
        for values in &mut columns {
            let rows = UInt32Array::from_iter_values((0..count).map(|row| (row / repeats % values.len()) as u32));
            repeats *= values.len();
            *values = take(values, &rows, None).ok()?;
        }

        let (mut keys, mut seen) = (self.table.keys(&columns).ok()?.hashes, std::collections::HashSet::new());
        keys.retain(|key| seen.insert(*key));
        Some(keys)
    }
}

/// The constants of which `filter` requires the column to equal one. A constant can also be an array of them.
fn required<'e>(filter: &'e Expr, column: &Column) -> Option<Vec<&'e Expr>> {
    let is_column = |mut expr: &Expr| {
        if let Expr::Cast(cast) = expr
            && cast.field.data_type().is_integer()
            && column.data_type.is_integer()
        {
            expr = &cast.expr;
        }
        if let Expr::ScalarFunction(call) = expr
            && matches!(call.name(), "comparison_key" | "sort_key")
            && column.data_type == NUMERIC
        {
            expr = &call.args[0];
        }
        expr.try_as_col().is_some_and(|found| found.name == column.name)
    };

    let values = match filter {
        Expr::BinaryExpr(BinaryExpr { left, op, right }) => match op {
            Operator::Eq if is_column(left) => vec![&**right],
            Operator::Eq if is_column(right) => vec![&**left],
            Operator::Or => [required(left, column)?, required(right, column)?].concat(),
            Operator::And => required(left, column).or_else(|| required(right, column))?,
            _ => return None,
        },
        Expr::InList(list) if !list.negated && is_column(&list.expr) => list.list.iter().collect(),
        Expr::ScalarFunction(call) if call.name() == "array_has" && call.args.get(1).is_some_and(is_column) => {
            vec![&call.args[0]]
        }
        _ => return None,
    };
    values.iter().all(|value| !value.any_column_refs() && !value.is_volatile()).then_some(values)
}

fn evaluate(state: &dyn Session, constants: &[&Expr], column: &Column) -> Option<ArrayRef> {
    let (schema, options) = (DFSchema::empty(), RecordBatchOptions::new().with_row_count(Some(1)));
    let row = RecordBatch::try_new_with_options(Arc::clone(schema.inner()), Vec::new(), &options).ok()?;
    // A Kafka producer does not round.
    let column = Column { modifier: None, ..column.clone() };
    let value = |constant: &&Expr| {
        let value = match constant {
            Expr::Literal(value, _) => value.to_array(),
            _ => state.create_physical_expr(Expr::clone(constant), &schema).ok()?.evaluate(&row).ok()?.into_array(1),
        };
        let value = value.ok()?;
        let value = value.as_list_opt::<i32>().map(|list| list.value(0)).unwrap_or(value);
        if column.data_type == NUMERIC { numbers_of_keys(&value) } else { assign(&value, &column, Zone::UTC).ok() }
    };

    let values = constants.iter().map(value).collect::<Option<Vec<_>>>()?;
    concat(&values.iter().map(AsRef::as_ref).collect::<Vec<_>>()).ok()
}

/// A `numeric` is compared by its encoding without the scale.
fn numbers_of_keys(keys: &ArrayRef) -> Option<ArrayRef> {
    const SCALE_MAX: u16 = 40;
    let number = |key: Option<&[u8]>| {
        let encoded = Numeric::decode(&[key?, &SCALE_MAX.to_be_bytes()].concat()).ok()?.encode().ok()?;
        (Numeric::key(&encoded) == key?).then_some(encoded)
    };

    let numbers = keys.as_binary_opt::<i32>()?.iter().map(number).collect::<Option<Vec<_>>>()?;
    Some(Arc::new(LargeBinaryArray::from_iter_values(numbers)))
}
