//! Stores and deletes the membership of a group. Only the group coordinator interprets the bytes (`docs/formats/groups.md`).

use bytes::Bytes;
use daybook_codec::{DecodeError, Reader, Writer};
use daybook_types::GroupId;

use crate::declare::Body;

/// Changes the stored membership of a group, and creates it if necessary. Repeating the command is harmless.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PutGroupMembership {
    pub group: GroupId,
    /// The record of the group as a whole; `None` if it is unchanged.
    pub state: Option<Bytes>,
    /// The records of the members that changed, by member id; `None` removes a member.
    pub members: Vec<(String, Option<Bytes>)>,
}

/// Removes the stored membership of a group, if it has one. Its offsets are not affected.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DeleteGroupMembership {
    pub group: GroupId,
}

impl Body for PutGroupMembership {
    fn bytes(&self) -> usize {
        let size = |record: &Option<Bytes>| 9 + record.as_ref().map_or(0, Bytes::len);
        let members: usize = self.members.iter().map(|(id, record)| id.len() + size(record)).sum();
        self.group.as_str().len() + size(&self.state) + members
    }

    fn write(&self, out: &mut Writer) {
        out.text(self.group.as_str());
        write_record(out, self.state.as_deref());
        out.count(self.members.len());
        for (id, record) in &self.members {
            out.text(id);
            write_record(out, record.as_deref());
        }
    }

    fn read(from: &mut Reader) -> Result<Self, DecodeError> {
        Ok(Self {
            group: GroupId::new(&from.text()?),
            state: read_record(from)?,
            members: from.list(|from| Ok((from.text()?, read_record(from)?)))?,
        })
    }
}

impl Body for DeleteGroupMembership {
    fn bytes(&self) -> usize {
        self.group.as_str().len()
    }

    fn write(&self, out: &mut Writer) {
        out.text(self.group.as_str());
    }

    fn read(from: &mut Reader) -> Result<Self, DecodeError> {
        Ok(Self { group: GroupId::new(&from.text()?) })
    }
}

fn write_record(out: &mut Writer, record: Option<&[u8]>) {
    out.bool(record.is_some());
    if let Some(record) = record {
        out.bytes(record);
    }
}

fn read_record(from: &mut Reader) -> Result<Option<Bytes>, DecodeError> {
    from.bool()?.then(|| from.slice()).transpose()
}
