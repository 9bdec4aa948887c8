//! Terms: the 64-bit hashes under which the positions of a type, a tag or an id are indexed.
//!
//! Under rules version 3, only the seed of the hash separates the three kinds, and similar short names of different
//! kinds collide. From version 4 on, the kind is part of the hashed bytes. Earlier events keep their hashes, so a lookup
//! uses one hash below the position of the upgrade, and the other from there on.

use daybook_kv::KvError;
use daybook_types::Position;
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

use crate::index::StreamIndex;
use crate::lookup::{Order, ReadLimit};

#[derive(Clone, Copy, Debug)]
pub(crate) struct IndexTerm {
    kind: u8,
    seeded: u64,
}

impl IndexTerm {
    pub fn of_type(name: &[u8]) -> Self {
        Self::new(1, name)
    }

    pub fn of_tag(tag: &[u8]) -> Self {
        Self::new(2, tag)
    }

    /// For the id of an event without a stream.
    pub fn of_id(id: u64) -> Self {
        Self::new(3, &id.to_le_bytes())
    }

    fn new(kind: u8, name: &[u8]) -> Self {
        Self { kind, seeded: xxh3_64_with_seed(name, kind.into()) }
    }

    fn separated(self) -> u64 {
        let mut bytes = [self.kind; 9];
        bytes[1..].copy_from_slice(&self.seeded.to_le_bytes());
        xxh3_64(&bytes)
    }
}

impl StreamIndex {
    /// The hash under which new events are indexed.
    pub(crate) fn hash_of(&self, term: IndexTerm) -> u64 {
        if self.separated_from.get().is_some() { term.separated() } else { term.seeded }
    }

    /// The next positions of `term`, beginning with `from`. Empty only if there are no more.
    pub(crate) fn positions_of(
        &self,
        term: IndexTerm,
        from: Position,
        order: Order,
        limit: ReadLimit,
    ) -> Result<Vec<Position>, KvError> {
        let read = |hash| self.term_positions(hash, from, order, limit);
        let Some(&boundary) = self.separated_from.get() else { return read(term.seeded) };

        let found = read(if from < boundary { term.seeded } else { term.separated() })?;
        match order {
            Order::Ascending if found.is_empty() && from < boundary => read(term.separated()),
            Order::Descending if found.is_empty() && from >= boundary && boundary > Position(0) => read(term.seeded),
            _ => Ok(found),
        }
    }
}
