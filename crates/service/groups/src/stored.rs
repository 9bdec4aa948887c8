//! Turns the changes of a Kafka group into a command for the log, so that the group survives a restart.
//!
//! A group is stored as one record for the group and one for each member. Each kind of group encodes these through
//! [`Storable`]. The records are a disk format (`docs/formats/groups.md`).
//!
//! A group marks what may have changed. Only records whose bytes differ from the last write go into the log, so a heartbeat
//! that changes nothing writes nothing.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use daybook_command::PutGroupMembership;
use daybook_types::GroupId;
use daybook_types::codec::{Codec, DecodeError, Reader, Writer};

use crate::ident::MemberId;

const FORMAT_VERSION: u8 = 1;

/// The tags of the kinds of groups.
pub(crate) const CLASSIC: u8 = 0;
pub(crate) const CONSUMER: u8 = 1;
pub(crate) const STREAMS: u8 = 2;

/// The records of a group that may have changed since its last write.
#[derive(Debug, Default)]
pub(crate) struct Changes {
    pub all: bool,
    pub state: bool,
    pub members: BTreeSet<MemberId>,
}

pub(crate) trait Storable {
    fn changes(&mut self) -> &mut Changes;
    /// Writes the record of the group as a whole, beginning with the tag of its kind.
    fn write_state(&self, out: &mut Writer);
    fn member_ids(&self) -> Vec<MemberId>;
    /// `None` if `id` is not a member.
    fn member_record(&self, id: &MemberId) -> Option<Bytes>;
}

/// The records of a group as the log will have them after all queued writes.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Records {
    pub state: Bytes,
    pub members: BTreeMap<String, Bytes>,
}

impl Records {
    /// Takes the changes of `group` and returns the command that stores them, if any record differs.
    pub fn update(&mut self, id: &GroupId, group: &mut dyn Storable) -> Option<PutGroupMembership> {
        let mut changes = std::mem::take(group.changes());
        if changes.all {
            changes.members.extend(group.member_ids());
            changes.members.extend(self.members.keys().map(|id| MemberId::new(id)));
        }
        let state = (changes.all || changes.state).then(|| record(|out| group.write_state(out)));
        let state = state.filter(|state| *state != self.state);
        if let Some(state) = &state {
            self.state = state.clone();
        }
        let mut members = Vec::new();
        for member in changes.members {
            let new = group.member_record(&member);
            let old = match &new {
                Some(new) => self.members.insert(member.to_string(), new.clone()),
                None => self.members.remove(member.as_str()),
            };
            if old != new {
                members.push((member.to_string(), new));
            }
        }
        (state.is_some() || !members.is_empty()).then(|| PutGroupMembership { group: id.clone(), state, members })
    }

    pub fn kind(&self) -> Result<u8, DecodeError> {
        let mut from = Reader::new(self.state.clone());
        from.format_version(FORMAT_VERSION)?;
        from.u8()
    }

    /// Decodes the fields that follow the tag in the record of the group.
    pub fn read_state<T>(&self, read: impl FnOnce(&mut Reader) -> Result<T, DecodeError>) -> Result<T, DecodeError> {
        daybook_types::codec::decode(self.state.clone(), FORMAT_VERSION, |from| from.u8().and_then(|_| read(from)))
    }

    /// Decodes the stored members. Their records omit the member id, so `with_id` must add it to each.
    pub fn read_members<T: Codec>(&self, with_id: fn(MemberId, T) -> T) -> Result<Vec<T>, DecodeError> {
        let member = |(id, record): (&String, &Bytes)| {
            daybook_types::codec::decode(record.clone(), FORMAT_VERSION, Reader::get)
                .map(|member| with_id(MemberId::new(id), member))
        };
        self.members.iter().map(member).collect()
    }
}

pub(crate) fn record(write: impl FnOnce(&mut Writer)) -> Bytes {
    daybook_types::codec::encode(FORMAT_VERSION, write)
}
