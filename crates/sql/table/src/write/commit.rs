//! Commits a SQL transaction, unless it conflicts with something that was written after its snapshot.
//!
//! # The problem
//!
//! A transaction reads one snapshot, takes no locks, and keeps its records in [`Writes`] until it commits. Meanwhile,
//! sessions on any member and Kafka producers can write the same rows. To lose no update, the commit must fail with
//! SQLSTATE 40001 if a record after the snapshot has one of its keys. The same holds for the keys that it has locked,
//! its unique values, and the rows that it removes from a table without a key.
//!
//! Only *apply*, which executes the entries of the log in order, can decide that finally. But apply must not decode
//! records. It only remembers hashes of the keys that the latest SQL transactions have written, and knows nothing about
//! the keys of producers. So the check is divided between this file and apply.
//!
//! # Steps
//!
//! 1. Read the records from the snapshot up to the end of this member's log, and compare them exactly. The position
//!    that this has reached is called `checked`.
//! 2. Propose one command, `CommitWrites`. It has the records, the changed definitions, `checked`, and a 32-bit hash of
//!    each key.
//! 3. Apply accepts the command if it knows the keys of all records after `checked`, and none has one of these hashes.
//!    Otherwise it answers `Unchecked`. That is not yet a conflict, so we continue with step 1 from `checked`.
//! 4. If producers never pause, step 3 always finds new records with unknown keys. After three attempts, we therefore
//!    *stage* the records: we append them in a Kafka transaction, where they have offsets but are invisible. Step 1
//!    then has a fixed end. A producer's record after that end is no conflict, because it has a higher offset and
//!    simply replaces our row. The command now only ends that Kafka transaction.
//!
//! A transaction that is too large for one entry is staged from the beginning.
//!
//! # Example
//!
//! A transaction updates key 7, and its snapshot ends at offset 100. Step 1 reads offsets 100 to 103, and finds other
//! keys. Before the command is applied, a producer appends offset 104, so apply answers `Unchecked`. If that record has
//! key 7, the second check fails the transaction. Otherwise the second attempt commits.
//!
//! The side of apply is in `crates/state/state/src/apply/sql_commit.rs`. See also `docs/design/tables.md`.
//!
//! # What the transaction has written
//!
//! `Writes` (`writes.rs`) has one `TopicWrites` for each written topic, with these fields:
//!
//! - `keys`, `unique.claimed` and `removed.hashes` are the hashes of the written keys, of the values in unique indexes,
//!   and of the rows that were removed from a table without a key. `identities` has the decoded keys, because a
//!   producer can spell a key differently.
//! - `is_contested` says that a concurrent record can be a conflict. That is false for plain appends.
//! - `is_validated` says that a new constraint was checked against the stored rows, so every concurrent record is a
//!   conflict.
//! - `start` says whether the transaction has created the topic, has truncated it, or adds to its records.
//!
//! `writes.reads` has the topics from which the records were computed. If an erasure changes one of them, the commit
//! must fail, because it could write erased data again.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use daybook_catalog::Topic;
use daybook_command::{
    AppendBatch, ChangeDefinitions, CommitRefusal, CommitWrites, CreateTopic, KeysUnchanged, LockedRows, TopicRefusal,
};
use daybook_handle::{Cut, QueryError, ShardClient, VisibleError};
use daybook_record::{BatchBuilder, Compression};
use daybook_text::{SqlError, sqlstate};
use daybook_types::{Lsn, Offset, PartitionId, TopicId};
use tokio::sync::oneshot;

use crate::write::error::{CommitError, check_interruption, conflict, internal, unreadable};
use crate::write::locks::LockedKeys;
use crate::write::reads::erased_meanwhile;
use crate::write::reservation::{Reservation, wait_until_free};
use crate::write::staging::Staging;
use crate::write::writes::{BATCH_BYTES, Start, TopicWrites};
use crate::write::{KeyHash, Writes, in_background};

/// A larger transaction is written in several entries.
pub(crate) const TRANSACTION_ENTRY_BYTES_MAX: usize = 8 * 1024 * 1024;
/// More bytes of records than this are compressed on a background thread, so that the other sessions of this thread do
/// not wait.
const INLINE_BYTES_MAX: usize = 64 * 1024;
/// Bounds what repeated attempts add to the log.
const ATTEMPTS_MAX: u32 = 32;
/// Staging needs more entries, and leaves aborted records after a conflict, so it begins only after this many attempts.
const DIRECT_ATTEMPTS_MAX: u32 = 3;
/// If a transaction has more keys than this, its first attempt sends no hashes, which keeps the entry small. Apply then
/// refuses it after any concurrent write, and the second attempt sends them.
const FIRST_HASHES_MAX: usize = 1024;
/// The most hashes that a later attempt sends, for all topics together.
const HASHES_MAX: usize = 2_000_000;

/// All that a commit needs besides the records.
#[derive(Debug)]
pub struct Commit {
    pub shard: ShardClient,
    /// The end of each partition at the LSN at which the transaction has read.
    pub snapshot: Cut,
    pub definitions: Option<ChangeDefinitions>,
    /// The tables whose constraints the rows satisfy, each with the LSN of its last change.
    pub tables: Vec<(String, Lsn)>,
    /// The topics of the dropped tables.
    pub deleted: Vec<TopicId>,
    /// The names of the topics of the new tables that were not dropped again.
    pub created: BTreeSet<String>,
    /// How long the commit repeats its attempts while other writers interfere.
    pub wait: Duration,
    /// Set for a long statement that has lost conflicts, and therefore makes the other SQL commits to its topics wait.
    pub reservation: Option<Reservation>,
    /// Ready when the client no longer waits for the result. The commit then does not wait for a reservation.
    pub abandoned: oneshot::Receiver<()>,
}

impl Commit {
    /// Commits `writes` and the changes of definitions. Returns the LSN at which everything became visible, or `None`
    /// if nothing was to be written.
    pub async fn run(mut self, mut writes: Writes) -> Result<Option<Lsn>, CommitError> {
        let mut command = self.without_records(&mut writes);
        writes.combine_locks(&self.deleted)?;
        if writes.topics.is_empty() && writes.locked.is_empty() && command.definitions.is_none() {
            return Ok(None);
        }

        if !self.tables.is_empty() {
            let unchanged = || ChangeDefinitions { expected: Vec::new(), changes: Vec::new() };
            command.definitions.get_or_insert_with(unchanged).expected.append(&mut self.tables);
        }

        let writes = Arc::new(writes);
        let mut checked = self.check(&writes, self.snapshot.clone()).await?;
        let bytes = writes.topics.iter().flat_map(|topic| &topic.batches).map(|(_, range)| range.len()).sum();
        let mut staging = None;
        writes.reads.check(&self.shard.erasures())?;
        if bytes > TRANSACTION_ENTRY_BYTES_MAX {
            staging = Some(self.stage(&writes, bytes, &mut command).await?);
            checked = self.check(&writes, checked).await?;
        } else if bytes > INLINE_BYTES_MAX {
            let writes = Arc::clone(&writes);
            command.batches = in_background(move || writes.appends()).await?;
        } else {
            command.batches = writes.appends()?;
        }

        let mut started = Instant::now();
        for attempt in 0..ATTEMPTS_MAX {
            let hashes_max = if attempt == 0 { FIRST_HASHES_MAX } else { HASHES_MAX };
            command.conditions = writes.conditions(self.snapshot.lsn, &checked, hashes_max);
            command.locks =
                Vec::from_iter(writes.locked.iter().map(|keys| keys.for_apply(self.snapshot.lsn, &checked)));
            let applied = self.shard.propose(command.clone()).await?;
            let changed = match applied.answer {
                Ok(()) => return Ok(Some(applied.lsn)),
                Err(CommitRefusal::Unchecked { topic }) => topic,
                // Without hashes, a lock on any row refuses the commit.
                Err(CommitRefusal::Locked { topic }) if attempt == 0 && omits_hashes(&command, topic) => topic,
                Err(CommitRefusal::Reserved { topic }) => {
                    self.wait_for_reservation(topic).await?;
                    started = Instant::now();
                    topic
                }
                Err(CommitRefusal::Late { watermark, watermark_us }) => {
                    return Err(writes.late_at_commit(watermark, watermark_us).into());
                }
                Err(CommitRefusal::Erased { .. }) => {
                    // An erasure has changed a topic that the transaction has read. The staged records can have erased
                    // data, and stay in the segments after the abort. So we note in the log that their topics are
                    // derived from the topics that were read, which makes the report of the erasure name them.
                    if staging.is_some() {
                        let notes = writes.topics.iter().map(|each| writes.reads.derivation_from_all(each.topic.id));
                        self.shard.propose_all(Vec::from_iter(notes)).await?;
                    }
                    return Err(erased_meanwhile().into());
                }
                Err(refusal) => return Err(refused(refusal)),
            };

            // This member must have applied the records that caused the refusal before it can compare them.
            let _ = tokio::time::timeout(self.wait, self.shard.wait_applied(applied.lsn)).await;
            checked = self.check(&writes, checked).await?;

            let is_starved = attempt + 1 >= DIRECT_ATTEMPTS_MAX || started.elapsed() >= self.wait;
            if is_starved && staging.is_none() && Self::topics_to_stage(&writes).contains(&changed) {
                staging = Some(self.stage(&writes, bytes, &mut command).await?);
                checked = self.check(&writes, checked).await?;
                started = Instant::now();
            } else if started.elapsed() >= self.wait {
                break;
            }
        }
        Err(conflict().with_detail("other clients write to the topic continuously").into())
    }

    async fn wait_for_reservation(&mut self, topic: TopicId) -> Result<(), CommitError> {
        let refusal = || conflict().with_detail("a long statement of another session is changing the table");
        // Two owners of reservations could wait for each other.
        if self.reservation.is_some() {
            return Err(refusal().into());
        }

        let lsn = tokio::select! {
            free = wait_until_free(&self.shard, topic) => free?,
            _ = &mut self.abandoned => return Err(refusal().into()),
        };
        let _ = tokio::time::timeout(self.wait, self.shard.wait_applied(lsn)).await;
        Ok(())
    }

    /// Gives the records their offsets, and lets `command` make them visible. The caller must then check the keys again.
    async fn stage(
        &self,
        writes: &Arc<Writes>,
        bytes: usize,
        command: &mut CommitWrites,
    ) -> Result<Staging, CommitError> {
        // A *derivation* notes that a topic has data of other topics, so that an erasure can follow the data. The
        // segments keep the records of an aborted transaction, so these notes must precede the records.
        if !command.derivations.is_empty() {
            self.shard.propose_all(command.derivations.clone()).await?;
        }

        command.staged_topics = Self::topics_to_stage(writes);
        command.batches.clear();
        let staging = Staging::new(&self.shard, &command.create_topics);
        command.end = Some(staging.write(writes, bytes).await?);
        Ok(staging)
    }

    /// The topics in which a producer's record is no conflict if it follows those of the transaction.
    fn topics_to_stage(writes: &Writes) -> Vec<TopicId> {
        writes.contested().filter(|writes| !writes.needs_all_records()).map(|writes| writes.topic.id).collect()
    }

    /// Builds the command, without its records and its conditions. It also removes from `writes` what a later statement
    /// has made irrelevant, such as the rows of a table that was then truncated or dropped.
    fn without_records(&mut self, writes: &mut Writes) -> CommitWrites {
        let mut names = BTreeSet::new();
        // A topic can have several entries, of which only the last counts. After the reversal, that one is found first.
        writes.topics.reverse();
        writes.topics.retain(|TopicWrites { topic, start, batches, is_validated, unique, .. }| {
            let has_effect = match start {
                Start::Created => self.created.contains(topic.name.as_str()),
                Start::Truncated => true,
                Start::Existing => !batches.is_empty() || *is_validated || unique.creates_index(),
            };
            names.insert(topic.name.clone()) && has_effect && !self.deleted.contains(&topic.id)
        });

        let with =
            |start| writes.topics.iter().filter(move |writes| writes.start == start).map(|writes| &*writes.topic);
        let create = |topic: &Topic| CreateTopic {
            id: topic.id,
            name: topic.name.clone(),
            partitions: topic.partitions,
            configs: topic.configs.clone().into_iter().collect(),
        };
        let catalog = self.shard.catalog();
        let derivations =
            writes.topics.iter().filter_map(|each| writes.reads.derivation(&each.topic, &catalog, &self.deleted));
        CommitWrites {
            reads: if writes.topics.is_empty() { Vec::new() } else { writes.reads.topics() },
            derivations: derivations.collect(),
            create_topics: with(Start::Created).map(create).collect(),
            truncate_topics: with(Start::Truncated).map(|topic| topic.id).collect(),
            delete_topics: self.deleted.clone(),
            definitions: self.definitions.take(),
            reservation: self.reservation.as_ref().map(Reservation::for_commit),
            event_times: writes.earliest_times(),
            ..CommitWrites::default()
        }
    }

    /// Compares the keys with the records that became visible after `from`. Returns the cut that it has reached.
    async fn check(&self, writes: &Arc<Writes>, from: Cut) -> Result<Cut, SqlError> {
        if !writes.compared().any(|writes| self.shard.may_have_changed(writes.topic.id, from.lsn)) {
            return Ok(from);
        }

        let shard = self.shard.clone();
        let writes = Arc::clone(writes);
        in_background(move || {
            let topics = BTreeSet::from_iter(writes.compared().map(|writes| writes.topic.id));
            let to = shard.cut_of(&Vec::from_iter(topics));
            writes.compared().try_for_each(|writes| writes.check(&shard, &from, &to))?;
            Ok(to)
        })
        .await
    }
}

impl Writes {
    fn appends(&self) -> Result<Vec<AppendBatch>, SqlError> {
        let mut appends = Vec::new();
        self.for_each_batch(|partition, batch| {
            appends.push(AppendBatch { partition, batch });
            Ok(())
        })?;
        Ok(appends)
    }

    /// Visits the compressed batches in order. Small ones, such as those of single statements, are combined.
    pub(crate) fn for_each_batch(
        &self,
        mut visit: impl FnMut(PartitionId, Bytes) -> Result<(), SqlError>,
    ) -> Result<(), SqlError> {
        let built = |batch: BatchBuilder| batch.build().map_err(internal);
        for TopicWrites { topic, batches, .. } in &self.topics {
            let mut visit = |partition, batch| visit(partition, topic.settings.compress_own(batch).map_err(internal)?);
            let half_bytes = topic.settings.max_message_bytes.min(BATCH_BYTES) / 2;
            let mut open = BTreeMap::<PartitionId, BatchBuilder>::new();
            for (index, range) in batches {
                let partition = PartitionId { topic: topic.id, index: *index };
                let is_small = range.len() < half_bytes / 2;
                if open.get(&partition).is_some_and(|batch| !is_small || batch.bytes() > half_bytes) {
                    open.remove(&partition).map_or(Ok(()), |batch| visit(partition, built(batch)?))?;
                }

                if is_small {
                    let batch = open.entry(partition).or_insert_with(|| BatchBuilder::new(Compression::None));
                    self.buffer.lock().records(range)?.iter().for_each(|record| _ = batch.push_record(record));
                } else {
                    let batch = self.buffer.lock().batch(range)?;
                    visit(partition, batch)?;
                }
            }
            open.into_iter().try_for_each(|(partition, batch)| visit(partition, built(batch)?))?;
        }
        Ok(())
    }

    /// The topics in which another transaction can have written the same keys.
    fn contested(&self) -> impl Iterator<Item = &TopicWrites> {
        self.topics.iter().filter(|writes| writes.is_contested && writes.start != Start::Created)
    }

    /// The written and the locked keys that must have no later record.
    fn compared(&self) -> impl Iterator<Item = &TopicWrites> {
        self.contested().chain(self.locked.iter().map(|locked| &locked.rows))
    }

    fn conditions(&self, snapshot: Lsn, checked: &Cut, hashes_max: usize) -> Vec<KeysUnchanged> {
        let count =
            |writes: &TopicWrites| writes.keys.len() + writes.unique.claimed.len() + writes.removed.hashes.len();
        let has_hashes = self.contested().map(count).sum::<usize>() <= hashes_max;
        let condition = |writes: &TopicWrites| KeysUnchanged {
            topic: writes.topic.id,
            checked_to: ends_of(checked, writes.topic.id),
            unlocked_since: (!writes.batches.is_empty()).then_some(snapshot),
            hashes: writes
                .keys
                .keys()
                .chain(writes.unique.claimed.keys())
                .chain(writes.removed.hashes.keys())
                .take_while(|_| has_hashes && !writes.needs_all_records())
                .map(|key| key.short())
                .collect(),
        };
        self.contested().map(condition).collect()
    }
}

impl LockedKeys {
    fn for_apply(&self, snapshot: Lsn, checked: &Cut) -> LockedRows {
        let topic = self.rows.topic.id;
        let hashes = self.rows.keys.keys().map(|key| key.short()).collect();
        let keys = KeysUnchanged { topic, checked_to: ends_of(checked, topic), hashes, unlocked_since: Some(snapshot) };
        LockedRows { keys, is_exclusive: self.is_exclusive }
    }
}

impl TopicWrites {
    fn conflicts_with_any(&self) -> bool {
        self.start == Start::Truncated || self.is_validated
    }

    /// Whether apply must refuse the commit after any record that this member has not compared.
    fn needs_all_records(&self) -> bool {
        self.conflicts_with_any() || self.unique.creates_index()
    }

    fn check(&self, shard: &ShardClient, from: &Cut, to: &Cut) -> Result<(), SqlError> {
        for (partition, end) in to.of_topic(self.topic.id) {
            for chunk in shard.visible(partition, &from.partition(partition).cloned().unwrap_or_default(), end) {
                check_interruption()?;
                let chunk = chunk.map_err(|error| match error {
                    VisibleError::Read(QueryError::Failed { cause }) => unreadable(cause),
                    error if error.is_unavailable() => unreadable(error),
                    removed => conflict().with_detail(removed.to_string()),
                })?;

                let mut keys = chunk.records.iter().filter_map(|record| record.key.as_deref());
                let has_any = self.conflicts_with_any() && !chunk.records.is_empty();
                if has_any || keys.any(|key| self.keys.get(&KeyHash::of(key)).is_some()) {
                    return Err(conflict());
                }
                self.identities.check(&chunk.records, partition, shard, |key| self.keys.get(key).is_some())?;
                self.unique.check(&chunk.records)?;
                self.removed.check(&chunk.records)?;
            }
        }
        Ok(())
    }
}

fn ends_of(cut: &Cut, topic: TopicId) -> Vec<Offset> {
    cut.of_topic(topic).map(|(_, cut)| cut.end).collect()
}

fn omits_hashes(command: &CommitWrites, topic: TopicId) -> bool {
    command.conditions.iter().any(|keys| keys.topic == topic && keys.hashes.is_empty())
}

fn refused(refusal: CommitRefusal) -> CommitError {
    let code = match refusal {
        CommitRefusal::Locked { .. } => {
            return conflict().with_detail("another transaction has locked a row with FOR UPDATE or FOR SHARE").into();
        }
        CommitRefusal::Definition(refusal) => return refusal.into(),
        CommitRefusal::Topic(TopicRefusal::Exists { .. }) => sqlstate::DUPLICATE_TABLE,
        CommitRefusal::Topic(TopicRefusal::Unknown { .. }) | CommitRefusal::Transaction(_) => {
            sqlstate::SERIALIZATION_FAILURE
        }
        _ => sqlstate::OBJECT_NOT_IN_PREREQUISITE_STATE,
    };
    SqlError::new(code, format!("the transaction was rolled back: {refusal}")).into()
}
