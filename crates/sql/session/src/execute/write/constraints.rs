//! What the declaration of a table means for its new rows: `CHECK` constraints, and the values of identity columns.

use std::sync::Arc;

use datafusion::arrow::array::{ArrayRef, Int64Array, RecordBatch};
use daybook_auth::Operation;
use daybook_command::DefinitionRefusal;
use daybook_record::Record;
use daybook_relation::TableDefinition;
use daybook_sql_catalog::UNCOMMITTED;
use daybook_types::TimestampMs;
use daybook_write::{Encoded, RowError, Table};

use crate::SqlError;
use crate::define_error::refusal;
use crate::privileges::Readable;
use crate::sequences::Sequence;
use crate::session::Session;

impl Session {
    /// Fails if a new or changed table has an invalid constraint, or one that some members would not know.
    pub(crate) fn check_declaration(&self, table: &TableDefinition) -> Result<(), SqlError> {
        if table.needs_upgrade() && !self.shared.views.stores_attributes() {
            return Err(refusal(&DefinitionRefusal::NeedsUpgrade));
        }
        self.shared.checks.of(table).map(drop)
    }

    /// Makes the commit fail if `table` gets another constraint before it.
    pub(super) fn note_written(&mut self, table: &Arc<Table>) {
        let definitions = self.definitions();
        let Some(item) = definitions.get(&table.definition.name) else { return };

        // The commit of a transaction that has changed the table relies on that table already.
        let mut written = self.transaction.written_tables.iter();
        let is_known = written.any(|(id, known)| *id == item.id && known.definition == table.definition);
        if !is_known && item.altered != UNCOMMITTED && self.shared.views.stores_attributes() {
            self.transaction.written_tables.push((item.id, Arc::clone(table)));
        }
    }

    pub(super) async fn check_rows(&mut self, table: &Table, rows: &RecordBatch) -> Result<(), RowError> {
        let Some(checks) = self.shared.checks.of(&table.definition)? else { return Ok(()) };
        let Some((row, constraint)) = checks.first_violation(rows).await? else { return Ok(()) };

        let readable = Readable::table(table.definition.name.clone(), &table.definition);
        let may_read = self.privileges.allows(Operation::Read, &readable) && !self.is_restricted_in(table);
        let detail = may_read.then(|| table.failing_row(rows, row));
        Err(RowError::new(row, SqlError { detail, ..checks.violated(constraint) }))
    }

    /// In a topic that validates constraints, a second table must not be a way around those of the first.
    pub(super) async fn check_for_other_tables(
        &mut self,
        table: &Table,
        records: &Encoded,
        rows: &[usize],
        timestamp: TimestampMs,
    ) -> Result<(), RowError> {
        let TableDefinition { name, topic, .. } = &table.definition;
        let catalog = self.shared.shard.catalog();
        let Some(topic) = catalog.topic(topic).filter(|topic| topic.settings.validates_constraints) else {
            return Ok(());
        };

        let mut others = self.shared.validating_tables(&self.definitions(), topic.name.as_str());
        others.retain(|other| other.name != *name);
        if others.is_empty() {
            return Ok(());
        }

        let records = rows.iter().map(|row| Record { timestamp, ..records.record(*row) }).collect();
        match Box::pin(self.shared.first_invalid(topic, &others, records)).await? {
            Some((record, error)) => Err(RowError::new(rows[record], error)),
            None => Ok(()),
        }
    }

    /// The next `count` values of the identity column with the index `at`.
    pub(super) async fn identity_values(
        &mut self,
        table: &Table,
        at: usize,
        count: usize,
    ) -> Result<ArrayRef, SqlError> {
        let TableDefinition { name, columns, .. } = &table.definition;
        let sequence = self.definitions().get(name).and_then(|item| Sequence::of(item, &columns[at].name));
        let sequence = sequence.filter(|sequence| sequence.table.created == table.definition.created);
        let sequence = sequence.ok_or_else(|| refusal(&DefinitionRefusal::Changed { name: name.clone() }))?;

        let values = sequence.next(&self.shared.shard, &self.at.sequences, count).await?;
        Ok(Arc::new(Int64Array::from(values)))
    }
}
