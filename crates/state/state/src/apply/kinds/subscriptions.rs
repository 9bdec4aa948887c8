//! Saves and restores the persistent subscriptions to events, whose position the server remembers for its clients.
//!
//! Each is one value under its name. Only the service that runs the subscriptions interprets it.
//!
//! This is one *kind* of state in the list of `kinds.rs`. A checkpoint writes each kind to the index store, a start
//! reads it back, and members compare its hash, the *digest*, to check that they have the same state.

use bytes::Bytes;
use daybook_kv::Space;
use daybook_types::codec::DecodeError;

use crate::apply::kind::MapKind;
use crate::apply::state::ShardState;

pub(super) struct SubscriptionsKind;

impl MapKind for SubscriptionsKind {
    const NAME: &'static str = "subscriptions";
    const SPACE: Space = Space::Subscriptions;
    type Key = String;

    fn restore_value(state: &mut ShardState, name: Self::Key, value: Bytes) -> Result<(), DecodeError> {
        state.derived.subscriptions.write().restore(name, value);
        Ok(())
    }

    fn take_changes(state: &mut ShardState) -> Vec<(Self::Key, Option<Bytes>)> {
        state.derived.subscriptions.write().take_changes()
    }

    fn for_each(state: &ShardState, mut visit: impl FnMut(Self::Key, Bytes)) {
        for (name, body) in state.derived.subscriptions.read().all() {
            visit(name.to_owned(), body.clone());
        }
    }
}
