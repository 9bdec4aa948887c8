//! Saves and restores where each partition ended when schemas were registered.
//!
//! Tables use these *marks* to recognize a record that was written before its schema existed. Each partition has one
//! value, which is a list of LSNs with offsets.
//!
//! This is one *kind* of state in the list of `kinds.rs`. A checkpoint writes each kind to the *index store* (an
//! embedded key-value store), a start reads it back, and members compare its hash, the *digest*, to check that they
//! have the same state. `state.derived` is the part of the state that readers share.

use bytes::Bytes;
use daybook_kv::Space;
use daybook_types::codec::{DecodeError, Reader};
use daybook_types::{Lsn, Offset, PartitionId};

use crate::apply::kind::MapKind;
use crate::apply::state::ShardState;

const FORMAT_VERSION: u8 = 1;

pub(super) struct SchemaMarksKind;

impl MapKind for SchemaMarksKind {
    const NAME: &'static str = "schema marks";
    const SPACE: Space = Space::SchemaMarks;
    type Key = PartitionId;

    fn restore_value(state: &mut ShardState, id: Self::Key, value: Bytes) -> Result<(), DecodeError> {
        let marks = daybook_types::codec::decode(value, FORMAT_VERSION, Reader::get)?;
        state.derived.schema_marks.write().ends.insert(id, marks);
        Ok(())
    }

    fn take_changes(state: &mut ShardState) -> Vec<(Self::Key, Option<Bytes>)> {
        let mut all = state.derived.schema_marks.write();
        let changed = std::mem::take(&mut all.changed).into_iter();
        changed.map(|id| (id, all.ends.get(&id).map(|marks| encode(marks)))).collect()
    }

    fn for_each(state: &ShardState, mut visit: impl FnMut(Self::Key, Bytes)) {
        state.derived.schema_marks.read().ends.iter().for_each(|(id, marks)| visit(*id, encode(marks)));
    }
}

fn encode(marks: &[(Lsn, Offset)]) -> Bytes {
    daybook_types::codec::encode(FORMAT_VERSION, |out| out.list(marks.iter()))
}
