//! Chooses the protocol that all members of a classic Kafka group use. For consumers, a protocol is an assignor, such
//! as `range`.
//!
//! Each member lists the protocols that it supports when it joins. A member is admitted only if it shares one with all
//! others, and each rebalance ends with a vote among the shared ones.
//!
//! Invariant of [`ProtocolCounts`]: it maps each name to the number of members that support it, and has no zero counts.

use std::collections::HashMap;
use std::sync::Arc;

use bytes::Bytes;
use daybook_types::codec::{Codec, DecodeError, Reader, Writer};

use crate::request::Protocol;

/// One member's protocols in its order of preference; names are unique.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Protocols(Vec<Protocol>);

impl Protocols {
    /// Stores the protocols that a member supports. Only the first protocol of each name is kept, so that no member has
    /// two votes. Metadata is copied, because a slice would keep the whole request buffer alive.
    pub fn new(given: &[Protocol]) -> Self {
        let mut unique: Vec<Protocol> = Vec::new();
        for protocol in given {
            if unique.iter().all(|known| known.name != protocol.name) {
                unique.push(Protocol {
                    name: protocol.name.clone(),
                    metadata: Bytes::copy_from_slice(&protocol.metadata),
                });
            }
        }
        Self(unique)
    }

    pub fn names(&self) -> impl Iterator<Item = &Arc<str>> {
        self.0.iter().map(|protocol| &protocol.name)
    }

    pub fn list(&self) -> &[Protocol] {
        &self.0
    }

    pub fn metadata(&self, name: &str) -> Option<&Bytes> {
        self.0.iter().find(|protocol| &*protocol.name == name).map(|protocol| &protocol.metadata)
    }

    /// Memory held.
    pub fn bytes(&self) -> usize {
        self.0.iter().map(entry_bytes).sum()
    }
}

/// Includes overhead for the entry, so that empty names also count towards the limit.
pub(crate) fn entry_bytes(protocol: &Protocol) -> usize {
    const ENTRY_BYTES: usize = 64;
    ENTRY_BYTES + protocol.name.len() + protocol.metadata.len()
}

#[derive(Debug, Default)]
pub(crate) struct ProtocolCounts(HashMap<Arc<str>, usize>);

impl ProtocolCounts {
    pub fn add(&mut self, protocols: &Protocols) {
        for name in protocols.names() {
            *self.0.entry(name.clone()).or_default() += 1;
        }
    }

    pub fn remove(&mut self, protocols: &Protocols) {
        for name in protocols.names() {
            if let Some(count) = self.0.get_mut(name) {
                *count -= 1;
                if *count == 0 {
                    self.0.remove(name);
                }
            }
        }
    }

    /// Whether all of `members_count` members know the protocol.
    pub fn is_known_to_all(&self, name: &str, members_count: usize) -> bool {
        self.0.get(name).copied().unwrap_or(0) == members_count
    }
}

/// Every member votes for its first protocol that all members support; the most votes win. Kafka breaks ties
/// arbitrarily; here the member that joined first decides, so that the result is deterministic.
pub(crate) fn elect<'a>(
    members: impl Iterator<Item = &'a Protocols>,
    tally: &ProtocolCounts,
    members_count: usize,
) -> Option<Arc<str>> {
    let mut votes: Vec<(&Arc<str>, usize)> = Vec::new();
    for protocols in members {
        let Some(choice) = protocols.names().find(|name| tally.is_known_to_all(name, members_count)) else { continue };
        match votes.iter_mut().find(|(name, _)| *name == choice) {
            Some((_, count)) => *count += 1,
            None => votes.push((choice, 1)),
        }
    }
    let most = votes.iter().map(|(_, count)| *count).max()?;
    votes.into_iter().find(|(_, count)| *count == most).map(|(name, _)| name.clone())
}

impl Codec for Protocols {
    fn write(&self, out: &mut Writer) {
        out.put(&self.0);
    }

    fn read(from: &mut Reader) -> Result<Self, DecodeError> {
        Ok(Self::new(&from.get::<Vec<Protocol>>()?))
    }
}
