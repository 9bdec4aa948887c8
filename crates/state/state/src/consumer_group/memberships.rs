//! Stores the members of each consumer group, so that a group continues after a restart or a failover.
//!
//! The group coordinator on the leader encodes one record for the group and one for each member, and proposes only
//! those that have changed. This file keeps them as opaque bytes.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use daybook_command::PutGroupMembership;
use daybook_types::codec::{Codec, DecodeError};
use daybook_types::{GroupId, TimestampMs};

const FORMAT_VERSION: u8 = 1;

/// What the log holds about the members of one group.
#[derive(Clone, Debug, PartialEq, Eq, Codec)]
#[codec(version = FORMAT_VERSION)]
pub struct Membership {
    /// The time of the last change. For a group without members, the retention of its offsets starts here.
    pub changed_at: TimestampMs,
    /// The record of the group as a whole.
    pub state: Bytes,
    /// One record per member, by member id.
    pub members: BTreeMap<String, Bytes>,
}

/// The memberships of a shard, and which of them changed since the last checkpoint.
#[derive(Debug, Default)]
pub struct Memberships {
    groups: BTreeMap<GroupId, Membership>,
    changed: BTreeSet<GroupId>,
}

impl Memberships {
    pub fn groups(&self) -> &BTreeMap<GroupId, Membership> {
        &self.groups
    }

    /// Applies the command. Records are copied, because a slice would keep the whole entry in memory.
    pub fn put(&mut self, command: &PutGroupMembership, time: TimestampMs) {
        let new = || Membership { changed_at: time, state: Bytes::new(), members: BTreeMap::new() };
        let group = self.groups.entry(command.group.clone()).or_insert_with(new);
        group.changed_at = time;
        if let Some(state) = &command.state {
            group.state = Bytes::copy_from_slice(state);
        }
        for (id, record) in &command.members {
            match record {
                Some(record) => group.members.insert(id.clone(), Bytes::copy_from_slice(record)),
                None => group.members.remove(id),
            };
        }
        self.changed.insert(command.group.clone());
    }

    pub fn delete(&mut self, group: &GroupId) {
        if self.groups.remove(group).is_some() {
            self.changed.insert(group.clone());
        }
    }

    /// Restores a group from the value that [`Membership::encode`] made.
    pub fn restore(&mut self, group: GroupId, value: Bytes) -> Result<(), DecodeError> {
        self.groups.insert(group, Membership::decode(value)?);
        Ok(())
    }

    /// The encoded groups that changed since the last call, in order; `None` for a deleted group.
    pub fn take_changes(&mut self) -> Vec<(GroupId, Option<Bytes>)> {
        let changed = std::mem::take(&mut self.changed);
        changed.iter().map(|group| (group.clone(), self.groups.get(group).map(Membership::encode))).collect()
    }
}
