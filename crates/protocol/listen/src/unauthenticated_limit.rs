//! Counts, per address, the connections whose clients have not signed in, so that one address cannot occupy a listener.

use std::collections::HashMap;
use std::collections::hash_map::Entry;
use std::net::{IpAddr, Ipv6Addr};
use std::sync::{Arc, Once};

use parking_lot::Mutex;

/// Has at most one entry per open connection.
#[derive(Clone, Debug, Default)]
pub(crate) struct PendingCounts(Arc<Mutex<HashMap<IpAddr, usize>>>);

/// One counted connection, until it is released or dropped.
#[derive(Debug)]
pub(crate) struct PendingPermit {
    counts: PendingCounts,
    network: IpAddr,
    released: Once,
}

impl PendingCounts {
    /// Counts a connection of `address` until the permit is dropped. `None` if the address already has `count_max`
    /// connections. The first connection is always admitted.
    pub fn acquire(&self, address: IpAddr, count_max: usize) -> Option<PendingPermit> {
        let network = match address.to_canonical() {
            // One IPv6 host can use any address of its /64 network.
            IpAddr::V6(address) => Ipv6Addr::from_bits(address.to_bits() >> 64 << 64).into(),
            address => address,
        };
        let mut counts = self.0.lock();
        let count = counts.entry(network).or_default();
        (*count < count_max.max(1)).then(|| {
            *count += 1;
            PendingPermit { counts: self.clone(), network, released: Once::new() }
        })
    }
}

impl PendingPermit {
    pub fn release(&self) {
        self.released.call_once(|| {
            if let Entry::Occupied(mut count) = self.counts.0.lock().entry(self.network) {
                *count.get_mut() -= 1;
                if *count.get() == 0 {
                    count.remove();
                }
            }
        });
    }
}

impl Drop for PendingPermit {
    fn drop(&mut self) {
        self.release();
    }
}
