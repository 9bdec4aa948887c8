//! CREATE and DROP: definitions become commands of the log.

use std::collections::BTreeMap;
use std::sync::Arc;

use daybook_auth::{Operation, Resource};
use daybook_catalog::Topic;
use daybook_command::{
    AlterDefinition, CreateDefinition, DefinitionChange, DefinitionKind, DefinitionRefusal, DropDefinition, Proposable,
    ProposeError, Stage,
};
use daybook_query::{CreateView, QueryContext, SqlError, StoredQuery};
use daybook_relation::{CreateTable, Inferred, Relation, TableDefinition, with_schema_ids};
use daybook_sql_catalog::stored_text;
use daybook_text::{TEMPORARY_PREFIX, is_temporary, sqlstate};
use daybook_types::Lsn;
use daybook_view::table_option_change;

use crate::define_error::{propose, refusal};
use crate::execute::done;
use crate::execute::pending::Change;
use crate::functions::set_config::misplaced_call;
use crate::internal_relations::refuse_view_of_sink;
use crate::names::Uses;
use crate::notices::counted;
use crate::plan::plan;
use crate::privileges::Readable;
use crate::row_security::refuse_stored_result;
use crate::session::Session;
use crate::settings::checked_time_zone;
use crate::statement::{Drop, DropKind, QueryStatement};
use crate::{Answer, TransactionState};

impl Session {
    /// Creates a table over a topic that is not its own.
    pub(super) async fn create_table(&mut self, text: &str, name: &str) -> Result<Answer, SqlError> {
        if is_temporary(name) {
            return Err(crate::temporary::without_topic());
        }
        let table = self.resolved_table(&CreateTable::parse(text)?, name)?;
        self.privileges.authorize(Operation::Create, Resource::view(&table.definition.name))?;
        self.authorize_inputs(vec![Readable::Topic(table.definition.topic.clone())])?;

        let table = self.with_schemas(&table)?;
        if table.has_columns() {
            return self.define_table(&table, None).await;
        }
        if self.skips_table(&table.definition) {
            return Ok(skipped("CREATE TABLE", &table.definition.name));
        }

        let shard = self.shared.shard.clone();
        let inferred = tokio::task::spawn_blocking(daybook_account::inherit(move || table.infer(&shard))).await;
        let Inferred { statement, records } = inferred.map_err(|error| SqlError::internal(error.to_string()))??;
        let origin = if records == 0 { "the format".to_owned() } else { counted(records, "record") };
        let notice = format!("the columns were inferred from {origin}:\n{}", statement.text());
        self.define_table(&statement, Some(notice)).await
    }

    /// Adds to a `CREATE TABLE` statement the subjects and schemas that it uses, if the user may read them.
    pub(super) fn with_schemas(&self, table: &CreateTable) -> Result<CreateTable, SqlError> {
        with_schema_ids(table, &self.shared.shard, &|subject| self.privileges.authorize_schemas(subject))
    }

    async fn define_table(&mut self, statement: &CreateTable, notice: Option<String>) -> Result<Answer, SqlError> {
        let (statement, options) = statement.split_row_options()?;
        let table = statement.definition.clone();
        let options = row_option_changes(&table, options)?;
        let is_skipped = self.skips_table(&table);
        if !is_skipped {
            self.refuse_ignored_removals(&table)?;
        }
        let missed_rows = self.notice_of_missed_rows(&table.name, &table.topic).filter(|_| table.is_keyed());
        let kept_rows =
            self.shared.shard.catalog().topic(&table.topic).and_then(|topic| notice_of_kept_rows(&table, topic));
        let text = stored_text(statement.text(), &table.scope);
        let name = table.name.clone();
        let if_not_exists = table.if_not_exists;
        refuse_system_name(&name)?;
        let uses = self.uses_of_table(&table);
        let relation = Relation::table(table);
        relation
            .decoder(&self.shared.shard)
            .map_err(|error| SqlError::new(sqlstate::SYNTAX_ERROR, error.to_string()))?;
        let notice = match relation.topics(&self.shared.shard.catalog()) {
            Ok(_) => joined([notice, missed_rows, kept_rows]),
            Err(error) => Some(format!("{error}; it cannot be read until the topic exists")),
        };
        let create = CreateDefinition { kind: DefinitionKind::Table, name, text, uses };
        if options.is_empty() || is_skipped {
            return self.create(create, if_not_exists, "CREATE TABLE", notice).await;
        }

        self.change_together(vec![Change::Create(create), Change::Annotate(options)]).await?;
        Ok(Answer::Done { tag: "CREATE TABLE".to_owned(), notice })
    }

    /// For a new table with keys. `None` unless the topic has lost records, whose rows an older table can still have.
    pub(super) fn notice_of_missed_rows(&self, table: &str, topic: &str) -> Option<String> {
        let id = self.shared.shard.catalog().topic(topic)?.id;
        (self.shared.shard.topic_history(id).trimmed > Lsn(0)).then(|| {
            format!(
                "old records of topic \"{topic}\" were removed, so table \"{table}\" lacks the rows that have not \
                 been written since"
            )
        })
    }

    /// Whether `IF NOT EXISTS` applies.
    fn skips_table(&self, table: &TableDefinition) -> bool {
        let is_table = self.definitions().get(&table.name).is_some_and(|found| found.kind == DefinitionKind::Table);
        table.if_not_exists && is_table
    }

    /// A member of release 0.1 would drop the table together with one of these functions.
    pub(super) fn uses_of_table(&self, table: &TableDefinition) -> Vec<String> {
        if self.shared.views.stores_attributes() { self.definitions().functions_of(table) } else { Vec::new() }
    }

    /// A member of release 0.1 could not read such a view.
    pub(super) fn refuse_new_option(&self, view: &CreateView) -> Result<(), SqlError> {
        if view.names_option("security_invoker") && !self.shared.views.stores_attributes() {
            return Err(refusal(&DefinitionRefusal::NeedsUpgrade));
        }
        Ok(())
    }

    pub(super) async fn create_view(&mut self, view: &CreateView) -> Result<Answer, SqlError> {
        let tag = if view.materialized { "CREATE MATERIALIZED VIEW" } else { "CREATE VIEW" };
        if view.materialized { refuse_system_name(&view.name) } else { refuse_relation_name(&view.name) }?;
        self.refuse_new_option(view)?;
        let moved = |error: SqlError| match view.select_offset {
            Some(offset) => error.moved_by(offset),
            None => SqlError { position: None, ..error },
        };

        // The statement is stored with the zone, so that it has the same meaning in every session and on every member.
        let zoned = self.in_time_zone(view)?;
        let text = &stored_text(zoned.text(), zoned.select.scope());
        let notice = self.notice_of_other_zone(view, zoned.time_zone());
        let view = &zoned;

        let (stored, uses) = if view.materialized {
            let checked = self.shared.views.check_with(view, self.definitions()).map_err(moved)?;
            // Operand types are checked only in queries, because existing views must continue to run.
            let names = Arc::new(self.names().inspecting());
            QueryContext::in_time_zone(Arc::clone(&names) as _, view.time_zone())
                .plan_stored(&view.select)
                .map_err(moved)?;
            refuse_stored_result(&names.uses().restricted)?;
            (checked.text(text), checked.uses)
        } else {
            (text.to_owned(), self.check_select(&view.select).map_err(moved)?.definitions)
        };
        let kind = if view.materialized { DefinitionKind::MaterializedView } else { DefinitionKind::View };
        let exists = self.definitions().get(&view.name).map(|found| found.kind);
        if view.or_replace && exists == Some(kind) {
            let alter = AlterDefinition { kind, name: view.name.clone(), text: text.to_owned(), uses };
            return self.alter(alter, tag).await.map(|_| Answer::Done { tag: tag.to_owned(), notice });
        }
        let create = CreateDefinition { kind, name: view.name.clone(), text: stored, uses };
        self.create(create, view.if_not_exists, tag, None).await
    }

    /// The notice for a statement that moves an existing materialized view to `zone` without naming that zone.
    fn notice_of_other_zone(&self, view: &CreateView, zone: &str) -> Option<String> {
        if !view.materialized || view.options.contains_key("time_zone") {
            return None;
        }

        let definitions = self.definitions();
        let earlier = definitions.get(&view.name)?.view().ok()?.time_zone();
        (earlier != zone).then(|| {
            format!(
                "materialized view \"{}\" had the time zone {earlier}, and now has that of this session, {zone}; dates \
                 and local times in its result can change; to keep the earlier zone, repeat the statement with the \
                 option time_zone = '{earlier}'",
                view.name
            )
        })
    }

    /// The view with the time zone that it will keep if it is materialized: that of its option, or else the session's.
    pub(super) fn in_time_zone(&self, view: &CreateView) -> Result<CreateView, SqlError> {
        let zone = match view.options.get("time_zone") {
            Some(written) => checked_time_zone(written)?,
            None => self.settings.time_zone().to_owned(),
        };

        if !view.materialized || zone == view.time_zone() {
            return Ok(view.clone());
        }
        view.with_options(&[("time_zone".to_owned(), Some(zone))].into())
    }

    /// Plans a view's SELECT and returns what it depends on, directly or indirectly.
    pub(super) fn check_select(&mut self, select: &StoredQuery) -> Result<Uses, SqlError> {
        let context = self.context();
        let names = Arc::new(self.names().inspecting());
        let query = QueryStatement::stored(select)?;
        let planned = plan(&context, &names, &query, &[])?;
        if !planned.parameters.is_empty() {
            return Err(SqlError::new(sqlstate::UNDEFINED_PARAMETER, "a view cannot have parameters")
                .with_hint("put the condition in the query that reads the view"));
        }
        if planned.sets_config {
            return Err(misplaced_call());
        }
        if planned.uses.system {
            return Err(SqlError::unsupported("a view cannot read catalog relations")
                .with_hint("catalog relations show the current state of the server, not the contents of the log"));
        }
        Ok(planned.uses)
    }

    pub(super) async fn create(
        &mut self,
        create: CreateDefinition,
        if_not_exists: bool,
        tag: &str,
        notice: Option<String>,
    ) -> Result<Answer, SqlError> {
        let name = create.name.clone();
        let kind = create.kind;
        match self.change(Change::Create(create)).await? {
            Ok(_) => {
                let is_applied =
                    self.transaction.state == TransactionState::Idle && self.settings.stage() >= Stage::Durable;
                if kind == DefinitionKind::MaterializedView && is_applied {
                    self.wait_for_view(&name).await;
                }
                Ok(Answer::Done { tag: tag.to_owned(), notice })
            }
            Err(DefinitionRefusal::Exists { kind: found, .. }) if if_not_exists && found == kind => {
                Ok(skipped(tag, &name))
            }
            Err(error) => Err(refusal(&error)),
        }
    }

    pub(super) async fn alter(&mut self, alter: AlterDefinition, tag: &str) -> Result<Answer, SqlError> {
        self.change(Change::Alter(alter)).await?.map_err(|error| refusal(&error))?;
        Ok(done(tag))
    }

    /// A materialized view is always up to date, so only its name is checked.
    pub(super) fn refresh(&self, name: &str) -> Result<Answer, SqlError> {
        match self.named_definition(name).ok_or_else(|| SqlError::unknown_relation(name))?.kind {
            DefinitionKind::MaterializedView => Ok(done("REFRESH MATERIALIZED VIEW")),
            kind => Err(refusal(&DefinitionRefusal::OtherKind { kind, name: name.to_owned() })),
        }
    }

    /// A statement with several names drops all or none of them.
    pub(super) async fn drop_definitions(&mut self, drop: &Drop) -> Result<Answer, SqlError> {
        if drop.names.len() == 1 || self.transaction.state != TransactionState::Idle {
            return self.drop_each(drop).await;
        }
        // In a transaction, `drop_each` does not wait, so it cannot be cancelled.
        self.transaction.state = TransactionState::Open;
        let answer = self.drop_each(drop).await;
        self.transaction.state = TransactionState::Idle;
        let pending = self.take_pending(0);
        if answer.is_ok() {
            self.commit_pending(pending).await?;
        }
        answer
    }

    async fn drop_each(&mut self, drop: &Drop) -> Result<Answer, SqlError> {
        let tag = format!("DROP {}", drop.kind.words());
        let kind = match drop.kind {
            DropKind::Table => DefinitionKind::Table,
            DropKind::Function | DropKind::Aggregate => DefinitionKind::Function,
            DropKind::Schema => self.check_dropped_schemas(&drop.names).map(|()| DefinitionKind::Schema)?,
            DropKind::View => DefinitionKind::View,
            DropKind::MaterializedView => DefinitionKind::MaterializedView,
        };
        let mut notices = Vec::new();
        for name in &drop.names {
            let command = DropDefinition { kind, name: name.clone(), cascade: drop.cascade };
            match self.change(Change::Drop(command)).await? {
                Ok(gone) => {
                    // The view of a sink is dropped with the sink, which is also listed.
                    let is_listed = |other: &&String| *other != name && daybook_sink::sink_of_view(other).is_none();
                    let others: Vec<_> = gone.iter().filter(is_listed).map(String::as_str).collect();
                    if !others.is_empty() {
                        notices.push(format!("drop cascades to {}", others.join(", ")));
                    }
                }
                Err(DefinitionRefusal::Unknown { .. }) if drop.if_exists => {
                    let name = name.trim_end_matches('.');
                    notices.push(format!("{} \"{name}\" does not exist, skipping", drop.kind.words().to_lowercase()));
                }
                Err(error) => return Err(refusal(&error)),
            }
        }
        Ok(Answer::Done { tag, notice: (!notices.is_empty()).then(|| notices.join("; ")) })
    }

    /// Waits for the stage in `daybook.ack`. Returns `None` if the command is not committed yet.
    pub(super) async fn propose_until_stage<C, T: Send + 'static>(
        &mut self,
        command: C,
    ) -> Result<Option<(Lsn, C::Answer)>, SqlError>
    where
        C: Proposable<Answer = Result<T, DefinitionRefusal>> + Clone,
    {
        // The audit record needs the answer.
        if !self.shared.access.is_open() {
            return self.propose(command).await.map(Some);
        }

        let applied = self.shared.shard.propose_until(command, self.settings.stage()).await;
        Ok(applied.map_err(|error| propose(&error))?.map(|applied| (applied.lsn, applied.answer)))
    }

    /// For statements that depend on the answer, and so never return early.
    /// Also records the change in the audit topic, even if the client cancels the statement.
    pub(super) async fn propose<C, T: Send + 'static>(&mut self, command: C) -> Result<(Lsn, C::Answer), SqlError>
    where
        C: Proposable<Answer = Result<T, DefinitionRefusal>> + Clone,
    {
        let identity = self.privileges.identity.clone();
        let changes = self.audited_changes(command.clone().into());
        let shard = self.shared.shard.acknowledging(self.settings.stage());
        let recorded = tokio::spawn(async move {
            let applied = shard.propose(command).await;
            let error: Option<&dyn std::fmt::Display> = match &applied {
                Ok(applied) => applied.answer.as_ref().err().map(|refusal| refusal as _),
                Err(error) => Some(error),
            };
            changes.iter().for_each(|change| change.record(&identity, error));
            applied
        });
        let applied = recorded.await.unwrap_or(Err(ProposeError::Unknown)).map_err(|error| propose(&error))?;
        Ok((applied.lsn, applied.answer))
    }

    /// Makes the write at `lsn` visible to later statements.
    pub(super) async fn saw(&mut self, lsn: Lsn) {
        let _ = tokio::time::timeout(self.settings.wait(), self.shared.shard.wait_applied(lsn)).await;
        self.last_lsn = Some(lsn);
    }

    /// Waits until the view is registered, which is immediate unless the machine is busy. The backfill continues in the
    /// background.
    pub(super) async fn wait_for_view(&mut self, name: &str) {
        let known = async {
            while self.shared.views.view(name).is_none() {
                tokio::time::sleep(std::time::Duration::from_millis(2)).await;
            }
        };
        let _ = tokio::time::timeout(self.settings.wait(), known).await;
    }

    pub(super) fn refuse_in_transaction(&self, what: &str) -> Result<(), SqlError> {
        if self.transaction.state == TransactionState::Idle {
            return Ok(());
        }
        Err(SqlError::new(sqlstate::ACTIVE_SQL_TRANSACTION, format!("{what} cannot run inside a transaction block"))
            .with_detail("it uses another database, where ROLLBACK would have no effect")
            .with_hint("COMMIT first"))
    }
}

/// The changes that give a new table the options of its stored rows.
pub(super) fn row_option_changes(
    table: &TableDefinition,
    options: BTreeMap<String, String>,
) -> Result<Vec<DefinitionChange>, SqlError> {
    options.into_iter().map(|(name, value)| table_option_change(table, &name, Some(value))).collect()
}

/// `None` unless retention can remove the record of a row that `table` keeps.
pub(super) fn notice_of_kept_rows(table: &TableDefinition, topic: &Topic) -> Option<String> {
    let settings = &topic.settings;
    let deletes = settings.cleanup_delete && (settings.retention_ms >= 0 || settings.retention_bytes >= 0);
    (deletes && table.is_keyed()).then(|| {
        format!(
            "retention removes old records from topic \"{}\", but table \"{}\" keeps their rows and is then their only copy",
            topic.name, table.name
        )
    })
}

/// One notice with a line for each of `notices`.
pub(super) fn joined(notices: impl IntoIterator<Item = Option<String>>) -> Option<String> {
    notices.into_iter().flatten().reduce(|first, second| format!("{first}\n{second}"))
}

pub(super) fn skipped(tag: &str, name: &str) -> Answer {
    Answer::Done { tag: tag.to_owned(), notice: Some(format!("relation \"{name}\" already exists, skipping")) }
}

/// For a table or a view, which can be temporary.
pub(super) fn refuse_relation_name(name: &str) -> Result<(), SqlError> {
    refuse_system_name(name.strip_prefix(TEMPORARY_PREFIX).unwrap_or(name))
}

pub(super) fn refuse_system_name(name: &str) -> Result<(), SqlError> {
    refuse_view_of_sink(name)?;
    if name.contains(" (policy ") {
        return Err(SqlError::new(sqlstate::RESERVED_NAME, format!("the name \"{name}\" is reserved for a policy")));
    }
    if name.ends_with(&daybook_shards::connection_name("")) {
        return Err(SqlError::new(
            sqlstate::RESERVED_NAME,
            format!("the name \"{name}\" is reserved for a connection"),
        ));
    }
    if name.splitn(2, '.').any(|part| part.starts_with("pg_")) {
        return Err(SqlError::new(sqlstate::RESERVED_NAME, format!("unacceptable name \"{name}\""))
            .with_detail("the prefix pg_ is reserved for system objects"));
    }
    Ok(())
}
