//! Changes to definitions. Inside a transaction, only their session sees them, and nothing reaches the log before COMMIT.
//!
//! COMMIT proposes all changes as one command, which is refused if a definition that they rely on has changed.

mod rebase;

use std::collections::BTreeMap;
use std::sync::Arc;

use daybook_auth::{Operation, Resource};
use daybook_command::{
    AlterDefinition, ChangeDefinitions, CreateDefinition, DefinitionChange, DefinitionKind, DefinitionRefusal,
    DropDefinition,
};
use daybook_query::SqlError;
use daybook_sql_catalog::{CatalogItem, SqlCatalog, UNCOMMITTED};
use daybook_text::{is_temporary, sqlstate};
use daybook_types::{Lsn, TimestampMs};
use daybook_view::{Draft, DraftError};

pub(crate) use self::rebase::CommitTurns;
use super::write::RowChanges;
use crate::TransactionState;
use crate::define_error::refusal;
use crate::privileges::Basis;
use crate::sequences::Counter;
use crate::session::Session;
use crate::temporary::definitions_after_commit;

/// Each change keeps a copy of the map of definitions.
const CHANGES_MAX: usize = 256;
/// All statements of a transaction must fit in one entry of the log.
pub(super) const TEXT_BYTES_MAX: usize = 4 * 1024 * 1024;

/// What a statement asks for. The draft adds what follows for dependent views.
#[derive(Clone, Debug)]
pub(crate) enum Change {
    Create(CreateDefinition),
    Alter(AlterDefinition),
    Drop(DropDefinition),
    /// Any number of definitions, which count as one change.
    DropAll(Vec<DropDefinition>),
    Rename {
        name: String,
        to: String,
    },
    AddColumn {
        name: String,
        definition: String,
    },
    /// See `Draft::alter_table`.
    AlterTable {
        name: String,
        statement: String,
        rebuilds_views: bool,
    },
    SetOptions {
        name: String,
        options: BTreeMap<String, Option<String>>,
    },
    CreateIndex {
        name: String,
        index: String,
        definition: daybook_sql_catalog::IndexDefinition,
    },
    DropIndex {
        name: String,
        index: String,
    },
    Truncate {
        name: String,
    },
    AllowRemovals {
        name: String,
    },
    /// Owners, grants, properties and sequences. The statement has authorized them.
    Annotate(Vec<DefinitionChange>),
}

/// The names of the definitions that a change dropped.
type Outcome = Result<Vec<String>, DefinitionRefusal>;

impl Change {
    fn apply(&self, draft: &mut Draft) -> Result<Vec<String>, DraftError> {
        match self {
            Self::Create(create) => draft.create(create.clone())?,
            Self::Alter(alter) => draft.replace(alter.clone())?,
            Self::Drop(drop) => return draft.remove(drop.clone()),
            Self::DropAll(drops) => drops.iter().try_for_each(|each| draft.remove(each.clone()).map(|_| ()))?,
            Self::Rename { name, to } => draft.rename(name, to)?,
            Self::AddColumn { name, definition } => draft.add_column(name, definition)?,
            Self::AlterTable { name, statement, rebuilds_views } => {
                draft.alter_table(name, statement, *rebuilds_views)?
            }
            Self::SetOptions { name, options } => draft.set_options(name, options)?,
            Self::CreateIndex { name, index, definition } => draft.create_index(name, index, definition)?,
            Self::Truncate { name } => draft.truncate(name)?,
            Self::AllowRemovals { name } => draft.allow_removals(name)?,
            Self::DropIndex { name, index } => draft.drop_index(name, index)?,
            Self::Annotate(changes) => changes.iter().try_for_each(|change| draft.annotate(change.clone()))?,
        }
        Ok(vec![])
    }
}

/// A change of an open transaction.
#[derive(Debug)]
pub(crate) struct Pending {
    change: Change,
    /// The owners, grants, properties and sequences that the draft got after the change.
    annotations: Vec<DefinitionChange>,
    /// With this change and all earlier ones.
    draft: Draft,
    /// The setting at the time of the statement, because `SET LOCAL` ends before the changes are written.
    allows_data_loss: bool,
}

impl Session {
    /// Proposes the change, or keeps it for COMMIT if a transaction is open.
    pub(crate) async fn change(&mut self, change: Change) -> Result<Outcome, SqlError> {
        if let Change::Drop(drop) = &change {
            refuse_dropped_defaults(&self.definitions(), drop)?;
        }

        let drops_rows = matches!(&change, Change::Drop(drop) if self.may_drop_topics(drop));
        if drops_rows {
            self.refuse_serializable()?;
        }
        if self.transaction.state != TransactionState::Idle {
            return self.defer(change);
        }

        if self.involves_temporary(&change) {
            return self.commit_alone(change).await;
        }

        // A draft checks owners and default privileges against the definitions that its commit expects.
        let needs_draft = match &change {
            Change::Create(create) => !self.default_grants_of(create).is_empty(),
            Change::Drop(drop) => !self.privileges.identity.allows(Operation::Delete, Resource::view(&drop.name)),
            _ => false,
        };
        if needs_draft {
            return self.commit_alone(change).await;
        }

        let before = self.shared.definitions();
        let applied = match change {
            Change::Create(create) => {
                self.check_new_definition(&create)?;
                let base = self.resolved_with.upgrade().unwrap_or_else(|| self.definitions());
                let expected = basis_of(&create, &base);
                let changes = self.with_owners(vec![DefinitionChange::Create(create)]);
                let command = self.conditional(&base, expected, changes);
                self.propose_until_stage(command).await?.map(without_names)
            }
            Change::Drop(drop) if !drops_rows => {
                self.refuse_dropped_loss(&[DefinitionChange::Drop(drop.clone())]).await?;
                self.propose_until_stage(drop).await?
            }
            other => return self.commit_alone(other).await,
        };
        let Some((lsn, outcome)) = applied else { return Ok(Ok(Vec::new())) };
        self.saw(lsn).await;
        self.explain_placement(&before);
        Ok(outcome)
    }

    /// The command that makes `changes` if the `expected` definitions are still those of `base`.
    fn conditional(
        &self,
        base: &SqlCatalog,
        expected: BTreeMap<String, Lsn>,
        changes: Vec<DefinitionChange>,
    ) -> ChangeDefinitions {
        // Two definitions can have the same last change, and can have exchanged their names.
        let is_checked =
            |found: &&Arc<CatalogItem>| self.shared.views.stores_attributes() && found.future_name().is_none();
        let known = expected.keys().filter_map(|name| base.get(name)).filter(is_checked);
        let conditions = known.map(|found| DefinitionChange::ExpectId { name: found.name.clone(), id: found.id });

        let changes = conditions.chain(changes).collect();
        ChangeDefinitions { expected: expected.into_iter().collect(), changes }
    }

    async fn commit_alone(&mut self, change: Change) -> Result<Outcome, SqlError> {
        let outcome = self.defer(change)?;
        let pending = self.take_pending(0);
        self.commit_pending(pending).await.map(|()| outcome)
    }

    /// Such a creation or drop needs a draft, because the log does not know the temporary objects.
    fn involves_temporary(&self, change: &Change) -> bool {
        match change {
            _ if !self.at.temporary.is_used() => false,
            Change::Create(create) => create.uses.iter().chain([&create.name]).any(|name| is_temporary(name)),
            Change::Drop(drop) => {
                self.definitions().dependents(&drop.name).iter().chain([&drop.name]).any(|name| is_temporary(name))
            }
            _ => false,
        }
    }

    /// Like [`Self::change`], for changes that take effect together or not at all.
    pub(super) async fn change_together(&mut self, changes: Vec<Change>) -> Result<(), SqlError> {
        let kept = self.transaction.pending.len();
        for change in changes {
            if let Err(error) = self.defer(change).and_then(|outcome| outcome.map_err(|error| refusal(&error))) {
                self.take_pending(kept);
                return Err(error);
            }
        }

        if self.transaction.state != TransactionState::Idle {
            return Ok(());
        }
        let pending = self.take_pending(0);
        self.commit_pending(pending).await
    }

    /// The changes of the open transaction.
    pub(super) fn draft(&self) -> Draft {
        let empty = || Draft::new(self.shared.views.clone(), self.definitions());
        self.transaction.pending.last().map_or_else(empty, |last| last.draft.clone())
    }

    fn defer(&mut self, change: Change) -> Result<Outcome, SqlError> {
        if self.transaction.pending.len() >= CHANGES_MAX {
            let message = format!("a transaction can change at most {CHANGES_MAX} definitions");
            return Err(SqlError::new(sqlstate::PROGRAM_LIMIT_EXCEEDED, message).with_hint("COMMIT more often"));
        }

        let mut draft = self.draft();
        if let (Change::Create(create), Some(base)) = (&change, self.resolved_with.upgrade()) {
            let has_changed = |(name, altered): &(String, Lsn)| {
                draft.definitions().get(name).is_none_or(|found| found.altered != *altered)
            };
            if let Some((name, _)) = basis_of(create, &base).into_iter().find(has_changed) {
                return Ok(Err(DefinitionRefusal::Changed { name }));
            }
        }

        let dropped = match change.apply(&mut draft) {
            Err(DraftError::Refused(refused)) => return Ok(Err(refused)),
            other => other.map_err(|error| self.draft_error(error))?,
        };
        let own_changes = draft.changes().count();
        self.settle_owner(&change, &mut draft)?;
        if let Change::Create(create) = &change {
            let mut grants = self.default_grants_of(create).into_iter();
            grants.try_for_each(|grant| draft.annotate(grant)).map_err(|error| self.draft_error(error))?;
        }

        self.check_temporary_definitions(draft.definitions())?;
        self.follow_sequences(&change, draft.definitions());
        let annotations = draft.changes().skip(own_changes).cloned().collect();
        let allows_data_loss = self.settings.allows_data_loss();
        self.transaction.pending.push(Pending { change, annotations, draft, allows_data_loss });
        self.publish_pending();
        Ok(Ok(dropped))
    }

    fn follow_sequences(&self, change: &Change, after: &SqlCatalog) {
        let mut sequences = self.at.sequences.lock();
        let earlier = self.transaction.pending.len();
        match change {
            Change::Create(create) => {
                after.get(&create.name).into_iter().for_each(|new| sequences.begin_table(new, earlier))
            }
            Change::Annotate(changes) => changes.iter().for_each(|change| sequences.follow(change, after, earlier)),
            _ => {}
        }
    }

    /// Adds the counters that only the transaction has to its changes. Returns those of temporary tables, if it has any.
    pub(super) fn defer_counters(&mut self) -> Result<Option<Vec<Counter>>, SqlError> {
        let definitions = self.definitions();
        let Some((changes, temporary)) = self.at.sequences.lock().at_commit(&definitions) else { return Ok(None) };
        self.extend_last_change(changes).map(|()| Some(temporary))
    }

    /// Adds properties or sequences to the last change of the transaction.
    pub(super) fn extend_last_change(&mut self, changes: Vec<DefinitionChange>) -> Result<(), SqlError> {
        let Some(last) = self.transaction.pending.last_mut() else { return Ok(()) };
        last.annotations.extend(changes.iter().cloned());
        let annotated = changes.into_iter().try_for_each(|change| last.draft.annotate(change));
        self.publish_pending();
        annotated.map_err(|error| self.draft_error(error))
    }

    /// Removes and returns all but the first `kept` changes.
    pub(super) fn take_pending(&mut self, kept: usize) -> Vec<Pending> {
        let taken = self.transaction.pending.split_off(kept);
        self.at.sequences.lock().roll_back(kept);
        self.publish_pending();
        taken
    }

    fn publish_pending(&self) {
        *self.privileges.basis.lock() =
            self.transaction.pending.last().map_or(Basis::Committed, |last| Basis::Draft(last.draft.clone()));
        *self.at.uncommitted.lock() = self.transaction.pending.last().map(|last| Arc::clone(last.draft.definitions()));
    }

    /// Writes the changes of a transaction that has ended. If they replace materialized views, these are built first.
    pub(super) async fn commit_pending(&mut self, pending: Vec<Pending>) -> Result<(), SqlError> {
        self.commit_changes(pending, RowChanges::default()).await
    }

    /// The same, together with its rows.
    pub(super) async fn commit_changes(&mut self, pending: Vec<Pending>, rows: RowChanges) -> Result<(), SqlError> {
        let temporary = self.temporary_after(&pending)?;
        let (pending, _turn) = self.rebased(pending).await;
        let before = pending.last().map(|last| Arc::clone(last.draft.base()));
        self.write_changes(pending, rows).await?;
        before.inspect(|before| self.explain_placement(before));
        self.at.temporary.commit(temporary);
        Ok(())
    }

    /// `None` if the temporary definitions stay as they are.
    fn temporary_after(&self, pending: &[Pending]) -> Result<Option<Vec<Arc<CatalogItem>>>, SqlError> {
        let Some(last) = pending.last().filter(|_| self.at.temporary.is_used()) else { return Ok(None) };
        let mut draft = last.draft.clone();
        draft.finish().map_err(|error| self.draft_error(error))?;
        Ok(definitions_after_commit(draft.definitions()))
    }

    async fn write_changes(&mut self, pending: Vec<Pending>, mut rows: RowChanges) -> Result<(), SqlError> {
        let Some(mut draft) = pending.last().map(|last| last.draft.clone()) else {
            return self.commit_rows(rows, None).await;
        };
        draft.finish().map_err(|error| self.draft_error(error))?;
        if draft.changes().next().is_none() {
            return self.commit_rows(rows, None).await;
        }

        let mut expected = self.validate(&pending, &draft)?;
        if pending
            .iter()
            .any(|each| matches!(each.change, Change::Drop(_) | Change::DropAll(_)) && !each.allows_data_loss)
        {
            let changes: Vec<_> = draft.changes().cloned().collect();
            self.refuse_dropped_loss(&changes).await?;
        }

        let replacements = draft.replacements();
        let mut building = None;
        self.add_topic_changes(&draft, &mut rows)?;
        if rows.replaces_topics() {
            // Their input exists only after the commit, so they are built then.
            self.refuse_loss(&replacements).await?;
        } else if !replacements.is_empty() {
            let building = building.insert(self.build(replacements).await?);
            expected = self.validate(&pending, &draft)?;
            expected.extend(building.expected());
            draft.switch_to(&building.replacements, building.created).map_err(|error| self.draft_error(error))?;
        }

        let command = self.conditional(draft.base(), expected, draft.changes().cloned().collect());
        if !rows.is_empty() {
            self.commit_rows(rows, Some(command)).await?;
            building.iter_mut().for_each(|building| building.replacements.clear());
            return Ok(());
        }

        let applied = match building {
            Some(_) => Some(self.propose(command).await?),
            None => self.propose_until_stage(command).await?,
        };
        let Some((lsn, outcome)) = applied else { return Ok(()) };
        self.saw(lsn).await;

        outcome.map_err(|error| refusal(&error))?;
        if let Some(building) = &mut building {
            building.replacements.clear();
        }
        Ok(())
    }

    /// Checks the draft against the current definitions and rights. Returns the definitions that it relies on.
    fn validate(&self, pending: &[Pending], draft: &Draft) -> Result<BTreeMap<String, Lsn>, SqlError> {
        let mut trial = SqlCatalog::clone(&self.shared.definitions());
        let expected = draft.expected(&trial).map_err(|error| refusal(&error))?;
        self.authorize_changes(pending)?;
        self.refuse_ended_denials(draft)?;

        let privileges = self.privileges.of_session_user().with_basis(Basis::Draft(draft.clone()));
        let mut text_bytes = 0;
        for change in draft.changes() {
            match change {
                DefinitionChange::Create(CreateDefinition { text, uses, .. })
                | DefinitionChange::Alter(AlterDefinition { text, uses, .. }) => {
                    text_bytes += uses.iter().chain([text]).map(String::len).sum::<usize>();
                }
                // Before COMMIT, other users can have added dependent views.
                DefinitionChange::Drop(drop) => {
                    privileges.authorize_drop(&trial, &drop.name, drop.cascade)?;
                    refuse_dropped_defaults(&trial, drop)?;
                }
                DefinitionChange::SetOwner { owner, .. } => {
                    self.authorize_owner(owner.as_deref())?;
                    text_bytes += change.bytes();
                }
                other => text_bytes += other.bytes(),
            }
            trial.change(change, UNCOMMITTED, TimestampMs::NONE).map_err(|error| refusal(&error))?;
        }

        if text_bytes > TEXT_BYTES_MAX {
            let message = format!(
                "the definitions of the transaction have {text_bytes} bytes, but the limit is {TEXT_BYTES_MAX}"
            );
            return Err(SqlError::new(sqlstate::PROGRAM_LIMIT_EXCEEDED, message).with_hint("COMMIT more often"));
        }
        Ok(expected)
    }

    /// Rights can have been revoked since the statements ran.
    fn authorize_changes(&self, pending: &[Pending]) -> Result<(), SqlError> {
        let mut before = self.privileges.of_session_user().committed();
        let mut vacated = Vec::new();

        for Pending { change, draft, .. } in pending {
            let after = before.with_basis(Basis::Draft(draft.clone()));
            let privileges = std::mem::replace(&mut before, after);
            let authorize = |operation, name: &str| privileges.authorize(operation, Resource::view(name));
            if let Change::Rename { name, to } = change {
                // A connector is renamed outside of a transaction, so its statement has just been authorized.
                let kind = draft.definitions().get(to).map(|renamed| renamed.kind);
                if matches!(kind, Some(DefinitionKind::Sink | DefinitionKind::Source)) {
                    continue;
                }
                authorize(Operation::Delete, name)?;
                vacated.extend(kind.filter(|kind| kind.is_relation()).map(|_| (name, privileges.clone())));
            }

            match change {
                Change::Create(CreateDefinition { name, .. }) | Change::Rename { to: name, .. } => {
                    authorize(Operation::Create, name)?;
                    // The views of other users then read the new definition.
                    for (_, at_rename) in vacated.iter().filter(|(former, _)| *former == name) {
                        at_rename.authorize(Operation::Alter, Resource::view(name))?;
                    }
                }
                Change::Alter(AlterDefinition { name, .. })
                | Change::AddColumn { name, .. }
                | Change::AlterTable { name, .. }
                | Change::SetOptions { name, .. }
                | Change::CreateIndex { name, .. }
                | Change::DropIndex { name, .. } => authorize(Operation::Alter, name)?,
                Change::Annotate(changes) => {
                    let is_grant = |each: &&DefinitionChange| matches!(each, DefinitionChange::Grant { .. });
                    for name in changes.iter().filter(is_grant).map(DefinitionChange::name) {
                        if privileges.definition(name).is_some_and(|found| !privileges.may_grant(&found)) {
                            return Err(self.not_grantor(name));
                        }
                    }
                }
                Change::Drop(_) | Change::DropAll(_) | Change::Truncate { .. } | Change::AllowRemovals { .. } => {}
            }
        }
        Ok(())
    }

    pub(super) fn draft_error(&self, error: DraftError) -> SqlError {
        match error {
            DraftError::Refused(refused) => refusal(&refused),
            // A position would refer to a text that the client did not send.
            DraftError::Invalid(error) => SqlError { position: None, ..error },
            DraftError::BreaksView { view, cause } => {
                let message = format!("the change would make {} invalid", self.view_in_message(&view));
                let error = SqlError::new(sqlstate::DEPENDENT_OBJECTS_STILL_EXIST, message)
                    .with_hint("replace or drop that view first, or in the same transaction");
                if self.sees_view(&view) { error.with_detail(cause.message) } else { error }
            }
        }
    }
}

/// The definitions whose change by another session would give a new definition a wrong meaning, each with its last change: its
/// schema, and the statements that a materialized view copies into its binding.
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

/// A table depends on the functions in its defaults. Dropping one of them must not remove the rows of that table.
fn refuse_dropped_defaults(definitions: &SqlCatalog, drop: &DropDefinition) -> Result<(), SqlError> {
    if !drop.cascade || !matches!(drop.kind, DefinitionKind::Function | DefinitionKind::Schema) {
        return Ok(());
    }

    let is_member = |name: &str| drop.kind == DefinitionKind::Schema && name.starts_with(&drop.name);
    let is_table = |name: &str| definitions.get(name).is_some_and(|found| found.kind == DefinitionKind::Table);
    if definitions.dependents(&drop.name).iter().all(|name| is_member(name) || !is_table(name)) {
        return Ok(());
    }
    Err(SqlError::new(
        sqlstate::DEPENDENT_OBJECTS_STILL_EXIST,
        "cannot drop a function that a DEFAULT of a table calls",
    )
    .with_hint("drop that column or table first; the column uses of daybook.definitions shows the table"))
}

fn without_names((lsn, outcome): (Lsn, Result<(), DefinitionRefusal>)) -> (Lsn, Outcome) {
    (lsn, outcome.map(|()| vec![]))
}
