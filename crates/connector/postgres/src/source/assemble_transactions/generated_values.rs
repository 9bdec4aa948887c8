//! Adds the values of generated columns to the changes that the PostgreSQL source reads.
//!
//! The change stream omits these columns, so the source asks the database to evaluate their expressions again. That
//! happens before the records are passed to the writer, in a unit that is called a *step*.
//!
//! One query for each row would be too slow. So a change first becomes a record without these values, and an
//! [`UnfinishedRecord`] keeps its rows. Before the records become a step, one query for each column computes all values.
//!
//! The stream omits the large values that an update did not change. If it omits all inputs of a column, the column has not
//! changed either, and is omitted too. If it omits only some, the source reads those from the table.
//!
//! Invariant: no step has an unfinished record.
//!
//! These are methods of [`Assembly`] (`assemble_transactions.rs`), which turns the change stream into records, and
//! writes each table to a topic of its own. Its field `generated` is the [`GeneratedValues`] of this file, and `part`
//! gathers the records of the open transaction. `read_back` queries the table for the values that are `Absent` from a
//! row. `progress.compare` schedules a *comparison*, which copies a table again and corrects its topic. The *treatment*
//! of a column is to publish, mask or omit it, and a column `is_taken` unless it is omitted.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;

use daybook_connector_statements::source::{ComparisonReason, Treatment};
use daybook_database::{ColumnOf, Destination, Operation, Record, Shape, TableEncoding, Value};
use daybook_types::SchemaType;

use super::Assembly;
use super::gathered::Gathered;
use crate::source::CaptureError;
use crate::source::catalog::{CatalogColumn, CatalogTable};
use crate::source::column_changes::have_same_text;
use crate::source::dialect::{ChangePosition, DIALECT};
use crate::source::generated_columns::{Expression, GeneratedDefinition};
use crate::source::table::{definition_of, treatment_of};

#[derive(Debug, Default)]
pub(super) struct GeneratedValues {
    /// The captured generated columns of each table that has any.
    definitions: HashMap<u32, Vec<GeneratedDefinition>>,
    /// By [`GeneratedDefinition::expression_id`].
    expressions: HashMap<u32, Arc<Expression>>,
    layouts: HashMap<u32, Arc<Layout>>,
}

/// How the rows of the stream become rows with generated columns.
#[derive(Debug)]
pub(super) struct Layout {
    streamed: Arc<TableEncoding>,
    table: Arc<TableEncoding>,
    /// For each column of `table`.
    origins: Vec<Origin>,
}

#[derive(Clone, Debug)]
enum Origin {
    /// The position in the streamed row.
    Streamed(usize),
    Generated(Box<ComputedColumn>),
}

#[derive(Clone, Debug)]
struct ComputedColumn {
    definition: GeneratedDefinition,
    /// The position of each input in the streamed row.
    positions: Vec<usize>,
    /// Whether a record can say that the value is unchanged. Avro and Protobuf can do that only in a text field.
    can_be_absent: bool,
}

#[derive(Debug)]
pub(super) struct UnfinishedRecord {
    /// Its position among the gathered records.
    pub index: usize,
    table: Arc<TableEncoding>,
    operation: Operation,
    before: Option<Vec<Cell>>,
    after: Option<Vec<Cell>>,
    position: ChangePosition,
}

/// A [`Value`] that owns its text, or is not computed yet.
#[derive(Debug)]
enum Cell {
    Null,
    Absent,
    Text(Vec<u8>),
    Wanted { expression_id: u32, expression: Arc<Expression>, arguments: String },
}

/// A change as the stream has it.
#[derive(Clone, Copy)]
pub(super) struct StreamedChange<'a> {
    pub operation: Operation,
    pub before: Option<&'a [Value<'a>]>,
    pub after: Option<&'a [Value<'a>]>,
    pub position: ChangePosition,
}

impl GeneratedValues {
    pub fn retain_tables(&mut self, is_kept: impl Fn(u32) -> bool) {
        for oid in Vec::from_iter(self.definitions.keys().copied().filter(|oid| !is_kept(*oid))) {
            self.forget(oid);
        }
    }

    fn forget(&mut self, oid: u32) {
        self.layouts.remove(&oid);
        for definition in self.definitions.remove(&oid).unwrap_or_default() {
            self.expressions.remove(&definition.expression_id);
        }
    }
}

impl Assembly {
    /// Takes the generated columns that the catalog shows. Reads their expressions now, because a migration may have locked
    /// the table when they are needed.
    pub(super) fn follow_generated_columns(&mut self, table: &CatalogTable) -> Result<(), CaptureError> {
        let captured = Vec::from_iter(table.generated.iter().filter(|column| column.obstacle.is_none()).cloned());
        if self.generated.definitions.get(&table.oid).map_or(&[][..], Vec::as_slice) != captured.as_slice() {
            self.generated.forget(table.oid);
        }
        if captured.is_empty() {
            return Ok(());
        }

        for definition in &captured {
            self.expression(table.oid, definition)?;
        }
        self.generated.definitions.insert(table.oid, captured);
        Ok(())
    }

    /// The table as its records have it.
    pub(super) fn with_generated_columns(
        &mut self,
        streamed: &Arc<TableEncoding>,
    ) -> Result<Arc<TableEncoding>, CaptureError> {
        Ok(self.layout(streamed)?.map_or_else(|| Arc::clone(streamed), |layout| Arc::clone(&layout.table)))
    }

    /// `None` if the table has no captured generated columns.
    pub(super) fn layout(&mut self, streamed: &Arc<TableEncoding>) -> Result<Option<Arc<Layout>>, CaptureError> {
        let oid = streamed.oid;
        let Some(definitions) = self.generated.definitions.get(&oid) else { return Ok(None) };
        if let Some(known) = self.generated.layouts.get(&oid).filter(|known| Arc::ptr_eq(&known.streamed, streamed)) {
            return Ok(Some(Arc::clone(known)));
        }
        self.types.learn(&mut self.connection, definitions.iter().map(|definition| definition.column.type_oid))?;

        let mut columns = Vec::new();
        for (at, column) in streamed.columns.iter().enumerate() {
            columns.push((definition_of(column), treatment_of(column), Origin::Streamed(at)));
        }
        for definition in definitions {
            let Some(positions) = input_positions(definition, streamed) else { continue };
            let CatalogColumn { name, number, type_oid, .. } = definition.column.clone();
            let shape = self.types.shape(type_oid);
            let can_be_absent =
                shape == Shape::Text || self.source.format.is_none_or(|format| format == SchemaType::Json);
            let computed = ComputedColumn { definition: definition.clone(), positions, can_be_absent };
            let column =
                ColumnOf { name, type_oid, shape, is_key: false, number, key_field: None, missing_value: None };
            columns.push((column, Treatment::Publish, Origin::Generated(Box::new(computed))));
        }
        columns.sort_by_key(|(column, ..)| column.number);

        let treatments = Vec::from_iter(columns.iter().map(|(_, treatment, _)| *treatment));
        let (columns, origins): (Vec<_>, Vec<_>) =
            columns.into_iter().map(|(column, _, origin)| (column, origin)).unzip();
        let table = TableEncoding::treated(&self.source, &DIALECT, oid, streamed.name.clone(), columns, &treatments)
            .with_numbering(streamed.upstream.numbering);
        let layout = Arc::new(Layout { streamed: Arc::clone(streamed), table: Arc::new(table), origins });
        self.generated.layouts.insert(oid, Arc::clone(&layout));
        Ok(Some(layout))
    }

    /// Adds the record of a change to the open transaction. If an expression is not available, a comparison of the table
    /// replaces the change.
    pub(super) fn push_unfinished(
        &mut self,
        layout: &Layout,
        change: StreamedChange<'_>,
        destination: Destination,
    ) -> Result<(), CaptureError> {
        let StreamedChange { operation, before, after, position } = change;
        let oid = layout.table.oid;
        for column in layout.computed() {
            if !self.expression(oid, &column.definition)? {
                self.progress.compare(oid, ComparisonReason::MissedChanges);
                self.is_catalog_stale = true;
                return Ok(());
            }
        }

        let before = before.map(|row| self.cells(layout, row, row));
        let after = after.map(|row| self.cells_of_new_row(layout, row)).transpose()?;
        let index = self.part.records.len();
        let unfinished =
            UnfinishedRecord { index, table: Arc::clone(&layout.table), operation, before, after, position };
        let record = self.record_of(&unfinished, destination);
        self.part.push(record);
        self.part.unfinished.push(unfinished);
        Ok(())
    }

    /// Computes the values that the records lack. If the database refuses that for a table, the table stops, and loses
    /// these records.
    pub(super) fn finish_records(&mut self, gathered: &mut Gathered) -> Result<(), CaptureError> {
        let mut unfinished = std::mem::take(&mut gathered.unfinished);
        let mut wanted: BTreeMap<(u32, u32), Vec<&mut Cell>> = BTreeMap::new();
        for record in &mut unfinished {
            let oid = record.table.oid;
            for cell in record.before.iter_mut().chain(&mut record.after).flatten() {
                if let Cell::Wanted { expression_id, .. } = *cell {
                    wanted.entry((oid, expression_id)).or_default().push(cell);
                }
            }
        }

        let mut failed = BTreeSet::new();
        for ((oid, _), cells) in wanted {
            if let Err(error) = self.compute(cells) {
                // The expression can have the former name of a type or of a label.
                self.generated.expressions.clear();
                let what = format!("cannot compute a generated column: {}", error.what);
                self.query_failed(oid, CaptureError { what, ..error })?;
                failed.insert(oid);
            }
        }

        let (lost, finished): (Vec<_>, Vec<_>) =
            unfinished.iter().partition(|record| failed.contains(&record.table.oid));
        for record in finished {
            if let Some(row) = record.after.as_ref().or(record.before.as_ref()) {
                self.measure(&record.table, &values(row));
            }
            let earlier = &mut gathered.records[record.index];
            *earlier = Record { cause: earlier.cause.take(), ..self.record_of(record, earlier.destination) };
        }
        let lost = BTreeSet::from_iter(lost.iter().map(|record| record.index));
        let mut indexes = 0..;
        gathered.records.retain(|_| indexes.next().is_some_and(|index| !lost.contains(&index)));
        Ok(())
    }

    /// Reads an expression unless it is known. Returns whether it is known then.
    fn expression(&mut self, oid: u32, definition: &GeneratedDefinition) -> Result<bool, CaptureError> {
        if self.generated.expressions.contains_key(&definition.expression_id) {
            return Ok(true);
        }
        let Some(expression) = definition.read_expression(&mut self.connection, oid)? else { return Ok(false) };
        self.generated.expressions.insert(definition.expression_id, Arc::new(expression));
        Ok(true)
    }

    /// The cells of the row after a change. If a generated column must be computed, and some of its inputs are absent,
    /// these are read from the table first.
    fn cells_of_new_row(&mut self, layout: &Layout, row: &[Value<'_>]) -> Result<Vec<Cell>, CaptureError> {
        let is_absent = |at: &usize| row.get(*at) == Some(&Value::Absent);
        let changed =
            layout.computed().filter(|column| !column.can_be_absent || !column.positions.iter().all(is_absent));
        let needed = BTreeSet::from_iter(changed.flat_map(|column| column.positions.iter().copied()).filter(is_absent));
        if needed.is_empty() {
            return Ok(self.cells(layout, row, row));
        }

        let mut inputs = row.to_vec();
        // `read_back` reads every absent value, so hide those that no expression needs.
        for at in (0..row.len()).filter(|at| is_absent(at) && !needed.contains(at)) {
            inputs[at] = Value::Null;
        }
        let read = self.read_back(&layout.streamed, &inputs)?;

        let mut inputs = row.to_vec();
        for (at, text) in needed.into_iter().zip(&read) {
            inputs[at] = text.as_ref().map_or(Value::Null, |text| Value::Text(text.as_bytes()));
        }
        Ok(self.cells(layout, row, &inputs))
    }

    /// The cells of a streamed `row`. `inputs` is the same row, perhaps with values that were read from the table.
    fn cells(&self, layout: &Layout, row: &[Value<'_>], inputs: &[Value<'_>]) -> Vec<Cell> {
        let cell = |origin: &Origin| match origin {
            Origin::Streamed(at) => match row.get(*at) {
                Some(Value::Text(text)) if layout.streamed.columns[*at].is_taken => Cell::Text(text.to_vec()),
                Some(Value::Absent) => Cell::Absent,
                _ => Cell::Null,
            },
            Origin::Generated(column) => column.cell(inputs, &self.generated.expressions),
        };
        layout.origins.iter().map(cell).collect()
    }

    /// Replaces the wanted values of one expression.
    fn compute(&mut self, cells: Vec<&mut Cell>) -> Result<(), CaptureError> {
        let Some(Cell::Wanted { expression, .. }) = cells.last().map(|cell| &**cell) else { return Ok(()) };
        let rows = Vec::from_iter(cells.iter().filter_map(|cell| match &**cell {
            Cell::Wanted { arguments, .. } => Some(arguments.as_str()),
            _ => None,
        }));
        let computed = expression.evaluate(&mut self.connection, &rows)?;

        assert_eq!(computed.len(), cells.len(), "each wanted value was computed");
        for (cell, text) in cells.into_iter().zip(computed) {
            *cell = text.map_or(Cell::Null, |text| Cell::Text(text.into_bytes()));
        }
        Ok(())
    }

    fn record_of(&self, record: &UnfinishedRecord, destination: Destination) -> Record {
        let UnfinishedRecord { table, operation, position, .. } = record;
        let before = record.before.as_deref().map(values);
        let after = record.after.as_deref().map(values);
        Record {
            destination,
            ..self.envelope.record(table, *operation, before.as_deref(), after.as_deref(), *position)
        }
    }
}

impl Layout {
    fn computed(&self) -> impl Iterator<Item = &ComputedColumn> {
        self.origins.iter().filter_map(|origin| match origin {
            Origin::Generated(column) => Some(&**column),
            Origin::Streamed(_) => None,
        })
    }
}

impl ComputedColumn {
    fn cell(&self, row: &[Value<'_>], expressions: &HashMap<u32, Arc<Expression>>) -> Cell {
        let text = |at: &usize| match row.get(*at)? {
            Value::Text(text) => Some(Some(*text)),
            Value::Null => Some(None),
            Value::Absent => None,
        };
        let Some(inputs) = self.positions.iter().map(text).collect::<Option<Vec<_>>>() else {
            return if self.can_be_absent { Cell::Absent } else { Cell::Null };
        };

        let expression_id = self.definition.expression_id;
        let expression = expressions.get(&expression_id).expect("the expression is read before the first change");
        let arguments = self.definition.arguments(inputs.into_iter());
        Cell::Wanted { expression_id, expression: Arc::clone(expression), arguments }
    }
}

/// Where the streamed rows have the inputs of a generated column.
///
/// `None` if the stream has the column itself, or withholds an input. Also `None` if the rows are older than the column. The
/// table is then compared, because the column is new.
fn input_positions(definition: &GeneratedDefinition, streamed: &TableEncoding) -> Option<Vec<usize>> {
    let CatalogColumn { name, number, .. } = &definition.column;
    if streamed.columns.iter().any(|column| column.number == *number || column.name == *name) {
        return None;
    }

    let position = |input: &CatalogColumn| {
        let at = streamed.columns.iter().position(|column| column.number == input.number)?;
        let column = &streamed.columns[at];
        (have_same_text(column.type_oid, input.type_oid) && treatment_of(column) == Treatment::Publish).then_some(at)
    };
    definition.inputs.iter().map(position).collect()
}

fn values(row: &[Cell]) -> Vec<Value<'_>> {
    let values = row.iter().map(|cell| match cell {
        Cell::Null => Value::Null,
        Cell::Absent | Cell::Wanted { .. } => Value::Absent,
        Cell::Text(text) => Value::Text(text),
    });
    values.collect()
}
