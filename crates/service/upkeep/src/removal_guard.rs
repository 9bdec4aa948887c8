//! Checks the requests that remove records, so that a placed table or view never loses its input before a majority of the
//! voters has its state (decision 215). Retention and compaction wait for the same reports through [`crate::Holds`].

use std::collections::BTreeSet;
use std::fmt::Debug;
use std::sync::OnceLock;
use std::time::Duration;

use daybook_handle::ShardHandle;
use daybook_types::{NodeRole, TopicId};
use thiserror::Error;
use tokio::time::{Instant, sleep, timeout_at};

/// How long a request waits for reports that are older than the last statement, and for a move that has begun.
const WAIT_MAX: Duration = Duration::from_secs(5);
const CHECK_INTERVAL: Duration = Duration::from_millis(100);

/// How a request removes records.
#[derive(Clone, Copy, Debug)]
pub enum Removal {
    Trim,
    Scavenge,
    /// The topic is deleted, or stops being an event topic.
    Deletion,
}

/// Knows which placed tables and views the voters have stored.
pub trait VoterCopies: Debug + Send + Sync + 'static {
    /// Those of `topics` from which `removal` could take the input of a relation that is not on a majority of the voters.
    fn lacking(&self, removal: Removal, topics: &[TopicId]) -> BTreeSet<TopicId>;
}

/// Why a removal is refused. It names no relation, because the client may not be allowed to see it.
#[derive(Clone, Copy, Debug, Error, PartialEq, Eq)]
#[error(
    "a table or a view with the option members could not be built again without these records, and a majority of the \
     voters has not reported a copy of it; find it with `daybook cluster status`, run ALTER … RESET (members), and try \
     again when daybook.placements shows it as live on the voters"
)]
pub struct NotOnVoters;

/// Decides which removals must be refused. It allows all of them until it is connected.
#[derive(Debug, Default)]
pub struct RemovalGuard(OnceLock<Box<dyn VoterCopies>>);

impl RemovalGuard {
    /// Sets the source of the reports. Only the first call has an effect.
    pub fn connect(&self, copies: impl VoterCopies) {
        self.0.get_or_init(|| Box::new(copies));
    }

    /// Waits a short time until `removal` is safe for all `topics`, and returns those for which it is not.
    pub async fn refused(&self, main: &ShardHandle, removal: Removal, topics: &[TopicId]) -> BTreeSet<TopicId> {
        let Some(copies) = self.0.get().filter(|_| !topics.is_empty() && has_placement(main)) else {
            return BTreeSet::new();
        };

        // This member could miss a new view. If there is no leader, the proposal of the request reports that.
        let deadline = Instant::now() + WAIT_MAX;
        let _ = timeout_at(deadline, main.catch_up()).await;
        loop {
            let lacking = copies.lacking(removal, topics);
            if lacking.is_empty() || Instant::now() >= deadline {
                return lacking;
            }
            sleep(CHECK_INTERVAL).await;
        }
    }
}

/// Whether a voter can lack a relation. In other clusters, a removal does not depend on the reports of SQL processes.
fn has_placement(main: &ShardHandle) -> bool {
    let roles = main.member_roles();
    let has_labels = |node| roles.profile(node).is_some_and(|profile| !profile.labels.is_empty());
    roles.nodes().any(|node| roles.role(node) == NodeRole::Serving || has_labels(node))
}
