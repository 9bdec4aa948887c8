//! The time of the log: the latest time of an applied entry. No new entry gets an earlier time, whatever the clock says.
//!
//! Each checkpoint stores it, because the entries that a checkpoint covers are not replayed.

use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};

use bytes::Bytes;
use daybook_kv::{KvError, Op, Space, Store};
use daybook_types::TimestampMs;
use daybook_types::codec::Reader;

use crate::storage::key;

const FORMAT_VERSION: u8 = 1;

/// The latest time of an applied entry. Apply advances it and the proposer reads it, both on the shard's thread.
#[derive(Clone, Debug, Default)]
pub(crate) struct LogTime(Arc<AtomicI64>);

impl LogTime {
    /// Reads the time of the last checkpoint; 0 if none is stored.
    pub fn restore(kv: &Store) -> Result<Self, KvError> {
        let Some(value) = kv.get(Space::Meta, key::TIME)? else { return Ok(Self::default()) };
        let time_ms = daybook_types::codec::decode(value, FORMAT_VERSION, Reader::i64).map_err(|error| {
            KvError::Malformed { space: Space::Meta, cause: format!("the time of the log: {error}") }
        })?;
        Ok(Self(Arc::new(AtomicI64::new(time_ms))))
    }

    pub fn get(&self) -> TimestampMs {
        TimestampMs(self.0.load(Ordering::Relaxed))
    }

    pub fn advance_to(&self, time: TimestampMs) {
        self.0.fetch_max(time.0, Ordering::Relaxed);
    }

    /// The change of the index store that records the current value.
    pub fn to_op(&self) -> Op {
        let value = daybook_types::codec::encode(FORMAT_VERSION, |out| out.i64(self.get().0));
        Op::Put { space: Space::Meta, key: Bytes::from_static(key::TIME), value }
    }
}
