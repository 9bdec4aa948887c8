//! Decides whether a member has the disk space for a further replica of a *data shard*, a Raft group with the records
//! of some partitions. So a move never fills a disk.
//!
//! Suppose that node 4 should get a replica of 10 GiB. Other replicas of 30 GiB are planned for it, of which 5 GiB have
//! not arrived yet. It then needs 10 + 5 GiB of free space, 48 MiB of reserve, and headroom for all 40 GiB to grow: a
//! tenth for a repair or a removal, and a quarter for a move that only improves the balance.
//!
//! The planner asks this with `takes`. It works on a `Layout` (`shard_placement.rs`), a copy of the members (`hosts`)
//! and of the shards. Each shard has the members that should have it (`wanted`), and those that already do (`voters`).
//! A host `works` if it is in sync with the main log and has served clients, and `is_draining` while it is being
//! removed.
//!
//! This file also refuses the removal of a member whose replicas fit nowhere, and explains to the operator why a member
//! gets no replica.

use daybook_command::REPLICAS;
use daybook_types::NodeId;

use super::{Layout, PlacedShard};
use crate::change::{ChangeError, Refusal};

const MIB: u64 = 1024 * 1024;
/// A member with less than 40 MiB of free space can count as full. The rest is for the log of the new replica.
const FREE_BYTES_MIN: u64 = 48 * MIB;
/// A member gets a further repair only while less than this is still to arrive. Each shard keeps only a limited log
/// during a copy, so large copies must not slow each other down.
const ARRIVING_BYTES_MAX: u64 = 1024 * MIB;

/// Why a replica moves. The more urgent that is, the fewer conditions its target must meet.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Purpose {
    /// The shard lacks a replica.
    Repair,
    Removal,
    Balance,
}

/// Why a member that works cannot take a replica now.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Obstacle {
    NotMeasured,
    DiskFull,
    /// A move to it was stopped recently.
    Paused,
    NoRoom {
        bytes: u64,
        needed: u64,
        free: u64,
    },
}

impl Layout {
    /// Refuses to remove `node` if one of its replicas would have no place. A member that is down may have room when it
    /// returns, so the removal then starts, and waits for it.
    pub fn check_removal(&self, node: NodeId) -> Result<(), ChangeError> {
        let mut after = self.clone();
        let Some(host) = after.hosts.get_mut(&node).filter(|host| !host.is_draining) else { return Ok(()) };
        host.is_draining = true;
        // The start of a removal ends these pauses.
        after.hosts.values_mut().for_each(|host| host.paused.clear());

        // The replicas of earlier removals need their space first.
        let earlier = self.hosts.iter().filter(|(_, host)| host.is_draining).map(|(node, _)| *node);
        for leaving in earlier.chain([node]) {
            for at in 0..after.shards.len() {
                let shard = after.shards[at].clone();
                if !shard.wanted.contains(&leaving) {
                    continue;
                }
                // `replaced` exchanges `leaving` for the best other member. `assume` enters that in the copy, so that
                // the next shards see the space as taken.
                match after.replaced(&shard, leaving, Purpose::Removal) {
                    Some(nodes) => after.assume(shard.id, &nodes),
                    None if leaving == node => after.refuse_without_room(node, &shard)?,
                    None => {}
                }
            }
        }
        Ok(())
    }

    /// Says why a member gets no further replica, although a shard lacks one or another member has more.
    pub fn why_no_replica(&self, node: NodeId) -> Option<String> {
        self.hosts.get(&node).filter(|host| host.works && !host.is_draining)?;

        let mut obstacles = Vec::new();
        // The `changeable` shards are those with a working majority.
        for shard in self.changeable().filter(|shard| !shard.wanted.contains(&node)) {
            if let Some(purpose) = self.purpose_of_move(shard, node) {
                obstacles.push((shard, self.obstacle(node, shard, purpose)?));
            }
        }

        let (shard, obstacle) = obstacles.into_iter().min_by_key(|(shard, _)| shard.bytes)?;
        let is_known = obstacle != Obstacle::NotMeasured;
        is_known.then(|| format!("node {node} gets no replica of shard {}: {}", shard.id, obstacle.describe(node)))
    }

    /// Whether `node` can get a replica of `shard` now.
    pub(super) fn takes(&self, node: NodeId, shard: &PlacedShard, purpose: Purpose) -> bool {
        let stays = self.hosts.get(&node).is_some_and(|host| host.works && !host.is_draining);
        stays && self.obstacle(node, shard, purpose).is_none()
    }

    /// Whether the member lacks the room even for an empty replica.
    pub(super) fn is_nearly_full(&self, node: NodeId) -> bool {
        let free = self.hosts[&node].free_bytes;
        free.is_some_and(|free| free < self.needed_bytes(node, 0, Purpose::Repair))
    }

    /// Whether the member receives so much that a repair must wait.
    pub(super) fn is_busy(&self, node: NodeId) -> bool {
        let copying = self.changeable().filter(|shard| !shard.voters.contains(&node));
        self.works(node) && self.arriving_bytes(node, copying) >= ARRIVING_BYTES_MAX
    }

    fn refuse_without_room(&self, node: NodeId, shard: &PlacedShard) -> Result<(), ChangeError> {
        // A *spare* is a member that could get the replica. Without one, the shard shrinks. One that is down may have
        // room when it returns. Neither case is a reason to refuse.
        if self.spares(shard).next().is_none() || self.spares(shard).any(|spare| !self.works(spare)) {
            return Ok(());
        }

        let mut reasons = Vec::new();
        for spare in self.spares(shard) {
            match self.obstacle(spare, shard, Purpose::Removal) {
                Some(obstacle @ Obstacle::NotMeasured) => return Err(ChangeError::Retry(obstacle.describe(spare))),
                obstacle => reasons.extend(obstacle.map(|obstacle| obstacle.describe(spare))),
            }
        }
        Err(ChangeError::Refused(Refusal::NoRoom { node, shard: shard.id, reasons: reasons.join("; ") }))
    }

    /// Why the planner would move a replica of `shard` to `target`, if it would.
    fn purpose_of_move(&self, shard: &PlacedShard, target: NodeId) -> Option<Purpose> {
        let is_leaving = |node: &NodeId| self.hosts.get(node).is_none_or(|host| host.is_draining);
        let has_more = |node: &NodeId| self.replicas_on(*node) > self.replicas_on(target) + 1;

        if shard.wanted.iter().any(is_leaving) {
            Some(Purpose::Removal)
        } else if shard.wanted.len() < REPLICAS {
            (self.hosts.len() >= REPLICAS).then_some(Purpose::Repair)
        } else {
            shard.wanted.iter().any(has_more).then_some(Purpose::Balance)
        }
    }

    /// Why `node` cannot take a replica of `shard` now, or `None` if it can. A stopped move to the member delays only
    /// the repair of that same shard, but all less urgent moves.
    fn obstacle(&self, node: NodeId, shard: &PlacedShard, purpose: Purpose) -> Option<Obstacle> {
        let host = &self.hosts[&node];
        let is_paused = match purpose {
            Purpose::Repair => host.paused.contains(&shard.id),
            Purpose::Removal | Purpose::Balance => !host.paused.is_empty(),
        };

        // A voter that was about to leave needs no copy.
        if shard.voters.contains(&node) {
            return host.is_disk_full.then_some(Obstacle::DiskFull);
        }
        if is_paused {
            return Some(Obstacle::Paused);
        }

        let Some((bytes, free)) = shard.bytes.zip(host.free_bytes) else { return Some(Obstacle::NotMeasured) };
        let needed = self.needed_bytes(node, bytes, purpose);
        if free < needed {
            return Some(Obstacle::NoRoom { bytes, needed, free });
        }
        host.is_disk_full.then_some(Obstacle::DiskFull)
    }

    /// The free space that a member must have to get a replica of `bytes`: that replica, what is still to arrive of
    /// those that are planned for it, and room for all of them to grow.
    fn needed_bytes(&self, node: NodeId, bytes: u64, purpose: Purpose) -> u64 {
        let planned = self.shards.iter().filter(|shard| shard.wanted.contains(&node));
        let held = bytes + planned.filter_map(|shard| shard.bytes).sum::<u64>();
        let headroom = match purpose {
            Purpose::Repair | Purpose::Removal => held / 10,
            Purpose::Balance => held / 4,
        };
        bytes + self.arriving_bytes(node, self.shards.iter()) + headroom + FREE_BYTES_MIN
    }

    /// What a member still lacks of its planned replicas among `shards`.
    fn arriving_bytes<'a>(&self, node: NodeId, shards: impl Iterator<Item = &'a PlacedShard>) -> u64 {
        let stored = |shard: &PlacedShard| self.hosts[&node].stored_bytes.get(&shard.id).copied().unwrap_or(0);
        let planned = shards.filter(|shard| shard.wanted.contains(&node));
        planned.map(|shard| shard.bytes.unwrap_or(0).saturating_sub(stored(shard))).sum()
    }
}

impl Obstacle {
    fn describe(self, node: NodeId) -> String {
        match self {
            Self::NotMeasured => format!("the free space of node {node} or the size of a shard is not known yet"),
            Self::DiskFull => format!("the disk of node {node} is full"),
            Self::Paused => {
                format!("a move to node {node} was stopped, and is tried again later; see `daybook cluster jobs`")
            }
            Self::NoRoom { bytes, needed, free } => format!(
                "the replica has {}, so node {node} needs {} free, with headroom and its other moves, but has {}",
                bytes_text(bytes),
                bytes_text(needed),
                bytes_text(free)
            ),
        }
    }
}

fn bytes_text(bytes: u64) -> String {
    let units = [(MIB << 20, "TiB"), (MIB << 10, "GiB")];
    let (size, unit) = units.into_iter().find(|(size, _)| bytes >= *size).unwrap_or((MIB, "MiB"));
    format!("{:.2} {unit}", bytes as f64 / size as f64)
}
