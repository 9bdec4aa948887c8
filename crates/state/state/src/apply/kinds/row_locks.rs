//! Stores the row locks of the latest SQL transactions, and the reservations of topics.

use bytes::Bytes;
use daybook_kv::Space;
use daybook_types::TopicId;
use daybook_types::codec::DecodeError;

use crate::apply::kind::MapKind;
use crate::apply::row_locks::RowLocks;
use crate::apply::state::ShardState;

pub(super) struct RowLocksKind;

impl MapKind for RowLocksKind {
    const NAME: &'static str = "row locks";
    const SPACE: Space = Space::RowLocks;
    type Key = TopicId;

    fn restore_value(state: &mut ShardState, topic: Self::Key, value: Bytes) -> Result<(), DecodeError> {
        state.row_locks.insert(topic, RowLocks::decode(value)?);
        Ok(())
    }

    fn take_changes(state: &mut ShardState) -> Vec<(Self::Key, Option<Bytes>)> {
        let changed = std::mem::take(&mut state.changed.row_locks).into_iter();
        changed.map(|topic| (topic, state.row_locks.get(&topic).map(RowLocks::encode))).collect()
    }

    fn for_each(state: &ShardState, mut visit: impl FnMut(Self::Key, Bytes)) {
        state.row_locks.iter().for_each(|(topic, locks)| visit(*topic, locks.encode()));
    }
}
