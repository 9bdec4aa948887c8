//! The results that the group coordinator returns: to members that join, sync or leave, and to tools that list and
//! describe groups.
//!
//! These types do not depend on a version of the wire format. The Kafka handlers convert them into responses.

use std::sync::Arc;

use bytes::Bytes;
use daybook_types::GroupId;

use crate::classic::GroupState;
use crate::error::GroupError;
use crate::ident::{Generation, InstanceId, MemberId};
use crate::request::Leaver;

/// A successful join.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Joined {
    pub member: MemberId,
    pub generation: Generation,
    pub protocol_type: Arc<str>,
    pub protocol_name: Arc<str>,
    pub leader: MemberId,
    /// All members if the recipient is the leader; otherwise empty.
    pub members: Vec<JoinedMember>,
    /// The member is the leader but must not compute an assignment (KIP-814).
    pub skip_assignment: bool,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct JoinedMember {
    pub member: MemberId,
    pub instance: Option<InstanceId>,
    pub metadata: Bytes,
}

/// A refused join. `member` is the id that Kafka returns with the error: the new id for `MemberIdRequired`, otherwise
/// usually the id in the request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct JoinRefused {
    pub error: GroupError,
    pub member: MemberId,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Synced {
    pub protocol_type: Arc<str>,
    pub protocol_name: Arc<str>,
    pub assignment: Bytes,
}

/// The result for one leaving member.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Left {
    /// As given in the request: `MemberId::none()` if only the instance was named.
    pub member: MemberId,
    pub instance: Option<InstanceId>,
    pub outcome: Result<(), GroupError>,
}

/// The protocol that a group uses.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum GroupKind {
    Classic,
    /// KIP-848
    Consumer,
    /// KIP-1071
    Streams,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ListedGroup {
    pub group: GroupId,
    pub kind: GroupKind,
    /// Kafka's name of the state.
    pub state: &'static str,
    /// Empty where no member has ever joined.
    pub protocol_type: Arc<str>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GroupDescription {
    pub state: GroupState,
    pub generation: Generation,
    /// Empty where no member has ever joined.
    pub protocol_type: Arc<str>,
    /// Known while the group is stable, as in Kafka.
    pub protocol_name: Option<Arc<str>>,
    pub leader: Option<MemberId>,
    pub members: Vec<MemberDescription>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MemberDescription {
    pub member: MemberId,
    pub instance: Option<InstanceId>,
    pub client_id: Arc<str>,
    pub client_host: Arc<str>,
    /// In the group's protocol; empty unless the group is stable.
    pub metadata: Bytes,
    pub assignment: Bytes,
}

impl Left {
    pub(crate) fn unknown(leaver: &Leaver) -> Self {
        Self {
            member: leaver.member.clone(),
            instance: leaver.instance.clone(),
            outcome: Err(GroupError::UnknownMemberId),
        }
    }
}

impl GroupKind {
    /// Kafka's name of the type.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Classic => "classic",
            Self::Consumer => "consumer",
            Self::Streams => "streams",
        }
    }
}
