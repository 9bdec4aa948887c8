//! What the coordinator knows about one member of a consumer group (KIP-848).
//!
//! A member has up to three sets of partitions: those that it may read now (`assigned`), those that it was asked to
//! give up (`to_revoke`), and its *target*, which it should have in the end. Its *epoch* says which version of the
//! group's assignment it has reached. A member that still uses the classic protocol has some further state.

use std::collections::BTreeMap;
use std::sync::Arc;

use daybook_types::PartitionId;
use daybook_types::codec::{Codec, DecodeError, Layout, Reader, Writer};

use crate::assignment::{Assignor, Partitions, Subscription};
use crate::classic::duration_ms;
use crate::ident::{Generation, InstanceId, MemberId};
use crate::request::Protocol;

/// The default of `max.poll.interval.ms`, for a member that doesn't say how long it may take to give partitions up.
const REBALANCE_TIMEOUT_MS: u64 = 300_000;

/// Kafka's states of a member.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Codec)]
pub(super) enum MemberState {
    /// The member has all partitions of its target, or could get them at once.
    #[codec(tag = 0)]
    Stable,
    /// The member was asked to release partitions and may still be using them.
    #[codec(tag = 1)]
    Unrevoked,
    /// The member waits for partitions that other members have not released.
    #[codec(tag = 2)]
    Unreleased,
}

/// Each partition with the epoch in which the member was given it.
pub(super) type Held = BTreeMap<PartitionId, Generation>;

#[derive(Clone, Debug, PartialEq, Eq, Codec)]
pub(super) struct Member {
    #[codec(skip)]
    pub id: MemberId,
    pub instance: Option<InstanceId>,
    pub rack: Option<Arc<str>>,
    pub client_id: Arc<str>,
    pub client_host: Arc<str>,
    /// As of its last heartbeat of the new protocol.
    pub session_timeout_ms: u64,
    pub rebalance_timeout_ms: u64,
    #[codec(with = AssignorName)]
    pub assignor: Option<Assignor>,
    pub subscription: Arc<Subscription>,
    pub epoch: Generation,
    /// The previous epoch, accepted because the response with `epoch` may have been lost.
    pub previous_epoch: Generation,
    pub state: MemberState,
    pub assigned: Held,
    pub to_revoke: Held,
    pub target: Arc<Partitions>,
    /// Set if the member uses the classic protocol.
    pub classic: Option<ClassicSide>,
}

/// State specific to a member of the classic protocol.
#[derive(Clone, Debug, PartialEq, Eq, Codec)]
pub(super) struct ClassicSide {
    pub session_timeout_ms: i32,
    /// As given in the join request; not empty.
    pub protocols: Vec<Protocol>,
}

impl Member {
    pub fn new(id: MemberId) -> Self {
        Self {
            id,
            instance: None,
            rack: None,
            client_id: "".into(),
            client_host: "".into(),
            rebalance_timeout_ms: REBALANCE_TIMEOUT_MS,
            session_timeout_ms: 0,
            assignor: None,
            subscription: Arc::default(),
            epoch: Generation(0),
            previous_epoch: Generation(0),
            state: MemberState::Stable,
            assigned: Held::new(),
            to_revoke: Held::new(),
            target: Arc::default(),
            classic: None,
        }
    }

    pub fn is_reconciled_to(&self, epoch: Generation) -> bool {
        self.state == MemberState::Stable && self.epoch == epoch
    }

    /// Whether this static member has left temporarily.
    pub fn is_away(&self) -> bool {
        self.epoch == Generation::AWAY
    }

    /// All partitions that must not be assigned to another member.
    pub fn holds(&self) -> impl Iterator<Item = &PartitionId> {
        self.assigned.keys().chain(self.to_revoke.keys())
    }

    pub fn set_epoch(&mut self, epoch: Generation) {
        if self.epoch != epoch {
            self.previous_epoch = self.epoch;
            self.epoch = epoch;
        }
    }

    pub fn set_rebalance_timeout(&mut self, timeout_ms: i32) {
        self.rebalance_timeout_ms = duration_ms(timeout_ms);
    }

    /// Memory use, excluding the assignment.
    pub fn bytes(&self) -> usize {
        const MEMBER_BYTES: usize = 1024;
        MEMBER_BYTES
            + self.id.as_str().len()
            + self.instance.as_ref().map_or(0, |instance| instance.as_str().len())
            + self.rack.as_ref().map_or(0, |rack| rack.len())
            + self.client_id.len()
            + self.client_host.len()
            + self.subscription.bytes()
            + self.classic.as_ref().map_or(0, ClassicSide::bytes)
    }
}

impl ClassicSide {
    /// A representative protocol; all of them carry the same subscription.
    pub fn protocol(&self) -> Option<&Protocol> {
        self.protocols.first()
    }

    fn bytes(&self) -> usize {
        self.protocols.iter().map(|protocol| 64 + protocol.name.len() + protocol.metadata.len()).sum()
    }
}

/// An assignor by its name. An unknown name is read as `None`.
struct AssignorName;

impl Layout<Option<Assignor>> for AssignorName {
    fn write(assignor: &Option<Assignor>, out: &mut Writer) {
        out.optional_text(assignor.map(Assignor::name));
    }

    fn read(from: &mut Reader) -> Result<Option<Assignor>, DecodeError> {
        Ok(from.optional_text()?.and_then(|name| Assignor::of_name(&name)))
    }
}
