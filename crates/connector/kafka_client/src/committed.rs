//! Reads a partition without the records of open and aborted transactions.

use std::collections::BTreeMap;
use std::ops::Range;

use daybook_record::{BatchError, Record, batches, records, verify};
use daybook_types::{Offset, TopicId};

use crate::connection::messages::fetch_response::PartitionData;
use crate::fetch::fetch_request;
use crate::retry::Retry;
use crate::{ClientError, Cluster, FetchLimits, FetchPosition, KafkaCode, OffsetQuery, TopicPartition};

/// The last version that names topics.
const FETCH_VERSION_MAX: i16 = 12;
const READ_COMMITTED: i8 = 1;
/// A fetch is decoded up to this size, and the rest is fetched again.
const EXPANDED_BYTES_MAX: usize = 8 << 20;
const UNSTABLE_OFFSET_COMMIT: KafkaCode = KafkaCode(88);

impl Cluster {
    /// From the first offset to the high watermark, which can be inside an open transaction.
    pub async fn offset_range(&mut self, partition: &TopicPartition) -> Result<Range<Offset>, ClientError> {
        let mut ends = [Offset(0); 2];
        for (end, query) in ends.iter_mut().zip([OffsetQuery::Earliest, OffsetQuery::Latest]) {
            let found = self.list_offsets(&BTreeMap::from([(partition.clone(), query)])).await?;
            let missing = || ClientError::Incomplete { api: "ListOffsets", what: format!("topic {}", partition.topic) };
            *end = found.get(partition).and_then(|found| found.offset).ok_or_else(missing)?;
        }
        Ok(ends[0]..ends[1])
    }

    /// Returns the next committed records, possibly none, and advances `next`. It must be below the high watermark.
    pub async fn read_committed(
        &mut self,
        from: &TopicPartition,
        next: &mut Offset,
    ) -> Result<Vec<Record>, ClientError> {
        let (TopicPartition { topic, partition }, offset) = (from.clone(), *next);
        let position = FetchPosition { topic: &topic, topic_id: TopicId::default(), partition, offset };
        let request =
            fetch_request(FETCH_VERSION_MAX, FetchLimits::default(), &[position]).with_isolation_level(READ_COMMITTED);

        let mut retry = Retry::new(self.options.retry_timeout_ms);
        loop {
            let leader = self.leader(&topic, partition).await?;
            let answer = self.call_node_up_to(leader, &request, FETCH_VERSION_MAX).await?;
            // The answer to a throttled request has no partitions.
            let data = answer.responses.into_iter().flat_map(|topic| topic.partitions).next().unwrap_or_default();
            if let Err(code) = KafkaCode::check(answer.error_code).and(KafkaCode::check(data.error_code)) {
                return Err(ClientError::Partition { topic, partition, code, message: None });
            }

            match committed_records(data, next) {
                Err(source) => return Err(ClientError::Batch { topic, partition, source }),
                Ok(committed) if *next > offset => return Ok(committed),
                Ok(_) if retry.back_off().await => {}
                Ok(_) => {
                    let message = Some(format!("a transaction is still open at offset {offset}"));
                    return Err(ClientError::Partition { topic, partition, code: UNSTABLE_OFFSET_COMMIT, message });
                }
            }
        }
    }
}

fn committed_records(data: PartitionData, next: &mut Offset) -> Result<Vec<Record>, BatchError> {
    let mut aborted = data.aborted_transactions.unwrap_or_default();
    let (mut committed, mut expanded_bytes) = (Vec::new(), 0);

    for batch in batches(data.records.unwrap_or_default()) {
        if matches!(batch, Err(BatchError::Truncated { .. })) || expanded_bytes > EXPANDED_BYTES_MAX {
            break;
        }
        let (header, batch) = batch?;
        verify(&batch)?;

        let covers =
            |producer, first_offset| producer == header.producer_id.0 && first_offset <= header.last_offset().0;
        if header.is_control() {
            aborted.retain(|transaction| !covers(transaction.producer_id.0, transaction.first_offset));
        } else if !header.is_transactional()
            || !aborted.iter().any(|transaction| covers(transaction.producer_id.0, transaction.first_offset))
        {
            let decoded = records(&batch)?;
            expanded_bytes += decoded.body().len();
            for record in decoded {
                committed.extend(Some(record?).filter(|record| record.offset >= *next));
            }
        }
        *next = header.next_offset().max(*next);
    }
    Ok(committed)
}
