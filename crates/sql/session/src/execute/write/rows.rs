//! Computes the rows of a write batch by batch, checks their keys, and adds their records to the transaction.

use std::sync::Arc;

use bytes::Bytes;
use datafusion::arrow::array::{Array, ArrayRef, BooleanArray, RecordBatch, StringArray, StringBuilder};
use datafusion::arrow::compute::{concat_batches, filter_record_batch};
use datafusion::arrow::datatypes::SchemaRef;
use datafusion::physical_plan::stream::RecordBatchStreamAdapter;
use datafusion::scalar::ScalarValue;
use daybook_auth::Operation;
use daybook_query::to_sql_error;
use daybook_relation::RecordEncoder;
use daybook_text::{is_temporary, sqlstate};
use daybook_types::TimestampMs;
use daybook_value::Zone;
use daybook_view::TableHandle;
use daybook_write::{Encoded, Found, KeySet, RowError, assign, assigned_text};
use futures::TryStreamExt;

use super::conflicts::{Arbiter, new_rows};
use super::merge::{MergedRows, first_occurrences};
use super::plan::{
    Changes, ColumnDefault, Operand, Query, Source, WritePlan, inserted_columns, takes_value, without_position,
};
use super::policies::CheckedRows;
use super::removals::Consent;
use super::written_rows::Scope;
use crate::execute::done;
use crate::execute::query::Rows;
use crate::running_statement::check_interruption;
use crate::session::Session;
use crate::statement::write::{ConflictAction, Write};
use crate::table_lookup::TableLookup;
use crate::{Answer, SqlError};

/// One execution of a statement.
pub(super) struct Run {
    pub plan: Arc<WritePlan>,
    pub format: RecordEncoder,
    pub zone: Zone,
    /// The number of affected rows.
    pub count: usize,
    parameters: Vec<ScalarValue>,
    pub scope: Scope,
    /// The stored rows of the table.
    pub stored: Option<TableHandle>,
    /// The keys, or the numbers of the rows, that must not be changed a second time.
    pub affected: KeySet,
    /// Set for a clause of a `MERGE`.
    pub merged: Option<MergedRows>,
    returned: Option<(SchemaRef, Vec<RecordBatch>)>,
}

impl Run {
    pub fn into_answer(self) -> Answer {
        let tag = self.plan.tag;
        let Some((schema, batches)) = self.returned else { return done(&tag.complete(self.count)) };
        let rows =
            RecordBatchStreamAdapter::new(Arc::clone(&schema), futures::stream::iter(batches.into_iter().map(Ok)));
        Answer::Rows { schema, rows: Box::pin(rows), tag }
    }

    fn parameter(&self, index: usize, count: usize) -> Result<ArrayRef, SqlError> {
        let missing = || SqlError::new(sqlstate::UNDEFINED_PARAMETER, format!("there is no parameter ${}", index + 1));
        self.parameters.get(index).ok_or_else(missing)?.to_array_of_size(count).map_err(to_sql_error)
    }
}

impl Session {
    pub(super) async fn write_rows(&mut self, write: &Write, parameters: &[ScalarValue]) -> Result<Run, SqlError> {
        let mut run = self.start_run(write, parameters).await?;
        let result = self.query_source(&run).await?;
        self.write_source(&mut run, result).await?;
        self.end_reads(&run)?;
        Ok(run)
    }

    /// Begins the query of the source, if it has one. Its result does not include later writes.
    pub(super) async fn query_source(&mut self, run: &Run) -> Result<Option<Rows>, SqlError> {
        let (Source::Query(query) | Source::Changes(Changes { query, .. })) = &run.plan.source else { return Ok(None) };
        let result = self.query_part(query, &run.parameters).await;
        result.map(Some).map_err(|error| self.without_hidden_values(&run.plan, error))
    }

    /// `result` comes from [`Self::query_source`].
    pub(super) async fn write_source(&mut self, run: &mut Run, result: Option<Rows>) -> Result<(), SqlError> {
        let plan = Arc::clone(&run.plan);
        let written = match (&plan.source, result) {
            (Source::Values(rows, queries), _) => self.insert_values(run, rows, queries).await,
            (Source::Changes(changes), Some(result)) => self.change_rows(run, changes, result).await,
            (_, Some(result)) => self.insert_result(run, result).await,
            (_, None) => Ok(()),
        };
        written.map_err(|error| self.without_hidden_values(&plan, error))
    }

    /// The detail of a violated constraint has the values of the row.
    fn without_hidden_values(&self, plan: &WritePlan, error: SqlError) -> SqlError {
        let is_hidden = self.writes_blindly(plan) || plan.policy_checks.is_some();
        if is_hidden && matches!(plan.source, Source::Changes(_)) { SqlError { detail: None, ..error } } else { error }
    }

    pub(super) async fn start_run(&mut self, write: &Write, parameters: &[ScalarValue]) -> Result<Run, SqlError> {
        let mut plan = self.write_plan(write)?;
        if matches!(plan.source, Source::Changes(_)) && !plan.table.definition.is_keyed() {
            let name = &plan.table.definition.name;
            let item = self.definitions().get(name).cloned().ok_or_else(|| SqlError::unknown_relation(name))?;
            Box::pin(self.allow_removals(&item, Consent::Implied)).await?;
            plan = self.write_plan(write)?;
        }

        if is_temporary(&plan.table.definition.name) {
            self.prepare_temporary_write(&plan.table.definition).await?;
        } else {
            for privilege in plan.privileges(write) {
                self.require_on_table(privilege, &plan.table.definition.name)?;
            }
        }
        if let Some(table) = self.definitions().get(&plan.table.definition.name) {
            self.refuse_absent_table(table, "write to")?;
        }
        self.note_written(&plan)?;
        let privileges = &self.privileges;
        let may_register = |subject: &str| privileges.authorize_subject(Operation::Write, subject);
        let format = RecordEncoder::of_table(&self.shared.shard, &plan.table.definition, &may_register).await?;
        let scope = Scope::open(&self.at, &plan.table);
        let is_blind = self.writes_blindly(&plan);
        scope.set(|written| written.is_blind = is_blind);

        let given: Vec<_> =
            parameters.iter().map(|value| Some(value.data_type()).filter(|kind| !kind.is_null())).collect();
        if let ConflictAction::Update(changes) = &plan.conflict {
            // Otherwise a mistake in this clause would be reported only when a row conflicts.
            self.plan_part(&changes.query, &given)?;
        }
        let returning = plan.returning.as_ref().map(|query| self.plan_part(query, &given)).transpose()?;
        let returned = returning.map(|planned| (Arc::clone(&planned.schema), Vec::new()));

        let zone = Zone::named(self.time_zone());
        let parameters = parameters.to_vec();
        let stored =
            self.definitions().get(&plan.table.definition.name).and_then(|table| self.shared.views.table(table));
        Ok(Run {
            plan,
            stored,
            format,
            zone,
            count: 0,
            parameters,
            scope,
            affected: KeySet::new(),
            merged: None,
            returned,
        })
    }

    pub(super) async fn insert_result(&mut self, run: &mut Run, (schema, mut rows): Rows) -> Result<(), SqlError> {
        let columns = inserted_columns(&run.plan.table, run.plan.columns.as_deref(), schema.fields().len())?;
        let mut places = Vec::new();
        for (place, at) in columns.iter().enumerate() {
            places.extend(takes_value(&run.plan.table.definition.columns[*at], run.plan.overriding)?.then_some(place));
        }

        let columns = Vec::from_iter(places.iter().map(|place| columns[*place]));
        while let Some(batch) = rows.try_next().await.map_err(to_sql_error)? {
            let values = Vec::from_iter(places.iter().map(|place| Arc::clone(batch.column(*place))));
            self.insert_columns(run, &columns, &values, batch.num_rows()).await?;
        }
        Ok(())
    }

    async fn insert_values(&mut self, run: &mut Run, rows: &[Vec<Operand>], queries: &[Query]) -> Result<(), SqlError> {
        let mut computed = Vec::new();
        for query in queries {
            computed.extend_from_slice(self.collect_part(query, &run.parameters, 1).await?.columns());
        }

        let plan = Arc::clone(&run.plan);
        let columns = inserted_columns(&plan.table, plan.columns.as_deref(), rows.first().map_or(0, Vec::len))?;
        let mut arrays: Vec<ArrayRef> = Vec::new();
        for (place, at) in columns.iter().enumerate() {
            let needed = rows.iter().filter(|row| matches!(row[place], Operand::Default)).count();
            let defaults = self.defaults(run, *at, needed).await?;
            let mut used = 0;

            // Each value can have another type.
            let mut texts = StringBuilder::with_capacity(rows.len(), 0);
            for row in rows {
                let value = match &row[place] {
                    Operand::Constant(text) => {
                        texts.append_option(text.as_ref());
                        continue;
                    }
                    Operand::Default => {
                        used += 1;
                        defaults.slice(used - 1, 1)
                    }
                    Operand::Parameter(index) => run.parameter(*index, 1)?,
                    Operand::Computed(index) => Arc::clone(&computed[*index]),
                };
                texts.extend(&assigned_text(&value, &plan.table.definition.columns[*at], run.zone)?);
            }
            arrays.push(Arc::new(texts.finish()));
        }
        self.insert_columns(run, &columns, &arrays, rows.len()).await
    }

    async fn insert_columns(
        &mut self,
        run: &mut Run,
        columns: &[usize],
        values: &[ArrayRef],
        count: usize,
    ) -> Result<(), SqlError> {
        let values = self.with_defaults(run, columns, values, count).await?;
        let rows = run.plan.table.rows(&values, run.zone)?;
        let records = run.plan.table.encode(&rows, &run.format)?;
        Ok(self.insert(run, &rows, &records).await?)
    }

    /// One array for each column of the table, from the `values` of some `columns`.
    pub(super) async fn with_defaults(
        &mut self,
        run: &Run,
        columns: &[usize],
        values: &[ArrayRef],
        count: usize,
    ) -> Result<Vec<ArrayRef>, SqlError> {
        let mut all = Vec::new();
        for at in 0..run.plan.defaults.len() {
            all.push(match columns.iter().position(|column| *column == at) {
                Some(place) => Arc::clone(&values[place]),
                None => self.defaults(run, at, count).await?,
            });
        }
        Ok(all)
    }

    pub(super) async fn defaults(&mut self, run: &Run, at: usize, count: usize) -> Result<ArrayRef, SqlError> {
        match &run.plan.defaults[at] {
            ColumnDefault::Constant(text) => Ok(repeated(text.as_deref(), count)),
            ColumnDefault::Identity => self.identity_values(&run.plan.table, at, count).await,
            ColumnDefault::Query(_) if count == 0 => Ok(repeated(None, 0)),
            ColumnDefault::Query(query) => {
                run.scope.set(|written| written.defaults = count);
                Ok(Arc::clone(self.collect_part(query, &[], count).await?.column(0)))
            }
        }
    }

    pub(super) async fn insert(
        &mut self,
        run: &mut Run,
        rows: &RecordBatch,
        records: &Encoded,
    ) -> Result<(), RowError> {
        self.check_policies(run, CheckedRows::Inserted, rows).await?;
        self.check_rows(&run.plan.table, rows).await?;
        let plan = Arc::clone(&run.plan);
        if !plan.table.definition.replaces_by_key() || matches!(plan.conflict, ConflictAction::Replace) {
            let claims =
                self.claims_of_replacements(run, plan.unique.iter().collect(), records, (rows, records)).await?;
            self.report(run, rows).await?;
            self.push(run, records, &vec![true; rows.num_rows()]).await?;
            self.note_claims(run, &claims, records);
            return Ok(());
        }

        let found = self.find_rows(run, records.keys()).await?;
        let mut claims = self.claims(run, plan.unique.iter().collect(), rows).await?;
        let is_new = new_rows(run, (rows, records), &found, &mut claims)?;
        for claims in claims.iter().filter(|claims| !claims.taken.is_empty()) {
            // The statement must not act on a row that is newer than its snapshot.
            self.find_rows(run, plan.table.deletions(&claims.holders)?.keys()).await?;
        }
        if let (ConflictAction::Update(_), Arbiter::Index(at)) = (&plan.conflict, plan.arbiter) {
            claims[at].require_single_holders()?;
        }

        self.report(run, &selected(rows, &is_new)?).await?;
        self.push(run, records, &is_new).await?;
        self.note_claims(run, &claims, records);

        if let ConflictAction::Update(changes) = &plan.conflict
            && is_new.contains(&false)
        {
            let existing =
                if let Arbiter::Index(at) = plan.arbiter { claims.swap_remove(at).holders } else { found.rows };
            self.check_policies(run, CheckedRows::Conflicting, &existing).await?;
            run.scope.set(|written| (written.existing, written.proposed) = (existing, rows.clone()));
            let result = self.query_part(&changes.query, &run.parameters).await?;
            self.change_rows(run, changes, result).await?;
        }
        Ok(())
    }

    /// Updates or deletes the rows that the query of `changes` has returned.
    async fn change_rows(&mut self, run: &mut Run, changes: &Changes, (_, mut rows): Rows) -> Result<(), SqlError> {
        let table = Arc::clone(&run.plan.table);
        if !table.definition.has_removals() {
            // Fails if the table has rows that their keys do not identify.
            self.find_rows(run, Vec::new()).await?;
        }

        while let Some(batch) = rows.try_next().await.map_err(to_sql_error)? {
            let batch = selected(&batch, &first_occurrences(run, changes, &batch)?)?;
            let old_keys = table.deletions(&batch)?;
            let count = batch.num_rows();

            let mut values = table.stored_columns(&batch)?;
            let removed = table.definition.has_removals().then(|| table.typed_rows(values.clone())).transpose()?;
            for (at, operand) in &changes.assignments {
                let assigned = match operand {
                    Operand::Default => self.defaults(run, *at, count).await?,
                    Operand::Constant(text) => repeated(text.as_deref(), count),
                    Operand::Parameter(index) => run.parameter(*index, count)?,
                    Operand::Computed(index) => Arc::clone(batch.column(*index)),
                };
                values[*at] = assign(&assigned, &table.definition.columns[*at], run.zone)?;
            }

            let rows = table.typed_rows(values)?;
            if !changes.assignments.is_empty() {
                self.check_policies(run, CheckedRows::Updated, &rows).await?;
            }
            self.report(run, &rows).await?;
            if let Some(removed) = removed {
                self.remove_rows(run, &removed).await?;
                if !changes.assignments.is_empty() {
                    self.check_rows(&table, &rows).await?;
                    self.push(run, &table.encode(&rows, &run.format)?, &vec![true; count]).await?;
                }
            } else if changes.assignments.is_empty() {
                self.push(run, &old_keys, &vec![true; count]).await?;
            } else {
                self.replace_rows(run, changes, &old_keys, &rows).await?;
            }
        }
        Ok(())
    }

    /// Changes the assigned fields in the records of `old_keys`. A row whose key changes is deleted and inserted.
    async fn replace_rows(
        &mut self,
        run: &Run,
        changes: &Changes,
        old_keys: &Encoded,
        rows: &RecordBatch,
    ) -> Result<(), RowError> {
        let table = &run.plan.table;
        self.check_rows(table, rows).await?;
        let old = self.find_rows(run, old_keys.keys()).await?.into_all_records()?;
        let assigned = Vec::from_iter(changes.assignments.iter().map(|(at, _)| *at));
        let records = table.patch(&old, rows, &assigned, &run.format)?;

        let is_moved: Vec<_> = old_keys.hashes.iter().zip(&records.hashes).map(|(old, new)| old != new).collect();
        if is_moved.contains(&true) {
            self.push(run, old_keys, &is_moved).await?;
            let found = self.find_rows(run, records.keys()).await?;
            let mut seen = KeySet::new();
            let is_taken = |row: &usize| is_moved[*row] && (found.exists[*row] || !seen.insert(records.hashes[*row]));
            if let Some(row) = (0..rows.num_rows()).find(is_taken) {
                return Err(table.duplicate_key(rows, row));
            }
        }

        let is_changed = |index: &&super::unique::UniqueIndex| {
            is_moved.contains(&true) || assigned.iter().any(|at| index.uses_column(&table.definition.columns[*at].name))
        };
        let changed = Vec::from_iter(run.plan.unique.iter().filter(is_changed));
        let claims = self.claims_of_replacements(run, changed, old_keys, (rows, &records)).await?;
        self.push(run, &records, &vec![true; rows.num_rows()]).await?;
        self.note_claims(run, &claims, &records);
        Ok(())
    }

    async fn push(&mut self, run: &Run, records: &Encoded, is_included: &[bool]) -> Result<(), RowError> {
        check_interruption()?;
        let rows: Vec<_> = (0..is_included.len()).filter(|row| is_included[*row]).collect();
        let time = TimestampMs(self.transaction.now_ms.unwrap_or_default());
        self.check_for_other_tables(&run.plan.table, records, &rows, time).await?;

        let mut destinations = Vec::new();
        if run.plan.table.definition.replaces_by_key() {
            let snapshot = self.snapshot().await?;
            if !rows.is_empty() && !self.replaces_in_one_partition(run) {
                let all = records.keys();
                let keys = rows.iter().map(|row| all[*row].clone()).collect();
                destinations = self.table_lookup(run).destinations(snapshot, keys, time).await?;
            }
        }
        let table = &run.plan.table;
        if is_temporary(&table.definition.name) && !rows.is_empty() {
            self.trace_temporary_rows(run)?;
        }
        self.change_writes(&table.definition, |writes| writes.push(table, records, &rows, destinations, time))?
    }

    /// Such a load needs no lookup of the keys, because the offsets alone make its records win.
    fn replaces_in_one_partition(&self, run: &Run) -> bool {
        matches!(run.plan.conflict, ConflictAction::Replace)
            && self
                .shared
                .shard
                .catalog()
                .topic(&run.plan.table.definition.topic)
                .is_some_and(|topic| topic.partitions == 1)
    }

    /// Counts the rows, and computes RETURNING.
    async fn report(&mut self, run: &mut Run, rows: &RecordBatch) -> Result<(), SqlError> {
        run.count += rows.num_rows();
        if let (Some(query), Some((_, batches)), 1..) = (&run.plan.returning, &mut run.returned, rows.num_rows()) {
            run.scope.set(|written| written.proposed = rows.clone());
            batches.push(self.collect_part(query, &run.parameters, rows.num_rows()).await?);
        }
        Ok(())
    }

    pub(super) async fn find_rows(&mut self, run: &Run, keys: Vec<Bytes>) -> Result<Found, SqlError> {
        let snapshot = self.snapshot().await?;
        self.table_lookup(run).find(snapshot, keys).await
    }

    fn table_lookup(&self, run: &Run) -> TableLookup {
        TableLookup::new(Arc::clone(&run.plan.table), run.stored.clone(), &self.shared, &self.at)
    }

    pub(super) async fn query_part(&mut self, query: &Query, parameters: &[ScalarValue]) -> Result<Rows, SqlError> {
        // Otherwise the earlier position would become that of the transaction.
        if query.statement.as_of.is_some() {
            self.snapshot().await?;
        }
        let planned_rows = Box::pin(self.planned_rows(&query.kind, &query.statement, parameters));
        let (planned, rows) = planned_rows.await.map_err(without_position)?;
        self.add_reads(&planned.uses);
        Ok(rows)
    }

    /// The result of a query that must have `count` rows.
    async fn collect_part(
        &mut self,
        query: &Query,
        parameters: &[ScalarValue],
        count: usize,
    ) -> Result<RecordBatch, SqlError> {
        let (schema, rows) = self.query_part(query, parameters).await?;
        let batches: Vec<_> = rows.try_collect().await.map_err(to_sql_error)?;
        let rows = concat_batches(&schema, &batches).map_err(to_sql_error)?;
        if rows.num_rows() != count {
            return Err(SqlError::unsupported(
                "VALUES, DEFAULT and RETURNING cannot have aggregates or functions that return sets",
            )
            .with_hint("use INSERT … SELECT, or a separate query"));
        }
        Ok(rows)
    }
}

fn repeated(text: Option<&str>, count: usize) -> ArrayRef {
    Arc::new(StringArray::from_iter(std::iter::repeat_n(text, count)))
}

pub(super) fn selected(rows: &RecordBatch, is_included: &[bool]) -> Result<RecordBatch, SqlError> {
    filter_record_batch(rows, &BooleanArray::from(is_included.to_vec())).map_err(to_sql_error)
}
