//! The history of timelines, as one value. A cluster in its first timeline stores nothing.

use std::hash::Hash;
use std::sync::Arc;

use bytes::Bytes;
use daybook_command::state_machine::CheckpointContent;
use daybook_kv::Store;
use daybook_types::Timelines;
use daybook_types::codec::{DecodeError, Reader};

use crate::apply::RestoreError;
use crate::apply::digest::KindHasher;
use crate::apply::kind::Kind;
use crate::apply::state::ShardState;
use crate::apply::stored::{get_meta, put_meta};

const KEY: &str = "timelines";
const FORMAT_VERSION: u8 = 1;

pub(super) struct TimelinesKind;

impl Kind for TimelinesKind {
    fn name(&self) -> &'static str {
        "timelines"
    }

    fn restore(&self, state: &mut ShardState, kv: &Arc<Store>) -> Result<(), RestoreError> {
        *state.derived.timelines.write() = get_meta(kv, KEY, decode)?.map(Arc::new);
        Ok(())
    }

    fn checkpoint(&self, state: &mut ShardState, content: &mut CheckpointContent) {
        content.ops.extend(state.derived.timelines().map(|timelines| put_meta(KEY, encode(&timelines))));
    }

    fn digest(&self, state: &ShardState, out: &mut KindHasher) {
        state.derived.timelines().hash(out);
    }
}

fn encode(timelines: &Timelines) -> Bytes {
    daybook_types::codec::encode(FORMAT_VERSION, |out| out.put(timelines))
}

fn decode(value: Bytes) -> Result<Timelines, DecodeError> {
    daybook_types::codec::decode(value, FORMAT_VERSION, Reader::get)
}
