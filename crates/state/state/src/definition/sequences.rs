//! The counters from which identity columns take their next values. They are state of the log, so sessions on different
//! members never get the same value. A counter exists for as long as the *definition* of its table, which is its entry
//! in the catalog.
//!
//! They are not a part of [`crate::definition::Definitions`], so taking values does not wake the readers of
//! definitions.

use std::collections::{BTreeMap, BTreeSet};

use daybook_command::{DefinitionId, DefinitionRefusal, SequenceValue};
use daybook_types::codec::Codec;
use serde::{Deserialize, Serialize};

use crate::definition::definitions::check_size;

const FORMAT_VERSION: u8 = 1;
// All members must refuse the same commands, so these limits can change only with a new version of the rules of apply.
const SEQUENCES_MAX: usize = 64;
const COLUMN_BYTES_MAX: usize = 1024;

/// The counters of all definitions that have any.
#[derive(Debug, Default)]
pub struct Sequences {
    by_definition: BTreeMap<DefinitionId, SequencesOfDefinition>,
    changed: BTreeSet<DefinitionId>,
}

/// The counters of one definition that were used or set.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, Codec)]
#[codec(version = FORMAT_VERSION)]
pub struct SequencesOfDefinition {
    by_column: BTreeMap<String, SequenceValue>,
}

impl Sequences {
    pub fn of(&self, id: DefinitionId) -> SequencesOfDefinition {
        self.by_definition.get(&id).cloned().unwrap_or_default()
    }

    pub fn all(&self) -> impl Iterator<Item = (&DefinitionId, &SequencesOfDefinition)> {
        self.by_definition.iter()
    }

    pub fn put(&mut self, id: DefinitionId, sequences: SequencesOfDefinition) {
        if sequences.by_column.is_empty() {
            return self.forget(id);
        }
        self.by_definition.insert(id, sequences);
        self.changed.insert(id);
    }

    pub fn forget(&mut self, id: DefinitionId) {
        self.changed.extend(self.by_definition.remove(&id).map(|_| id));
    }

    /// Restores a value from a checkpoint.
    pub fn restore(&mut self, id: DefinitionId, sequences: SequencesOfDefinition) {
        self.by_definition.insert(id, sequences);
    }

    /// What changed since the last call; `None`: forgotten.
    pub fn take_changes(&mut self) -> Vec<(DefinitionId, Option<SequencesOfDefinition>)> {
        let changed = std::mem::take(&mut self.changed).into_iter();
        changed.map(|id| (id, self.by_definition.get(&id).cloned())).collect()
    }
}

impl SequencesOfDefinition {
    pub fn get(&self, column: &str) -> Option<SequenceValue> {
        self.by_column.get(column).copied()
    }

    /// Sets the counter of an identity column. `None` removes the counter. `name` is that of the definition, for the
    /// message.
    pub fn set(&mut self, name: &str, column: &str, value: Option<SequenceValue>) -> Result<(), DefinitionRefusal> {
        let Some(value) = value else {
            self.by_column.remove(column);
            return Ok(());
        };

        let count = self.by_column.len() + usize::from(!self.by_column.contains_key(column));
        check_size(name, count, "sequences", SEQUENCES_MAX)?;
        check_size(name, column.len(), "bytes in the name of an identity column", COLUMN_BYTES_MAX)?;
        self.by_column.insert(column.to_owned(), value);
        Ok(())
    }
}
