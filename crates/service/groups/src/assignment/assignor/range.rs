//! The assignor `range` of consumer groups: each subscriber of a topic gets a contiguous range of its partitions.
//!
//! With two members and two topics of four partitions, the first member gets 0 and 1 of both topics. Applications that
//! join topics by key rely on that. Previous assignments are not considered. The result is stable only because the
//! members are sorted by instance id and member id.

use std::collections::BTreeMap;

use daybook_types::{PartitionId, PartitionIndex, TopicId};

use super::AssignedMember;
use crate::assignment::Partitions;

pub(super) fn assign(members: &[AssignedMember<'_>]) -> Vec<Partitions> {
    let mut order: Vec<usize> = (0..members.len()).collect();
    // Static members first, by instance id, so that they keep their partitions across a restart; then the others by
    // member id.
    order.sort_by_key(|index| {
        let member = &members[*index];
        (member.instance.is_none(), member.instance.unwrap_or(member.id))
    });
    let mut subscribers: BTreeMap<TopicId, (i32, Vec<usize>)> = BTreeMap::new();
    for index in order {
        for (topic, partitions) in members[index].topics.iter() {
            subscribers.entry(*topic).or_insert_with(|| (*partitions, Vec::new())).1.push(index);
        }
    }
    let mut targets = vec![Partitions::new(); members.len()];
    for (topic, (partitions, subscribers)) in subscribers {
        let count = i32::try_from(subscribers.len()).unwrap_or(i32::MAX);
        let quota = partitions / count;
        let extra = partitions % count;
        let mut next = 0;
        for (rank, index) in (0_i32..).zip(subscribers) {
            let end = next + quota + i32::from(rank < extra);
            targets[index].extend((next..end).map(|index| PartitionId { topic, index: PartitionIndex(index) }));
            next = end;
        }
    }
    targets
}
