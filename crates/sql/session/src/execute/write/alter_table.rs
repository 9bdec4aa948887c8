//! `ALTER TABLE` for columns and constraints (decision 173). The actions of a statement take effect together.
//!
//! A new constraint is validated at the snapshot of the transaction. Its commit fails if the table has later rows, and the
//! commit of a write fails if its table has a later constraint. So no row escapes both checks.

use std::sync::Arc;

use datafusion::arrow::array::RecordBatch;
use datafusion::execution::SendableRecordBatchStream;
use daybook_auth::{Operation, Resource};
use daybook_command::{DefinitionKind, DefinitionRefusal, SequenceValue};
use daybook_query::{build, to_sql_error};
use daybook_relation::{CreateTable, TableDefinition};
use daybook_sql_catalog::{CatalogItem, IndexKind};
use daybook_text::{PUBLIC, is_temporary, sqlstate};
use futures::TryStreamExt;

use super::plan::Query;
use super::removals::Consent;
use super::unique_index::index_of_constraint;
use crate::define_error::refusal;
use crate::execute::done;
use crate::execute::pending::Change;
use crate::sequences::Sequence;
use crate::session::Session;
use crate::statement::write::TableName;
use crate::statement::{QueryStatement, TableAction};
use crate::{Answer, SqlError};

impl Session {
    pub(super) async fn alter_table(&mut self, name: &str, actions: &[TableAction]) -> Result<Answer, SqlError> {
        for action in actions {
            let item = self.altered_table(name)?;
            if !matches!(action, TableAction::AddColumn { .. }) && !self.shared.views.stores_attributes() {
                return Err(refusal(&DefinitionRefusal::NeedsUpgrade));
            }

            match action {
                TableAction::AddColumn { if_not_exists, column, .. } if item.table()?.column(column).is_some() => {
                    let message = format!("column \"{column}\" of table \"{name}\" already exists");
                    self.skip_with_notice(*if_not_exists, SqlError::new(sqlstate::DUPLICATE_COLUMN, message))?;
                }
                TableAction::AddColumn { definition, .. } => self.add_column(&item, definition).await?,
                TableAction::AllowRemovals => self.allow_removals(&item, Consent::Given).await?,
                TableAction::DropColumn { column, if_exists, cascade } => match column_index(item.table()?, column) {
                    Ok(at) => self.drop_column(&item, at, *cascade).await?,
                    Err(error) => self.skip_with_notice(*if_exists, error)?,
                },
                TableAction::AddCheck(constraint) => {
                    self.store_table(&item.create_table()?.with_check(constraint)?, false).await?;
                    self.validate_checks_from(name, item.table()?.checks.len()).await?;
                }
                TableAction::AddUnique { name, index } => self.add_unique(&item, (name.clone(), index.clone())).await?,
                TableAction::ValidateConstraint(constraint) => self.validate_constraint(&item, constraint).await?,
                TableAction::DropConstraint { name, if_exists } => {
                    self.drop_constraint(&item, name, *if_exists).await?
                }
                TableAction::SetNullable { column, nullable } => self.set_nullable(&item, column, *nullable).await?,
                TableAction::Restart { column, value } => self.restart(&item, column, *value).await?,
            }
        }
        Ok(done("ALTER TABLE"))
    }

    /// For `TRUNCATE … RESTART IDENTITY`.
    pub(super) async fn restart_all(&mut self, tables: &[TableName]) -> Result<(), SqlError> {
        let mut changes = Vec::new();
        for (schema, name) in tables {
            let item = self.altered_table(&self.search_path().resolve(schema.as_deref(), name))?;
            let sequences = Sequence::all_of(&item);
            if !sequences.is_empty() && !is_temporary(&item.name) {
                self.privileges.authorize(Operation::Alter, Resource::view(&item.name))?;
            }
            changes.extend(sequences.iter().map(|sequence| sequence.change(None)));
        }

        if changes.is_empty() { Ok(()) } else { self.apply_change(Change::Annotate(changes)).await }
    }

    pub(super) async fn store_table(&mut self, table: &CreateTable, rebuilds_views: bool) -> Result<(), SqlError> {
        self.check_declaration(&table.definition)?;
        let name = table.definition.name.clone();
        let statement = table.text().to_owned();
        self.apply_change(Change::AlterTable { name, statement, rebuilds_views }).await
    }

    pub(super) async fn apply_change(&mut self, change: Change) -> Result<(), SqlError> {
        self.change(change).await?.map(drop).map_err(|error| refusal(&error))
    }

    /// All rows of the table at the snapshot, with the changes of the transaction.
    pub(super) async fn rows_of_table(
        &mut self,
        table: &TableDefinition,
    ) -> Result<SendableRecordBatchStream, SqlError> {
        self.refuse_hidden_rows(&table.name)?;

        self.snapshot().await?;
        let list = table.columns.iter().map(|column| build::item(build::column("stored", &column.name), &column.name));
        let select = build::select(list.collect(), vec![build::table(PUBLIC, &table.name, "stored")], None);
        Ok(self.query_part(&Query::new(QueryStatement::of(select)), &[]).await?.1)
    }

    fn altered_table(&self, name: &str) -> Result<Arc<CatalogItem>, SqlError> {
        let item = self.definitions().get(name).cloned().ok_or_else(|| SqlError::unknown_relation(name))?;
        if item.kind != DefinitionKind::Table {
            return Err(SqlError::new(
                sqlstate::WRONG_OBJECT_TYPE,
                format!("\"{name}\" is a {}, not a table", item.kind),
            ));
        }
        if item.captured().is_some() {
            return Err(SqlError::unsupported(format!("the columns of table \"{name}\" follow its source"))
                .with_hint("alter the table in the upstream database"));
        }
        Ok(item)
    }

    async fn add_column(&mut self, old: &CatalogItem, definition: &str) -> Result<(), SqlError> {
        self.apply_change(Change::AddColumn { name: old.name.clone(), definition: definition.to_owned() }).await?;
        let (_, unique) = old.create_table()?.with_column(definition)?.split_unique()?;
        let item = self.altered_table(&old.name)?;
        let old = old.table()?;
        let new = item.table()?;
        self.check_declaration(new)?;
        self.refuse_written_field(new).await?;

        let at = old.columns.len();
        let added = &new.columns[old.columns.len()].name;
        if let Some(field) = new.field_of(at).filter(|field| field != added) {
            let notice = format!("in the records, column \"{added}\" is the field \"{field}\"");
            self.at.notices.push(SqlError::new(sqlstate::SUCCESSFUL_COMPLETION, notice));
        }
        for constraint in unique {
            self.add_unique(&item, index_of_constraint(constraint)).await?;
        }
        self.validate_checks_from(&new.name, old.checks.len()).await
    }

    async fn drop_constraint(&mut self, item: &CatalogItem, name: &str, if_exists: bool) -> Result<(), SqlError> {
        let index = daybook_text::stored_name(Some(self.definitions().split_name(&item.name).0), name);
        if item.indexes().get(&index).is_some_and(|index| index.kind == IndexKind::Constraint) {
            return self.apply_change(Change::DropIndex { name: item.name.clone(), index }).await;
        }

        match check_index(item.table()?, name) {
            Ok(at) => self.store_table(&item.create_table()?.without_check(at)?, false).await,
            Err(error) => self.skip_with_notice(if_exists && error.sqlstate == sqlstate::UNDEFINED_OBJECT, error),
        }
    }

    /// The constraint is enforced already, so concurrent writes cannot violate it.
    async fn validate_constraint(&mut self, item: &CatalogItem, constraint: &str) -> Result<(), SqlError> {
        let table = item.table()?;
        let at = check_index(table, constraint)?;
        if table.checks[at].is_validated {
            return Ok(());
        }

        // An earlier snapshot would lack the rows from before the constraint.
        if self.snapshot().await?.lsn < item.altered {
            self.require_no_later_rows(table);
        }
        self.validate_rows(&TableDefinition { checks: vec![table.checks[at].clone()], ..table.clone() }).await?;
        self.store_table(&item.create_table()?.with_validated_check(at)?, false).await
    }

    /// Validates the constraints of the table from the index `first` on, except those that are `NOT VALID`.
    async fn validate_checks_from(&mut self, name: &str, first: usize) -> Result<(), SqlError> {
        let mut table = self.altered_table(name)?.table()?.clone();
        table.checks.drain(..first);
        table.checks.retain(|check| check.is_validated);
        if !table.checks.is_empty() {
            self.validate_rows(&table).await?;
            self.require_no_later_rows(&table);
        }
        Ok(())
    }

    async fn validate_rows(&mut self, table: &TableDefinition) -> Result<(), SqlError> {
        let Some(checks) = self.shared.checks.of(table)? else { return Ok(()) };
        let mut rows = self.rows_of_table(table).await?;
        while let Some(batch) = rows.try_next().await.map_err(to_sql_error)? {
            if let Some((_, constraint)) = checks.first_violation(&batch).await? {
                let message =
                    format!("check constraint \"{constraint}\" of relation \"{}\" is violated by some row", table.name);
                return Err(SqlError::new(sqlstate::CHECK_VIOLATION, message));
            }
        }
        Ok(())
    }

    /// A table omits a record that has NULL in a NOT NULL column, so its views are built again.
    async fn set_nullable(&mut self, item: &CatalogItem, column: &str, nullable: bool) -> Result<(), SqlError> {
        let table = item.table()?;
        let at = column_index(table, column)?;
        if table.columns[at].nullable == nullable {
            return Ok(());
        }

        let changed = item.create_table()?.with_nullable(at, nullable)?;
        if !nullable {
            let has_nulls = |batch: RecordBatch| std::future::ready(batch.column(at).null_count() > 0);
            if self.rows_of_table(table).await?.try_any(has_nulls).await.map_err(to_sql_error)? {
                let message = format!("column \"{column}\" of relation \"{}\" contains null values", table.name);
                return Err(SqlError::new(sqlstate::NOT_NULL_VIOLATION, message));
            }
            self.require_no_later_rows(table);
        }
        self.store_table(&changed, true).await?;
        self.validate_unique_again(&item.name).await
    }

    async fn restart(&mut self, item: &Arc<CatalogItem>, column: &str, value: Option<i64>) -> Result<(), SqlError> {
        column_index(item.table()?, column)?;
        let Some(sequence) = Sequence::of(item, column) else {
            let message = format!("column \"{column}\" of relation \"{}\" is not an identity column", item.name);
            return Err(SqlError::new(sqlstate::OBJECT_NOT_IN_PREREQUISITE_STATE, message));
        };

        value.map_or(Ok(()), |value| sequence.check_range(value))?;
        let value = value.map(|value| SequenceValue { value, is_called: false });
        self.apply_change(Change::Annotate(vec![sequence.change(value)])).await
    }

    /// Only for a topic that SQL can write to. In any other one, no later record is checked either.
    pub(super) fn require_no_later_rows(&self, table: &TableDefinition) {
        let catalog = self.shared.shard.catalog();
        let Some(topic) = catalog.topic(&table.topic) else { return };
        if !topic.settings.streams && !topic.settings.internal && topic.settings.mirror_of.is_none() {
            self.with_writes(|writes| writes.require_unchanged(topic));
        }
    }

    fn skip_with_notice(&self, skips: bool, error: SqlError) -> Result<(), SqlError> {
        if !skips {
            return Err(error);
        }
        self.at.notices.push(SqlError::new(sqlstate::SUCCESSFUL_COMPLETION, format!("{}, skipping", error.message)));
        Ok(())
    }
}

fn column_index(table: &TableDefinition, name: &str) -> Result<usize, SqlError> {
    table.columns.iter().position(|column| column.name == name).ok_or_else(|| {
        let message = format!("column \"{name}\" of relation \"{}\" does not exist", table.name);
        SqlError::new(sqlstate::UNDEFINED_COLUMN, message)
    })
}

fn check_index(table: &TableDefinition, name: &str) -> Result<usize, SqlError> {
    table.checks.iter().position(|check| check.name == name).ok_or_else(|| {
        if !table.primary_key.is_empty() && name.strip_suffix("_pkey") == table.name.rsplit('.').next() {
            return SqlError::unsupported("the primary key of a table cannot be changed")
                .with_hint("create a new table");
        }
        let message = format!("constraint \"{name}\" of relation \"{}\" does not exist", table.name);
        SqlError::new(sqlstate::UNDEFINED_OBJECT, message)
    })
}
