//! Limits password guessing, per user name and address, and ten times higher per address. One service with an outdated
//! password therefore does not lock out the others on its machine, and no client can lock out a user elsewhere.
//!
//! The counters are a table of fixed size, indexed by a keyed hash, so an attacker can neither grow it nor evict a counter.
//!
//! A counter is the time at which all its failures will be forgotten. Each failure moves that time ahead, by two
//! seconds at a limit of 30 per minute. An attempt is refused if that would move it more than a minute into the future.

use std::hash::{BuildHasher, RandomState};
use std::net::{IpAddr, Ipv6Addr};
use std::sync::Arc;
use std::time::Instant;

use parking_lot::Mutex;
use tokio::sync::OwnedMutexGuard;

const SLOTS: usize = 1 << 15;
const TURNS: usize = 1024;
const WINDOW_US: u64 = 60_000_000;
const ADDRESS_FACTOR: u64 = 10;

pub(crate) struct FailureLimit {
    /// Per slot, the microseconds after `start` at which its failures will be forgotten. Users first, then addresses.
    forgotten_at_us: Mutex<Vec<u64>>,
    turns: Vec<Arc<tokio::sync::Mutex<()>>>,
    hasher: RandomState,
    start: Instant,
    /// The time after which one failure of a user is forgotten.
    cost_us: u64,
}

impl FailureLimit {
    pub fn new(failures_per_minute: u32, start: Instant) -> Self {
        let cost_us = WINDOW_US / u64::from(failures_per_minute.max(1));
        Self {
            forgotten_at_us: Mutex::new(vec![0; 2 * SLOTS]),
            turns: (0..TURNS).map(|_| Arc::default()).collect(),
            hasher: RandomState::new(),
            start,
            cost_us,
        }
    }

    /// Waits for the earlier attempts of this client. Otherwise a correct password, which is cached, could overtake any number
    /// of wrong ones that are not counted yet.
    pub async fn turn(&self, address: IpAddr, user: &str) -> OwnedMutexGuard<()> {
        Arc::clone(&self.turns[self.hasher.hash_one((network(address), user)) as usize % TURNS]).lock_owned().await
    }

    /// Whether the client may learn the result of an attempt. If so, a failure is counted in the same step, so that parallel
    /// attempts cannot exceed the limit.
    pub fn admits(&self, address: IpAddr, user: &str, has_failed: bool, now: Instant) -> bool {
        let network = network(address);
        let counters = [
            (self.hasher.hash_one((network, user)) as usize % SLOTS, self.cost_us),
            (self.hasher.hash_one(network) as usize % SLOTS + SLOTS, self.cost_us / ADDRESS_FACTOR),
        ];
        let now_us = now.saturating_duration_since(self.start).as_micros() as u64;
        let mut table = self.forgotten_at_us.lock();
        let next = counters.map(|(slot, cost_us)| (slot, table[slot].max(now_us) + cost_us));
        let is_admitted = next.iter().all(|(_, at_us)| *at_us <= now_us + WINDOW_US);
        if is_admitted && has_failed {
            next.into_iter().for_each(|(slot, at_us)| table[slot] = at_us);
        }
        is_admitted
    }
}

fn network(address: IpAddr) -> IpAddr {
    match address.to_canonical() {
        // One host usually has a whole /64.
        IpAddr::V6(address) => Ipv6Addr::from_bits(address.to_bits() & (u128::MAX << 64)).into(),
        address => address,
    }
}

#[cfg(test)]
mod tests;
