//! Saves and restores the index of the event streams.
//!
//! Unlike other kinds, most of it stays in the index store, because there can be millions of streams. A checkpoint
//! freezes the part that is in memory, writes it on another thread, and then frees it. `crate::event_stream` defines
//! the keys and values.
//!
//! This is one *kind* of state in the list of `kinds.rs`. A checkpoint writes each kind to the *index store* (an
//! embedded key-value store), a start reads it back, and members compare its hash, the *digest*, to check that they
//! have the same state. `state.derived` is the part of the state that readers share.

use std::hash::Hash;
use std::sync::Arc;

use daybook_command::state_machine::CheckpointContent;
use daybook_kv::Store;

use crate::apply::RestoreError;
use crate::apply::digest::KindHasher;
use crate::apply::kind::Kind;
use crate::apply::state::ShardState;
use crate::event_stream::EventStreams;

pub(super) struct StreamsKind;

impl Kind for StreamsKind {
    fn name(&self) -> &'static str {
        "streams"
    }

    fn restore(&self, state: &mut ShardState, kv: &Arc<Store>) -> Result<(), RestoreError> {
        state.streams = EventStreams::restore(kv)?;
        let shared = Arc::get_mut(&mut state.derived).expect("the state has no readers until it is restored");
        shared.streams = Arc::clone(state.streams.index());
        Ok(())
    }

    fn checkpoint(&self, state: &mut ShardState, content: &mut CheckpointContent) {
        let frozen = state.streams.freeze();
        let mut written = frozen.clone();
        content.deferred_ops.push(Box::new(move |kv| written.ops(kv)));
        content.on_published.push(Box::new(move || frozen.release_memory()));
    }

    fn digest(&self, state: &ShardState, out: &mut KindHasher) {
        state.streams.digest().hash(out);
    }
}
