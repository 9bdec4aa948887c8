//! Messages between members. Each direction of a pair has its own state.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use daybook_command::{Member, MemberId};
use daybook_shard::{Inbound, Lane, Transport};
use daybook_types::NodeId;
use parking_lot::Mutex;
use tokio::sync::Notify;

use super::process::Process;
use crate::cluster::run::{chance, fingerprint, now_ms, random, trace, within};

/// Added to each message between the two regions.
const FAR_DELAY_MS: u64 = 40;

/// A fault of one direction. Without one, messages take 1 to 3 ms and each lane keeps its order.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Link {
    Cut,
    /// Messages arrive when the network heals.
    Stalled,
    /// Messages take up to 400 ms, in order.
    Slow,
    /// Messages are lost, duplicated and reordered.
    Lossy,
}

#[derive(Default)]
pub struct Network {
    state: Mutex<NetworkState>,
    sent: Notify,
    far_nodes: &'static [NodeId],
}

#[derive(Default)]
struct NetworkState {
    listeners: BTreeMap<NodeId, Inbound>,
    faults: BTreeMap<(NodeId, NodeId), Link>,
    /// By time of arrival and number.
    in_flight: BTreeMap<(u64, u64), (NodeId, Bytes)>,
    messages: u64,
    last_arrival_ms: BTreeMap<Route, u64>,
    stalled: Vec<(Route, Bytes)>,
    replacements: BTreeMap<NodeId, (&'static [u8], u8)>,
}

/// Sender, receiver and lane.
type Route = (NodeId, NodeId, Lane);

/// The transport of one process.
pub struct Socket {
    pub network: Arc<Network>,
    pub node: NodeId,
    pub process: Arc<Process>,
}

impl Network {
    pub fn start(far_nodes: &'static [NodeId]) -> Arc<Self> {
        let network = Arc::new(Self { far_nodes, ..Self::default() });
        tokio::spawn(network.clone().deliver());
        network
    }

    pub fn listen(&self, node: NodeId, inbound: Inbound) {
        self.state.lock().listeners.insert(node, inbound);
    }

    /// Reports a broken connection to all that `member` can reach.
    pub fn close_connections(&self, member: MemberId) {
        let state = self.state.lock();
        for (node, inbound) in &state.listeners {
            if *node != member.node && !state.faults.contains_key(&(member.node, *node)) {
                inbound.disconnected(member);
            }
        }
    }

    pub fn set(&self, from: &[NodeId], to: &[NodeId], link: Link) {
        let numbers = |nodes: &[NodeId]| nodes.iter().map(|node| node.0).collect::<Vec<_>>();
        trace(format_args!("{:?} -> {:?}: {link:?}", numbers(from), numbers(to)));
        let pairs = from.iter().flat_map(|from| to.iter().map(|to| (*from, *to)));
        self.state.lock().faults.extend(pairs.filter(|(from, to)| from != to).map(|pair| (pair, link)));
    }

    pub fn set_both_ways(&self, one: &[NodeId], other: &[NodeId], link: Link) {
        self.set(one, other, link);
        self.set(other, one, link);
    }

    /// Until the network heals, `node` receives `byte` in place of the first byte of `pattern`.
    pub fn replace(&self, node: NodeId, pattern: &'static [u8], byte: u8) {
        self.state.lock().replacements.insert(node, (pattern, byte));
    }

    pub fn heal(&self) {
        trace("the network heals");
        self.state.lock().faults.clear();
        self.state.lock().replacements.clear();
        let stalled = std::mem::take(&mut self.state.lock().stalled);
        for (route, message) in stalled {
            self.send(route, message);
        }
    }

    /// The faults between two nodes, in either direction.
    pub fn faults(&self, one: NodeId, other: NodeId) -> Vec<Link> {
        let state = self.state.lock();
        [(one, other), (other, one)].iter().filter_map(|pair| state.faults.get(pair).copied()).collect()
    }

    fn send(&self, route: Route, mut message: Bytes) {
        let (from, to, _) = route;
        let is_far = self.far_nodes.contains(&from) != self.far_nodes.contains(&to);
        let earliest_ms = now_ms() + if is_far { FAR_DELAY_MS } else { 0 };
        let mut state = self.state.lock();
        if let Some(&(pattern, byte)) = state.replacements.get(&to)
            && let Some(at) = message.windows(pattern.len()).position(|window| window == pattern)
        {
            message = [&message[..at], &[byte], &message[at + 1..]].concat().into();
        }
        match state.faults.get(&(from, to)).copied() {
            Some(Link::Cut) => {}
            Some(Link::Stalled) => state.stalled.push((route, message)),
            Some(Link::Lossy) => {
                for _ in 0..u8::from(chance(80)) + u8::from(chance(15)) {
                    let delay_ms = if chance(5) { random(1..4000) } else { random(1..30) };
                    state.queue(earliest_ms + delay_ms, to, message.clone());
                }
            }
            link @ (Some(Link::Slow) | None) => {
                let last_ms = state.last_arrival_ms.entry(route).or_default();
                let at_ms = (earliest_ms + random(1..if link.is_some() { 400 } else { 4 })).max(*last_ms);
                *last_ms = at_ms;
                state.queue(at_ms, to, message);
            }
        }
        self.sent.notify_one();
    }

    async fn deliver(self: Arc<Self>) {
        loop {
            match self.deliver_arrived() {
                Some(wait_ms) => within(wait_ms, self.sent.notified()).await.unwrap_or(()),
                None => self.sent.notified().await,
            }
        }
    }

    /// Returns the time until the next message arrives.
    fn deliver_arrived(&self) -> Option<u64> {
        let now_ms = now_ms();
        loop {
            let mut state = self.state.lock();
            let next = state.in_flight.first_entry()?;
            if next.key().0 > now_ms {
                return Some(next.key().0 - now_ms);
            }
            let (to, message) = next.remove();
            let Some(inbound) = state.listeners.get(&to).cloned() else { continue };
            drop(state);
            fingerprint(&message);
            inbound.deliver(message).unwrap();
        }
    }
}

impl NetworkState {
    fn queue(&mut self, at_ms: u64, to: NodeId, message: Bytes) {
        self.messages += 1;
        self.in_flight.insert((at_ms, self.messages), (to, message));
    }
}

impl Transport for Socket {
    fn send(&self, to: &Member, lane: Lane, message: Vec<Bytes>) {
        if self.process.step() {
            self.network.send((self.node, to.id.node, lane), message.concat().into());
        }
    }
}

impl std::fmt::Debug for Socket {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_tuple("Socket").field(&self.node).finish()
    }
}
