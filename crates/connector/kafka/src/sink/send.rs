//! Sends the records of a Kafka sink to their partitions, in order, and finds those that the broker refuses.
//!
//! A broker refuses a whole batch if one record is too large or invalid. So a refused batch is halved until that record
//! is alone. Its row is reported to the runtime, which sets it aside for a retry, and the other records are written.
//!
//! [`Kafka`] (`sink.rs`) is the sink's connection to one topic. Its `session` is the transactional producer, and
//! `written` remembers which offsets the sink has written. `order_keys` has a hash of the key of each appended row
//! whose order matters. After a row is refused, `refusals.admits` refuses the later rows with its key too, so that they
//! cannot overtake it.

use std::collections::{BTreeMap, VecDeque};

use daybook_connector_api::sink::{BatchRefusals, RefusedRow, TargetError};
use daybook_kafka_client::TopicPartition;
use daybook_record::{BatchBuilder, Compression, Record};
use daybook_types::PartitionIndex;

use super::Kafka;
use super::records::OutgoingRecord;

/// Half of Kafka's default limit, because the last record of a batch can exceed this size.
const BATCH_BYTES: usize = 512 * 1024;
/// By default, a broker closes the connection without an answer if a request exceeds 100 MiB.
const RECORD_BYTES_MAX: usize = 64 << 20;

/// The unsent records of a partition, each with the index of its row.
struct Queue {
    records: VecDeque<(usize, Record)>,
    /// The limit for the next batch, or the length of the batch in flight.
    batch_records: usize,
}

impl Kafka {
    pub(super) async fn send(
        &mut self,
        records: Vec<OutgoingRecord>,
        order_keys: &[Option<u128>],
    ) -> Result<Vec<RefusedRow>, TargetError> {
        let mut queues = BTreeMap::<PartitionIndex, Queue>::new();
        let mut refusals = BatchRefusals::new(order_keys);
        for (row, OutgoingRecord { partition, record }) in records.into_iter().enumerate() {
            match record.and_then(check_size) {
                Ok(_) if !refusals.admits(row) => {}
                Ok(record) => queues.entry(partition).or_insert_with(Queue::new).records.push_back((row, record)),
                Err(reason) => refusals.refuse(row, reason),
            }
        }

        let mut session = self.session.lock().await;
        if !queues.is_empty() {
            session.note_records(&self.topic.name);
        }
        while !queues.is_empty() {
            let batches =
                queues.iter_mut().map(|(partition, queue)| (*partition, queue.next_batch(self.compression))).collect();
            let errors = session.send(&self.topic.name, batches).await?;

            for (partition, queue) in &mut queues {
                match errors.get(partition) {
                    None => {
                        queue.acknowledge();
                        let partition = TopicPartition::new(&self.topic.name, *partition);
                        if let Some(offsets) = session.last_offsets(&partition) {
                            self.written.note_written(&partition, offsets);
                        }
                    }
                    Some(_) if queue.batch_records > 1 => queue.batch_records /= 2,
                    Some(error) => queue.refuse_first(error.sentence_with_code(), &mut refusals),
                }
            }
            queues.retain(|_, queue| !queue.records.is_empty());
        }

        // Sending a whole table (a *load*) can take longer than the broker allows for one transaction.
        session.commit_long_load().await?;
        Ok(refusals.into_rows())
    }
}

impl Queue {
    fn new() -> Self {
        Self { records: VecDeque::new(), batch_records: usize::MAX }
    }

    fn next_batch(&mut self, compression: Compression) -> BatchBuilder {
        let mut batch = BatchBuilder::new(compression);
        for (_, record) in self.records.iter().take(self.batch_records) {
            if batch.push_record(record).bytes() >= BATCH_BYTES {
                break;
            }
        }

        self.batch_records = batch.len();
        batch
    }

    fn acknowledge(&mut self) {
        self.records.drain(..self.batch_records);
        self.batch_records *= 2;
    }

    /// Refuses the first record, and the later ones with its key. All records of a key have the same partition, so no
    /// other queue has any.
    fn refuse_first(&mut self, reason: String, refusals: &mut BatchRefusals<'_>) {
        let Some((row, _)) = self.records.pop_front() else { return };
        refusals.refuse(row, reason);
        self.records.retain(|(row, _)| refusals.admits(*row));
    }
}

fn check_size(record: Record) -> Result<Record, String> {
    let bytes: usize = record.key.iter().chain(&record.value).map(|part| part.len()).sum();
    if bytes > RECORD_BYTES_MAX {
        return Err(format!("the record has {bytes} bytes, but the limit is {RECORD_BYTES_MAX}"));
    }
    Ok(record)
}
