//! Changes definitions (tables, views, sinks and so on), at once or as a part of a transaction.
//!
//! Migration tools and dbt send `CREATE` and `DROP` inside transactions, and expect all or nothing. Applying each
//! statement and undoing it at `ROLLBACK` would not work, because a dropped materialized view cannot always be built
//! again. So nothing reaches the log before `COMMIT`.
//!
//! A *draft* is a private copy of the catalog, with the list of changes that lead to it. Each statement adds a
//! [`Pending`] entry to the transaction, with its change and the draft after it. The session's later statements use the
//! last draft, and a rollback to a savepoint only removes entries. A commit has these steps:
//!
//! 1. `rebase` repeats the changes on the current catalog, if other sessions have changed the same dependent views.
//! 2. The draft is finished, which adds what follows for dependent views. `validate` checks the rights again.
//! 3. Changes that would lose data are refused, and the targets of new sinks are checked.
//! 4. If a materialized view gets a new query, its *replacement* is built under another name while the old view still
//!    answers queries (`replace_view.rs`). That can take long, so the rights are checked once more.
//! 5. One command proposes all changes, together with the rows of the transaction. It lists the definitions that it
//!    *expects* to be unchanged. If another session has changed one of them, apply refuses the command with a
//!    serialization failure.
//!
//! For example, `BEGIN; DROP VIEW a; CREATE VIEW a AS SELECT 2; COMMIT` writes one entry, so no other session ever
//! finds `a` missing. Outside a transaction, a simple `CREATE` or `DROP` is proposed directly, without a draft.

pub(crate) mod draft;
mod rebase;
pub(crate) mod validate;

use std::collections::BTreeMap;
use std::sync::Arc;

use daybook_auth::{Operation, Resource};
use daybook_command::{ChangeDefinitions, CreateDefinition, DefinitionChange, DefinitionKind, DefinitionRefusal};
use daybook_query::SqlError;
use daybook_sql_catalog::{CatalogItem, SqlCatalog, UNCOMMITTED};
use daybook_text::{is_temporary, sqlstate};
use daybook_types::Lsn;
use daybook_view::{DraftError, refuse_new_cycles};

use self::draft::{Outcome, current_draft, draft_error, publish_pending, take_pending, without_names};
use self::rebase::rebased_changes;
use self::validate::refuse_dropped_defaults;
use super::owner::{check_new_definition, default_grants_of, settle_owner, with_owners};
use super::placement::explain_placement;
use super::proposal::{propose_changes, propose_until_stage};
use super::refuse_data_loss::{refuse_dropped_loss, refuse_loss};
use super::replace_view::{build_replacements, refuse_rebuilt_appends, stop_appends, wait_for_switches};
use super::sink::create::check_targets;
use crate::context::define_error::refusal;
use crate::context::read_at::ReadAt;
use crate::context::sequences::Counter;
use crate::context::temporary::definitions_after_commit;
use crate::context::transaction_state::TransactionState;
use crate::execute::open_transaction::Transaction;
use crate::execute::open_transaction::definition_change::{Change, Pending};
use crate::execute::session_state::SessionState;
use crate::execute::temporary::limits::check_temporary_definitions;
use crate::execute::transaction::lifecycle::refuse_serializable;
use crate::execute::write::commit_rows::{RowChanges, add_topic_changes, commit_rows, may_drop_topics};
use crate::scan::as_of_removed_records::refuse_compacted_versions;

/// The most changes of one transaction. Each of them keeps a copy of the map of definitions.
const CHANGES_MAX: usize = 2048;

/// Proposes the change, or keeps it for COMMIT if a transaction is open. The inner result has the names of the dropped
/// definitions, or a refusal such as "already exists", which the caller may ignore for `IF NOT EXISTS`.
pub(super) async fn change_definition(session: &mut SessionState, change: Change) -> Result<Outcome, SqlError> {
    if let Change::Drop(drop) = &change {
        refuse_dropped_defaults(&session.definitions(), drop)?;
    }

    let drops_rows = matches!(&change, Change::Drop(drop) if may_drop_topics(&session.definitions(), drop));
    if drops_rows {
        refuse_serializable(&session.settings, &session.transaction)?;
    }
    if session.transaction.state != TransactionState::Idle {
        return defer(session, change);
    }

    if involves_temporary(session, &change) {
        return commit_alone(session, change).await;
    }

    // Default privileges, and a right to drop that comes only from ownership, depend on other definitions. Only the
    // commit of a draft fails if those change meanwhile, so such a statement is not proposed directly.
    let needs_draft = match &change {
        Change::Create(create) => !default_grants_of(session, create).is_empty(),
        Change::Drop(drop) => !session.privileges.identity.allows(Operation::Delete, Resource::view(&drop.name)),
        _ => false,
    };
    if needs_draft {
        return commit_alone(session, change).await;
    }

    let before = session.shared.definitions();
    let applied = match change {
        Change::Create(create) => {
            check_new_definition(&session.privileges, &session.definitions(), &create)?;
            refuse_cycle_of_changelog(session, &create)?;
            // The catalog in which the names of the statement were resolved.
            let base = session.request.resolved_with.upgrade().unwrap_or_else(|| session.definitions());
            let expected = basis_of(&create, &base);
            let changes = with_owners(&session.privileges, vec![DefinitionChange::Create(create)]);
            let command = conditional(&base, expected, changes);
            propose_until_stage(session, command).await?.map(without_names)
        }
        Change::Drop(drop) if !drops_rows => {
            refuse_dropped_loss(session, &[DefinitionChange::Drop(drop.clone())]).await?;
            propose_until_stage(session, drop).await?
        }
        other => return commit_alone(session, other).await,
    };
    // With a low `daybook.ack`, the statement ends before its command is committed, and so has no outcome.
    let Some((lsn, outcome)) = applied else { return Ok(Ok(Vec::new())) };
    // The later statements of the session must see the change. The client gets a notice if the option `members` of a
    // definition could not be followed.
    session.saw(lsn).await;
    explain_placement(&session.privileges, &session.at, &before);
    Ok(outcome)
}

/// A draft has this check for all changes. Of those that need no draft, only a view with a changelog can close a cycle.
fn refuse_cycle_of_changelog(session: &SessionState, create: &CreateDefinition) -> Result<(), SqlError> {
    if create.kind != DefinitionKind::MaterializedView {
        return Ok(());
    }

    let before = session.definitions();
    let mut after = Arc::clone(&before);
    // If the change fails here, the log refuses it too, and the client gets that error.
    let _ = after.change(&DefinitionChange::Create(create.clone()), UNCOMMITTED, Default::default());
    refuse_new_cycles(&before, &after, &session.shared.shard.catalog())
}

/// The command that makes `changes` if the `expected` definitions are still those of `base`.
fn conditional(
    base: &SqlCatalog,
    expected: BTreeMap<String, Lsn>,
    changes: Vec<DefinitionChange>,
) -> ChangeDefinitions {
    // `expected` has the LSN of the last change of each definition. Two definitions can have the same LSN, and can have
    // exchanged their names, so the ids are compared too. Unfinished replacements (`future_name`) are exempt.
    let is_checked = |found: &&Arc<CatalogItem>| found.future_name().is_none();
    let known = expected.keys().filter_map(|name| base.get(name)).filter(is_checked);
    let conditions = known.map(|found| DefinitionChange::ExpectId { name: found.name.clone(), id: found.id });

    let changes = conditions.chain(changes).collect();
    ChangeDefinitions { expected: expected.into_iter().collect(), changes }
}

/// Makes one change outside a transaction by way of a draft. `take_pending` removes the entries from the given index
/// on, so here all of them.
async fn commit_alone(session: &mut SessionState, change: Change) -> Result<Outcome, SqlError> {
    let outcome = defer(session, change)?;
    let pending = take_pending(&session.privileges, &mut session.transaction, &session.at, 0);
    commit_pending(session, pending).await.map(|()| outcome)
}

/// Whether the change creates or drops a temporary object, or concerns one as an input or a dependent. It then needs a
/// draft, because the log does not know temporary objects.
fn involves_temporary(session: &SessionState, change: &Change) -> bool {
    match change {
        _ if !session.at.temporary.is_used() => false,
        Change::Create(create) => create.uses.iter().chain([&create.name]).any(|name| is_temporary(name)),
        Change::Drop(drop) => {
            session.definitions().dependents(&drop.name).iter().chain([&drop.name]).any(|name| is_temporary(name))
        }
        _ => false,
    }
}

/// Like `change_definition`, for changes that take effect together or not at all.
pub(crate) async fn change_together(session: &mut SessionState, changes: Vec<Change>) -> Result<(), SqlError> {
    let earlier_count = session.transaction.pending.len();
    for change in changes {
        if let Err(error) = defer(session, change).and_then(|outcome| outcome.map_err(|error| refusal(&error))) {
            take_pending(&session.privileges, &mut session.transaction, &session.at, earlier_count);
            return Err(error);
        }
    }

    if session.transaction.state != TransactionState::Idle {
        return Ok(());
    }
    let pending = take_pending(&session.privileges, &mut session.transaction, &session.at, 0);
    commit_pending(session, pending).await
}

/// Applies `change` to a copy of the last draft, adds the owner and the default grants, and appends the result to the
/// transaction. `publish_pending` then makes the later statements of the session use that draft.
fn defer(session: &mut SessionState, change: Change) -> Result<Outcome, SqlError> {
    if session.transaction.pending.len() >= CHANGES_MAX {
        let message = format!("a transaction can change at most {CHANGES_MAX} definitions");
        return Err(SqlError::new(sqlstate::PROGRAM_LIMIT_EXCEEDED, message).with_hint("COMMIT more often"));
    }

    let mut draft = current_draft(session);
    // The names of the statement were resolved in the catalog `resolved_with`. The draft can have other versions of
    // these definitions, for which the statement was not checked.
    if let (Change::Create(create), Some(base)) = (&change, session.request.resolved_with.upgrade()) {
        let has_changed = |(name, altered): &(String, Lsn)| {
            draft.definitions().get(name).is_none_or(|found| found.altered != *altered)
        };
        if let Some((name, _)) = basis_of(create, &base).into_iter().find(has_changed) {
            return Ok(Err(DefinitionRefusal::Changed { name }));
        }
    }

    let dropped = match change.apply(&mut draft) {
        Err(DraftError::Refused(refused)) => return Ok(Err(refused)),
        other => other.map_err(|error| draft_error(&session.privileges, &session.definitions(), error))?,
    };
    let own_changes = draft.changes().count();
    settle_owner(&session.privileges, &session.definitions(), &change, &mut draft)?;
    if let Change::Create(create) = &change {
        let mut grants = default_grants_of(session, create).into_iter();
        grants
            .try_for_each(|grant| draft.annotate(grant))
            .map_err(|error| draft_error(&session.privileges, &session.definitions(), error))?;
    }

    check_temporary_definitions(&session.at, draft.definitions())?;
    follow_sequences(&session.transaction, &session.at, &change, draft.definitions());
    let annotations = draft.changes().skip(own_changes).cloned().collect();
    let allows_data_loss = session.settings.allows_data_loss();
    let allows_partial_history = session.settings.partial_history();
    session.transaction.pending.push(Pending { change, annotations, draft, allows_data_loss, allows_partial_history });
    publish_pending(&session.privileges, &session.transaction, &session.at);
    Ok(Ok(dropped))
}

/// Gives the session its own counters for the identity columns that `change` creates or restarts, because the log does
/// not have them before the commit.
fn follow_sequences(transaction: &Transaction, at: &ReadAt, change: &Change, after: &SqlCatalog) {
    let mut sequences = at.sequences.lock();
    let earlier = transaction.pending.len();
    match change {
        Change::Create(create) => {
            after.get(&create.name).into_iter().for_each(|new| sequences.begin_table(new, earlier))
        }
        Change::Annotate(changes) => changes.iter().for_each(|change| sequences.follow(change, after, earlier)),
        _ => {}
    }
}

/// Adds the counters of identity columns that only the transaction has to its changes. Returns those of temporary
/// tables, if it has any.
pub(super) fn defer_counters(session: &mut SessionState) -> Result<Option<Vec<Counter>>, SqlError> {
    let definitions = session.definitions();
    let Some((changes, temporary)) = session.at.sequences.lock().at_commit(&definitions) else { return Ok(None) };
    extend_last_change(session, changes).map(|()| Some(temporary))
}

/// Adds properties or sequences to the last change of the transaction.
pub(super) fn extend_last_change(session: &mut SessionState, changes: Vec<DefinitionChange>) -> Result<(), SqlError> {
    let Some(last) = session.transaction.pending.last_mut() else { return Ok(()) };
    last.annotations.extend(changes.iter().cloned());
    let annotated = changes.into_iter().try_for_each(|change| last.draft.annotate(change));
    publish_pending(&session.privileges, &session.transaction, &session.at);
    annotated.map_err(|error| draft_error(&session.privileges, &session.definitions(), error))
}

/// Writes the changes of a transaction that has ended. If they replace materialized views, these are built first.
pub(super) async fn commit_pending(session: &mut SessionState, pending: Vec<Pending>) -> Result<(), SqlError> {
    commit_changes(session, pending, RowChanges::default()).await
}

/// Like [`commit_pending`], and commits the `rows` of the transaction in the same entry.
pub(super) async fn commit_changes(
    session: &mut SessionState,
    pending: Vec<Pending>,
    rows: RowChanges,
) -> Result<(), SqlError> {
    let temporary = temporary_after(session, &pending)?;
    let (pending, _turn) = rebased_changes(&session.shared, pending).await;
    let before = pending.last().map(|last| Arc::clone(last.draft.base()));
    write_changes(session, pending, rows).await?;
    before.inspect(|before| explain_placement(&session.privileges, &session.at, before));
    session.at.temporary.commit(temporary);
    Ok(())
}

/// The temporary definitions that the session will have after the commit. `None` if they stay as they are.
fn temporary_after(session: &SessionState, pending: &[Pending]) -> Result<Option<Vec<Arc<CatalogItem>>>, SqlError> {
    let Some(last) = pending.last().filter(|_| session.at.temporary.is_used()) else { return Ok(None) };
    let mut draft = last.draft.clone();
    draft.finish().map_err(|error| draft_error(&session.privileges, &session.definitions(), error))?;
    Ok(definitions_after_commit(draft.definitions()))
}

/// Steps 2 to 5 of a commit. `refuse_dropped_loss` and `refuse_loss` fail if the result of a view could not be computed
/// again, because some of its input has been removed. `wait_for_switches` waits until each sink of a replaced view has
/// stored the difference between the old rows and the new ones.
async fn write_changes(
    session: &mut SessionState,
    pending: Vec<Pending>,
    mut rows: RowChanges,
) -> Result<(), SqlError> {
    let Some(mut draft) = pending.last().map(|last| last.draft.clone()) else {
        return commit_rows(session, rows, None).await;
    };
    draft.finish().map_err(|error| draft_error(&session.privileges, &session.definitions(), error))?;
    if draft.changes().next().is_none() {
        return commit_rows(session, rows, None).await;
    }

    let mut expected = validate::validate(session, &pending, &draft)?;
    let mut drops = pending.iter().filter(|each| matches!(each.change, Change::Drop(_) | Change::DropAll(_)));
    let may_drop_data = drops.all(|each| each.allows_data_loss);
    if !may_drop_data {
        let changes: Vec<_> = draft.changes().cloned().collect();
        refuse_dropped_loss(session, &changes).await?;
    }
    if !pending.iter().any(|each| each.allows_partial_history) {
        refuse_compacted_versions(&session.shared.shard, &draft.newly_read_versions())?;
    }

    check_targets(session, &pending, draft.definitions()).await?;

    let replacements = draft.replacements();
    let mut building = None;
    add_topic_changes(session, &draft, may_drop_data, &mut rows)?;
    if rows.replaces_topics() {
        // The transaction gives a table a new topic, which exists only after the commit. So the views that read it
        // cannot be built in advance.
        refuse_rebuilt_appends(session, &draft)?;
        refuse_loss(session, &replacements).await?;
    } else if !replacements.is_empty() {
        let building = building.insert(build_replacements(session, replacements).await?);
        // A sink that appends the rows of a replaced view must be between two batches at the switch.
        stop_appends(session, &draft, building).await?;
        expected = validate::validate(session, &pending, &draft)?;
        expected.extend(building.expected());
        draft
            .switch_to(&building.replacements, building.created)
            .map_err(|error| draft_error(&session.privileges, &session.definitions(), error))?;
    }

    let command = conditional(draft.base(), expected, draft.changes().cloned().collect());
    if !rows.is_empty() {
        commit_rows(session, rows, Some(command)).await?;
        building.iter_mut().for_each(|building| building.replacements.clear());
        wait_for_switches(session, &draft).await;
        return Ok(());
    }

    // If replacements were built, the outcome decides whether they are kept. So it is awaited whatever `daybook.ack`
    // says.
    let applied = match building {
        Some(_) => Some(propose_changes(session, command).await?),
        None => propose_until_stage(session, command).await?,
    };
    let Some((lsn, outcome)) = applied else { return Ok(()) };
    session.saw(lsn).await;

    outcome.map_err(|error| refusal(&error))?;
    // Dropping `building` would remove the replacements that it still lists, but these are now the views.
    if let Some(building) = &mut building {
        building.replacements.clear();
    }
    wait_for_switches(session, &draft).await;
    Ok(())
}

/// The definitions whose change by another session would give a new definition a wrong meaning, each with its last
/// change: its schema, and the plain views and functions whose statements a materialized view stores with its own.
fn basis_of(create: &CreateDefinition, resolved_with: &SqlCatalog) -> BTreeMap<String, Lsn> {
    let schema = resolved_with.get(&format!("{}.", resolved_with.split_name(&create.name).0));
    let inputs = create.uses.iter().filter_map(|used| resolved_with.get(used));
    let is_copied = |used: &&Arc<CatalogItem>| {
        create.kind == DefinitionKind::MaterializedView
            && matches!(used.kind, DefinitionKind::View | DefinitionKind::Function)
    };

    let basis = inputs.filter(is_copied).chain(schema).filter(|found| !is_temporary(&found.name));
    basis.map(|found| (found.name.clone(), found.altered)).collect()
}
