//! Dispatches each committed command to the state it changes.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use daybook_access::AccessChanges;
use daybook_catalog::{Catalog, Topic};
use daybook_command::{
    AppendBatch, AppendRefusal, Appended, Command, CompactedTo, CompactionBounds, CompactionRefusal, ConfigResource,
    DefinitionChange, Entry, Outcome, ProducerIdAllocated, RulesRefusal, TopicRefusal, TrimPartition, TrimRefusal,
    UpgradeRules,
};
use daybook_erasure_rule::Erasure;
use daybook_event_stream::{BatchToIndex, EventStreams, STREAM_KEY_BYTES_MAX};
use daybook_kv::KvError;
use daybook_partition::Partition;
use daybook_state_machine::{ApplyError, CheckpointContent, EntryId, PartitionAppend, StateMachine};
use daybook_types::{
    DecisionNumber, Lsn, Offset, PartitionId, ProducerEpoch, ProducerId, RulesVersion, TimestampMs, TopicId,
    UnsupportedRules,
};
use hashbrown::HashMap;

use crate::derived::DerivedState;
use crate::events::{circumstances, facts_of, too_long_key};
use crate::kinds::recent_keys::RecentKeys;

/// Partitions of one topic. The protocols allow far fewer; this only keeps one command from exhausting the memory.
const PARTITIONS_MAX: i32 = 100_000;

/// All state of a shard.
#[derive(Debug)]
pub struct ShardState {
    pub(crate) derived: Arc<DerivedState>,
    /// The values are boxed, because all writers wait while the table grows.
    pub(crate) partitions: HashMap<PartitionId, Box<Partition>>,
    pub(crate) streams: EventStreams,
    pub(crate) recent_keys: BTreeMap<PartitionId, RecentKeys>,
    pub(crate) counters: Counters,
    pub(crate) applied: Lsn,
    /// The latest time of an entry that changed a partition or was a tick.
    pub(crate) clock: TimestampMs,
    pub(crate) changed: Changed,
    /// The newest rules that this program implements. Tests raise it to act as a later release.
    rules_max: RulesVersion,
}

/// Shard-wide counters.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Counters {
    pub next_producer_id: i64,
    /// The incarnation of the newest replica of any data shard.
    pub last_incarnation: u32,
    /// How many partitions were ever spread. It selects the data shard of the next one.
    pub spread_partitions: u64,
    /// In a data shard, the next decision to place.
    pub placed: DecisionNumber,
}

/// The state changed since the last checkpoint.
#[derive(Debug, Default)]
pub(crate) struct Changed {
    pub topics: BTreeSet<TopicId>,
    /// Non-topic resources whose configs changed.
    pub configs: BTreeSet<ConfigResource>,
    pub partitions: BTreeSet<PartitionId>,
    /// Deleted partitions, with the keys that a checkpoint may hold for them.
    pub removed: BTreeMap<PartitionId, Removed>,
    pub definitions: BTreeSet<String>,
    /// Whether the schema `public` or the former names have changed.
    pub has_definition_values: bool,
    pub access: AccessChanges,
    pub recent_keys: BTreeSet<PartitionId>,
    /// The number of new erasures.
    pub erasures: usize,
    /// Those that readers do not see yet.
    pub erasures_of_entry: Vec<Erasure>,
    /// Partitions whose ends or transactions the current entry changed; may contain duplicates.
    pub step: Vec<PartitionId>,
}

/// The keys that a checkpoint may hold for a deleted partition.
#[derive(Debug)]
pub(crate) struct Removed {
    pub producers: Vec<ProducerId>,
    /// Markers of aborted transactions.
    pub aborted: Vec<Offset>,
    pub was_spread: bool,
}

impl Changed {
    /// The partition has new records, or a transaction that ended.
    pub fn append(&mut self, partition: PartitionId) {
        self.partitions.insert(partition);
        self.step.push(partition);
    }
}

impl StateMachine for ShardState {
    fn apply(&mut self, at: EntryId, entry: &Entry) -> Result<Vec<Outcome>, ApplyError> {
        self.derived.set_term(at.term);
        self.note_clock_jump(entry);
        let outcomes = self.apply_commands(at, entry)?;
        self.publish_offsets(at, entry.time, None);
        self.forget_watermarks(&entry.commands);
        self.publish_erasures();

        self.note_step(at.lsn, entry.time, entry.commands.iter().any(crate::time::is_tick));
        self.publish(at.lsn);
        Ok(outcomes)
    }

    fn apply_empty(&mut self, at: EntryId) {
        self.derived.set_term(at.term);
        self.derived.steps.write().note(at.lsn, TimestampMs::NONE, std::iter::empty());
        self.publish(at.lsn);
    }

    fn take_checkpoint(&mut self) -> CheckpointContent {
        self.take_checkpoint_content()
    }

    fn large_tails(&self, bytes_min: usize) -> Vec<PartitionAppend> {
        crate::kinds::partitions::large_tails(self, bytes_min)
    }
}

impl ShardState {
    /// State before the first entry.
    pub fn empty() -> Self {
        let streams = EventStreams::empty();
        let index = Arc::clone(streams.index());
        Self {
            derived: Arc::new(DerivedState::new(index)),
            partitions: HashMap::new(),
            streams,
            recent_keys: BTreeMap::new(),
            counters: Counters::default(),
            applied: Lsn(0),
            clock: TimestampMs::NONE,
            changed: Changed::default(),
            rules_max: RulesVersion::LATEST,
        }
    }

    /// The state shared with readers.
    pub fn derived(&self) -> Arc<DerivedState> {
        Arc::clone(&self.derived)
    }

    /// The version of the rules in force. A decision that differs between versions must branch on this.
    pub(crate) fn rules(&self) -> RulesVersion {
        self.derived.rules()
    }

    pub(crate) fn set_rules(&mut self, version: RulesVersion) -> Result<(), UnsupportedRules> {
        if version < RulesVersion::INITIAL {
            return Err(UnsupportedRules::Older { found: version });
        }
        if version > self.rules_max {
            return Err(UnsupportedRules::Newer { found: version, supported: self.rules_max });
        }

        *self.derived.rules.write() = version;
        Ok(())
    }

    pub(crate) fn apply_command(
        &mut self,
        at: EntryId,
        time: TimestampMs,
        command: &Command,
    ) -> Result<Outcome, ApplyError> {
        Ok(match command {
            Command::AppendBatch(append) => Outcome::AppendBatch(match self.check_writer([append.partition], None) {
                Ok(()) => self.append(at, time, append)?,
                Err(read_only) => Err(read_only.into()),
            }),
            Command::AppendEvents(append) => {
                let partitions = append.batches.iter().map(|batch| batch.partition);
                Outcome::AppendEvents(match self.check_writer(partitions, None) {
                    Ok(()) => self.append_events(at, time, append)?,
                    Err(read_only) => Err(read_only.into()),
                })
            }
            Command::IndexRecords(index) => {
                self.index_records(index)?;
                Outcome::IndexRecords(())
            }
            Command::CreateTopic(create) => Outcome::CreateTopic(self.create_topic(at, time, create)),
            Command::DeleteTopic(delete) => Outcome::DeleteTopic(self.delete_topic(at, time, delete.id)),
            Command::AlterTopicConfigs(alter) => Outcome::AlterTopicConfigs(self.alter_topic_configs(alter)),
            Command::CreatePartitions(create) => Outcome::CreatePartitions(self.add_partitions(*create)),
            Command::AllocateProducerId(_) => {
                let base = self.producer_id_base();
                let id = self.counters.allocate_producer_id(base, time);
                Outcome::AllocateProducerId(ProducerIdAllocated { id, epoch: ProducerEpoch(0) })
            }
            Command::CommitOffsets(commit) => {
                let partitions = &self.partitions;
                let exists = |partition| partitions.contains_key(&partition);
                self.derived.groups.write().commit(commit, time, exists);
                Outcome::CommitOffsets(())
            }
            Command::DeleteGroup(delete) => Outcome::DeleteGroup(self.derived.groups.write().delete(delete)),
            Command::DeleteOffsets(delete) => {
                Outcome::DeleteOffsets(self.derived.groups.write().delete_offsets(delete))
            }
            Command::AlterConfigs(alter) => Outcome::AlterConfigs(self.alter_configs(alter)),
            Command::PutSubscription(put) => Outcome::PutSubscription(self.derived.subscriptions.write().put(put)),
            Command::DeleteSubscription(delete) => {
                Outcome::DeleteSubscription(self.derived.subscriptions.write().delete(delete))
            }
            Command::PutUser(put) => Outcome::PutUser(self.change_access(|access, out| access.put_user(put, out))),
            Command::DeleteUser(delete) => Outcome::DeleteUser(self.delete_user(delete)),
            Command::CreateRole(create) => Outcome::CreateRole(self.create_role(&create.name)),
            Command::DeleteRole(delete) => Outcome::DeleteRole(self.delete_role(&delete.name)),
            Command::AlterMembers(alter) => Outcome::AlterMembers(self.alter_members(alter)),
            Command::PutApiToken(put) => {
                Outcome::PutApiToken(self.change_access(|access, out| access.put_token(put, time, out)))
            }
            Command::AlterAcls(alter) => {
                Outcome::AlterAcls(self.change_access(|access, out| access.alter_acls(alter, out)))
            }
            Command::SetDecoyKey(set) => {
                self.change_access(|access, out| access.set_decoy_key(set, out));
                Outcome::SetDecoyKey(())
            }
            Command::AppendAudit(append) => Outcome::AppendAudit(self.append_audit(at, time, append)),
            Command::PutMember(put) => Outcome::PutMember(self.change_members(|members| members.put(&put.0))),
            Command::RemoveMember(remove) => {
                self.change_members(|members| members.remove(remove.node));
                self.set_draining(time, remove.node, false);
                Outcome::RemoveMember(())
            }
            Command::SetPrimaryRegion(set) => {
                Outcome::SetPrimaryRegion(self.change_members(|members| members.set_primary_region(&set.region)))
            }
            Command::RequestScavenge(_) => {
                Arc::make_mut(&mut self.derived.members_mut()).scavenge_requested = at.lsn;
                Outcome::RequestScavenge(())
            }
            Command::Erase(erase) => Outcome::Erase(self.erase(at.lsn, time, erase)),
            Command::NoteDerivation(note) => {
                self.note_derivation(note.topic, &note.from);
                Outcome::NoteDerivation(())
            }
            Command::ClockAhead(_) => Outcome::ClockAhead(()),
            Command::Tick(_) => Outcome::Tick(()),
            Command::AdvanceWatermark(advance) => {
                Outcome::AdvanceWatermark(self.advance_watermark(at.lsn, time, advance))
            }
            Command::SyncLog(_) => Outcome::SyncLog(()),
            Command::TrimPartition(trim) => Outcome::TrimPartition(self.trim(at.lsn, trim)),
            Command::CompactedTo(compacted) => Outcome::CompactedTo(self.compact(at.lsn, time, compacted)),
            Command::TakeDigest(_) => {
                self.publish_digest(at.lsn);
                Outcome::TakeDigest(())
            }
            Command::PutSharePartition(put) => {
                let partitions = &self.partitions;
                let exists = |partition| partitions.contains_key(&partition);
                Outcome::PutSharePartition(self.derived.share_groups.write().put(put, exists))
            }
            Command::WriteDeadLetters(write) => Outcome::WriteDeadLetters(self.write_dead_letters(
                at,
                time,
                &write.put,
                write.read_at,
                &write.letters,
            )?),
            Command::DeleteShareState(delete) => {
                Outcome::DeleteShareState(self.derived.share_groups.write().delete(delete))
            }
            Command::PutGroupMembership(put) => {
                self.derived.memberships.write().put(put, time);
                Outcome::PutGroupMembership(())
            }
            Command::DeleteGroupMembership(delete) => {
                self.derived.memberships.write().delete(&delete.group);
                Outcome::DeleteGroupMembership(())
            }
            Command::ExpireOffsets(expire) => {
                self.derived.groups.write().expire(expire);
                Outcome::ExpireOffsets(())
            }
            Command::AlterGroupConfigs(alter) => {
                Outcome::AlterGroupConfigs(self.derived.group_configs.write().alter(alter))
            }
            Command::AppendToTransaction(append) => {
                Outcome::AppendToTransaction(self.append_to_transaction(at, time, append))
            }
            Command::InitProducer(init) => Outcome::InitProducer(self.init_producer(at, time, init)),
            Command::AddToTransaction(add) => Outcome::AddToTransaction(self.add_to_transaction(time, add)),
            Command::CommitOffsetsInTransaction(commit) => {
                Outcome::CommitOffsetsInTransaction(self.commit_offsets_in_transaction(at, time, commit))
            }
            Command::EndTransaction(end) => Outcome::EndTransaction(self.end_transaction(at, time, end)),
            Command::SweepTransaction(sweep) => Outcome::SweepTransaction(self.sweep_transaction(at, time, sweep)),
            Command::CreateDefinition(create) => Outcome::CreateDefinition(
                self.change_definition(at, time, DefinitionChange::Create(create.clone())).map(drop),
            ),
            Command::ChangeDefinitions(all) => Outcome::ChangeDefinitions(self.change_all_definitions(at, time, all)),
            Command::DropDefinition(drop) => {
                Outcome::DropDefinition(self.change_definition(at, time, DefinitionChange::Drop(drop.clone())))
            }
            Command::AlterDefinition(alter) => Outcome::AlterDefinition(
                self.change_definition(at, time, DefinitionChange::Alter(alter.clone())).map(drop),
            ),
            Command::ReserveValues(reserve) => Outcome::ReserveValues(self.reserve_values(reserve)),
            Command::AdvanceCopies(advance) => Outcome::AdvanceCopies(self.advance_copies(at, time, advance)?),
            Command::AdvanceSource(advance) => Outcome::AdvanceSource(self.advance_source(at, time, advance)?),
            Command::AdvanceMirror(advance) => Outcome::AdvanceMirror(self.advance_mirror(at, time, advance)),
            Command::ReleaseTopics(release) => {
                self.pass_mirrored_topics(&release.source, None);
                Outcome::ReleaseTopics(())
            }
            Command::CommitWrites(commit) => Outcome::CommitWrites(self.commit_writes(at, time, commit)),
            Command::ChangeSubject(change) => Outcome::ChangeSubject(self.change_subject(at.lsn, time, change)),
            Command::UpdateSink(update) => Outcome::UpdateSink(self.update_sink(at, time, update)?),
            Command::TakeLease(take) => Outcome::TakeLease(self.take_lease(time, take)),
            Command::CheckLease(check) => Outcome::CheckLease(self.renew_lease(time, check.lease)),
            Command::UpgradeRules(upgrade) => Outcome::UpgradeRules(self.upgrade_rules(*upgrade)?),
            Command::StageBatch(stage) => Outcome::StageBatch(self.stage_batch(stage)),
            Command::PlaceDecisions(place) => Outcome::PlaceDecisions(self.place_decisions(at.lsn, place)?),
            Command::OrderBatches(order) => Outcome::OrderBatches(self.order_batches(at, time, order)),
            Command::PlanShard(plan) => Outcome::PlanShard(self.plan_shard(time, plan)),
            Command::ReportShard(report) => Outcome::ReportShard(self.report_shard(time, report)),
            Command::DrainMember(drain) => {
                self.set_draining(time, drain.node, true);
                Outcome::DrainMember(())
            }
            Command::ExtendJob(extend) => {
                self.extend_job(time, *extend);
                Outcome::ExtendJob(())
            }
            Command::StopJob(stop) => Outcome::StopJob(self.stop_job(time, *stop)),
            Command::SetDownShards(down) => {
                self.set_down_shards(&down.shards);
                Outcome::SetDownShards(())
            }
            Command::AbandonShard(abandon) => Outcome::AbandonShard(self.abandon_shard(at, time, *abandon)),
            Command::RecoverShard(recover) => Outcome::RecoverShard(self.recover_shard(at.lsn, time, recover)),
            Command::PutSpreadShare(put) => Outcome::PutSpreadShare(self.put_spread_share(at, time, put)?),
        })
    }

    /// Completes an entry. A reader that has seen its LSN also sees the progress of the data shards.
    pub(crate) fn publish(&mut self, lsn: Lsn) {
        self.applied = lsn;
        self.derived.queues.read().values().for_each(|queue| queue.publish());
        self.publish_staged();
        self.derived.set_applied(lsn);
    }

    /// Records the new cuts of the partitions that the entry changed.
    fn note_step(&mut self, lsn: Lsn, time: TimestampMs, is_tick: bool) {
        if is_tick || !self.changed.step.is_empty() {
            self.clock = self.clock.max(time);
        }

        self.changed.step.sort_unstable();
        self.changed.step.dedup();

        let mut steps = self.derived.steps.write();
        if let Some(counters) = self.derived.counters.get() {
            let topics = self.changed.step.iter().map(|id| id.topic).chain(is_tick.then_some(crate::CLOCK_TOPIC));
            topics.for_each(|topic| counters.note_topic(topic, lsn));
        }

        let partitions = &self.partitions;
        let changes = self.changed.step.drain(..).filter_map(|id| Some((id, partitions.get(&id)?.cut())));
        let changes: Vec<_> = changes.collect();
        steps.note(lsn, self.clock, changes.iter().cloned());
        if self.is_replica() {
            // Readers take their cuts from the main shard.
            return steps.forget_steps();
        }
        drop(steps);

        self.derived.history.write().note(lsn, self.clock, changes, &|id| partitions.contains_key(id));
    }

    pub(crate) fn append(
        &mut self,
        at: EntryId,
        time: TimestampMs,
        append: &AppendBatch,
    ) -> Result<Result<Appended, AppendRefusal>, KvError> {
        let id = append.partition;
        let unknown = AppendRefusal::UnknownPartition { partition: id };
        let Some(topic) = self.derived.catalog.read().topic_by_id(id.topic).map(Arc::clone) else {
            return Ok(Err(unknown));
        };
        let Some(partition) = self.partitions.get_mut(&id) else { return Ok(Err(unknown)) };
        if topic.settings.internal {
            return Ok(Err(AppendRefusal::InternalTopic { name: topic.name.clone() }));
        }

        let circumstances = circumstances(at, time, &topic);
        if !topic.settings.streams {
            let appended = partition.append(&append.batch, circumstances).map(|(appended, count)| {
                if count > 0 {
                    self.changed.append(id);
                    partition.log().wake();
                }
                appended
            });
            return Ok(appended);
        }

        match partition.repeated(&append.batch) {
            Ok(None) => {}
            Ok(Some(answer)) => return Ok(Ok(answer)),
            Err(refusal) => return Ok(Err(refusal)),
        }
        let Ok(facts) = facts_of(&append.batch) else {
            return Ok(Err(AppendRefusal::DamagedBatch));
        };

        if let Some(bytes) = too_long_key(&facts) {
            return Ok(Err(AppendRefusal::KeyTooLong { bytes, max: STREAM_KEY_BYTES_MAX }));
        }
        if let Err(refusal) = self.streams.check_expectations(id.topic, &facts)? {
            return Ok(Err(refusal));
        }

        match partition.append(&append.batch, circumstances) {
            Ok((appended, _)) => {
                self.changed.append(id);

                // While the index is being built, new records are indexed after the earlier ones.
                if self.streams.pending(id.topic, id.index).is_none() {
                    let base = appended.base_offset;
                    self.streams.index_batches(&[BatchToIndex {
                        topic: id.topic,
                        partition: id.index,
                        base,
                        facts: &facts,
                    }])?;
                }
                partition.log().wake();
                Ok(Ok(appended))
            }
            Err(refusal) => Ok(Err(refusal)),
        }
    }

    pub(crate) fn trim(&mut self, lsn: Lsn, trim: &TrimPartition) -> Result<Offset, TrimRefusal> {
        let id = trim.partition;
        let (Some(topic), true) =
            (self.derived.catalog.read().topic_by_id(id.topic).cloned(), self.partitions.contains_key(&id))
        else {
            return Err(TrimRefusal::UnknownPartition { partition: id });
        };
        if !topic.settings.cleanup_delete {
            return Err(TrimRefusal::Policy { partition: id });
        }

        self.advance_start(lsn, id, trim.to)
    }

    /// Trims a partition, whatever the policy of its topic.
    pub(crate) fn advance_start(
        &mut self,
        lsn: Lsn,
        id: PartitionId,
        to: Option<Offset>,
    ) -> Result<Offset, TrimRefusal> {
        let partition = self.partitions.get_mut(&id).ok_or(TrimRefusal::UnknownPartition { partition: id })?;
        self.changed.partitions.insert(id);

        // Locked first, so that a reader who has missed records also sees their removal.
        let mut removals = self.derived.removals.write();
        let before = partition.stored().start;
        let start = partition.trim(to)?;
        if start > before {
            removals.of(id.topic).trimmed = lsn;
        }

        self.derived.note_trim();
        Ok(start)
    }

    fn compact(
        &mut self,
        lsn: Lsn,
        time: TimestampMs,
        compacted: &CompactedTo,
    ) -> Result<CompactionBounds, CompactionRefusal> {
        let id = compacted.partition;
        let (Some(topic), Some(partition)) =
            (self.derived.catalog.read().topic_by_id(id.topic).cloned(), self.partitions.get(&id))
        else {
            return Err(CompactionRefusal::UnknownPartition { partition: id });
        };
        // A data shard would remove tombstones whose older values remain in the main shard.
        if !topic.settings.is_compacted() || partition.has_unspread_records() {
            return Err(CompactionRefusal::Policy { partition: id });
        }

        self.advance_compaction(lsn, time, compacted, topic.settings.delete_retention_ms)
    }

    pub(crate) fn advance_compaction(
        &mut self,
        lsn: Lsn,
        time: TimestampMs,
        compacted: &CompactedTo,
        grace_ms: i64,
    ) -> Result<CompactionBounds, CompactionRefusal> {
        let id = compacted.partition;
        let partition = self.partitions.get_mut(&id).ok_or(CompactionRefusal::UnknownPartition { partition: id })?;
        self.changed.partitions.insert(id);

        let bounds = partition.compact(compacted, time, grace_ms)?;
        self.derived.removals.write().of(id.topic).compacted = lsn;
        Ok(bounds)
    }

    fn upgrade_rules(&mut self, upgrade: UpgradeRules) -> Result<Result<(), RulesRefusal>, UnsupportedRules> {
        let current = self.rules();
        let requested = upgrade.version;
        if requested < current {
            return Ok(Err(RulesRefusal::Downgrade { current, requested }));
        }

        self.set_rules(requested)?;
        Ok(Ok(()))
    }

    pub(crate) fn check_partition_count(&self, asked: i32) -> Result<(), TopicRefusal> {
        if !(1..=PARTITIONS_MAX).contains(&asked) {
            return Err(TopicRefusal::PartitionCount { asked, max: PARTITIONS_MAX });
        }
        Ok(())
    }

    pub(crate) fn change_catalog(
        &mut self,
        change: impl FnOnce(&mut Catalog) -> Result<Arc<Topic>, TopicRefusal>,
    ) -> Result<Arc<Topic>, TopicRefusal> {
        let mut catalog = self.derived.catalog_mut();
        // Copies only if a reader still holds the catalog as it was.
        let topic = change(Arc::make_mut(&mut catalog))?;
        self.changed.topics.insert(topic.id);

        // The catalog is still locked, so a reader who sees the change also sees when it was made.
        let exists = catalog.topic_by_id(topic.id).is_some();
        let mut partitions = topic.partition_ids().filter_map(|id| self.partitions.get(&id));
        let has_records = partitions.any(|partition| partition.stored().end > Offset(0));
        self.derived.removals.write().note_change(self.applied.next(), &topic, exists, has_records);
        Ok(topic)
    }

    pub(crate) fn create_partitions(&mut self, ids: impl Iterator<Item = PartitionId>) {
        let mut logs = self.derived.logs.write();
        for id in ids {
            let partition = Partition::create(id);
            logs.insert(id, Arc::clone(partition.log()));
            self.partitions.insert(id, Box::new(partition));
            self.changed.append(id);
        }
    }

    pub(crate) fn delete_partitions(&mut self, topic: &Topic) {
        self.remove_partitions(topic.partition_ids());

        self.streams.drop_topic(topic.id);
        self.derived.removals.write().forget(topic.id);
        self.derived.groups.write().forget_topic(topic.id);
        self.derived.share_groups.write().forget_topic(topic.id);
    }

    pub(crate) fn remove_partitions(&mut self, ids: impl IntoIterator<Item = PartitionId>) {
        let mut logs = self.derived.logs.write();
        for id in ids {
            logs.remove(&id);
            self.changed.partitions.remove(&id);
            self.changed.recent_keys.extend(self.recent_keys.remove(&id).map(|_| id));
            self.derived.steps.write().forget(id);
            if let Some(partition) = self.partitions.remove(&id) {
                partition.close();
                let producers = partition.producers().into_iter().map(|(id, _)| id).collect();
                let aborted =
                    partition.log().look(|tail| tail.aborted.iter().map(|aborted| aborted.last_offset).collect());
                let was_spread = partition.placement().is_some();
                self.changed.removed.insert(id, Removed { producers, aborted, was_spread });
            }
        }
    }
}

#[cfg(test)]
mod tests;
