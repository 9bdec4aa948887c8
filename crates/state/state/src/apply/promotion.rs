//! Reads and changes the state of shard 0 for a *promotion*, in which a member in a second region (a *standby*) takes
//! over after the primary region was lost.
//!
//! Shard 0 is the Raft group that orders all writes. A *data shard* is a further group that stores the records of some
//! partitions. The command `OrderBatches` in shard 0 assigns offsets to such records, and refers to the entry `at` of
//! the data shard that has them. The logs reach a standby independently of each other.
//!
//! For example, entry 900 of shard 0 orders the batches of entry 52 of a data shard, but the standby has that log only
//! up to entry 50. [`DerivedState::has_referenced_entries`] is then false for entry 900, so the standby continues from
//! 899. With the shards stopped, it calls [`ShardState::promote_data_shard`] to become the only voter of each data
//! shard, and [`ShardState::promote_member`] to make its region the primary one.
//!
//! No command makes these changes. The caller stores the changed state as the result of a new entry. The lost entries
//! and the new ones form two *timelines*, which can both have copies in the same object store, the *bucket*.

use std::sync::Arc;

use daybook_command::state_machine::EntryId;
use daybook_command::{Command, Entry, MemberId, MemberInfo, MemberRefusal, REPLICAS};
use daybook_types::{Lsn, NodeId, ShardId, Term};

use crate::apply::{DerivedState, SKIPPED_BATCHES, ShardState};

/// Both timelines store their logs in one bucket, where shard 0 names an entry of a data shard by its LSN alone. A data
/// shard therefore does not use the lost LSNs again.
const SKIPPED_LSNS: u64 = 1 << 32;
/// An *incarnation* is the number that identifies a replica, and names its objects in the bucket. The lost entries can
/// have created replicas, so their numbers are skipped.
const SKIPPED_INCARNATIONS: u32 = 1000;

impl DerivedState {
    /// Whether the replicas have all that the next `entry` of this main shard refers to. `end_of` returns the last
    /// entry of a replica, or `None` if that shard is not to be checked.
    ///
    /// A replica must also reach each term that `ReportShard` records for a leader of its shard. Otherwise its log
    /// could have an entry that this leader has replaced by another one with the same LSN.
    pub fn has_referenced_entries(&self, entry: &Entry, end_of: impl Fn(ShardId) -> Option<(Term, Lsn)>) -> bool {
        // A command that apply refuses can refer to a log that no longer exists.
        entry.commands.iter().all(|command| match command {
            Command::OrderBatches(order) if end_of(order.shard).is_some_and(|(_, lsn)| lsn < order.at) => {
                let ordered = self.queue(order.shard).map_or(0, |queue| queue.lock().ordered.0);
                // A recovery of the shard skips `SKIPPED_BATCHES` numbers, so a command this far behind is from before
                // it.
                let is_stale = ordered.saturating_sub(order.from.0) >= SKIPPED_BATCHES / 2;
                is_stale || self.shard_map.borrow().find(order.shard).is_err()
            }
            Command::ReportShard(report) if end_of(report.shard).is_some_and(|(term, _)| term < report.term) => {
                let mut map = self.copy_shard_map();
                map.report(report).is_err() || map.find(report.shard).is_ok_and(|info| !info.is_formed)
            }
            _ => true,
        })
    }
}

impl ShardState {
    /// Makes `node` the only voter of `shard` in a new term, and returns its identity and the entry at which it must be
    /// stored. Unlike in [`Self::adopt_data_shard`], all replicas keep their identities, and so their files and their
    /// objects in the bucket.
    ///
    /// `wanted` lists the replicas that should vote later. It also gets some of `peers`, the other running members of
    /// the region, and a higher `generation` then marks it as a new plan to carry out.
    pub fn promote_data_shard(
        &mut self,
        shard: ShardId,
        node: NodeId,
        peers: &[NodeId],
        last: EntryId,
    ) -> (MemberId, EntryId) {
        let before = self.derived.copy_shard_map().shards.remove(&shard).unwrap_or_default();
        let at = self.data_shard_positions().remove(&shard).unwrap_or_default();
        let lsn = Lsn(last.lsn.max(at).0 + SKIPPED_LSNS);
        self.counters.last_incarnation = self.counters.last_incarnation.wrapping_add(SKIPPED_INCARNATIONS);
        let (created, entry) = self.adopt_data_shard(shard, node, EntryId { lsn, ..last });
        let member = before.replica_on(node).unwrap_or(created);

        // Each shard begins at another peer, which divides the replicas and the leaders among them.
        let turn = shard.0 as usize;
        let rotated = peers.iter().cycle().skip(turn).take(peers.len());
        let others = rotated.filter_map(|peer| before.replica_on(*peer));
        let mut wanted: Vec<_> = [member].into_iter().chain(others).take(REPLICAS).collect();
        wanted.sort_unstable();
        let leader = turn % wanted.len();
        wanted.swap(0, leader);

        let mut map = self.derived.copy_shard_map();
        map.keep_only(shard, member, entry.term);
        let info = map.shards.entry(shard).or_default();
        info.generation += u64::from(wanted.len() > 1);
        info.standbys = before.all_replicas().filter(|replica| !wanted.contains(replica)).collect();
        info.wanted = wanted;
        self.derived.set_shard_map(map);
        (member, entry)
    }

    /// Makes the region of `node` the primary one. The other members lose their client addresses until they report them
    /// again. Until then, no client is sent to them, and they get no vote. Call it after the data shards are promoted.
    pub fn promote_member(&mut self, node: NodeId) -> Result<(), MemberRefusal> {
        let before = self.derived.members();
        let mut members = Arc::unwrap_or_clone(Arc::clone(&before));
        members.set_primary_region(before.roles().region(node))?;
        for other in before.iter().filter(|member| member.node != node) {
            members.put(&MemberInfo { listeners: None, ..other.clone() })?;
        }

        self.change_members(|current| *current = members);
        Ok(())
    }
}
