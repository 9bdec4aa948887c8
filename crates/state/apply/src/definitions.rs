//! Applies changes to definitions. They are copied on write, and watchers are woken only by actual changes.

use std::sync::Arc;

use daybook_command::{
    AlterDefinition, ChangeDefinitions, CreateDefinition, DefinitionChange, DefinitionRefusal, DropDefinition,
};
use daybook_definition::Definitions;
use daybook_state_machine::EntryId;
use daybook_types::TimestampMs;

use crate::Metadata;
use crate::state::ShardState;

impl ShardState {
    pub(crate) fn create_definition(
        &mut self,
        at: EntryId,
        time: TimestampMs,
        create: &CreateDefinition,
    ) -> Result<(), DefinitionRefusal> {
        self.change_definitions(|definitions| definitions.create(create, at.lsn, time))?;
        self.changed.definitions.insert(create.name.clone());
        Ok(())
    }

    pub(crate) fn alter_definition(&mut self, at: EntryId, alter: &AlterDefinition) -> Result<(), DefinitionRefusal> {
        self.change_definitions(|definitions| definitions.alter(alter, at.lsn))?;
        self.changed.definitions.insert(alter.name.clone());
        Ok(())
    }

    pub(crate) fn drop_definition(&mut self, drop: &DropDefinition) -> Result<Vec<String>, DefinitionRefusal> {
        let gone = self.change_definitions(|definitions| definitions.drop(drop))?;
        gone.iter().for_each(|name| self.forget_connector(name));
        self.changed.definitions.extend(gone.iter().cloned());
        Ok(gone)
    }

    pub(crate) fn change_all_definitions(
        &mut self,
        at: EntryId,
        time: TimestampMs,
        all: &ChangeDefinitions,
    ) -> Result<(), DefinitionRefusal> {
        let (after, gone) = self.definitions_after(at, time, all)?;

        self.changed
            .definitions
            .extend(after.all().filter(|each| each.altered == at.lsn).map(|each| each.name.clone()));
        self.derived.definitions.send_modify(|definitions| {
            self.derived.note_change(Metadata::Definitions);
            *definitions = Arc::new(after);
        });
        gone.iter().for_each(|name| self.forget_connector(name));
        self.changed.definitions.extend(gone);
        Ok(())
    }

    /// The definitions after the changes, and the names that they free.
    pub(crate) fn definitions_after(
        &self,
        at: EntryId,
        time: TimestampMs,
        all: &ChangeDefinitions,
    ) -> Result<(Definitions, Vec<String>), DefinitionRefusal> {
        let (mut after, mut gone) = (Definitions::clone(&self.derived.definitions.borrow()), Vec::new());
        for (name, altered) in &all.expected {
            if after.get(name).is_none_or(|found| found.altered != *altered) {
                return Err(DefinitionRefusal::Changed { name: name.clone() });
            }
        }
        for change in &all.changes {
            gone.extend(after.change(change, at.lsn, time)?);
        }
        for change in &all.changes {
            if let DefinitionChange::Rename { name, .. } = change {
                after.check_vacated(name)?;
            }
        }

        Ok((after, gone))
    }

    fn forget_connector(&mut self, name: &str) {
        let catalog = self.derived.catalog();
        self.derived.sources.write().forget(name, move |topic| catalog.topic(topic).is_some());
        self.derived.sinks.write().forget(name);
        self.release_topics(name);
    }

    fn change_definitions<T>(
        &self,
        change: impl FnOnce(&mut Definitions) -> Result<T, DefinitionRefusal>,
    ) -> Result<T, DefinitionRefusal> {
        let mut changed = None;
        self.derived.definitions.send_if_modified(|definitions| {
            self.derived.note_change(Metadata::Definitions);
            changed.insert(change(Arc::make_mut(definitions))).is_ok()
        });
        changed.expect("the closure ran")
    }
}
