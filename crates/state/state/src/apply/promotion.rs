//! What a promotion reads and changes in the state of shard 0. A *promotion* lets a standby in a second region take
//! over after the primary region was lost. The standby makes its region the primary one, and itself the only voter of
//! each data shard.
//!
//! No command makes these changes. The caller stores the changed state as the result of a new entry.
//!
//! Shard 0 is the Raft group that orders all writes. A *data shard* is a further group that stores the records of some
//! partitions, and `OrderBatches` in shard 0 refers to entries of its log. The logs reach a standby independently, so
//! it can continue only from an entry of shard 0 whose references it has. The lost entries and the new ones form two
//! *timelines*. An *incarnation* is the number that identifies one replica of a data shard.
//!
//! `ShardState` (`state.rs`) is the state machine of shard 0, and `DerivedState` is its part that other threads read.
//! `OrderBatches` assigns offsets to the numbered batches of a data shard, and its `at` is the entry of that shard
//! which has them. `ReportShard` records a term of its leader. In the map of the data shards, the *plan* (`wanted`)
//! lists the replicas that should vote, and a new plan has a higher `generation`. `keep_only` makes one replica the
//! only voter, and `adopt_data_shard` also gives the shard a new term. The *bucket* is the object store that has copies
//! of the logs.

use std::sync::Arc;

use daybook_command::state_machine::EntryId;
use daybook_command::{Command, Entry, MemberId, MemberInfo, MemberRefusal, REPLICAS};
use daybook_types::{Lsn, NodeId, ShardId, Term};

use crate::apply::{DerivedState, SKIPPED_BATCHES, ShardState};

/// Both timelines store their logs in one bucket, where shard 0 names an entry of a data shard by its LSN alone. A data
/// shard therefore does not use the lost LSNs again.
const SKIPPED_LSNS: u64 = 1 << 32;
/// The lost entries can have created replicas, whose objects in the bucket are named by their incarnations.
const SKIPPED_INCARNATIONS: u32 = 1000;

impl DerivedState {
    /// Whether the replicas have all that the next `entry` of this main shard refers to. `end_of` returns the last
    /// entry of a replica, or `None` if that shard is not to be checked.
    ///
    /// A replica must also reach each recorded term. Its log then has no entry that a later leader has replaced by an
    /// ordered one.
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
    /// Like [`Self::adopt_data_shard`], but all replicas keep their identities, and so their files and their objects in
    /// the bucket. The plan gives the further votes to `peers`, the other running members of the region.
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
