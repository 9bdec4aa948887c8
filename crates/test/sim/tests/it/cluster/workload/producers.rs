//! Producers with and without idempotence. Each record's value is its number in the list of sent records.

use std::sync::Arc;

use daybook_command::{AllocateProducerId, AppendBatch, AppendRefusal};
use daybook_handle::{Isolation, ShardHandle};
use daybook_record::{BatchBuilder, Compression};
use daybook_types::{Offset, TimestampMs};

use super::{Topic, Unanswered, Workload, read};
use crate::cluster::run::{chance, random};

/// The last answer for a record.
pub(super) type Sent = Result<Offset, Unanswered>;

/// Pipelines batches and repeats them until all are acknowledged. Sometimes it continues with a new producer id.
pub async fn idempotent(workload: Arc<Workload>) {
    let mut producer = None;
    let mut sequence = 0;
    let mut last = None;
    while workload.pause().await {
        if producer.is_none() || chance(25) {
            let new = workload.retry(AllocateProducerId).await;
            assert!(workload.producer_ids.lock().insert(new.id), "{:?} was given twice", new.id);
            producer = Some(new);
            sequence = 0;
        }
        let producer = producer.unwrap();
        let mut unanswered = Vec::new();
        // As in Kafka, a partition accepts any sequence from an unknown producer, so the first batch travels alone.
        for _ in 0..if sequence == 0 { 1 } else { random(1..4) } {
            let builder = BatchBuilder::new(Compression::None).producer(producer.id, producer.epoch, sequence);
            unanswered.push(record(&workload, builder));
            sequence += 1;
        }
        while !unanswered.is_empty() {
            let appends: Vec<AppendBatch> = unanswered.iter().map(|(_, append)| append.clone()).collect();
            for answer in workload.produce(appends).await {
                let Ok(answer) = answer else { break };
                let offset = answer.unwrap_or_else(|refusal: AppendRefusal| panic!("{refusal}")).base_offset;
                assert!(last.replace(offset) < Some(offset), "the records of a producer are reordered at {offset}");
                workload.records.lock()[unanswered.remove(0).0] = Ok(offset);
            }
        }
    }
}

/// Sends each batch once. Apply cannot recognize these, so it does not hide a duplicate that the shard makes.
pub async fn without_retries(workload: Arc<Workload>) {
    while workload.pause().await {
        let (numbers, appends): (Vec<_>, Vec<_>) =
            (0..random(1..4)).map(|_| record(&workload, BatchBuilder::new(Compression::None))).unzip();
        let answers = workload.produce(appends).await;
        let answers: Vec<Sent> = answers.into_iter().map(|answer| Ok(answer?.unwrap().base_offset)).collect();
        assert!(answers.iter().flatten().is_sorted(), "pipelined writes are reordered: {answers:?}");
        for (number, answer) in numbers.into_iter().zip(answers) {
            workload.records.lock()[number] = answer;
        }
    }
}

fn record(workload: &Workload, mut builder: BatchBuilder) -> (usize, AppendBatch) {
    let mut records = workload.records.lock();
    let number = records.len();
    records.push(Err(Unanswered::Unknown));
    builder.push(TimestampMs(1), None, Some(&number.to_be_bytes()), &[]);
    (number, AppendBatch { partition: Topic::Records.partition(0), batch: builder.build().unwrap() })
}

pub fn check(workload: &Workload, shard: &ShardHandle) {
    let sent = workload.records.lock();
    let mut stored = vec![None; sent.len()];
    for record in read(shard, Topic::Records.partition(0), Offset(0), Isolation::Uncommitted) {
        let number = usize::from_be_bytes(record.value.unwrap()[..].try_into().unwrap());
        assert_eq!(stored[number].replace(record.offset), None, "record {number} is stored twice");
    }
    for (number, (answer, stored)) in sent.iter().zip(stored).enumerate() {
        match answer {
            Ok(offset) => assert_eq!(stored, Some(*offset), "record {number} is not where it was acknowledged"),
            Err(Unanswered::NotApplied) => assert_eq!(stored, None, "record {number} was refused but is stored"),
            Err(Unanswered::Unknown) => {}
        }
    }
}
