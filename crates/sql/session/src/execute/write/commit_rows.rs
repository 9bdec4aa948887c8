//! Proposes the records of a committing transaction to the log, in one entry with its changes of *definitions* (the
//! tables, views and other objects in the catalog).
//!
//! A table that was created without `FROM TOPIC` owns a topic. This file finds the topics that the same entry must
//! create and delete for such tables. It also refuses the commit if a written table has got a constraint against which
//! the rows were not checked. `daybook_table` does the proposal and detects conflicts.
//!
//! In a transaction's copy of the catalog, a definition that it has created has the placeholder `UNCOMMITTED` as its
//! LSN `created`.

use std::collections::BTreeSet;
use std::sync::Arc;

use daybook_auth::{Operation, Resource};
use daybook_command::{ChangeDefinitions, DropDefinition};
use daybook_handle::{Cut, DefinitionKind};
use daybook_query::SqlError;
use daybook_sql_catalog::{CatalogItem, SqlCatalog, UNCOMMITTED};
use daybook_table::write::{Commit, CommitError, Reservation, Writes};
use daybook_text::sqlstate;
use daybook_types::{Lsn, TopicId};
use daybook_view::Draft;

use crate::context::define_error::{propose, refusal};
use crate::context::engine_context::EngineContext;
use crate::execute::audit::{AuditedChange, audited_changes};
use crate::execute::open_transaction::written_table::WrittenTable;
use crate::execute::pending::draft::view_in_message;
use crate::execute::session_state::SessionState;

/// What a transaction changes besides definitions.
#[derive(Default)]
pub(crate) struct RowChanges {
    pub writes: Option<Writes>,
    pub snapshot: Option<Cut>,
    /// The written tables, as they were when the rows were checked against their constraints.
    pub tables: Vec<WrittenTable>,
    /// Set if other SQL commits to these tables wait for this one, because it has lost to them repeatedly.
    pub reservation: Option<Reservation>,
    /// The names of the topics to create. `deleted` has those to delete.
    pub created: BTreeSet<String>,
    pub deleted: Vec<(String, TopicId)>,
}

impl RowChanges {
    pub fn is_empty(&self) -> bool {
        self.writes.is_none() && self.deleted.is_empty()
    }

    pub fn replaces_topics(&self) -> bool {
        self.writes.as_ref().is_some_and(Writes::replaces_topics)
    }
}

pub(crate) async fn commit_rows(
    session: &mut SessionState,
    rows: RowChanges,
    definitions: Option<ChangeDefinitions>,
) -> Result<(), SqlError> {
    if rows.is_empty() {
        return Ok(());
    }

    let mut audited: Vec<_> =
        definitions.iter().flat_map(|changes| audited_changes(session, changes.clone().into())).collect();
    audited.extend(rows.deleted.iter().map(|(name, _)| AuditedChange::new("delete_topic", name.clone())));
    audited.extend(rows.created.iter().map(|name| AuditedChange::new("create_topic", name.clone())));
    // `_waiting` is dropped if the statement is cancelled, which tells the commit that nobody waits for it.
    let (_waiting, abandoned) = tokio::sync::oneshot::channel();
    // The *stage* (the setting `daybook.ack`) says how far the entry must have come before the client gets its answer.
    // `writing_shard` is the handle to the log, which refuses the entry if the session has lost its advisory locks.
    let commit = Commit {
        shard: session.writing_shard().acknowledging(session.settings.stage()),
        snapshot: rows.snapshot.unwrap_or_else(Cut::empty),
        definitions,
        tables: unchanged_constraints(&session.shared, &rows.tables)?,
        deleted: rows.deleted.into_iter().map(|(_, id)| id).collect(),
        created: rows.created,
        wait: session.settings.wait(),
        reservation: rows.reservation,
        abandoned,
    };

    // In its own task, so that a client cannot avoid the audit records by cancelling.
    let identity = session.privileges.identity.clone();
    let task = tokio::spawn(async move {
        let committed = commit.run(rows.writes.unwrap_or_else(|| Writes::new(Default::default()))).await;
        let must_flush = committed.is_ok() && !audited.is_empty();
        for change in audited {
            change.record(&identity, committed.as_ref().err().map(|error| error as _));
        }
        if must_flush {
            identity.access().flush_audit().await.map_err(CommitError::Propose)?;
        }
        committed
    });

    session.request.is_committing = true;
    let committed = task.await.map_err(|error| SqlError::internal(error.to_string()))?;
    if let Ok(Some(lsn)) = committed {
        // The later statements of this session must see the commit.
        session.saw(lsn).await;
    }
    session.request.is_committing = false;

    committed.map(drop).map_err(|error| match error {
        CommitError::Sql(error) => error,
        CommitError::Propose(error) => propose(&error),
        CommitError::Definition(error) => refusal(&error),
    })
}

/// The current versions of the `written` tables. Fails if one has a constraint that the rows were not checked against.
fn unchanged_constraints(shared: &EngineContext, written: &[WrittenTable]) -> Result<Vec<(String, Lsn)>, SqlError> {
    let definitions = shared.definitions();
    let mut versions = Vec::new();
    for old in written {
        let Some(new) = definitions.by_id(old.id).and_then(|new| definitions.get(&new.name)) else { continue };
        if old.is_less_strict_than(new)? {
            let message = format!(
                "could not serialize access, because table \"{}\" has a new constraint or other columns",
                new.name
            );
            return Err(SqlError::new(sqlstate::SERIALIZATION_FAILURE, message).with_hint("run the transaction again"));
        }
        versions.push((new.name.clone(), new.altered));
    }
    Ok(versions)
}

pub(crate) fn may_drop_topics(definitions: &SqlCatalog, drop: &DropDefinition) -> bool {
    // A cascade can reach a scheduled view, which has a topic too.
    let has_topic = |name: &String| definitions.get(name).and_then(own_topic).is_some();
    drop.kind == DefinitionKind::Schema
        || has_topic(&drop.name)
        || drop.cascade && definitions.dependents(&drop.name).iter().any(has_topic)
}

/// Adds the topics of the tables that `draft` creates and drops. The draft is the transaction's private copy of the
/// catalog, with its list of changes. Unless it `may_stall_readers`, no view or sink may read a topic that it deletes.
pub(crate) fn add_topic_changes(
    session: &SessionState,
    draft: &Draft,
    may_stall_readers: bool,
    rows: &mut RowChanges,
) -> Result<(), SqlError> {
    if !draft.alters_definitions() {
        return Ok(());
    }

    // Other sessions can have defined tables since the draft began.
    let before = session.shared.definitions();
    let mut after = Arc::clone(&before);
    for change in draft.changes() {
        after.change(change, UNCOMMITTED, Default::default()).map_err(|error| refusal(&error))?;
    }
    rows.created = after.all().filter(|table| table.created == UNCOMMITTED).filter_map(own_topic).collect();

    let catalog = session.shared.shard.catalog();
    let privileges = session.privileges.of_session_user().committed();
    for name in freed_topics(&before, &after) {
        if let Some(topic) = catalog.topic(&name).filter(|topic| !topic.settings.streams) {
            let table = before.all().find(|table| table.own_topic() == Some(name.as_str()));
            // The table's topic was deleted, and someone has created another one with the same name.
            if table.is_some_and(|table| !session.shared.has_own_topic(table)) {
                continue;
            }
            if !table.is_some_and(|table| privileges.drops_topic(table, &name)) {
                privileges.authorize(Operation::Delete, Resource::topic(&name))?;
            }
            // If the transaction creates the topic again, its readers are planned for the new one.
            if !may_stall_readers && !rows.created.contains(&name) {
                refuse_readers(session, &name, &after, &after.readers_of(topic, &catalog))?;
            }
            rows.deleted.push((name, topic.id));
        }
    }
    Ok(())
}

/// Fails if there are `readers`. They read the topic and not its table, so `CASCADE` does not drop them.
fn refuse_readers(
    session: &SessionState,
    topic: &str,
    definitions: &SqlCatalog,
    readers: &[&Arc<CatalogItem>],
) -> Result<(), SqlError> {
    if readers.is_empty() {
        return Ok(());
    }

    let named =
        BTreeSet::from_iter(readers.iter().map(|item| view_in_message(&session.privileges, definitions, &item.name)));
    let message =
        format!("the change would delete topic \"{topic}\", which is read by {}", Vec::from_iter(named).join(", "));
    Err(SqlError::new(sqlstate::DEPENDENT_OBJECTS_STILL_EXIST, message)
        .with_hint("drop them first, or SET daybook.allow_data_loss = on to leave them without their input"))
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
