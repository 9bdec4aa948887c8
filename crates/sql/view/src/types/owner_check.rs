//! Asks whether the owner of a view or a sink still has the rights to run it.
//!
//! A view or a sink reads its inputs with the rights of its owner. If the owner loses one, no further rows may leave
//! through it. Rights are known to the SQL engine in a higher layer, which starts after the views. It registers its
//! check here.
//!
//! Invariant: until the engine has started, every verdict is `Unknown` if any SQL object (*definition*) has an owner.
//! So no row leaves unchecked after a restart.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};

use daybook_command::DefinitionId;
use daybook_connector_statements::sink::SinkTableName;
use daybook_handle::ShardClient;
use parking_lot::RwLock;

/// All relations without one count together, and have no limit except the totals.
pub type LimitedOwner = Option<Arc<str>>;

/// Knows the rights of owners.
pub trait OwnerCheck: Send + Sync {
    /// Decides whether the owner of a definition may still run it. The answer holds for all rows that were read before
    /// the call. It is cheap while rights and definitions are unchanged.
    fn verdict(&self, definition: DefinitionId) -> OwnerVerdict;

    /// The user against whose share of memory, disk and files a definition counts. `None` for an administrator.
    fn limited_owner(&self, definition: DefinitionId) -> LimitedOwner;
}

/// Whether the rows of a definition may leave it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum OwnerVerdict {
    Allowed,
    /// The engine has not started yet, or the definition was dropped.
    Unknown,
    /// The reason and the remedy. They name only what the definition itself names.
    Stopped(String),
    /// A sink of a schema or a source may send only its other tables. The reasons name no table that the owner cannot
    /// see.
    WithoutTables(Arc<BTreeMap<SinkTableName, String>>),
}

/// The check of the engine, which starts after the views.
#[derive(Default)]
pub(crate) struct OwnerCheckSlot(RwLock<Option<Weak<dyn OwnerCheck>>>);

impl OwnerCheckSlot {
    pub fn set(&self, check: Weak<dyn OwnerCheck>) {
        *self.0.write() = Some(check);
    }

    pub fn limited_owner(&self, definition: DefinitionId) -> LimitedOwner {
        let check = self.0.read().as_ref().and_then(Weak::upgrade);
        check?.limited_owner(definition)
    }

    pub fn verdict(&self, definition: DefinitionId, shard: &ShardClient) -> OwnerVerdict {
        let check = self.0.read().as_ref().and_then(Weak::upgrade);
        match check {
            Some(check) => check.verdict(definition),
            None if shard.definitions().all().any(|each| each.owner.is_some()) => OwnerVerdict::Unknown,
            None => OwnerVerdict::Allowed,
        }
    }
}
