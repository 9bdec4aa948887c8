//! Ends a transaction: its rows, its definitions and the topics of its tables change at one LSN.

use std::collections::BTreeSet;
use std::sync::Arc;

use daybook_auth::{Operation, Resource};
use daybook_command::{ChangeDefinitions, DropDefinition, Stage};
use daybook_shards::{Cut, DefinitionKind};
use daybook_sql_catalog::{CatalogItem, SqlCatalog, UNCOMMITTED};
use daybook_text::sqlstate;
use daybook_types::{Lsn, TopicId};
use daybook_view::Draft;
use daybook_write::{Commit, CommitError, Writes};

use super::WrittenTable;
use crate::SqlError;
use crate::define_error::{propose, refusal};
use crate::execute::AccessChange;
use crate::execute::audit::AuditedChange;
use crate::session::Session;
use crate::temporary::Committing;

/// What a transaction changes besides definitions.
#[derive(Default)]
pub(crate) struct RowChanges {
    writes: Option<Writes>,
    snapshot: Option<Cut>,
    /// See `Transaction::written_tables`.
    tables: Vec<WrittenTable>,
    created: BTreeSet<String>,
    deleted: Vec<(String, TopicId)>,
}

impl RowChanges {
    pub fn is_empty(&self) -> bool {
        self.writes.is_none() && self.deleted.is_empty()
    }

    pub fn replaces_topics(&self) -> bool {
        self.writes.as_ref().is_some_and(Writes::replaces_topics)
    }
}

impl Session {
    /// Like [`Self::fail`], and returns the error for the client. A commit continues after an interruption.
    pub fn fail_with(&mut self, mut error: SqlError) -> SqlError {
        if self.is_partly_committed {
            let remaining =
                "this request could not be one transaction, so some of its earlier statements have taken effect";
            error.detail = Some(error.detail.map_or(remaining.to_owned(), |detail| format!("{detail}; {remaining}")));
        }

        self.fail();
        if !std::mem::take(&mut self.is_committing) {
            return error;
        }

        SqlError::new(sqlstate::TRANSACTION_RESOLUTION_UNKNOWN, "the commit was interrupted, and can still succeed")
            .with_detail(error.message)
            .with_hint("read the rows before you run the transaction again")
    }

    pub(crate) async fn commit_implicit(&mut self) -> Result<(), SqlError> {
        if self.transaction.is_implicit { Box::pin(self.commit()).await } else { Ok(()) }
    }

    /// The transaction ends even if this fails. [`Self::fail`] then restores the settings.
    pub(in crate::execute) async fn commit(&mut self) -> Result<(), SqlError> {
        self.commit_work().await?;
        self.end_settings(true);
        self.is_partly_committed = false;
        Ok(())
    }

    /// Commits and ends the transaction, but leaves its settings in effect.
    pub(crate) async fn commit_work(&mut self) -> Result<(), SqlError> {
        let new_views = self.new_views();
        let authorized = self.authorize_commit();
        let grants = std::mem::take(&mut self.transaction.grants);
        let counters = self.defer_counters();
        let pending = self.take_pending(0);
        let writes = self.at.writes.lock().take();
        let tables = std::mem::take(&mut self.transaction.written_tables);
        let rows = RowChanges { writes, snapshot: self.transaction.snapshot.take(), tables, ..RowChanges::default() };
        let _committing = Committing::begin(&self.at);
        self.discard_work();
        authorized?;
        let temporary_counters = counters?;

        let has_changes = !pending.is_empty() || !rows.is_empty();
        self.commit_changes(pending, rows).await?;
        temporary_counters.into_iter().for_each(|counters| self.at.sequences.lock().keep_temporary(counters));
        self.is_partly_committed |= has_changes && !grants.is_empty();
        self.run_grants(grants).await?;

        for name in new_views {
            self.wait_for_view(&name).await;
        }
        Ok(())
    }

    /// Rights can have been revoked since the statements ran.
    fn authorize_commit(&self) -> Result<(), SqlError> {
        let privileges = self.privileges.of_session_user();
        let transaction = &self.transaction;
        privileges.authorize_reads(&transaction.inputs)?;
        for (operation, topic) in &transaction.rights {
            privileges.authorize(*operation, Resource::topic(topic))?;
        }
        for (privilege, table) in &transaction.table_rights {
            privileges.committed().authorize_write(*privilege, table)?;
        }

        if transaction.grants.iter().any(|change| !matches!(change, AccessChange::User(_))) {
            self.privileges.authorize(Operation::Alter, Resource::CLUSTER)?;
        }
        Ok(())
    }

    /// The materialized views that the transaction creates, if its commit waits until they are applied.
    fn new_views(&self) -> Vec<String> {
        if self.transaction.pending.is_empty() || self.settings.stage() < Stage::Durable {
            return Vec::new();
        }
        let definitions = self.definitions();
        let views = definitions.of_kind(DefinitionKind::MaterializedView);
        views.filter(|view| view.created == UNCOMMITTED).map(|view| view.name.clone()).collect()
    }

    pub(in crate::execute) async fn commit_rows(
        &mut self,
        rows: RowChanges,
        definitions: Option<ChangeDefinitions>,
    ) -> Result<(), SqlError> {
        if rows.is_empty() {
            return Ok(());
        }

        let mut audited: Vec<_> =
            definitions.iter().flat_map(|changes| self.audited_changes(changes.clone().into())).collect();
        audited.extend(rows.deleted.iter().map(|(name, _)| AuditedChange::new("delete_topic", name.clone())));
        audited.extend(rows.created.iter().map(|name| AuditedChange::new("create_topic", name.clone())));
        let commit = Commit {
            shard: self.shared.shard.acknowledging(self.settings.stage()),
            snapshot: rows.snapshot.unwrap_or_else(Cut::empty),
            definitions,
            tables: self.unchanged_constraints(&rows.tables)?,
            deleted: rows.deleted.into_iter().map(|(_, id)| id).collect(),
            created: rows.created,
            wait: self.settings.wait(),
        };

        // In its own task, so that a client cannot avoid the audit records by cancelling.
        let identity = self.privileges.identity.clone();
        let task = tokio::spawn(async move {
            let committed = commit.run(rows.writes.unwrap_or_else(|| Writes::new(Default::default()))).await;
            for change in audited {
                change.record(&identity, committed.as_ref().err().map(|error| error as _));
            }
            committed
        });

        self.is_committing = true;
        let committed = task.await.map_err(|error| SqlError::internal(error.to_string()))?;
        if let Ok(Some(lsn)) = committed {
            self.saw(lsn).await;
        }
        self.is_committing = false;

        committed.map(drop).map_err(|error| match error {
            CommitError::Sql(error) => error,
            CommitError::Propose(error) => propose(&error),
            CommitError::Definition(error) => refusal(&error),
        })
    }

    /// The current versions of the `written` tables. Fails if one has a constraint that the rows were not checked against.
    fn unchanged_constraints(&self, written: &[WrittenTable]) -> Result<Vec<(String, Lsn)>, SqlError> {
        let definitions = self.shared.definitions();
        let mut versions = Vec::new();
        for old in written {
            let Some(new) = definitions.by_id(old.id).and_then(|new| definitions.get(&new.name)) else { continue };
            if old.is_less_strict_than(new)? {
                let message = format!(
                    "could not serialize access, because table \"{}\" has a new constraint or other columns",
                    new.name
                );
                return Err(
                    SqlError::new(sqlstate::SERIALIZATION_FAILURE, message).with_hint("run the transaction again")
                );
            }
            versions.push((new.name.clone(), new.altered));
        }
        Ok(versions)
    }

    pub(in crate::execute) fn may_drop_topics(&self, drop: &DropDefinition) -> bool {
        drop.kind == DefinitionKind::Schema || self.definitions().get(&drop.name).and_then(own_topic).is_some()
    }

    /// Adds the topics of the tables that `draft` creates and drops.
    pub(in crate::execute) fn add_topic_changes(&self, draft: &Draft, rows: &mut RowChanges) -> Result<(), SqlError> {
        // Other sessions can have defined tables since the draft began.
        let before = self.shared.definitions();
        let mut after = SqlCatalog::clone(&before);
        for change in draft.changes() {
            after.change(change, UNCOMMITTED, Default::default()).map_err(|error| refusal(&error))?;
        }
        rows.created = after.all().filter(|table| table.created == UNCOMMITTED).filter_map(own_topic).collect();

        let catalog = self.shared.shard.catalog();
        let privileges = self.privileges.of_session_user().committed();
        for name in freed_topics(&before, &after) {
            if let Some(topic) = catalog.topic(&name).filter(|topic| !topic.settings.streams) {
                let table = before.all().find(|table| table.own_topic() == Some(name.as_str()));
                if table.is_some_and(|table| !self.shared.has_own_topic(table)) {
                    continue;
                }
                if !table.is_some_and(|table| privileges.drops_topic(table, &name)) {
                    privileges.authorize(Operation::Delete, Resource::topic(&name))?;
                }
                rows.deleted.push((name, topic.id));
            }
        }
        Ok(())
    }
}

/// The topics of the dropped tables, except those that another table still reads.
pub(super) fn freed_topics(before: &SqlCatalog, after: &SqlCatalog) -> BTreeSet<String> {
    let dropped = before.all().filter(|old| after.by_id(old.id).is_none());
    let mut freed: BTreeSet<_> = dropped.filter_map(own_topic).collect();
    for table in after.of_kind(DefinitionKind::Table) {
        if !freed.is_empty()
            && let Ok(table) = table.table()
            && (table.created != UNCOMMITTED || table.own_topic.is_none())
        {
            freed.remove(&table.topic);
        }
    }
    freed
}

pub(super) fn own_topic(definition: &Arc<CatalogItem>) -> Option<String> {
    definition.own_topic().map(str::to_owned)
}
