//! Writes *dead letters* for a share group (KIP-1191).
//!
//! A record is undeliverable if a member has rejected it, or if it has reached the delivery count limit. If the group
//! has a dead-letter topic, a record is written there that names its origin, and optionally copies its contents. The
//! *window* is the set of unfinished records of a partition.
//!
//! One command appends the letters and finishes their records, so each record has exactly one letter. While the topic
//! cannot be written, the records stay in the window.
//!
//! A letter has only what the user who configured the letters may read, at the time when it is written.
//!
//! `Inner` (in `share_group/driver.rs`) is the state of the delivery for all share groups on this node. Its `shard` is
//! the main log, and its `timer` expires locks and retries letters. A `SharePartition` (in `partition.rs`) has the
//! window of one group in one partition. `writing` takes its write lock, `forget_if_changed` discards a window that an
//! administrator has reset, and `write` stores a state together with the letters.

use std::net::Ipv4Addr;
use std::sync::Arc;

use bytes::Bytes;
use daybook_auth::{Identity, Operation, Resource};
use daybook_command::{AppendBatch, ShareRefusal};
use daybook_handle::{
    PickedRecord, ReadError, RecordPicker, ShardHandle, earlier_origin_header, is_new_error, on_decoding_thread,
};
use daybook_record::{BatchBuilder, Compression, EXPANDED_BYTES_MAX, HEADER_BYTES, Record};
use daybook_types::{GroupId, PartitionId, TimestampMs, TopicName};

use super::Inner;
use super::partition::{SharePartition, Stored};
use crate::delivery::MonotonicMs;
use crate::share_group::config::{DEAD_LETTER_OWNER, dead_letter_topic};
use crate::share_group::core::Undeliverable;
use crate::share_group::error::ShareError;

const RETRY_MS: u64 = 1_000;
/// Only a batch with one letter can be larger.
const BATCH_BYTES_MAX: usize = 1024 * 1024;
const HEADER_PREFIX: &str = "__dlq.errors.";

/// Builds the letters of one share-partition.
struct LetterBuilder {
    shard: ShardHandle,
    group: GroupId,
    topic: TopicName,
    source: PartitionId,
    target: PartitionId,
    copies: bool,
    may_read: bool,
    letter_bytes_max: usize,
}

impl Inner {
    /// Writes all waiting letters. After a failure, the timer tries again.
    pub(super) async fn write_dead_letters(&self, share: &SharePartition) {
        while share.has_undeliverable() {
            if let Err(error) = self.write_one_batch(share).await {
                // The log refuses the letters if an *erasure* of personal data was applied after their records were
                // read, because they could copy erased data. That is no failure: the next attempt reads the records
                // again.
                let is_failure = !matches!(error, ShareError::Refused(ShareRefusal::Erased));
                if is_failure && share.has_undeliverable() && is_new_error(&format!("dead letters of {}", share.group))
                {
                    tracing::error!(group = %share.group, %error, "can't write dead letters; their records wait");
                }
                return self.timer.wake_for(self.timer.now().plus(RETRY_MS));
            }
            self.wake_fetches(&share.group);
        }
    }

    /// Starts a background write if letters are waiting and no write is running. Returns when the timer must call it
    /// again.
    pub(super) fn retry_dead_letters(
        self: &Arc<Self>,
        share: &Arc<SharePartition>,
        now: MonotonicMs,
    ) -> Option<MonotonicMs> {
        if !share.has_undeliverable() {
            return None;
        }

        if !share.is_writing() {
            self.store_later(Arc::clone(share));
        }
        Some(now.plus(RETRY_MS))
    }

    async fn write_one_batch(&self, share: &SharePartition) -> Result<(), ShareError> {
        let mut writing = share.writing().await;
        share.forget_if_changed(self, &mut writing);
        let waiting: Vec<_> = share.with(|window| window.undeliverable().collect())?;
        if waiting.is_empty() {
            return Ok(());
        }

        // This LSN is taken before the records are read, so that the log can detect an erasure in between.
        let read_at = self.shard.applied();
        let (records, letters) = match self.letter_builder(share)? {
            Some(builder) => on_decoding_thread(move || builder.build(waiting)).await.ok_or(ShareError::Lost)??,
            None => (waiting, None),
        };

        let (revision, state) = share.with(|window| (window.revision(), window.state_without(&records)))?;
        share.write(self, &mut writing, Stored { revision, state }, letters.map(|batch| (read_at, batch))).await?;
        share.with(|window| window.finish_undeliverable(&records))
    }

    /// `None` if the records are finished without letters.
    fn letter_builder(&self, share: &SharePartition) -> Result<Option<LetterBuilder>, ShareError> {
        let catalog = self.shard.catalog();
        let configs = self.shard.group_configs(&share.group);
        let Some(source) = catalog.topic_by_id(share.partition.topic) else { return Ok(None) };
        // A group that reads its own letters would otherwise write them again without end.
        let Some(name) = dead_letter_topic(&configs).filter(|name| *name != source.name.as_str()) else {
            return Ok(None);
        };

        let unusable = || ShareError::DeadLetterTopic { topic: name.to_owned() };
        let target = catalog.topic(name).filter(|topic| topic.settings.takes_dead_letters()).ok_or_else(unusable)?;

        let owner = self.owner(configs.get(DEAD_LETTER_OWNER));
        if !owner.allows(Operation::Write, Resource::topic(name)) {
            return Err(ShareError::DeadLetterRights { user: owner.name().to_owned(), topic: name.to_owned() });
        }

        Ok(Some(LetterBuilder {
            shard: self.shard.clone(),
            group: share.group.clone(),
            topic: source.name.clone(),
            source: share.partition,
            target: target.partition(share.partition.index.0 % target.partitions.max(1)).ok_or_else(unusable)?,
            copies: self.group_settings(&share.group).copies_dead_letters,
            may_read: owner.allows(Operation::Read, Resource::topic(source.name.as_str())),
            letter_bytes_max: target.settings.max_message_bytes.min(EXPANDED_BYTES_MAX).saturating_sub(HEADER_BYTES),
        }))
    }

    /// The user whose rights limit the letters, from a config of the form `ADDRESS NAME`. Without that config, an
    /// administrator has set up the letters, and the server's own rights apply.
    fn owner(&self, stored: Option<&String>) -> Identity {
        let Some(stored) = stored else { return self.access.internal() };
        let (address, name) = stored.split_once(' ').unwrap_or_default();
        self.access.on_behalf_of(name, address.parse().unwrap_or(Ipv4Addr::UNSPECIFIED.into()))
    }
}

impl LetterBuilder {
    /// Returns the first records that fit in one batch, at least one, and their letters. Blocks.
    fn build(&self, mut records: Vec<Undeliverable>) -> Result<(Vec<Undeliverable>, Option<AppendBatch>), ReadError> {
        let mut picker = RecordPicker::new(&self.shard, EXPANDED_BYTES_MAX);
        let mut batch = BatchBuilder::new(Compression::None);
        let mut count = 0;
        let mut bytes = 0;

        for record in &records {
            let Some(picked) = picker.pick(self.source, record.offset)? else { break };
            if let Some(letter) = self.letter(record, picked) {
                if bytes > 0 && bytes + letter.expanded_bytes() > self.letter_bytes_max.min(BATCH_BYTES_MAX) {
                    break;
                }
                bytes += letter.expanded_bytes();
                batch.push(letter.timestamp, letter.key.as_deref(), letter.value.as_deref(), &letter.headers);
            }
            count += 1;
        }

        records.truncate(count);
        let batch = (bytes > 0).then(|| batch.build()).transpose()?;
        Ok((records, batch.map(|batch| AppendBatch { partition: self.target, batch })))
    }

    fn letter(&self, record: &Undeliverable, picked: PickedRecord) -> Option<Record> {
        let original = match picked {
            // Members also acquire the offsets of transaction markers, and those that compaction has left empty.
            PickedRecord::Removed if !record.is_rejected => return None,
            _ if !self.copies => return Some(self.description(record, "")),
            _ if !self.may_read => {
                let remark = "; it was not copied, because the user who configured the letters may not read its topic";
                return Some(self.description(record, remark));
            }
            PickedRecord::Found(original) => original,
            _ => return Some(self.description(record, "; it was not copied, because it is removed or invalid")),
        };

        let earlier_origin = earlier_origin_header(&original);
        let mut letter = Record { key: original.key, value: original.value, ..self.description(record, "") };
        letter
            .headers
            .extend(original.headers.into_iter().filter(|(name, _)| !name.starts_with(HEADER_PREFIX.as_bytes())));
        letter.headers.extend(earlier_origin);
        if letter.expanded_bytes() > self.letter_bytes_max {
            return Some(self.description(record, "; it was not copied, because it exceeds max.message.bytes"));
        }
        Some(letter)
    }

    /// A letter without the contents of its record.
    fn description(&self, record: &Undeliverable, remark: &str) -> Record {
        let cause = if record.is_rejected { "was rejected" } else { "reached the delivery count limit" };
        let fields = [
            ("topic", self.topic.to_string()),
            ("partition", self.source.index.0.to_string()),
            ("offset", record.offset.0.to_string()),
            ("group", self.group.as_str().to_owned()),
            ("delivery.count", record.deliveries.to_string()),
            ("message", format!("the record {cause}{remark}")),
        ];

        let headers = fields.map(|(name, value)| (Bytes::from(format!("{HEADER_PREFIX}{name}")), Some(value.into())));
        let timestamp = TimestampMs(self.shard.clock().record_time_ms());
        Record { offset: record.offset, timestamp, key: None, value: None, headers: headers.into() }
    }
}
