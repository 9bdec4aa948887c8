//! Transactional ids, each with its producer and its open transaction.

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
