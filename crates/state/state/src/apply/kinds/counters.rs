//! Saves and restores the LSN of the last applied entry, and the next producer id.
//!
//! The LSN says from where a restart must replay the log. The counter keeps a restart from giving out a producer id
//! twice.
//!
//! This is one *kind* of state in the list of `kinds.rs`. A checkpoint writes each kind to the *index store* (an
//! embedded key-value store), a start reads it back, and members compare its hash, the *digest*, to check that they
//! have the same state.

use std::hash::Hash;
use std::sync::Arc;

use bytes::Bytes;
use daybook_command::state_machine::CheckpointContent;
use daybook_kv::Store;
use daybook_types::Lsn;
use daybook_types::codec::{DecodeError, Reader};

use crate::apply::RestoreError;
use crate::apply::digest::KindHasher;
use crate::apply::kind::Kind;
use crate::apply::state::ShardState;
use crate::apply::stored::{get_meta, put_meta};

const KEY: &str = "state";
const FORMAT_VERSION: u8 = 2;

pub(super) struct CountersKind;

impl Kind for CountersKind {
    fn name(&self) -> &'static str {
        "counters"
    }

    fn restore(&self, state: &mut ShardState, kv: &Arc<Store>) -> Result<(), RestoreError> {
        if let Some(stored) = get_meta(kv, KEY, decode)? {
            (state.applied, state.counters.next_producer_id) = stored;
        }
        Ok(())
    }

    fn checkpoint(&self, state: &mut ShardState, content: &mut CheckpointContent) {
        let value = daybook_types::codec::encode(FORMAT_VERSION, |out| {
            out.put(&state.applied);
            out.i64(state.counters.next_producer_id);
        });
        content.ops.push(put_meta(KEY, value));
    }

    fn digest(&self, state: &ShardState, out: &mut KindHasher) {
        state.counters.next_producer_id.hash(out);
    }
}

fn decode(bytes: Bytes) -> Result<(Lsn, i64), DecodeError> {
    daybook_types::codec::decode(bytes, FORMAT_VERSION, Reader::get)
}
