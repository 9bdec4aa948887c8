//! Definitions inside a transaction. Only their session sees them, and nothing reaches the log before COMMIT.
//!
//! COMMIT checks all changes against the current definitions and then proposes them one by one. If it is interrupted,
//! its error says how many of them took effect.

use std::sync::Arc;

use daybook_command::{AlterDefinition, CreateDefinition, DefinitionKind, DefinitionRefusal, DropDefinition};
use daybook_query::SqlError;
use daybook_shards::{Definition, Definitions};
use daybook_types::{Lsn, TimestampMs};

use crate::TransactionState;
use crate::define_error::refusal;
use crate::session::Session;

/// The LSN of a definition that is not in the log yet.
pub(crate) const UNCOMMITTED: Lsn = Lsn(u64::MAX);
/// Each change keeps a copy of the map of definitions.
const CHANGES_MAX: usize = 256;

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
            Change::Drop(drop) => {
                // Before COMMIT, other users can have added dependent views.
                self.authorize_drop(&drop.name, drop.cascade)?;
                self.propose_until_stage(drop).await?
            }
            Change::Vacate(name) => self.propose_until_stage(drop_view(name)).await?,
        };
        let Some((lsn, outcome)) = applied else { return Ok(Ok(Vec::new())) };
        self.saw(lsn).await;
        Ok(outcome)
    }

    pub(super) fn defer(&mut self, change: Change) -> Result<Outcome, SqlError> {
        if self.transaction.pending.len() >= CHANGES_MAX {
            let message = format!("a transaction can change at most {CHANGES_MAX} definitions");
            return Err(SqlError::new("54000", message).with_hint("COMMIT more often"));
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
        let mut trial = Definitions::clone(&self.definitions());
        for Pending { change, .. } in &pending {
            let (name, uses) = match change {
                Change::Create(CreateDefinition { name, uses, .. })
                | Change::Alter(AlterDefinition { name, uses, .. }) => (name, &uses[..]),
                Change::Drop(DropDefinition { name, .. }) | Change::Vacate(name) => (name, &[][..]),
            };
            if let Some(name) = uses.iter().chain([name]).find(|name| first.before.get(name) != trial.get(name)) {
                return Err(SqlError::new("40001", format!("another session has changed \"{name}\""))
                    .with_hint("the transaction was rolled back; run it again"));
            }
        }
        let changes = commands(pending);
        for change in &changes {
            change.apply(&mut trial).map_err(|error| refusal(&error))?;
        }
        let count = changes.len();
        for (made, change) in changes.into_iter().enumerate() {
            let outcome = self.change(change).await.and_then(|outcome| outcome.map_err(|error| refusal(&error)));
            outcome.map_err(|error| {
                error.with_detail(format!("the first {made} of {count} changes took effect; see daybook.definitions"))
            })?;
        }
        Ok(())
    }
}

/// A view that takes a vacated name replaces the old one in one step, so readers never find the name missing.
fn commands(pending: Vec<Pending>) -> Vec<Change> {
    let (mut changes, mut vacated) = (Vec::new(), Vec::new());
    for Pending { change, .. } in pending {
        match change {
            Change::Vacate(name) => vacated.push(name),
            Change::Create(create) if vacated.contains(&create.name) => {
                vacated.retain(|name| *name != create.name);
                if create.kind == DefinitionKind::View {
                    let CreateDefinition { kind, name, text, uses } = create;
                    changes.push(Change::Alter(AlterDefinition { kind, name, text, uses }));
                } else {
                    changes.extend([Change::Drop(drop_view(create.name.clone())), Change::Create(create)]);
                }
            }
            other => changes.push(other),
        }
    }
    changes.extend(vacated.into_iter().map(|name| Change::Drop(drop_view(name))));
    changes
}

fn drop_view(name: String) -> DropDefinition {
    DropDefinition { kind: DefinitionKind::View, name, cascade: false }
}

fn without_names((lsn, outcome): (Lsn, Result<(), DefinitionRefusal>)) -> (Lsn, Outcome) {
    (lsn, outcome.map(|()| vec![]))
}
