//! Lets apply in one shard wait for another shard of the same member.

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
