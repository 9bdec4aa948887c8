//! Saves and restores the clock of the log, and the watermarks of tables.
//!
//! The clock is the value of `now()` in views. A *watermark* is the event time up to which a table assumes that all
//! records have arrived. Each is stored with the LSN at which it took effect, so that a record is judged as late in the
//! same way whenever it is read.
//!
//! These are two *kinds* of state in the list of `kinds.rs`. A checkpoint writes each kind to the *index store* (an
//! embedded key-value store), a start reads it back, and members compare its hash, the *digest*, to check that they
//! have the same state. `state.derived` is the part of the state that readers share.

use std::hash::Hash;
use std::sync::Arc;

use bytes::Bytes;
use daybook_command::WatermarkId;
use daybook_command::state_machine::CheckpointContent;
use daybook_kv::{Space, Store};
use daybook_types::codec::{DecodeError, Reader, Writer};
use daybook_types::{Lsn, TimestampMs, TopicId};

use crate::apply::RestoreError;
use crate::apply::digest::KindHasher;
use crate::apply::kind::{Kind, MapKind};
use crate::apply::state::ShardState;
use crate::apply::stored::{Key, get_meta, put_meta, take_array};
use crate::apply::watermarks::Watermark;

const CLOCK_KEY: &str = "clock";
const FORMAT_VERSION: u8 = 1;

pub(super) struct ClockKind;

impl Kind for ClockKind {
    fn name(&self) -> &'static str {
        "clock"
    }

    fn restore(&self, state: &mut ShardState, kv: &Arc<Store>) -> Result<(), RestoreError> {
        let stored = get_meta(kv, CLOCK_KEY, |value| daybook_types::codec::decode(value, FORMAT_VERSION, Reader::i64))?;
        state.clock = stored.map_or(TimestampMs::NONE, TimestampMs);
        Ok(())
    }

    fn checkpoint(&self, state: &mut ShardState, content: &mut CheckpointContent) {
        content
            .ops
            .push(put_meta(CLOCK_KEY, daybook_types::codec::encode(FORMAT_VERSION, |out| out.i64(state.clock.0))));
    }

    fn digest(&self, state: &ShardState, out: &mut KindHasher) {
        state.clock.0.hash(out);
    }
}

pub(super) struct WatermarksKind;

#[derive(Clone, Debug)]
pub(super) struct WatermarkKey(WatermarkId, Lsn);

impl MapKind for WatermarksKind {
    const NAME: &'static str = "watermarks";
    const SPACE: Space = Space::Watermarks;
    type Key = WatermarkKey;

    fn restore_value(
        state: &mut ShardState,
        WatermarkKey(id, lsn): Self::Key,
        value: Bytes,
    ) -> Result<(), DecodeError> {
        state.derived.watermarks.write().tables.entry(id).or_default().push_back(decode(lsn, value)?);
        Ok(())
    }

    fn take_changes(state: &mut ShardState) -> Vec<(Self::Key, Option<Bytes>)> {
        let mut all = state.derived.watermarks.write();
        let changed = std::mem::take(&mut all.changed);

        let value = |id, lsn| {
            let marks = all.tables.get(&id)?;
            marks.binary_search_by_key(&lsn, |mark| mark.lsn).ok().map(|at| encode(&marks[at]))
        };
        changed.into_iter().map(|(id, lsn)| (WatermarkKey(id, lsn), value(id, lsn))).collect()
    }

    fn for_each(state: &ShardState, mut visit: impl FnMut(Self::Key, Bytes)) {
        for (id, marks) in &state.derived.watermarks.read().tables {
            marks.iter().for_each(|mark| visit(WatermarkKey(*id, mark.lsn), encode(mark)));
        }
    }
}

impl Key for WatermarkKey {
    fn write(&self, out: &mut Writer) {
        let Self(id, lsn) = self;
        out.put(&id.topic);
        [id.created.0, id.clause, lsn.0].into_iter().for_each(|number| out.u64(number));
    }

    fn take_last(key: &mut &[u8]) -> Option<Self> {
        let mut number = || take_array(key).map(u64::from_be_bytes);
        let lsn = Lsn(number()?);
        let clause = number()?;
        let created = Lsn(number()?);
        Some(Self(WatermarkId { created, topic: TopicId::take_last(key)?, clause }, lsn))
    }
}

fn encode(mark: &Watermark) -> Bytes {
    daybook_types::codec::encode(FORMAT_VERSION, |out| out.put(mark))
}

fn decode(lsn: Lsn, bytes: Bytes) -> Result<Watermark, DecodeError> {
    daybook_types::codec::decode(bytes, FORMAT_VERSION, Reader::get).map(|mark| Watermark { lsn, ..mark })
}
