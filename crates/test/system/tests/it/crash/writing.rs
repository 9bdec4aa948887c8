//! Writers. Idempotent ones retry unanswered requests; the others drop them.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use bytes::Bytes;
use daybook_kafka_client::{Acks, KafkaCode, PartitionBatch, ProducedPartition, ProducerIdentity, Wire};
use daybook_record::{BatchBuilder, Compression};
use daybook_types::{PartitionIndex, TopicId};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use crate::crash::campaign::CampaignContext;
use crate::crash::content::RecordId;
use crate::crash::network::{Stop, cluster_without_retries, connect};

/// Requests of one writer that wait for their answers: Kafka's limit for idempotent producers.
const REQUESTS_IN_FLIGHT_MAX: usize = 5;
const PRODUCE_TIMEOUT_MS: i32 = 30_000;

/// A client that writes to some partitions over one connection at a time.
pub struct WritingClient {
    number: u32,
    is_idempotent: bool,
    identity: Option<ProducerIdentity>,
    /// Indices of its partitions.
    partitions: Vec<u32>,
    /// The next record number per partition. It is also the sequence number, since no record is dropped.
    next_number: Vec<u64>,
    /// Unanswered requests in order, each with one batch for some of the partitions.
    unanswered: VecDeque<Vec<Batch>>,
    rng: StdRng,
}

#[derive(Clone)]
struct Batch {
    writer: u32,
    partition_index: u32,
    first_number: u64,
    count: u64,
    records: Bytes,
}

impl WritingClient {
    pub fn new(number: u32, is_idempotent: bool, partitions: Vec<u32>, seed: u64) -> Self {
        let next_number = vec![0; partitions.len()];
        let rng = StdRng::seed_from_u64(seed ^ u64::from(number));
        Self { number, is_idempotent, identity: None, partitions, next_number, unanswered: VecDeque::new(), rng }
    }

    /// Writes until the server is gone.
    pub async fn run(mut self, shared: Arc<CampaignContext>) -> Result<Self, String> {
        match self.write(&shared).await {
            Err(Stop::Fault(fault)) => Err(format!("writer {}: {fault}", self.number)),
            Err(Stop::Gone) | Ok(()) => {
                if !self.is_idempotent {
                    // These may already be written, so a retry could duplicate them.
                    self.unanswered.clear();
                }
                Ok(self)
            }
        }
    }

    async fn write(&mut self, shared: &CampaignContext) -> Result<(), Stop> {
        let mut wire = connect(&shared.address).await?;
        if self.is_idempotent && self.identity.is_none() {
            self.identity = Some(cluster_without_retries(&shared.address).await?.init_producer().await?);
        }
        let mut sent = 0;
        loop {
            while sent < REQUESTS_IN_FLIGHT_MAX {
                if sent == self.unanswered.len() {
                    let request = self.next_request();
                    self.unanswered.push_back(request);
                }
                send(&mut wire, shared, &self.unanswered[sent]).await?;
                sent += 1;
            }
            let answer = wire.receive_in_time().await?;
            let answer = wire.decode_produce(answer)?;
            note(shared, &self.unanswered[0], &answer)?;
            self.unanswered.pop_front();
            sent -= 1;
        }
    }

    fn next_request(&mut self) -> Vec<Batch> {
        let of_one = self.rng.random_range(0..self.partitions.len());
        let chosen: Vec<usize> = match self.rng.random_bool(0.7) {
            true => vec![of_one],
            false => (0..self.partitions.len()).collect(),
        };
        chosen.into_iter().map(|at| self.next_batch(at)).collect()
    }

    fn next_batch(&mut self, at: usize) -> Batch {
        let partition_index = self.partitions[at];
        let first_number = self.next_number[at];
        let count = self.rng.random_range(1..=30_u64);
        let codec = Compression::ALL[self.rng.random_range(0..Compression::ALL.len())];
        let mut builder = BatchBuilder::new(codec);
        if let Some(identity) = self.identity {
            let sequence = i32::try_from(first_number).expect("a campaign is shorter");
            builder = builder.producer(identity.id, identity.epoch, sequence);
        }
        for number in first_number..first_number + count {
            let content = RecordId { writer: self.number, partition_index, number }.content();
            builder.push(content.timestamp, content.key.as_deref(), Some(&content.value), &content.headers);
        }
        self.next_number[at] += count;
        let records = builder.build().expect("these records make a batch");
        Batch { writer: self.number, partition_index, first_number, count, records }
    }
}

async fn send(wire: &mut Wire, shared: &CampaignContext, request: &[Batch]) -> Result<(), Stop> {
    // Partitions are sorted by topic, so the batches of a topic are adjacent.
    let batches: Vec<_> = request
        .iter()
        .map(|batch| {
            let tested = &shared.partitions[batch.partition_index as usize];
            PartitionBatch {
                topic: &tested.topic,
                topic_id: TopicId::default(),
                partition: PartitionIndex(tested.partition),
                records: &batch.records,
            }
        })
        .collect();
    Ok(wire.send_produce(Acks::All, PRODUCE_TIMEOUT_MS, &batches).await?)
}

/// Records the acknowledgements in a response. If any batch needs a retry, the whole request is retried on a new
/// connection.
fn note(shared: &CampaignContext, request: &[Batch], answer: &[ProducedPartition]) -> Result<(), Stop> {
    let mut is_retried = false;
    for row in answer {
        let is_row = |batch: &&Batch| {
            let tested = &shared.partitions[batch.partition_index as usize];
            tested.topic == row.topic && tested.partition == row.partition.0
        };
        let batch =
            request.iter().find(is_row).ok_or_else(|| Stop::Fault(format!("an answer to no batch: {row:?}")))?;
        let id = |number| RecordId { writer: batch.writer, partition_index: batch.partition_index, number };
        let numbers = batch.first_number..batch.first_number + batch.count;
        let mut history = shared.histories[batch.partition_index as usize].lock();
        match row.code {
            KafkaCode::NONE => {
                for (offset, number) in (row.base_offset.0..).zip(numbers) {
                    history.acknowledge(offset, id(number)).map_err(Stop::Fault)?;
                }
            }
            KafkaCode::DUPLICATE_SEQUENCE_NUMBER => {
                numbers.for_each(|number| history.acknowledge_somewhere(id(number)))
            }
            code if code.is_retriable() => {
                is_retried = true;
                continue;
            }
            _ => return Err(Stop::Fault(format!("records {numbers:?} are answered with {row:?}"))),
        }
        drop(history);
        shared.acknowledged.fetch_add(batch.count, Ordering::Relaxed);
    }
    if answer.len() != request.len() {
        return Err(Stop::Fault(format!("{} answers to {} batches", answer.len(), request.len())));
    }
    if is_retried { Err(Stop::Gone) } else { Ok(()) }
}
