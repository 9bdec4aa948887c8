//! Keeps the inputs of a statement or a transaction readable at its LSN.
//!
//! A read undoes the changes after its LSN, but a relation retains only its recent ones. While a *pin* exists, the
//! relation also keeps the changes after the pinned LSN, and its frozen states from before a large step. A pin is
//! limited (`history.rs`, `relation/states.rs`), and an erasure ignores it.

use std::sync::Arc;

use daybook_types::Lsn;

use crate::read::handle::ViewHandle;
use crate::relation::StoredRelation;

/// Pins of some relations. A clone shares them, and the last one releases them.
#[derive(Clone, Default)]
pub struct Pins(Vec<Arc<Pin>>);

struct Pin {
    relation: Arc<StoredRelation>,
    lsn: Lsn,
}

impl Pins {
    /// Does not bring back the changes that a relation has already removed.
    pub fn new<'r>(relations: impl Iterator<Item = &'r ViewHandle>, lsn: Lsn) -> Self {
        let pin = |relation: &ViewHandle| {
            relation.shared.pinned.add(lsn);
            Arc::new(Pin { relation: Arc::clone(&relation.shared), lsn })
        };
        Self(relations.map(pin).collect())
    }

    /// Shares the pins of `other` for the relations that have none yet.
    pub fn add(&mut self, other: &Self) {
        for pin in &other.0 {
            if !self.0.iter().any(|own| Arc::ptr_eq(&own.relation, &pin.relation)) {
                self.0.push(Arc::clone(pin));
            }
        }
    }
}

impl Drop for Pin {
    fn drop(&mut self) {
        self.relation.pinned.remove(self.lsn);
    }
}

impl std::fmt::Debug for Pins {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_list().entries(self.0.iter().map(|pin| pin.lsn)).finish()
    }
}
