//! The interface by which one shard can be made to wait for another shard of the same member.
//!
//! A standby receives the logs of its shards separately, but must be able to take over with a state in which they fit
//! together. So consensus asks a *gate* before it applies each committed entry. `ConsistentPrefix` in `daybook-handle`
//! implements the gate. The trait is here, because consensus and that crate do not depend on each other.

use std::fmt::Debug;

use daybook_types::{Lsn, Term};
use tokio::sync::watch;

use crate::Entry;

/// Decides when a committed entry is applied. It cannot change the result. Called on the shard's thread.
pub trait ApplyGate: Debug + Send + Sync + 'static {
    /// Whether the next entry may be applied now.
    fn admits(&self, entry: &Entry) -> bool;

    /// Signals that the answer of [`Self::admits`] may have changed. The shard also asks again at intervals.
    fn changes(&self) -> watch::Receiver<()>;

    /// Receives the last entry of the checkpoint at the start, which can be `None`, and then each applied entry.
    fn note_applied(&self, entry: Option<(Term, Lsn)>);
}
