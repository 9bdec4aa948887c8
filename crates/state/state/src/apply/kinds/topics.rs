//! Saves and restores the topics, with their names, numbers of partitions and configs.
//!
//! Each is one value under its id. `partitions.rs` stores their offsets and records.
//!
//! This is one *kind* of state in the list of `kinds.rs`. A checkpoint writes each kind to the index store, a start
//! reads it back, and members compare its hash, the *digest*, to check that they have the same state.

use std::sync::Arc;

use bytes::Bytes;
use daybook_catalog::Topic;
use daybook_kv::Space;
use daybook_types::TopicId;
use daybook_types::codec::DecodeError;

use crate::apply::kind::MapKind;
use crate::apply::state::ShardState;

pub(super) struct TopicsKind;

impl MapKind for TopicsKind {
    const NAME: &'static str = "topics";
    const SPACE: Space = Space::Topics;
    type Key = TopicId;

    fn restore_value(state: &mut ShardState, id: Self::Key, value: Bytes) -> Result<(), DecodeError> {
        Arc::make_mut(&mut state.derived.catalog_mut()).restore(Topic::decode(id, value)?);
        Ok(())
    }

    fn take_changes(state: &mut ShardState) -> Vec<(Self::Key, Option<Bytes>)> {
        let catalog = state.derived.catalog();
        let changed = std::mem::take(&mut state.changed.topics);
        changed.into_iter().map(|id| (id, catalog.topic_by_id(id).map(|topic| topic.encode()))).collect()
    }

    fn for_each(state: &ShardState, mut visit: impl FnMut(Self::Key, Bytes)) {
        for topic in state.derived.catalog().topics() {
            visit(topic.id, topic.encode());
        }
    }
}
