//! Saves and restores the progress of each sink, and its *parked rows*, which are those that its target has refused.
//!
//! A key is the name of the sink and a number. Number 0 has the progress, and each parked row has its own number, so a
//! checkpoint writes only the rows that have changed.
//!
//! This is one *kind* of state in the list of `kinds.rs`. A checkpoint writes each kind to the index store, a start
//! reads it back, and members compare its hash, the *digest*, to check that they have the same state.

use bytes::Bytes;
use daybook_kv::Space;
use daybook_types::codec::DecodeError;

use crate::apply::kind::MapKind;
use crate::apply::state::ShardState;

pub(super) struct SinkProgressKind;

impl MapKind for SinkProgressKind {
    const NAME: &'static str = "sink progress";
    const SPACE: Space = Space::Sinks;
    type Key = (String, u64);

    fn restore_value(state: &mut ShardState, (name, id): Self::Key, value: Bytes) -> Result<(), DecodeError> {
        state.derived.sinks.write().restore(name, id, value)
    }

    fn take_changes(state: &mut ShardState) -> Vec<(Self::Key, Option<Bytes>)> {
        let mut sinks = state.derived.sinks.write();
        sinks.take_changed_keys().into_iter().map(|(name, id)| ((name.clone(), id), sinks.encode(&name, id))).collect()
    }

    fn for_each(state: &ShardState, mut visit: impl FnMut(Self::Key, Bytes)) {
        let sinks = state.derived.sinks.read();
        for (name, id) in sinks.keys() {
            let value = sinks.encode(&name, id).unwrap_or_default();
            visit((name, id), value);
        }
    }
}
