//! The proposals that the shard has accepted, but not yet put into an entry or forwarded to the leader.
//!
//! The proposer takes them from the front in batches, each of which fits into one entry. A proposal is never divided,
//! so all its commands become visible at one LSN. A batch that the leader did not append returns to the front, which
//! keeps the order.
//!
//! A *proposal* is the commands of one caller. The *proposer* is the shard's task that turns proposals into entries of
//! the Raft log.

use std::collections::VecDeque;

use daybook_command::{Proposal, ProposeError};
use daybook_types::ENTRY_BYTES_MAX;
use tokio::time::Instant;

/// Bytes are limited by the proposal channel.
const PROPOSALS_MAX: usize = 64 * 1024;

#[derive(Default)]
pub(crate) struct ProposalQueue {
    waiting: VecDeque<Queued>,
    bytes: usize,
}

pub(crate) struct Queued {
    pub proposal: Proposal,
    pub since: Instant,
}

impl ProposalQueue {
    pub fn has_room(&self) -> bool {
        self.waiting.len() < PROPOSALS_MAX
    }

    pub fn first(&self) -> Option<&Proposal> {
        self.waiting.front().map(|queued| &queued.proposal)
    }

    /// An upper bound of the size of the next batch; `None` if nothing waits.
    pub fn batch_bytes(&self) -> Option<usize> {
        self.first().map(|first| self.bytes.min(ENTRY_BYTES_MAX).max(first.bytes))
    }

    pub fn push(&mut self, queued: Queued) {
        self.bytes += queued.proposal.bytes;
        self.waiting.push_back(queued);
    }

    /// Returns a batch to the front.
    pub fn put_back(&mut self, batch: Vec<Queued>) {
        for queued in batch.into_iter().rev() {
            self.bytes += queued.proposal.bytes;
            self.waiting.push_front(queued);
        }
    }

    /// Takes proposals while they match and fit one entry. A larger proposal gets its own entry.
    pub fn take_batch(&mut self, matches: impl Fn(&Proposal) -> bool) -> impl Iterator<Item = Queued> {
        let mut count = 0;
        let mut bytes = 0;
        for Queued { proposal, .. } in &self.waiting {
            if count > 0 && (bytes + proposal.bytes > ENTRY_BYTES_MAX || !matches(proposal)) {
                break;
            }
            count += 1;
            bytes += proposal.bytes;
        }
        self.bytes -= bytes;
        self.waiting.drain(..count)
    }

    pub fn refuse(&mut self, error: &ProposeError, is_refused: impl Fn(&Queued) -> bool) {
        for queued in std::mem::take(self).waiting {
            if is_refused(&queued) { queued.proposal.refuse(error.clone()) } else { self.push(queued) }
        }
    }
}
