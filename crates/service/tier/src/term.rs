//! Keeps two copies of a data directory from mixing their histories in the bucket. Before a leader uploads anything of
//! its Raft term, it *claims* the term: it checks that the bucket has nothing of that term or a later one from another
//! process.
//!
//! Restore points and the log are ordered by term. An old copy that takes over can lead in a term that the original has
//! used too. Its entries would be mixed with the original's in a restore, or expire as the older ones.
//!
//! `Tier` (in `tier.rs`) connects one *shard*, a replicated log, on this member to the object store. Its `bucket` is
//! the directory of that shard there. `claimed_term` is the last term that this process has claimed. `Worker` (in
//! `worker.rs`) does the periodic uploads, and its `control` can make the shard begin a new term. A *restore point* is
//! a copy of the shard's whole state in the bucket, and a `LogPart` is an object with some entries of its log.

use std::sync::atomic::Ordering;

use daybook_types::Term;

use crate::error::TierError;
use crate::history::LogPart;
use crate::references::Listing;
use crate::tier::Tier;
use crate::worker::Worker;

/// Limits how many terms a node skips, because each takes a few fsyncs. The original has used one term for each start.
const SKIPPED_TERMS_MAX: u64 = 10_000;

/// The highest term in the bucket, and the name of an object that has it.
type UsedTerm = (Term, String);

impl Tier {
    /// A leader may store restore points and entries of its term only if this returns `None`. A member must pass only
    /// terms in which it leads.
    pub(crate) fn claim_term(&self, term: Term) -> Result<Option<UsedTerm>, TierError> {
        let mut claimed = self.claimed_term.lock();
        if *claimed < term {
            let point = Listing::read(&self.bucket)?.points.pop().map(|point| (point.entry.0, point.name()));
            let part = LogPart::list(&self.bucket)?.pop().map(|part| (part.last.0, part.name()));
            if let Some(used) = point.max(part).filter(|(used, _)| *used >= term) {
                return Ok(Some(used));
            }
            *claimed = term;
        }
        Ok(None)
    }

    /// Whether this process has claimed `term`, or a later one.
    pub(crate) fn has_claimed(&self, term: Term) -> bool {
        *self.claimed_term.lock() >= term
    }
}

impl Worker {
    /// Moves a single node from `term` to one that is not used. In a cluster, this leader has usually been replaced.
    pub(crate) fn skip_terms(&self, term: Term, (used, name): &UsedTerm) -> Result<(), TierError> {
        if self.shard.is_replicated() || used.0 - term.0 > SKIPPED_TERMS_MAX {
            return Err(TierError::TermInUse { url: self.tier.bucket.below(name).url(), term });
        }

        tracing::warn!(term = used.0, "the bucket has a later history of this node; continuing in a new term");
        // From now on, the bucket can have entries with this node's terms and LSNs that are not its own.
        self.tier.has_other_history.store(true, Ordering::Release);
        while self.shard.leads().is_some_and(|leadership| leadership.term <= *used) {
            self.stop.look()?;
            self.runtime.block_on(self.control.begin_new_term())?;
        }
        Ok(())
    }
}
