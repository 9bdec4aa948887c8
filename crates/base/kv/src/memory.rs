//! The keys of an index store that has no files. Readers keep the version that they started with.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};

use bytes::Bytes;

use crate::{Op, Space};

/// Values by the tag of their space and their key.
type Keys = BTreeMap<(u8, Bytes), Bytes>;

#[derive(Default)]
pub(crate) struct Memory(Mutex<Arc<Keys>>);

/// The keys as of one moment.
pub(crate) struct Version(Arc<Keys>);

impl Memory {
    pub fn version(&self) -> Version {
        Version(Arc::clone(&self.0.lock().unwrap_or_else(PoisonError::into_inner)))
    }

    pub fn commit(&self, batch: Vec<Op>) {
        let mut current = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let keys = Arc::make_mut(&mut current);
        for op in batch {
            match op {
                Op::Put { space, key, value } => keys.insert((space.tag(), key), value),
                Op::Remove { space, key } => keys.remove(&(space.tag(), key)),
            };
        }
    }
}

impl Version {
    pub fn get(&self, space: Space, key: &[u8]) -> Option<Bytes> {
        self.0.get(&(space.tag(), Bytes::copy_from_slice(key))).cloned()
    }

    /// The keys and values from `from` on, ascending, for as long as `wanted` accepts the key.
    pub fn take_while(&self, space: Space, from: &[u8], wanted: impl Fn(&[u8]) -> bool) -> Vec<(Bytes, Bytes)> {
        self.0
            .range((space.tag(), Bytes::copy_from_slice(from))..)
            .take_while(|((tag, key), _)| *tag == space.tag() && wanted(key))
            .map(|((_, key), value)| (key.clone(), value.clone()))
            .collect()
    }
}
