//! Saves the writes that only this member has, before it discards its state.
//!
//! The member was in a region that failed, and a standby has been promoted without its last entries. That standby has
//! stored a *baseline* of what it kept. Every record and every change beyond the baseline is written to a file for the
//! operator.
//!
//! The member does not know which of its last entries were acknowledged, so it applies its whole logs first.
//!
//! A *standby* is a member in a second region, and its *promotion* lets it take over. *Shard 0* is the Raft group of
//! all members, which has the metadata and assigns all offsets. A *data shard* is a further Raft group, which stores
//! the records of some partitions. An *erasure* permanently removes chosen records, usually those of one person.

use daybook::SHARD;
use daybook_catalog::{AUDIT_TOPIC, Topic};
use daybook_command::state_machine::EntryId;
use daybook_handle::Erasure;
use daybook_kv::Space;
use daybook_membership::{Prefix, PromotionId};
use daybook_record::{batches, decode};
use daybook_segment::PartitionStore;
use daybook_shard::Storage;
use daybook_state::apply::{DerivedState, PartitionLog, ShardState, TransactionOutcome};
use daybook_types::{NodeId, Term};
use daybook_upkeep::erasure::LostErasure;

use super::facts::changes_since;
use super::{Baseline, DIRECTORY, EXTENSION, FileWriter, LostRecord, Summary};
use crate::member::StoppedMember;
use crate::new_history::{last_entry, store};
use crate::promotion::{open_shard, usable_replica};
use crate::stopped_shard::{StoppedShard, WHOLE_LOG};

const READ_BYTES_MAX: usize = 4 * 1024 * 1024;

pub(crate) struct Saved {
    /// The erasures that only this member has. The caller must send them to the promoted cluster.
    pub erasures: Vec<LostErasure>,
    /// The term of the last entry of shard 0.
    pub last_term: Term,
}

struct RecordSaver<'a> {
    main: &'a DerivedState,
    baseline: &'a Baseline,
    out: FileWriter,
    count: u64,
}

/// Saves what the promotion `missed` has lost, and leaves no file if that is nothing. `discarded` is a promotion in the
/// history of this member that the other one has replaced.
pub(crate) fn save(
    member: &StoppedMember,
    missed: PromotionId,
    mut baseline: Baseline,
    discarded: Option<PromotionId>,
) -> anyhow::Result<Saved> {
    let data = &member.data;
    let main = open_shard(member, SHARD)?.replayed_to(WHOLE_LOG)?;
    // If both sides have had a promotion, their histories have parted at the earlier of the two baselines.
    if let Some(id) = discarded
        && let Some(own) = main.kv.get(Space::Meta, id.key().as_bytes())?
    {
        baseline = std::cmp::min_by_key(baseline, Baseline::decode(own)?, |one| one.kept.lsn);
    }

    let state = ShardState::restore(&main.kv)?;
    let derived = state.derived();
    let last = Prefix::of_checkpoint(NodeId(data.node_id), &main.kv)?;
    let is_ahead = (last.term, last.lsn) > (baseline.kept.term, baseline.kept.lsn);
    let erasures = lost_erasures(&derived, &baseline);
    let missing = state.data_shard_positions().into_keys().filter(|id| usable_replica(data, *id).is_none());
    let summary = Summary {
        kept_lsn: baseline.kept.lsn,
        kept_time_ms: baseline.kept.time,
        last_lsn: last.lsn,
        last_time_ms: last.time,
        missing_shards: missing.map(|id| id.0).collect(),
        changes: if is_ahead { changes_since(&baseline.facts, &derived) } else { Vec::new() },
        erasures: erasures.iter().map(|lost| lost.erasure.id.to_string()).collect(),
        erased: derived.erasures().iter().map(|erasure| erasure.id.as_u128()).collect(),
    };

    let directory = data.path.join(DIRECTORY);
    std::fs::create_dir_all(&directory)?;
    let out = FileWriter::create(directory.join(missed.key()).with_extension(EXTENSION), &summary)?;
    let mut saver = RecordSaver { main: &derived, baseline: &baseline, out, count: 0 };
    saver.save_shard(&main, &derived)?;
    for id in data.shards()?.into_iter().filter(|id| usable_replica(data, *id).is_some()) {
        let shard = open_shard(member, id)?.replayed_to(WHOLE_LOG)?;
        place_acknowledged(&state, &shard)?;
        saver.save_shard(&shard, &ShardState::restore(&shard.kv)?.derived())?;
    }

    if saver.count > 0 || !summary.changes.is_empty() || !erasures.is_empty() {
        saver.out.finish()?;
        report(&summary, saver.count);
    }
    Ok(Saved { erasures, last_term: last.term })
}

/// Appends the batches of a data shard to which shard 0 has already assigned offsets. A producer is answered at that
/// assignment, so these writes were acknowledged although the partitions of the data shard do not have them yet.
fn place_acknowledged(main: &ShardState, shard: &StoppedShard) -> anyhow::Result<()> {
    let last = last_entry(shard)?;
    let mut replica = ShardState::restore(&shard.kv)?;
    main.place_ordered(shard.id, &mut replica, last.term);
    store(shard, replica, EntryId { lsn: last.lsn.next(), ..last })
}

/// The erasures after the baseline. It omits the *follow-ups*, which the server adds for data derived from erased
/// records, because the promoted cluster adds its own.
fn lost_erasures(state: &DerivedState, baseline: &Baseline) -> Vec<LostErasure> {
    let all = state.erasures();
    let lost = all.iter().filter(|erasure| erasure.lsn > baseline.kept.lsn && erasure.parent.is_none());
    lost.map(|erasure| LostErasure { erasure: Erasure::clone(erasure), kept_ends: baseline.kept_ends() }).collect()
}

fn report(summary: &Summary, records: u64) {
    let changes = summary.changes.len();
    tracing::warn!(records, changes, "saved the writes that a promotion has lost; see `daybook cluster lost-writes`");
    for change in summary.changes.iter().filter(|change| change.is_revocation) {
        tracing::error!(
            action = change.action,
            object = change.object,
            "a revocation was lost in a promotion; repeat it"
        );
    }
}

impl RecordSaver<'_> {
    fn save_shard(&mut self, shard: &StoppedShard, state: &DerivedState) -> anyhow::Result<()> {
        let files = Storage::open_partitions(&shard.disk, &Storage::shard_dir(shard.id), &shard.kv)?;
        let catalog = self.main.catalog();
        for stored in state.catalog().topics() {
            // A data shard names its topics by their ids.
            let topic = catalog.topic_by_id(stored.id).unwrap_or(stored);
            if topic.settings.internal && topic.name.as_str() != AUDIT_TOPIC {
                continue;
            }

            for log in stored.partition_ids().filter_map(|id| state.log(id)) {
                self.save_partition(topic, &log, &files)?;
            }
        }
        Ok(())
    }

    fn save_partition(&mut self, topic: &Topic, log: &PartitionLog, files: &PartitionStore) -> anyhow::Result<()> {
        let Some(files) = files.get(log.id) else { return Ok(()) };
        let kept = self.baseline.records_of(log.id);
        let first = kept.first_lost().max(log.look(|tail| tail.start));
        let erasures = self.main.erasures();

        let mut next = first;
        while let Some(slice) = files.read(next, READ_BYTES_MAX)? {
            assert!(slice.next_offset > next, "a read returns at least one batch");
            next = slice.next_offset;

            for batch in batches(slice.to_bytes()?) {
                let (header, bytes) = batch?;
                let outcome = match header.is_transactional() {
                    true => log.fate(header.producer_id, header.base_offset.max(first)),
                    false => TransactionOutcome::Committed,
                };
                if header.is_control()
                    || !kept.lacks(&header, header.last_offset())
                    || outcome == TransactionOutcome::Aborted
                {
                    continue;
                }

                let mut records = decode(&bytes)?.records;
                erasures.apply_all(log.id, &mut records);
                for record in
                    records.into_iter().filter(|record| record.offset >= first && kept.lacks(&header, record.offset))
                {
                    let is_committed = outcome == TransactionOutcome::Committed;
                    self.out.push(LostRecord {
                        topic: topic.name.to_string(),
                        partition: log.id,
                        is_committed,
                        record,
                    })?;
                    self.count += 1;
                }
            }
        }
        Ok(())
    }
}
