//! Definitions inside a transaction. Only their session sees them, and nothing reaches the log before COMMIT.
//!
//! COMMIT proposes all changes as one command, which is refused if a definition that they rely on has changed.

use std::collections::BTreeMap;
use std::sync::Arc;

use daybook_auth::{Operation, Resource};
use daybook_command::{
    AlterDefinition, ChangeDefinitions, CreateDefinition, DefinitionChange, DefinitionKind, DefinitionRefusal,
    DropDefinition,
};
use daybook_query::SqlError;
use daybook_shards::{Definition, Definitions};
use daybook_text::sqlstate;
use daybook_types::{Lsn, TimestampMs};

use crate::TransactionState;
use crate::define_error::refusal;
use crate::session::Session;

/// The LSN of a definition that is not in the log yet.
pub(crate) const UNCOMMITTED: Lsn = Lsn(u64::MAX);
/// Each change keeps a copy of the map of definitions.
const CHANGES_MAX: usize = 256;
/// All statements of a transaction must fit in one entry of the log.
const TEXT_BYTES_MAX: usize = 4 * 1024 * 1024;

#[derive(Clone, Debug)]
pub(crate) enum Change {
    Create(CreateDefinition),
    Alter(AlterDefinition),
    Drop(DropDefinition),
    /// Frees the old name of a renamed view. If other views use that name, a view must have it again at COMMIT.
    Vacate(String),
}

/// The names of the definitions that a change dropped.
type Outcome = Result<Vec<String>, DefinitionRefusal>;

impl Change {
    fn apply(&self, definitions: &mut Definitions) -> Outcome {
        match self {
            Self::Create(create) => definitions.create(create, UNCOMMITTED, TimestampMs(-1))?,
            Self::Alter(alter) => definitions.alter(alter, UNCOMMITTED)?,
            Self::Drop(drop) => return Definitions::drop(definitions, drop),
            Self::Vacate(name) => {
                for other in std::mem::take(definitions).all().filter(|other| other.name != *name) {
                    definitions.restore(Definition::clone(other));
                }
            }
        }
        Ok(vec![])
    }
}

/// A change of an open transaction.
#[derive(Debug)]
pub(crate) struct Pending {
    change: Change,
    before: Arc<Definitions>,
    pub after: Arc<Definitions>,
}

impl Session {
    /// Proposes the change, or keeps it for COMMIT if a transaction is open.
    pub(super) async fn change(&mut self, change: Change) -> Result<Outcome, SqlError> {
        if self.transaction.state != TransactionState::Idle {
            return self.defer(change);
        }
        let applied = match change {
            Change::Create(create) => self.propose_until_stage(create).await?.map(without_names),
            Change::Alter(alter) => self.propose_until_stage(alter).await?.map(without_names),
            Change::Drop(drop) => self.propose_until_stage(drop).await?,
            Change::Vacate(name) => self.propose_until_stage(drop_view(name)).await?,
        };
        let Some((lsn, outcome)) = applied else { return Ok(Ok(Vec::new())) };
        self.saw(lsn).await;
        Ok(outcome)
    }

    pub(super) fn defer(&mut self, change: Change) -> Result<Outcome, SqlError> {
        if self.transaction.pending.len() >= CHANGES_MAX {
            let message = format!("a transaction can change at most {CHANGES_MAX} definitions");
            return Err(SqlError::new(sqlstate::PROGRAM_LIMIT_EXCEEDED, message).with_hint("COMMIT more often"));
        }
        let before = self.definitions();
        let mut after = Definitions::clone(&before);
        let outcome = change.apply(&mut after);
        if outcome.is_ok() {
            self.transaction.pending.push(Pending { change, before, after: Arc::new(after) });
            self.publish_pending();
        }
        Ok(outcome)
    }

    /// Removes and returns all but the first `kept` changes.
    pub(super) fn take_pending(&mut self, kept: usize) -> Vec<Pending> {
        let taken = self.transaction.pending.split_off(kept);
        self.publish_pending();
        taken
    }

    fn publish_pending(&self) {
        *self.at.uncommitted.lock() = self.transaction.pending.last().map(|last| Arc::clone(&last.after));
    }

    /// Writes the changes of a transaction that has ended.
    pub(super) async fn commit_pending(&mut self, pending: Vec<Pending>) -> Result<(), SqlError> {
        let Some(first) = pending.first() else { return Ok(()) };
        let (mut trial, mut expected, mut text_bytes) = (Definitions::clone(&self.definitions()), BTreeMap::new(), 0);
        for Pending { change, .. } in &pending {
            let (name, uses) = match change {
                Change::Create(CreateDefinition { name, text, uses, .. })
                | Change::Alter(AlterDefinition { name, text, uses, .. }) => {
                    text_bytes += uses.iter().chain([text]).map(String::len).sum::<usize>();
                    (name, &uses[..])
                }
                Change::Drop(DropDefinition { name, .. }) | Change::Vacate(name) => (name, &[][..]),
            };
            for name in uses.iter().chain([name]) {
                if first.before.get(name) != trial.get(name) {
                    return Err(refusal(&DefinitionRefusal::Changed { name: name.clone() }));
                }
                expected.extend(trial.get(name).map(|found| (name.clone(), found.altered)));
            }
        }
        if text_bytes > TEXT_BYTES_MAX {
            let message = format!(
                "the definitions of the transaction have {text_bytes} bytes, but the limit is {TEXT_BYTES_MAX}"
            );
            return Err(SqlError::new(sqlstate::PROGRAM_LIMIT_EXCEEDED, message).with_hint("COMMIT more often"));
        }

        let changes = commands(pending);
        for change in &changes {
            match change {
                DefinitionChange::Create(create) => {
                    self.privileges.authorize(Operation::Create, Resource::view(&create.name))?
                }
                // Also after a rename: the views of other users then read the new query.
                DefinitionChange::Alter(alter) => {
                    self.privileges.authorize(Operation::Alter, Resource::view(&alter.name))?
                }
                // Before COMMIT, other users can have added dependent views.
                DefinitionChange::Drop(drop) => self.authorize_drop(&trial, &drop.name, drop.cascade)?,
            }
            trial.change(change, UNCOMMITTED, TimestampMs(-1)).map_err(|error| refusal(&error))?;
        }

        let command = ChangeDefinitions { expected: expected.into_iter().collect(), changes };
        let Some((lsn, outcome)) = self.propose_until_stage(command).await? else { return Ok(()) };
        self.saw(lsn).await;
        outcome.map_err(|error| refusal(&error))
    }
}

/// A view that takes a vacated name replaces the old one in place, because other views can depend on that name.
fn commands(pending: Vec<Pending>) -> Vec<DefinitionChange> {
    let (mut changes, mut vacated) = (Vec::new(), Vec::new());
    for Pending { change, .. } in pending {
        match change {
            Change::Vacate(name) => vacated.push(name),
            Change::Create(create) if vacated.contains(&create.name) => {
                vacated.retain(|name| *name != create.name);
                if create.kind == DefinitionKind::View {
                    let CreateDefinition { kind, name, text, uses } = create;
                    changes.push(DefinitionChange::Alter(AlterDefinition { kind, name, text, uses }));
                } else {
                    changes.extend([
                        DefinitionChange::Drop(drop_view(create.name.clone())),
                        DefinitionChange::Create(create),
                    ]);
                }
            }
            Change::Create(create) => changes.push(DefinitionChange::Create(create)),
            Change::Alter(alter) => changes.push(DefinitionChange::Alter(alter)),
            Change::Drop(drop) => changes.push(DefinitionChange::Drop(drop)),
        }
    }
    changes.extend(vacated.into_iter().map(|name| DefinitionChange::Drop(drop_view(name))));
    changes
}

fn drop_view(name: String) -> DropDefinition {
    DropDefinition { kind: DefinitionKind::View, name, cascade: false }
}

fn without_names((lsn, outcome): (Lsn, Result<(), DefinitionRefusal>)) -> (Lsn, Outcome) {
    (lsn, outcome.map(|()| vec![]))
}
