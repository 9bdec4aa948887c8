//! The history of timelines, as one value. A cluster in its first timeline stores nothing.

use std::hash::Hash;
use std::sync::Arc;

use bytes::Bytes;
use daybook_codec::DecodeError;
use daybook_kv::Store;
use daybook_state_machine::CheckpointContent;
use daybook_types::{Branch, Lsn, TimelineId, Timelines, TimestampMs};

use super::Kind;
use crate::RestoreError;
use crate::digest::KindHasher;
use crate::state::ShardState;
use crate::stored::{get_meta, put_meta};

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
    daybook_codec::encode(FORMAT_VERSION, |out| {
        out.u64(timelines.first.0);
        out.count(timelines.branches.len());
        for branch in &timelines.branches {
            out.u64(branch.id.0);
            out.u64(branch.after.0);
            out.i64(branch.began.0);
        }
    })
}

fn decode(value: Bytes) -> Result<Timelines, DecodeError> {
    daybook_codec::decode(value, FORMAT_VERSION, |from| {
        let first = TimelineId(from.u64()?);
        let branches = from.list(|from| {
            Ok(Branch { id: TimelineId(from.u64()?), after: Lsn(from.u64()?), began: TimestampMs(from.i64()?) })
        })?;
        Ok(Timelines { first, branches })
    })
}
