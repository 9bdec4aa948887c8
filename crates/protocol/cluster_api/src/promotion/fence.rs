//! Keeps a member from taking writes after another region has taken over without it.
//!
//! Suppose that the nodes 1 to 3 lose power, and the operator promotes their *standbys*, the nodes 4 to 6 in a second
//! region. That *promotion* begins a new branch of the history, a *timeline*. If the nodes 1 to 3 returned and elected
//! a leader, the cluster would have two histories. So they are *fenced*: they must stop, and follow the new timeline.
//!
//! A member finds that out in one of two ways:
//!
//! - At its start, before it opens its log, [`find_later_timeline`] asks the others for the ids of the promotions that
//!   they know. Node 1 finds a later id on node 4, and returns that node as a [`Later`]. If neither a standby nor a
//!   running voter answers, it waits. The addresses come from its own file (`Remembered`), which `note_standbys` fills
//!   while it runs.
//! - While it runs, a handshake with a member of a later timeline puts that member's address into
//!   `credentials.fenced_by`. `until_timeline_changes` then records that in the file, and returns so that the member
//!   restarts.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use daybook_membership::{ChangeError, PromotionId, Remembered, TimelineChange};
use daybook_types::{NodeId, NodeRole, ShardId};
use daybook_upkeep::erasure::LostErasure;
use futures::StreamExt;
use futures::stream::FuturesUnordered;
use tokio::runtime::Handle;
use tokio::sync::oneshot;
use tokio::time::{sleep, timeout};

use super::PROBE_TIMEOUT;
use super::questions::Question;
use crate::bootstrap::EmptyNode;
use crate::local::Local;
use crate::peer::wire::Identity;
use crate::peer::{Credentials, Network, PeerPort};

const CHECK_INTERVAL: Duration = Duration::from_millis(200);
const REPORT_INTERVAL: Duration = Duration::from_secs(30);

/// A running member with a later promotion than this one.
pub struct Later {
    pub address: String,
    /// The credentials with which this member calls it.
    pub credentials: Credentials,
}

/// Asks the other members until this one may start, or has found the member that it must follow. There is no time limit.
///
/// Meanwhile it answers on `port`, because after an interrupted switchover both regions can wait for each other.
pub async fn find_later_timeline(port: PeerPort, credentials: &Credentials, remembered: &Remembered) -> Option<Later> {
    let network = Network::new(credentials.without_member(), ShardId(0), Handle::current());
    let (deciding, decided) = oneshot::channel::<()>();
    // Answer as a node without an identity, and require the secret (`true`). The port closes when `ask` ends and drops
    // `deciding`.
    let answer = port.run(network, Arc::new(EmptyNode(Vec::new())), true, async { decided.await.unwrap_or(()) });

    let ask = async {
        let _deciding = deciding;
        let mut reported: Option<Instant> = None;
        loop {
            let reason = match ask_all(credentials, remembered).await {
                Ok(found) => return found,
                Err(reason) => reason,
            };
            if reported.is_none_or(|at| at.elapsed() >= REPORT_INTERVAL) {
                tracing::warn!(reason, "this member waits before it starts");
                reported = Some(Instant::now());
            }
            sleep(CHECK_INTERVAL).await;
        }
    };
    tokio::join!(ask, answer).0
}

/// Asks all known addresses once. Returns a running member of a later timeline, or `None` if this member may start. The
/// error is the reason to wait.
async fn ask_all(credentials: &Credentials, remembered: &Remembered) -> Result<Option<Later>, &'static str> {
    let fenced_by = match &remembered.timeline_change {
        Some(TimelineChange::Fenced { address, .. } | TimelineChange::Replacing { address, .. }) => {
            Some(address.clone())
        }
        _ => credentials.fenced_by.borrow().clone(),
    };
    let mut is_fenced = fenced_by.is_some();
    let mut is_promotion_ruled_out = remembered.standbys.is_empty();

    let known = [&remembered.peers[..], &remembered.standbys[..], &remembered.joined_at[..]].concat();
    let addresses: BTreeSet<String> = known.into_iter().chain(fenced_by).collect();
    let probe = |address: String| async move { (credentials.probe(&address, PROBE_TIMEOUT).await, address) };
    let mut answers: FuturesUnordered<_> = addresses.into_iter().map(probe).collect();

    while let Some((answer, address)) = answers.next().await {
        let Some(Identity { member, promotions, .. }) = answer else { continue };
        let is_running = member.is_some();
        let is_later = promotions.last() > credentials.promotions.last();
        if is_later && is_running {
            return Ok(Some(Later { address, credentials: Credentials { promotions, ..credentials.clone() } }));
        }

        // A standby that answers without a later promotion shows that there was none. So does a running voter, because
        // it has passed this check itself.
        is_fenced |= is_later;
        is_promotion_ruled_out |=
            remembered.standbys.contains(&address) || (is_running && remembered.voters.contains(&address));
    }

    if is_fenced {
        Err("a standby was promoted, and no member of the new timeline answers; if they have moved, set cluster.join")
    } else if is_promotion_ruled_out {
        Ok(None)
    } else {
        Err(
            "no standby answers, and one may have been promoted; if none was, set cluster.start_without_standbys = true",
        )
    }
}

impl Later {
    /// A description of the state at the promotion `id`, from which the fenced member finds the writes that only it
    /// has. `None` if that is no longer stored.
    pub async fn baseline(&self, id: PromotionId) -> Result<Option<Bytes>, ChangeError> {
        Ok(Some(self.ask(Question::Baseline(id)).await?).filter(|baseline| !baseline.is_empty()))
    }

    /// Asks the later timeline to repeat an erasure of personal data that the promotion may have lost. Does nothing if
    /// it has that erasure.
    pub async fn erase(&self, erasure: LostErasure) -> Result<(), ChangeError> {
        self.ask(Question::Erase(erasure)).await.map(drop)
    }

    /// Whether the operator has removed this member since the promotion.
    pub async fn has_removed_caller(&self) -> bool {
        let network = Network::new(self.credentials.clone(), ShardId(0), Handle::current());
        matches!(network.identify(&self.address).await, Err(crate::peer::PeerError::Removed))
    }

    /// A member that was removed must still be able to deliver its erasures.
    async fn ask(&self, question: Question) -> Result<Bytes, ChangeError> {
        question.ask(&self.credentials.without_member(), &self.address).await
    }
}

impl Local {
    /// Resolves when this member must restart, to begin a timeline or to follow one.
    pub async fn until_timeline_changes(&self) {
        let mut fenced_by = self.main.network.credentials().fenced_by.subscribe();
        while self.file.get().timeline_change.is_none() {
            let address = fenced_by.borrow_and_update().clone();
            if let Some(address) = address {
                tracing::warn!(address, "this member is fenced, because a standby was promoted");
                let fenced = TimelineChange::Fenced { address, applied: None };
                if let Err(error) = self.file.update(|file| _ = file.timeline_change.get_or_insert(fenced)) {
                    tracing::error!(%error, "cannot record that this member is fenced");
                }
                return;
            }
            let _ = timeout(CHECK_INTERVAL, fenced_by.changed()).await;
        }

        // A promotion was requested on this member. Let the answer reach the operator before the restart.
        sleep(CHECK_INTERVAL).await;
    }

    /// Sets the members that [`find_later_timeline`] waits for at the next start.
    pub(crate) fn note_standbys(&self, file: &mut Remembered) {
        let infos = self.main.shard.member_infos();
        let roles = infos.roles();
        let own = self.main.member.id.node;
        let may_vote = roles.role(own) == NodeRole::Voter || self.all_voters().contains(&own);

        // A member of a lost region has no listeners until it has returned.
        let has_served = |node: &NodeId| infos.get(*node).is_some_and(|info| info.listeners.is_some());
        let others = roles.nodes().filter(|node| may_vote && *node != own && roles.role(*node) != NodeRole::Serving);
        // `near` has the members of this region, and `far` those of others. Without any of the latter, no promotion is
        // possible, and a start need not wait.
        let (near, far): (Vec<_>, _) =
            others.filter(has_served).partition(|node| roles.region(*node) == roles.region(own));

        let addresses = |nodes: Vec<NodeId>| nodes.into_iter().filter_map(|node| self.address_of_node(node)).collect();
        file.voters = if far.is_empty() { Vec::new() } else { addresses(near) };
        file.standbys = addresses(far);
    }
}
