//! The batches to send, built before timing starts.

use anyhow::Context;
use bytes::Bytes;
use daybook_record::{BatchBuilder, HEADER_BYTES};
use daybook_types::TimestampMs;

use crate::arguments::Load;

/// Batches with the same number of records, sent repeatedly.
#[derive(Clone, Debug)]
pub struct Pool {
    pub batches: Vec<Bytes>,
    pub records_per_batch: u32,
}

/// Enough distinct batches that a codec cannot benefit from repetition.
const BATCHES: usize = 16;

/// Approximate overhead per record: lengths, deltas and a null key.
const RECORD_OVERHEAD_BYTES: u64 = 8;

impl Pool {
    pub fn build(load: &Load) -> anyhow::Result<Self> {
        let record_bytes = u64::from(load.record_bytes) + RECORD_OVERHEAD_BYTES;
        let room = load.batch_bytes.saturating_sub(HEADER_BYTES as u64);
        let records_per_batch = u32::try_from((room / record_bytes).max(1)).context("batch-bytes is too large")?;
        Self::of(load, records_per_batch)
    }

    /// Batches of `records_per_batch` records.
    pub fn of(load: &Load, records_per_batch: u32) -> anyhow::Result<Self> {
        let mut letters = Letters { state: 0x9e37_79b9_7f4a_7c15 };
        let now = now();
        let prefix = load.schema_id.map(|id| [&[0], &id.to_be_bytes()[..]].concat()).unwrap_or_default();
        let batch = |_| {
            let mut builder = BatchBuilder::new(load.compression);
            for _ in 0..records_per_batch {
                let mut value = letters.take(load.record_bytes as usize);
                value.iter_mut().zip(&prefix).for_each(|(byte, of_prefix)| *byte = *of_prefix);
                builder.push(now, None, Some(&value), &[]);
            }
            builder.build().context("building a batch")
        };
        Ok(Self { batches: (0..BATCHES).map(batch).collect::<anyhow::Result<_>>()?, records_per_batch })
    }

    pub fn batch(&self, number: u64) -> &Bytes {
        &self.batches[(number % BATCHES as u64) as usize]
    }
}

pub fn now() -> TimestampMs {
    let since = std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH).unwrap_or_default();
    TimestampMs(i64::try_from(since.as_millis()).unwrap_or(i64::MAX))
}

/// Random letters from A to Z (xorshift), as in Kafka's benchmark.
struct Letters {
    state: u64,
}

impl Letters {
    fn take(&mut self, count: usize) -> Vec<u8> {
        let letter = |_| {
            self.state ^= self.state << 13;
            self.state ^= self.state >> 7;
            self.state ^= self.state << 17;
            b'A' + (self.state % 26) as u8
        };
        (0..count).map(letter).collect()
    }
}
