//! Applies the commands that create, change and drop SQL definitions, such as tables, views and sinks.
//!
//! Other state belongs to a definition too: the progress of a source or a sink, and the counters of identity columns.
//! This file renames or removes it together with the definition. The changes are first made on a copy, so a refused
//! command changes nothing and wakes no watcher.
//!
//! `ShardState` (`apply/state.rs`) is the state machine that every member builds by applying the committed entries of
//! the log. Its `derived` is the part that readers share, such as the `catalog` of topics. `changed` lists what the
//! next *checkpoint* (a snapshot of this state on disk) must write. `Definitions` is the set of all definitions, and
//! checks names and dependencies. A definition's `altered` is the LSN of its last change. A command lists in `expected`
//! the values on which it relies, so it is refused after a concurrent change. A *connector* is a source or a sink, and
//! a *sequence* is the counter of an identity column. A *mirrored* topic is written only by its source; passing it to
//! `None` makes it writable.

use std::collections::BTreeMap;
use std::sync::Arc;

use daybook_catalog::TableTopics;
use daybook_command::state_machine::EntryId;
use daybook_command::{
    ChangeDefinitions, DefinitionChange, DefinitionId, DefinitionKind, DefinitionRefusal, InitProducer, ReserveValues,
    ReservedValues, SOURCE_TRANSACTION_PREFIX, SequenceRefusal,
};
use daybook_types::{Lsn, RulesVersion, TimestampMs, TopicId, TransactionalId};

use crate::apply::Metadata;
use crate::apply::state::ShardState;
use crate::definition::{
    Definition, Definitions, HISTORY_KEY, KEPT_TOPIC_KEY, OWN_TOPIC_KEY, PUBLIC_SCHEMA, SKIPPED_RECORDS_KEY,
    SequencesOfDefinition, ServerPause,
};

/// The result of changes that were checked.
pub(crate) struct DefinitionsAfter {
    pub definitions: Arc<Definitions>,
    /// The names that were dropped or renamed, in the order of the changes. For a source or a sink that has moved, with
    /// its new name.
    freed: Vec<(String, Option<String>)>,
    sequences: BTreeMap<DefinitionId, SequencesOfDefinition>,
}

impl ShardState {
    /// Pauses all sources and sinks until a statement resumes them.
    pub fn pause_connectors(&mut self, cause: ServerPause) {
        let before = self.definitions();
        let mut after = Definitions::clone(&before);
        for connector in before.all().filter(|definition| is_connector(definition)) {
            let mut paused = Definition::clone(connector);
            paused.pause(cause);
            after.restore(paused);
        }
        self.publish_definitions(Arc::new(after));
    }

    /// Returns the names that the change has freed.
    pub(crate) fn change_definition(
        &mut self,
        at: EntryId,
        time: TimestampMs,
        change: DefinitionChange,
    ) -> Result<Vec<String>, DefinitionRefusal> {
        let after = self.definitions_after(at, time, &ChangeDefinitions { expected: vec![], changes: vec![change] })?;
        let freed = after.freed.iter().map(|(name, _)| name.clone()).collect();
        self.store_definitions(at, time, after);
        Ok(freed)
    }

    pub(crate) fn change_all_definitions(
        &mut self,
        at: EntryId,
        time: TimestampMs,
        all: &ChangeDefinitions,
    ) -> Result<(), DefinitionRefusal> {
        let after = self.definitions_after(at, time, all)?;
        self.store_definitions(at, time, after);
        Ok(())
    }

    pub(crate) fn definitions_after(
        &self,
        at: EntryId,
        time: TimestampMs,
        all: &ChangeDefinitions,
    ) -> Result<DefinitionsAfter, DefinitionRefusal> {
        self.check_expected(all)?;

        let definitions = self.definitions();
        let mut after = DefinitionsAfter { definitions, freed: Vec::new(), sequences: BTreeMap::new() };
        for change in &all.changes {
            self.check_allowed(change)?;
            self.add_change(&mut after, change, at.lsn, time)?;
        }
        Ok(after)
    }

    pub(crate) fn check_expected(&self, all: &ChangeDefinitions) -> Result<(), DefinitionRefusal> {
        let current = self.definitions();
        for (name, altered) in &all.expected {
            if current.get(name).is_none_or(|found| found.altered != *altered) {
                return Err(DefinitionRefusal::Changed { name: name.clone() });
            }
        }
        Ok(())
    }

    pub(crate) fn reserve_values(&mut self, reserve: &ReserveValues) -> Result<ReservedValues, SequenceRefusal> {
        let definitions = self.definitions();
        let definition = definitions.by_id(reserve.definition).ok_or(SequenceRefusal::UnknownDefinition)?;

        let mut all = self.derived.sequences.write();
        let mut sequences = all.of(definition.id);
        let (reserved, last) = reserve.after(sequences.get(&reserve.column))?;
        sequences.set(&definition.name, &reserve.column, Some(last))?;
        all.put(definition.id, sequences);
        Ok(reserved)
    }

    pub(crate) fn definitions(&self) -> Arc<Definitions> {
        Arc::clone(&self.derived.definitions.borrow())
    }

    pub(crate) fn publish_definitions(&mut self, after: Arc<Definitions>) {
        let before = self.definitions();
        if Arc::ptr_eq(&before, &after) {
            return;
        }

        self.changed.definitions.extend(before.differences(&after).cloned());
        self.changed.has_public_schema |= before.public_schema() != after.public_schema();

        let mut sequences = self.derived.sequences.write();
        let changed = before.differences(&after).filter_map(|name| before.get(name));
        changed.filter(|former| after.by_id(former.id).is_none()).for_each(|dropped| sequences.forget(dropped.id));
        drop(sequences);

        // First, so that a reader who sees a new table also finds the defaults of its topic.
        self.update_table_topics(&after);
        self.derived.definitions.send_modify(|definitions| {
            self.derived.note_change(Metadata::Definitions);
            *definitions = after;
        });
    }

    /// Gives the topics of the tables in `definitions` their own defaults, and takes these from all other topics.
    pub(crate) fn update_table_topics(&mut self, definitions: &Definitions) {
        if self.rules() < RulesVersion::SAFE_DEFAULTS {
            return;
        }

        let mut topics = TableTopics::default();
        for table in definitions.of_kind(DefinitionKind::Table) {
            let owned = table.properties.get(OWN_TOPIC_KEY).and_then(|id| id.parse().ok().map(TopicId));
            let kept = table.properties.get(KEPT_TOPIC_KEY);
            topics.owned.extend(owned);
            topics.kept.extend(kept.cloned());
            if table.properties.contains_key(HISTORY_KEY) && self.rules() >= RulesVersion::TABLE_HISTORY {
                topics.owned_with_history.extend(owned);
                topics.kept_with_history.extend(kept.cloned());
            }
        }
        // Each change of the catalog makes its readers copy it.
        if *self.derived.catalog().table_topics() != topics {
            Arc::make_mut(&mut self.derived.catalog_mut()).set_table_topics(topics);
        }
    }

    fn check_allowed(&self, change: &DefinitionChange) -> Result<(), DefinitionRefusal> {
        if matches!(change, DefinitionChange::Create(create) if create.name == PUBLIC_SCHEMA) {
            return Err(DefinitionRefusal::Exists { kind: DefinitionKind::Schema, name: PUBLIC_SCHEMA.to_owned() });
        }

        let access = self.derived.access();
        let unknown = change.required_roles().iter().find(|role| !access.knows(role));
        unknown.map_or(Ok(()), |role| Err(DefinitionRefusal::UnknownRole { name: role.clone() }))
    }

    fn add_change(
        &self,
        after: &mut DefinitionsAfter,
        change: &DefinitionChange,
        lsn: Lsn,
        time: TimestampMs,
    ) -> Result<(), DefinitionRefusal> {
        let freed = after.definitions.change(change, lsn, time)?;
        match change {
            DefinitionChange::Create(create)
                if create.kind == DefinitionKind::Table && self.rules() >= RulesVersion::COMPLETE_READS =>
            {
                let name = create.name.clone();
                let key = SKIPPED_RECORDS_KEY.to_owned();
                let mark = DefinitionChange::SetProperty { name, key, value: Some(String::new()), must_exist: vec![] };
                after.definitions.change(&mark, lsn, time)?;
            }
            DefinitionChange::Move { name, to } if after.definitions.get(to).is_some_and(is_connector) => {
                after.freed.push((name.clone(), Some(to.clone())));
            }
            DefinitionChange::SetSequence { name, column, value } => {
                if let Some(id) = after.definitions.get(name).map(|found| found.id) {
                    let stored = || self.derived.sequences.read().of(id);
                    after.sequences.entry(id).or_insert_with(stored).set(name, column, *value)?;
                }
            }
            DefinitionChange::Drop(_) => {
                // A definition that this entry creates later can get the same id.
                after.sequences.retain(|id, _| after.definitions.by_id(*id).is_some());
                after.freed.extend(freed.into_iter().map(|name| (name, None)));
            }
            _ => {}
        }
        Ok(())
    }

    fn store_definitions(&mut self, at: EntryId, time: TimestampMs, after: DefinitionsAfter) {
        // First, so that a reader who sees a new name also finds its progress.
        for (name, to) in &after.freed {
            match to {
                Some(to) => self.move_connector(at, time, name, to),
                None => self.forget_connector(at, time, name),
            }
        }
        for (id, sequences) in after.sequences {
            self.derived.sequences.write().put(id, sequences);
        }
        self.publish_definitions(after.definitions);
    }

    fn forget_connector(&mut self, at: EntryId, time: TimestampMs, name: &str) {
        let catalog = self.derived.catalog();
        self.derived.sources.write().forget(name, move |topic| catalog.topic(topic).is_some());
        self.derived.sinks.write().forget(name);
        self.derived.publish_sink_request(name);
        self.release_mirrored_topics(at, time, name);
    }

    fn move_connector(&mut self, at: EntryId, time: TimestampMs, name: &str, to: &str) {
        self.derived.sources.write().rename(name, to, at.lsn);
        self.derived.sinks.write().rename(name, to);
        self.derived.publish_sink_request(name);
        self.pass_mirrored_topics(name, Some(to));

        // The source continues under another transactional id, so it would never end a transaction of the former one. A
        // new producer for the former id aborts that transaction.
        let transactional_id = TransactionalId::new(&format!("{SOURCE_TRANSACTION_PREFIX}{name}"));
        if self.derived.transactions.read().get(&transactional_id).is_some() {
            let fenced =
                self.init_producer(at, time, &InitProducer { transactional_id, timeout_ms: i32::MAX, expected: None });
            assert!(fenced.is_ok(), "a known transactional id accepts a new producer");
        }
    }
}

fn is_connector(definition: &Arc<Definition>) -> bool {
    matches!(definition.kind, DefinitionKind::Source | DefinitionKind::Sink)
}

#[cfg(test)]
mod tests;
