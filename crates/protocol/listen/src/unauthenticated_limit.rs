//! Keeps the connections whose clients have not signed in from occupying a listener.
//!
//! Each address has a limit. That is not enough, because an attacker can have many addresses, or share one with other
//! clients. So a listener without room closes the oldest of these connections, from the address that has the most.

use std::cmp::Reverse;
use std::collections::hash_map::Entry;
use std::collections::{BTreeMap, HashMap};
use std::net::{IpAddr, Ipv6Addr};
use std::sync::{Arc, Once};

use parking_lot::Mutex;
use tokio::task::AbortHandle;

/// The connections of one listener that have not signed in.
#[derive(Clone, Debug, Default)]
pub(crate) struct PendingConnections(Arc<Mutex<Pending>>);

#[derive(Debug, Default)]
struct Pending {
    /// The tasks of the connections by their numbers, which ascend. No inner map is empty.
    by_network: HashMap<IpAddr, BTreeMap<u64, Option<AbortHandle>>>,
    count: usize,
    next_number: u64,
}

/// One counted connection, until it is released or dropped.
#[derive(Debug)]
pub(crate) struct PendingPermit {
    connections: PendingConnections,
    network: IpAddr,
    number: u64,
    released: Once,
}

/// The address under which limits count a client. One IPv6 host can use any address of its /64 network.
pub fn network_of(address: IpAddr) -> IpAddr {
    match address.to_canonical() {
        IpAddr::V6(address) => Ipv6Addr::from_bits(address.to_bits() >> 64 << 64).into(),
        address => address,
    }
}

impl PendingConnections {
    /// Counts a connection of `address` until the permit is dropped. `None` if the address already has `count_max`
    /// connections. The first connection is always admitted.
    pub fn acquire(&self, address: IpAddr, count_max: usize) -> Option<PendingPermit> {
        let network = network_of(address);
        let mut pending = self.0.lock();
        let number = pending.next_number;
        let of_network = pending.by_network.entry(network).or_default();
        if of_network.len() >= count_max.max(1) {
            return None;
        }

        of_network.insert(number, None);
        pending.next_number += 1;
        pending.count += 1;
        Some(PendingPermit { connections: self.clone(), network, number, released: Once::new() })
    }

    pub fn count(&self) -> usize {
        self.0.lock().count
    }

    /// Stops counting the oldest connection of the address that has the most. Returns that address and the task.
    pub fn take_oldest(&self) -> Option<(IpAddr, AbortHandle)> {
        let mut pending = self.0.lock();
        let candidates = pending.by_network.iter().filter_map(|(network, tasks)| {
            let oldest = *tasks.keys().next()?;
            Some((tasks.len(), Reverse(oldest), *network))
        });

        let (_, Reverse(number), network) = candidates.max()?;
        pending.remove(network, number).map(|task| (network, task))
    }
}

impl Pending {
    fn remove(&mut self, network: IpAddr, number: u64) -> Option<AbortHandle> {
        let Entry::Occupied(mut tasks) = self.by_network.entry(network) else { return None };
        let task = tasks.get_mut().remove(&number)?;
        if tasks.get().is_empty() {
            tasks.remove();
        }
        self.count -= 1;
        task
    }
}

impl PendingPermit {
    /// Records the task that serves the connection, unless its client has signed in already.
    pub fn set_task(&self, task: AbortHandle) {
        let mut pending = self.connections.0.lock();
        if let Some(stored) = pending.by_network.get_mut(&self.network).and_then(|tasks| tasks.get_mut(&self.number)) {
            *stored = Some(task);
        }
    }

    pub fn release(&self) {
        self.released.call_once(|| drop(self.connections.0.lock().remove(self.network, self.number)));
    }
}

impl Drop for PendingPermit {
    fn drop(&mut self) {
        self.release();
    }
}
