//! Saves and restores the progress of each source, such as its position in the log of the database that it captures.
//!
//! The source continues from there after a restart. The progress is from the same LSN as the records in the checkpoint,
//! so no change is lost or repeated.
//!
//! This is one *kind* of state in the list of `kinds.rs`. A checkpoint writes each kind to the index store, a start
//! reads it back, and members compare its hash, the *digest*, to check that they have the same state.

use bytes::Bytes;
use daybook_kv::Space;
use daybook_types::codec::DecodeError;

use crate::apply::kind::MapKind;
use crate::apply::state::ShardState;
use crate::definition::StoredSource;

pub(super) struct SourceProgressKind;

impl MapKind for SourceProgressKind {
    const NAME: &'static str = "source progress";
    const SPACE: Space = Space::Sources;
    type Key = String;

    fn restore_value(state: &mut ShardState, name: Self::Key, value: Bytes) -> Result<(), DecodeError> {
        state.derived.sources.write().restore(name, StoredSource::decode(value)?);
        Ok(())
    }

    fn take_changes(state: &mut ShardState) -> Vec<(Self::Key, Option<Bytes>)> {
        let changes = state.derived.sources.write().take_changes().into_iter();
        changes.map(|(name, progress)| (name, progress.as_ref().map(StoredSource::encode))).collect()
    }

    fn for_each(state: &ShardState, mut visit: impl FnMut(Self::Key, Bytes)) {
        for (name, progress) in state.derived.sources.read().all() {
            visit(name.to_owned(), progress.encode());
        }
    }
}
