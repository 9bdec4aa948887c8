//! Saves and restores the transactional ids of Kafka's producers.
//!
//! Each is one value with its current producer, its epoch and its open transaction. So a transaction can continue after
//! a restart, and a producer that was fenced stays fenced.
//!
//! This is one *kind* of state in the list of `kinds.rs`. A checkpoint writes each kind to the index store, a start
//! reads it back, and members compare its hash, the *digest*, to check that they have the same state.

use bytes::Bytes;
use daybook_kv::Space;
use daybook_types::TransactionalId;
use daybook_types::codec::DecodeError;

use crate::apply::kind::MapKind;
use crate::apply::state::ShardState;
use crate::transaction::Transactional;

pub(super) struct TransactionsKind;

impl MapKind for TransactionsKind {
    const NAME: &'static str = "transactions";
    const SPACE: Space = Space::Transactions;
    type Key = TransactionalId;

    fn restore_value(state: &mut ShardState, id: Self::Key, value: Bytes) -> Result<(), DecodeError> {
        state.derived.transactions.write().restore(id, Transactional::decode(value)?);
        Ok(())
    }

    fn take_changes(state: &mut ShardState) -> Vec<(Self::Key, Option<Bytes>)> {
        state.derived.transactions.write().take_changes()
    }

    fn for_each(state: &ShardState, mut visit: impl FnMut(Self::Key, Bytes)) {
        for (id, transactional) in state.derived.transactions.read().all() {
            visit(id.clone(), transactional.encode());
        }
    }
}
