//! Finds rows by their primary key for a session that writes, without waiting for the stored table.
//!
//! The stored rows of a table follow the log in the background. If each `UPDATE … WHERE id = 7` waited for them, a
//! series of writes would be slow. So a lookup reads the stored rows as far as they are, and the few records of the
//! topic after that. It also includes the uncommitted writes of the transaction.
//!
//! The `snapshot` is the position of the transaction, as a `Cut`: an LSN with the end offsets of the partitions. `at`
//! has the transaction's uncommitted `Writes`, and in `written` the table of the running write. A `WritableTable`
//! encodes key values as the keys of records. If the stored rows are too far behind or not open, a lookup fails with
//! the internal code `TABLE_IS_BEHIND`, waits for them with `reach`, and is repeated.

use std::sync::Arc;

use bytes::Bytes;
use datafusion::arrow::array::{ArrayRef, AsArray, LargeBinaryArray, RecordBatch, RecordBatchOptions};
use datafusion::arrow::compute::concat;
use datafusion::catalog::Session;
use datafusion::common::DFSchema;
use datafusion::logical_expr::{BinaryExpr, Expr, Operator};
use daybook_handle::Cut;
use daybook_query::SqlError;
use daybook_table::write::{
    Destination, FindStored, Found, KeyLookup, LastLookup, StoredKeys, TABLE_IS_BEHIND, WritableTable, Writes, assign,
};
use daybook_table::{Column, Relation, TableDefinition};
use daybook_text::sqlstate;
use daybook_types::TimestampMs;
use daybook_value::{NUMERIC, Numeric, Zone};
use daybook_view::TableHandle;

use crate::context::engine_context::EngineContext;
use crate::context::read_at::ReadAt;
use crate::context::written_rows::WrittenRows;
use crate::scan::index_scan::combinations;
use crate::scan::scan_error::table_error;

/// A query that names more keys scans the table.
const KEYS_MAX: usize = 65_536;
/// How often a lookup waits for the stored table. One time is enough, unless the table is opened again meanwhile.
const WAITS_MAX: usize = 5;

#[derive(Clone, Debug)]
pub(crate) struct TableLookup {
    pub table: Arc<WritableTable>,
    /// `None` if the transaction has created the table, or if it is suspended.
    stored: Option<TableHandle>,
    shared: Arc<EngineContext>,
    at: Arc<ReadAt>,
}

impl TableLookup {
    /// Prepares lookups by primary key. Returns `None` unless `relation` is a table with a key that SQL can write.
    pub fn of(
        relation: &Relation,
        stored: Option<TableHandle>,
        shared: &Arc<EngineContext>,
        at: &Arc<ReadAt>,
    ) -> Option<Self> {
        let Relation::Table { definition, .. } = relation else { return None };
        let table = Arc::new(
            WritableTable::new(Some(definition).filter(|table| table.replaces_by_key())?, &shared.shard).ok()?,
        );
        Some(Self::new(table, stored, shared, at))
    }

    pub fn new(
        table: Arc<WritableTable>,
        stored: Option<TableHandle>,
        shared: &Arc<EngineContext>,
        at: &Arc<ReadAt>,
    ) -> Self {
        Self { table, stored, shared: Arc::clone(shared), at: Arc::clone(at) }
    }

    /// The rows with these values of the primary key, at the position of the statement. `None` if the caller has to read
    /// the stored rows. Only those report the invalid records of other producers, and have earlier versions.
    pub async fn rows(&self, values: &[ArrayRef]) -> Option<RecordBatch> {
        let definition = &self.table.definition;
        // The topic belongs to other producers, so the lookup is used only for the table that the statement writes.
        if definition.own_topic.is_none() && !self.is_written() {
            return None;
        }

        let of_column =
            |column: &usize| Some(Arc::clone(&values[definition.primary_key.iter().position(|at| at == column)?]));
        let values = self.table.key.iter().map(of_column).collect::<Option<Vec<_>>>()?;
        let mut keys = self.table.keys(&values).ok()?.keys();
        let mut seen = std::collections::HashSet::new();
        keys.retain(|key| seen.insert(key.clone()));

        let found = self.find(self.at.cut(), keys).await.ok()?;
        // `may_lack_rows` means that a key without a row can have been deleted after the snapshot. `unfit_columns` have
        // placeholders for values that do not fit their types. In both cases, the stored rows must give the answer.
        (!found.may_lack_rows && found.unfit_columns.is_empty()).then_some(found.rows)
    }

    pub async fn find(&self, snapshot: Cut, keys: Vec<Bytes>) -> Result<Found, SqlError> {
        self.read(snapshot, move |writes, table, stored| writes.find(table, stored, &keys)).await
    }

    /// For each key that has records, the partitions and the timestamp that a new record needs in order to replace
    /// them.
    pub async fn destinations(
        &self,
        snapshot: Cut,
        keys: Vec<Bytes>,
        now: TimestampMs,
    ) -> Result<Vec<Option<Destination>>, SqlError> {
        self.read(snapshot, move |writes, table, stored| writes.destinations(table, stored, &keys, now)).await
    }

    /// The lookup blocks the task of the statement, because passing it to another thread costs more than most lookups.
    async fn read<T>(
        &self,
        snapshot: Cut,
        read: impl Fn(&Writes, &WritableTable, FindStored<'_>) -> Result<T, SqlError>,
    ) -> Result<T, SqlError> {
        let mut lookup = self.clone();
        for _ in 0..WAITS_MAX {
            let stored = |keys: KeyLookup<'_>| lookup.remembered_keys(keys, &snapshot);
            let with_writes = |writes: &Writes| read(writes, &self.table, &stored);
            match self.at.read_writes(&self.shared.shard, &self.table.definition, with_writes) {
                Err(error) if error.sqlstate == TABLE_IS_BEHIND => {}
                result => return result,
            }

            if let Some(stored) = lookup.stored.clone()
                && stored.reach(snapshot.lsn).await.is_err()
            {
                lookup.stored = None;
            }
        }
        Err(SqlError::new(sqlstate::SERIALIZATION_FAILURE, "the table has changed meanwhile")
            .with_hint("run the transaction again"))
    }

    /// Like [`Self::stored_keys`], but a write does not look up again the keys that it has just found.
    fn remembered_keys(&self, lookup: KeyLookup<'_>, snapshot: &Cut) -> Result<StoredKeys, SqlError> {
        let repeat = |written: &mut WrittenRows| written.last_lookup.as_ref()?.repeat(lookup, snapshot.lsn);
        if let Some(found) = self.with_own_write(repeat).flatten() {
            return Ok(found);
        }

        let found = self.stored_keys(lookup, snapshot)?;
        self.with_own_write(|written| written.last_lookup = Some(LastLookup::new(lookup, snapshot.lsn, found.clone())));
        Ok(found)
    }

    /// `None` unless the running statement writes this version of the table.
    fn with_own_write<T>(&self, look: impl FnOnce(&mut WrittenRows) -> T) -> Option<T> {
        let is_same = |table| Arc::ptr_eq(table, &self.table) || table.definition == self.table.definition;
        let mut written = self.at.written.lock();
        let is_own = written.as_ref().is_some_and(|written| is_same(&written.table));
        written.as_mut().filter(|_| is_own).map(look)
    }

    /// Finds the last records of the keys as of `snapshot`, from the stored rows and the later records of the topic.
    /// Blocks.
    fn stored_keys(&self, lookup: KeyLookup<'_>, snapshot: &Cut) -> Result<StoredKeys, SqlError> {
        let definition = &self.table.definition;
        let Some(stored) = &self.stored else {
            // Without stored rows, the lookup reads the whole topic. That would miss rows if the topic was trimmed.
            if self.shared.shard.topic_history(lookup.topic).trimmed > definition.created {
                let message = format!("the stored rows of table \"{}\" are not available", definition.name);
                return Err(SqlError::new(sqlstate::OBJECT_NOT_IN_PREREQUISITE_STATE, message)
                    .with_hint("a query of the table has the reason"));
            }
            return StoredKeys::at(&self.table, lookup, snapshot, None);
        };

        let found = stored.find(lookup.keys, lookup.wanted).map_err(|error| table_error(&definition.name, error))?;
        let found = found.ok_or_else(|| SqlError::new(TABLE_IS_BEHIND, "the table is not open yet"))?;
        StoredKeys::at(&self.table, lookup, snapshot, Some(found))
    }

    fn is_written(&self) -> bool {
        self.at
            .written
            .lock()
            .as_ref()
            .is_some_and(|written| written.table.definition.name == self.table.definition.name)
    }
}

/// All combinations of the values that the filters allow for the primary key, with one array for each of its columns.
pub(crate) fn key_values(state: &dyn Session, table: &TableDefinition, filters: &[Expr]) -> Option<Vec<ArrayRef>> {
    let values = |column| filters.iter().find_map(|filter| evaluate(state, &required(filter, column)?, column));
    let columns = table.key_columns()?.iter().map(|at| values(&table.columns[*at]));
    combinations(columns.collect::<Option<_>>()?, KEYS_MAX)
}

/// Whether the filters give values for the whole primary key.
pub(crate) fn names_keys(table: &TableDefinition, filters: &[Expr]) -> bool {
    let has_values = |at: &usize| filters.iter().any(|filter| required(filter, &table.columns[*at]).is_some());
    table.key_columns().is_some_and(|columns| columns.iter().all(has_values))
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
    let schema = DFSchema::empty();
    let options = RecordBatchOptions::new().with_row_count(Some(1));
    let row = RecordBatch::try_new_with_options(Arc::clone(schema.inner()), Vec::new(), &options).ok()?;
    // The constant is not rounded to the declared precision, as a SQL write would do. A Kafka producer can have written
    // a key with more digits.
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

/// A plan compares a `numeric` by its encoding without the scale, so the constants have that form. This converts them
/// back to numbers.
fn numbers_of_keys(keys: &ArrayRef) -> Option<ArrayRef> {
    const SCALE_MAX: u16 = 40;
    let number = |key: Option<&[u8]>| {
        let encoded = Numeric::decode(&[key?, &SCALE_MAX.to_be_bytes()].concat()).ok()?.encode().ok()?;
        (Numeric::key(&encoded) == key?).then_some(encoded)
    };

    let numbers = keys.as_binary_opt::<i32>()?.iter().map(number).collect::<Option<Vec<_>>>()?;
    Some(Arc::new(LargeBinaryArray::from_iter_values(numbers)))
}
