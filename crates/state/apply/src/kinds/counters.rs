//! The LSN of the last applied entry, and the next producer id.

use std::hash::Hash;
use std::sync::Arc;

use bytes::Bytes;
use daybook_codec::{DecodeError, Reader};
use daybook_kv::Store;
use daybook_state_machine::CheckpointContent;
use daybook_types::Lsn;

use super::Kind;
use crate::RestoreError;
use crate::digest::KindHasher;
use crate::state::ShardState;
use crate::stored::{get_meta, put_meta};

const KEY: &str = "state";
const FORMAT_VERSION: u8 = 2;
/// Up to this version, the value has an unused `u64` between its two fields.
const POSITION_UNTIL: u8 = 1;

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
        let value = daybook_codec::encode(FORMAT_VERSION, |out| {
            out.u64(state.applied.0);
            out.i64(state.counters.next_producer_id);
        });
        content.ops.push(put_meta(KEY, value));
    }

    fn digest(&self, state: &ShardState, out: &mut KindHasher) {
        state.counters.next_producer_id.hash(out);
    }
}

fn decode(bytes: Bytes) -> Result<(Lsn, i64), DecodeError> {
    let mut from = Reader::new(bytes);
    let version = from.format_version(FORMAT_VERSION)?;
    let applied = Lsn(from.u64()?);
    if version <= POSITION_UNTIL {
        from.u64()?;
    }
    let next_producer_id = from.i64()?;
    from.expect_end()?;
    Ok((applied, next_producer_id))
}
