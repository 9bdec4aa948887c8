use daybook_record::{BatchBuilder, Compression, records};
use daybook_types::{PartitionIndex, TimestampMs, TopicId};

use super::*;

#[test]
fn a_large_batch_is_indexed_in_steps_that_cover_each_record_once() {
    let partition = PartitionId { topic: TopicId::from_bytes([1; 16]), index: PartitionIndex(0) };
    let mut batch = BatchBuilder::new(Compression::Zstd);
    for _ in 0..10_000 {
        batch.push(TimestampMs(1), Some(b"a-1"), None, &[]);
    }
    let batch = batch.build().unwrap();
    for (from, to) in [(7, 4103), (4103, 8199), (8199, 10_000)] {
        let step = commands(partition, Offset(from), batch.clone()).unwrap();
        assert_eq!((step.len(), step[0].from, step[0].to), (1, Offset(from), Offset(to)));
        assert!(records(&step[0].batch).unwrap().map(|record| record.unwrap().offset.0).eq(from..to));
    }
}

#[test]
fn a_step_is_limited_after_expansion_and_apply_gets_no_invalid_batch() {
    let partition = PartitionId { topic: TopicId::from_bytes([1; 16]), index: PartitionIndex(0) };
    for (headers, to, is_skipped) in [(40_000, 2, false), (800_000, 3, true)] {
        let mut batch = BatchBuilder::new(Compression::Zstd);
        for _ in 0..3 {
            batch.push(TimestampMs(1), Some(b"a-1"), None, &vec![(Bytes::new(), None); headers]);
        }

        let step = commands(partition, Offset(0), batch.build().unwrap()).unwrap();
        assert_eq!((step.len(), step[0].to, step[0].batch.is_empty()), (1, Offset(to), is_skipped));
    }
}
