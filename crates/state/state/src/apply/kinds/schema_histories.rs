//! Applies the command `RegisterColumns`, and saves its results in checkpoints.
//!
//! When a migration changes a table that a source captures, the source registers the new columns as the next *schema
//! version*, and its records name that version. The *history* of a topic has all its versions, so that readers can find
//! a renamed column in old records. It belongs to the topic and not to the source, so it lasts as long as those
//! records.
//!
//! A source *captures* a table if it copies its changes from another database to a topic. `ShardState`
//! (`apply/state.rs`) is the state machine that every member builds by applying the committed entries of the log. Its
//! `derived` is the part that readers share, such as the `catalog` of topics. `check_topic_writer` refuses a topic that
//! belongs to SQL or to another source. A *checkpoint* saves the replicated state in the *index store*, an embedded
//! key-value store, so that a restart need not apply the whole log. `MapKind` is the trait through which one part of
//! the state is saved there as keys and values.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;
use daybook_command::{ColumnsRefusal, RegisterColumns};
use daybook_kv::Space;
use daybook_types::codec::DecodeError;
use daybook_types::{SchemaHistory, TableVersion, TopicId};

use crate::apply::kind::MapKind;
use crate::apply::{DerivedState, ShardState};

/// The limit for the history of one topic. A table with 100 columns can have about 2,000 versions.
const HISTORY_BYTES_MAX: usize = 4 * 1024 * 1024;
/// MySQL's limit, which is higher than PostgreSQL's.
const COLUMNS_MAX: usize = 4096;

pub(super) struct SchemaHistoriesKind;

#[derive(Debug, Default)]
pub(crate) struct SchemaHistories {
    by_topic: BTreeMap<TopicId, Arc<SchemaHistory>>,
    changed: BTreeSet<TopicId>,
}

impl DerivedState {
    pub fn schema_history(&self, topic: TopicId) -> Arc<SchemaHistory> {
        let known = self.schema_histories.read().by_topic.get(&topic).cloned();
        known.unwrap_or_else(|| Arc::new(SchemaHistory::new(topic)))
    }
}

impl ShardState {
    pub(crate) fn register_columns(&self, register: &RegisterColumns) -> Result<TableVersion, ColumnsRefusal> {
        let catalog = self.derived.catalog();
        let topic =
            catalog.topic_by_id(register.topic).ok_or(ColumnsRefusal::UnknownTopic { topic: register.topic })?;
        self.check_topic_writer(topic, Some(&register.source))?;

        let too_large = ColumnsRefusal::TooLarge { bytes_max: HISTORY_BYTES_MAX };
        if register.columns.columns.len() > COLUMNS_MAX {
            return Err(too_large);
        }
        let mut history = Arc::unwrap_or_clone(self.derived.schema_history(topic.id));
        let version = history.register(&register.columns, register.is_current);
        if history.encode().len() > HISTORY_BYTES_MAX {
            return Err(too_large);
        }

        let mut all = self.derived.schema_histories.write();
        all.by_topic.insert(topic.id, Arc::new(history));
        all.changed.insert(topic.id);
        Ok(version)
    }

    pub(crate) fn delete_schema_history(&self, topic: TopicId) {
        let mut all = self.derived.schema_histories.write();
        if all.by_topic.remove(&topic).is_some() {
            all.changed.insert(topic);
        }
    }
}

impl MapKind for SchemaHistoriesKind {
    const NAME: &'static str = "schema histories";
    const SPACE: Space = Space::SchemaHistories;
    type Key = TopicId;

    fn restore_value(state: &mut ShardState, topic: Self::Key, value: Bytes) -> Result<(), DecodeError> {
        state.derived.schema_histories.write().by_topic.insert(topic, Arc::new(SchemaHistory::decode(value)?));
        Ok(())
    }

    fn take_changes(state: &mut ShardState) -> Vec<(Self::Key, Option<Bytes>)> {
        let mut all = state.derived.schema_histories.write();
        let changed = std::mem::take(&mut all.changed).into_iter();
        changed.map(|topic| (topic, all.by_topic.get(&topic).map(|history| history.encode()))).collect()
    }

    fn for_each(state: &ShardState, mut visit: impl FnMut(Self::Key, Bytes)) {
        for (topic, history) in &state.derived.schema_histories.read().by_topic {
            visit(*topic, history.encode());
        }
    }
}
