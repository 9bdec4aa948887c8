//! The commands for the leases under which a member runs a sink, a changelog or a watermark.
//!
//! Such work must run on one member at a time, which need not be the leader. So each definition has a sequence of
//! numbered *leases*. A member takes the next one when the current one is no longer renewed. Each proposal of the
//! holder begins with `CheckLease`, so a member that was replaced cannot write, even if it does not know that yet.
//!
//! A *command* is a request in an entry of the replicated log. Every member executes it when the entry is committed,
//! which is called *apply*, and can then still refuse it.
//!
//! A *sink* writes to another system, a *changelog* writes the changes of a view to a topic, and a *watermark* says up
//! to which event time a table is complete. Each belongs to a *definition*, the stored result of a `CREATE` statement.

use daybook_types::codec::Codec;
use daybook_types::{Lsn, NodeId};
use serde::{Deserialize, Serialize};

use crate::DefinitionId;
use crate::declare::EstimatedSize;

/// Names one lease. It ends when the next one is taken, and when the definition is altered or dropped.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, Codec)]
pub struct LeaseId {
    pub definition: DefinitionId,
    /// The entry that last changed the text of the definition.
    pub altered: Lsn,
    /// Counts the leases of the definition. Each leader holds number 0 during its term, without taking it.
    pub number: u64,
}

/// Ends the lease `replaces`, and gives the next one to `holder`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Codec)]
pub struct TakeLease {
    pub replaces: LeaseId,
    pub holder: NodeId,
    /// The command is refused if `replaces` was renewed less than this long before the entry.
    pub unused_ms: u32,
}

/// Renews a lease. If it has ended, the next `commands` commands of the entry are skipped, and get this command's outcome.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Codec)]
pub struct CheckLease {
    pub lease: LeaseId,
    pub commands: u32,
}

impl EstimatedSize for TakeLease {}

impl EstimatedSize for CheckLease {}
