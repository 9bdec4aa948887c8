//! The *baseline* of a promotion: a summary of the state from which the promoted standby has continued.
//!
//! It has the end of each partition, and a hash of each user, right and definition. A member of the lost region that
//! returns compares its own state with it, and so finds the writes that the promotion has lost. The baseline is in the
//! index store of shard 0, so snapshots copy it to the other members.
//!
//! In a *promotion*, a *standby* (a member in a second region) takes over after the primary region has failed, and the
//! writes that it had not received are lost. The lost history and the new one are two *timelines* with a common
//! beginning. *Definitions* are the named SQL objects, such as tables, views, sources and sinks. The *index store* is
//! the key-value store in which a checkpoint saves all state other than records.

use std::collections::BTreeMap;

use daybook_kv::{KvError, Op, Space, Store};
use daybook_membership::{PROMOTIONS_MAX, Prefix, PromotionId};
use daybook_record::BatchHeader;
use daybook_state::apply::{DerivedState, Mismatch, MismatchKind};
use daybook_types::codec::Codec;
use daybook_types::{Offset, PartitionId, ProducerId};

use super::facts::{Fingerprints, fingerprints};

const FORMAT_VERSION: u8 = 1;

#[derive(Debug, Codec)]
#[codec(version = FORMAT_VERSION)]
pub(crate) struct Baseline {
    /// The last entry of shard 0 that the promotion has kept.
    pub kept: Prefix,
    partitions: BTreeMap<PartitionId, KeptRecords>,
    pub(super) facts: Fingerprints,
}

/// The records of one partition that are in both timelines.
#[derive(Clone, Debug, Default, Codec)]
pub(super) struct KeptRecords {
    pub end: Offset,
    /// The first offset of each open transaction. The new timeline aborts them, but the lost one may have committed them.
    open: BTreeMap<ProducerId, Offset>,
}

impl Baseline {
    /// Records which records of each partition a promotion keeps. `state` must have applied exactly `kept`, and
    /// `mismatches` are the offsets at which its data shards disagree with it.
    pub fn new(kept: Prefix, state: &DerivedState, mismatches: &[Mismatch]) -> Self {
        let mut partitions = BTreeMap::new();
        for topic in state.catalog().topics() {
            for log in topic.partition_ids().filter_map(|id| state.log(id)) {
                // If a data shard, which stores the records of this partition, lacks offsets that shard 0 has assigned,
                // the kept records end where that gap begins.
                let is_gap = |one: &&Mismatch| {
                    one.kind == MismatchKind::Lost && one.topic == topic.name && one.partition == log.id.index
                };
                let end = mismatches.iter().find(is_gap).map_or(log.look(|tail| tail.end), |gap| gap.offsets.start);
                let open = log.producers().into_iter().filter_map(|(id, window)| Some((id, window.open_from()?)));
                partitions.insert(log.id, KeptRecords { end, open: open.collect() });
            }
        }
        Self { kept, partitions, facts: fingerprints(state) }
    }

    /// Stores this baseline for the promotion `id`, and removes the oldest ones above `PROMOTIONS_MAX`.
    pub fn store(&self, kv: &Store, id: PromotionId) -> Result<(), KvError> {
        let stored = kv.scan(Space::Meta, PromotionId::KEY_PREFIX.as_bytes());
        let mut old = stored.map(|entry| entry.map(|(key, _)| key)).collect::<Result<Vec<_>, _>>()?;
        old.retain(|key| *key != id.key());
        old.truncate((old.len() + 1).saturating_sub(PROMOTIONS_MAX));

        let removals = old.into_iter().map(|key| Op::Remove { space: Space::Meta, key });
        kv.commit(
            removals.chain([Op::Put { space: Space::Meta, key: id.key().into(), value: self.encode() }]).collect(),
        )
    }

    pub(super) fn kept_ends(&self) -> BTreeMap<PartitionId, Offset> {
        self.partitions.iter().map(|(id, kept)| (*id, kept.end)).collect()
    }

    /// Nothing was kept of a partition that did not exist yet.
    pub(super) fn records_of(&self, id: PartitionId) -> KeptRecords {
        self.partitions.get(&id).cloned().unwrap_or_default()
    }
}

impl KeptRecords {
    /// The lowest offset that can have been lost: the start of the oldest open transaction, or else the kept end.
    pub fn first_lost(&self) -> Offset {
        self.open.values().copied().fold(self.end, Offset::min)
    }

    /// Whether the record at `offset` of `batch` was lost. A merged batch can have both kept and lost records.
    pub fn lacks(&self, batch: &BatchHeader, offset: Offset) -> bool {
        let was_open = self.open.get(&batch.producer_id).is_some_and(|first| batch.base_offset >= *first);
        was_open || offset >= self.end
    }
}
