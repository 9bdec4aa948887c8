//! The entry point of apply. The shard calls it for each committed entry, in the order of the log.
//!
//! It passes each command of the entry to the code for its subject, and collects one outcome for each. A refusal is an
//! outcome too. Afterwards it publishes the entry's LSN, which wakes the readers that wait for it. A new command needs
//! one arm in `apply_command`.
//!
//! The result must depend only on the state and the entry, because every member and every replay must compute the same.
//!
//! `ShardState` (`apply/state.rs`) is the state machine that every member builds by applying the committed entries of
//! the log. Its `derived` is the part that readers share, such as the `catalog` of topics. `changed.step` collects the
//! partitions that the current entry has changed. `check_writer(partitions, None)` refuses a topic that only a source
//! or SQL may write. An `ApplyError` is not a refusal: it means that this member cannot continue, for example after a
//! failure of its disk. `derived.counters` is shared memory, through which the SQL process learns which topics have
//! changed.

use std::sync::Arc;

use daybook_command::state_machine::{ApplyError, CheckpointContent, EntryId, PartitionAppend, StateMachine};
use daybook_command::{Command, DefinitionChange, Entry, Outcome, ProducerIdAllocated};
use daybook_types::{Lsn, ProducerEpoch, TimestampMs};

use crate::apply::state::ShardState;

impl StateMachine for ShardState {
    fn apply(&mut self, at: EntryId, entry: &Entry) -> Result<Vec<Outcome>, ApplyError> {
        self.derived.set_term(at.term);
        self.note_clock_jump(entry);
        let outcomes = self.apply_commands(at, entry)?;
        // These complete the entry before its LSN is published. The first copies new offsets of groups to
        // `__consumer_offsets`, so it must precede `note_step`, which records the changed partitions.
        self.publish_offsets(at, entry.time, None);
        self.forget_watermarks(&entry.commands);
        self.publish_erasures();

        self.note_step(at.lsn, entry.time, entry.commands.iter().any(crate::apply::time::is_tick));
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
        crate::apply::kinds::partitions::large_tails(self, bytes_min)
    }
}

impl ShardState {
    /// Applies the commands of an entry, except those under a lease or advisory locks that have ended. A check command
    /// guards a given number of the commands after it. If it fails, they are skipped, and each gets its outcome.
    fn apply_commands(&mut self, at: EntryId, entry: &Entry) -> Result<Vec<Outcome>, ApplyError> {
        let mut outcomes = Vec::with_capacity(entry.commands.len());
        let mut commands = entry.commands.iter();
        while let Some(command) = commands.next() {
            let outcome = self.apply_command(at, entry.time, command)?;
            let skipped = match (command, &outcome) {
                (Command::CheckLease(check), Outcome::CheckLease(false)) => check.commands,
                (Command::CheckAdvisoryLocks(check), Outcome::CheckAdvisoryLocks(false)) => check.commands,
                _ => 0,
            };
            outcomes.extend(commands.by_ref().take(skipped as usize).map(|_| outcome.clone()));
            outcomes.push(outcome);
        }
        Ok(outcomes)
    }

    fn apply_command(&mut self, at: EntryId, time: TimestampMs, command: &Command) -> Result<Outcome, ApplyError> {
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
            Command::PutUser(put) => {
                let rules = self.rules();
                Outcome::PutUser(self.change_access(|access, out| access.put_user(put, rules, out)))
            }
            Command::DeleteUser(delete) => Outcome::DeleteUser(self.delete_user(delete)),
            Command::CreateRole(create) => Outcome::CreateRole(self.create_role(&create.name)),
            Command::DeleteRole(delete) => Outcome::DeleteRole(self.delete_role(&delete.name)),
            Command::SetLimits(set) => {
                Outcome::SetLimits(self.change_access(|access, out| access.set_limits(set, out)))
            }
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
            Command::ForgetAppends(forget) => {
                self.forget_appends(forget);
                Outcome::ForgetAppends(())
            }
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
            Command::RegisterColumns(register) => Outcome::RegisterColumns(self.register_columns(register)),
            Command::AdvanceSource(advance) => Outcome::AdvanceSource(self.advance_source(at, time, advance)?),
            Command::AdvanceMirror(advance) => Outcome::AdvanceMirror(self.advance_mirror(at, time, advance)),
            Command::ReleaseTopics(release) => {
                self.release_mirrored_topics(at, time, &release.source);
                Outcome::ReleaseTopics(())
            }
            Command::CommitWrites(commit) => Outcome::CommitWrites(self.commit_writes(at, time, commit)),
            Command::ChangeSubject(change) => Outcome::ChangeSubject(self.change_subject(at.lsn, time, change)),
            Command::UpdateSink(update) => Outcome::UpdateSink(self.update_sink(at, time, update)?),
            Command::TakeLease(take) => Outcome::TakeLease(self.take_lease(time, take)),
            Command::CheckLease(check) => Outcome::CheckLease(self.renew_lease(time, check.lease)),
            Command::HoldAdvisoryLocks(hold) => {
                Outcome::HoldAdvisoryLocks(self.derived.advisory_locks.write().hold(at.lsn, time, hold))
            }
            Command::CheckAdvisoryLocks(check) => {
                Outcome::CheckAdvisoryLocks(self.derived.advisory_locks.read().is_current(check.holder))
            }
            Command::UpgradeRules(upgrade) => Outcome::UpgradeRules(self.upgrade_rules(*upgrade)?),
            Command::StageBatch(stage) => Outcome::StageBatch(self.stage_batch(stage)),
            Command::PlaceDecisions(placing) => Outcome::PlaceDecisions(self.place_decisions(at.lsn, placing)?),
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

    /// Records the *step* of the entry: the new end and the open transactions (the *cut*) of each partition that it has
    /// changed. Views and `AS OF` read these. The clock of the log advances only with such a change, or with a *tick*,
    /// which is a command for that purpose.
    fn note_step(&mut self, lsn: Lsn, time: TimestampMs, is_tick: bool) {
        if is_tick || !self.changed.step.is_empty() {
            self.clock = self.clock.max(time);
        }

        self.changed.step.sort_unstable();
        self.changed.step.dedup();
        self.mark_appends(lsn);
        self.keep_steps(lsn);

        let mut steps = self.derived.steps.write();
        if let Some(counters) = self.derived.counters.get() {
            let topics =
                self.changed.step.iter().map(|id| id.topic).chain(is_tick.then_some(crate::apply::CLOCK_TOPIC));
            topics.for_each(|topic| counters.note_topic(topic, lsn));
        }

        let partitions = &self.partitions;
        let changes = self.changed.step.drain(..).filter_map(|id| Some((id, partitions.get(&id)?.cut())));
        let changes: Vec<_> = changes.collect();
        steps.note(lsn, self.clock, changes.iter().cloned());
        if self.is_replica() {
            // This is a data shard, which only stores records. Readers take their cuts from the main shard.
            return steps.forget_steps();
        }
        drop(steps);

        self.derived.history.write().note(lsn, self.clock, changes, &|id| partitions.contains_key(id));
    }
}
