//! Read-only clients: following consumers, an observer that polls offsets, and the final full read.

use std::sync::Arc;
use std::time::{Duration, Instant};

use daybook_test_history::transactions::{Follower, Found, FoundRecord, Isolation, Observed, Polled};
use rdkafka::consumer::{BaseConsumer, Consumer};
use rdkafka::error::KafkaError;
use rdkafka::message::{BorrowedMessage, Message};
use rdkafka::{Offset, TopicPartitionList};

use crate::transactions::campaign::{CampaignContext, PARTITIONS_PER_TOPIC, TEST_TIMEOUT, TOPICS};
use crate::transactions::client::{self, is_transient};

const POLL: Duration = Duration::from_millis(50);
/// A short timeout for observations, since they are repeated.
const LOOK: Duration = Duration::from_millis(500);

/// Reads records as they arrive until the run ends.
pub fn follow(shared: &Arc<CampaignContext>, isolation: Isolation) -> Result<(), String> {
    let consumer = client::consumer(&shared.bootstrap, isolation);
    assign(shared, &consumer, 0..shared.partition_count());
    let mut polled = Vec::new();
    while !shared.is_over() {
        match consumer.poll(POLL) {
            Some(Ok(message)) => {
                let partition = shared.partition_of(message.topic(), message.partition());
                polled.push(Polled { partition, record: found(&message), tick: shared.recorder.tick() });
            }
            Some(Err(KafkaError::PartitionEOF(_))) | None => {}
            Some(Err(error)) if is_transient(&error) => {}
            Some(Err(error)) => return Err(format!("following: {error}")),
        }
    }
    shared.recorder.follow(Follower { isolation, polled });
    Ok(())
}

/// Polls last stable offsets and group offsets until the run ends.
pub fn look(shared: &Arc<CampaignContext>) -> Result<(), String> {
    let consumer = client::consumer(&shared.bootstrap, Isolation::Committed);
    let check_history =
        |error: KafkaError| if is_transient(&error) { Ok(()) } else { Err(format!("looking: {error}")) };
    while !shared.is_over() {
        for partition in 0..shared.partition_count() {
            let (topic, in_topic) = shared.topic_partition(partition);
            let begin = shared.recorder.tick();
            match consumer.fetch_watermarks(topic, in_topic, LOOK) {
                Ok((_, offset)) => shared.recorder.look(begin, Observed::Stable { partition, offset }),
                Err(error) => check_history(error)?,
            }
        }
        for partition in 0..PARTITIONS_PER_TOPIC {
            let begin = shared.recorder.tick();
            match shared.group_offset(&consumer, partition, LOOK) {
                Ok(offset) => shared.recorder.look(begin, Observed::Group { partition, offset }),
                Err(error) => check_history(error)?,
            }
        }
    }
    Ok(())
}

/// Reads every partition from beginning to end.
pub fn find(shared: &CampaignContext) -> Result<Found, String> {
    let consumer = client::consumer(&shared.bootstrap, Isolation::Committed);
    let group = |partition| shared.group_offset(&consumer, partition, TEST_TIMEOUT).map_err(|error| error.to_string());
    Ok(Found {
        committed: find_all(shared, Isolation::Committed)?,
        uncommitted: find_all(shared, Isolation::Uncommitted)?,
        group: (0..PARTITIONS_PER_TOPIC).map(group).collect::<Result<_, _>>()?,
    })
}

fn find_all(shared: &CampaignContext, isolation: Isolation) -> Result<Vec<Vec<FoundRecord>>, String> {
    let mut all = vec![Vec::new(); shared.partition_count()];
    for topic in 0..TOPICS.len() {
        let consumer = client::consumer(&shared.bootstrap, isolation);
        assign(shared, &consumer, topic * PARTITIONS_PER_TOPIC..(topic + 1) * PARTITIONS_PER_TOPIC);
        let mut is_at_end = [false; PARTITIONS_PER_TOPIC];
        let deadline = Instant::now() + TEST_TIMEOUT;
        // Partitions end with markers, which the consumer must read past.
        while is_at_end.contains(&false) {
            match consumer.poll(POLL) {
                Some(Ok(message)) => {
                    all[shared.partition_of(message.topic(), message.partition())].push(found(&message))
                }
                Some(Err(KafkaError::PartitionEOF(partition))) => is_at_end[partition as usize] = true,
                Some(Err(error)) if !is_transient(&error) => return Err(format!("reading: {error}")),
                _ if Instant::now() > deadline => return Err(format!("{isolation:?} doesn't get to the end")),
                _ => {}
            }
        }
    }
    Ok(all)
}

fn assign(shared: &CampaignContext, consumer: &BaseConsumer, partitions: std::ops::Range<usize>) {
    let mut assignment = TopicPartitionList::new();
    for partition in partitions {
        let (topic, in_topic) = shared.topic_partition(partition);
        assignment.add_partition_offset(topic, in_topic, Offset::Beginning).unwrap();
    }
    consumer.assign(&assignment).unwrap();
}

fn found(message: &BorrowedMessage<'_>) -> FoundRecord {
    FoundRecord { offset: message.offset(), value: message.payload().unwrap_or_default().to_vec() }
}
