//! Keeps two processes from acting as the same member.
//!
//! If an operator starts a copy of a data directory, both processes have one identity, and could vote twice. So each
//! start chooses a random number, and sends it in its handshakes. When a member appears with a new number, this file
//! calls its previous address. If the earlier process still answers there, the new one is refused.
//!
//! The same request, `identify`, also lets a node find out who is behind an address.
//!
//! This file extends three types. `Credentials` (`handshake.rs`) is what this node presents when it calls, including
//! its random `process` number. `Network` (`network.rs`) has those credentials for one shard. `Acceptor`
//! (`listener.rs`) serves incoming connections, and its `host` answers from this node's log whether a member was
//! removed, and which address it had.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use daybook_net::ipc::Call;
use daybook_shard::{Member, MemberId};
use daybook_types::ShardId;
use parking_lot::Mutex;

use crate::peer::error::PeerError;
use crate::peer::handshake::{Credentials, HANDSHAKE_TIMEOUT};
use crate::peer::listener::Acceptor;
use crate::peer::network::Network;
use crate::peer::wire::{Admission, Empty, Identity, request};

/// How long the previous process of a member has to answer. The handshake of the new one waits meanwhile.
const PREVIOUS_PROCESS_TIMEOUT: Duration = Duration::from_secs(2);

/// The process that was last admitted for each member, and its address.
pub(crate) type Admitted = Mutex<HashMap<MemberId, (u64, Arc<str>)>>;

impl Network {
    /// Asks the node at `address` who it is. If both are members, it also learns the address of this one.
    pub async fn identify(&self, address: &str) -> Result<Identity, PeerError> {
        self.credentials().ask(address, self.shard(), identify(), HANDSHAKE_TIMEOUT).await
    }
}

impl Credentials {
    /// The same secret without the identity of a member. Such a caller is admitted on any *timeline*, that is, even if
    /// only one side knows that a standby region has taken over.
    pub fn without_member(&self) -> Self {
        Self { member: None, origin: self.own_address(), ..self.clone() }
    }

    /// Asks the node at `address` who it is, on any timeline. `None` unless a node of this cluster answers in time.
    pub async fn probe(&self, address: &str, wait_max: Duration) -> Option<Identity> {
        let found = self.without_member().ask(address, ShardId(0), identify(), wait_max).await.ok()?;
        (found.cluster_id == self.cluster_id).then_some(found)
    }
}

/// The handshake needs this request, and an empty node answers it. So it is not in the table of a member's requests.
fn identify() -> Call<request::Kind, Identity> {
    Call::new(request::Kind::Identify(Empty {}))
}

impl Acceptor {
    pub(crate) fn identity(&self) -> Identity {
        let Credentials { member, cluster_id, process, promotions, .. } = self.network.credentials().clone();
        let member = member.map(|member| member.id.to_u64());
        Identity { member, cluster_id, process, promotions, initial_members: self.host.initial_members() }
    }

    /// A new process of a member is refused while another one answers at the member's previous address.
    pub(crate) async fn judge(&self, caller: Member, process: u64) -> Admission {
        if self.host.is_removed(caller.id) {
            return Admission::Removed;
        }

        let admitted = self.admitted.lock().get(&caller.id).cloned();
        let previous_address = match admitted {
            Some((known, _)) if known == process => return Admission::Accepted,
            Some((_, address)) => Some(address),
            None => self.host.recorded_address(caller.id),
        };
        if let Some(address) = previous_address
            && self.process_at(&address, caller.id).await.is_some_and(|running| running != process)
        {
            let node = caller.id.node.0;
            tracing::warn!(node, running = %address, refused = %caller.address, "refused a copy of a running member");
            return Admission::Duplicate;
        }

        self.admitted.lock().insert(caller.id, (process, caller.address));
        Admission::Accepted
    }

    async fn process_at(&self, address: &str, member: MemberId) -> Option<u64> {
        // Not as a member, because the other side would then ask the same question in return.
        let found = self.network.credentials().probe(address, PREVIOUS_PROCESS_TIMEOUT).await?;
        (found.member == Some(member.to_u64())).then_some(found.process)
    }
}
