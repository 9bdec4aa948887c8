//! Stores the persistent subscriptions to events, whose position the server remembers for its clients, as in KurrentDB.
//!
//! Each has a name and a body with its settings and progress, which only the service that runs it interprets. Apply
//! checks only whether the name exists. So saving the progress cannot bring back a subscription that was just deleted.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use daybook_command::{DeleteSubscription, PutSubscription, SubscriptionMustBe, SubscriptionRefusal};

/// Subscriptions by name.
#[derive(Clone, Debug, Default)]
pub struct Subscriptions {
    bodies: BTreeMap<String, Bytes>,
    changed: BTreeSet<String>,
}

impl Subscriptions {
    pub fn put(&mut self, put: &PutSubscription) -> Result<(), SubscriptionRefusal> {
        let is_known = self.bodies.contains_key(&put.name);
        match (put.only_if, is_known) {
            (SubscriptionMustBe::New, true) => return Err(SubscriptionRefusal::Exists),
            (SubscriptionMustBe::Known, false) => return Err(SubscriptionRefusal::Unknown),
            _ => {}
        }
        // Copy the body, so that a small slice does not keep the whole entry in memory.
        self.bodies.insert(put.name.clone(), Bytes::copy_from_slice(&put.body));
        self.changed.insert(put.name.clone());
        Ok(())
    }

    pub fn delete(&mut self, delete: &DeleteSubscription) -> Result<(), SubscriptionRefusal> {
        self.bodies.remove(&delete.name).ok_or(SubscriptionRefusal::Unknown)?;
        self.changed.insert(delete.name.clone());
        Ok(())
    }

    /// Restores a value from a checkpoint.
    pub fn restore(&mut self, name: String, body: Bytes) {
        self.bodies.insert(name, body);
    }

    /// The name and the stored body of each subscription, sorted by name.
    pub fn all(&self) -> impl Iterator<Item = (&str, &Bytes)> {
        self.bodies.iter().map(|(name, body)| (name.as_str(), body))
    }

    /// What changed since the last call; `None`: deleted.
    pub fn take_changes(&mut self) -> Vec<(String, Option<Bytes>)> {
        std::mem::take(&mut self.changed)
            .into_iter()
            .map(|name| {
                let body = self.bodies.get(&name).cloned();
                (name, body)
            })
            .collect()
    }
}

#[cfg(test)]
mod tests;
