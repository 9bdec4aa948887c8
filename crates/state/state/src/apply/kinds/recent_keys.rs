//! Saves and restores the hashes of the keys that the latest SQL transactions have written to each partition.
//!
//! Apply uses them to decide whether a commit conflicts with a concurrent one. A member that has restarted must decide
//! in the same way as the others, so they are stored although they are soon outdated.
//!
//! This is one *kind* of state in the list of `kinds.rs`. A checkpoint writes each kind to the index store, a start
//! reads it back, and members compare its hash, the *digest*, to check that they have the same state.

use bytes::Bytes;
use daybook_kv::Space;
use daybook_types::PartitionId;
use daybook_types::codec::DecodeError;

use crate::apply::kind::MapKind;
use crate::apply::recent_keys::RecentKeys;
use crate::apply::state::ShardState;

pub(super) struct RecentKeysKind;

impl MapKind for RecentKeysKind {
    const NAME: &'static str = "recent keys";
    const SPACE: Space = Space::RecentKeys;
    type Key = PartitionId;

    fn restore_value(state: &mut ShardState, partition: Self::Key, value: Bytes) -> Result<(), DecodeError> {
        state.recent_keys.insert(partition, RecentKeys::decode(value)?);
        Ok(())
    }

    fn take_changes(state: &mut ShardState) -> Vec<(Self::Key, Option<Bytes>)> {
        let changed = std::mem::take(&mut state.changed.recent_keys).into_iter();
        changed.map(|partition| (partition, state.recent_keys.get(&partition).map(RecentKeys::encode))).collect()
    }

    fn for_each(state: &ShardState, mut visit: impl FnMut(Self::Key, Bytes)) {
        state.recent_keys.iter().for_each(|(partition, keys)| visit(*partition, keys.encode()));
    }
}
