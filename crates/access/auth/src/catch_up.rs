//! Keeps a member that is behind from refusing credentials that it has not received yet. For example, a user is created
//! through the leader, and signs in at a follower a moment later.
//!
//! Clients do not repeat a sign-in after "wrong password". So before a member gives that answer, it applies all that the
//! leader has committed. If it cannot do that soon, it answers "try again". It does the same for an unknown user and for
//! a wrong password, so the answer does not reveal which users exist.
//!
//! Anyone can cause this work. All waiting clients therefore share one read barrier, and barriers have a least interval.
//!
//! The methods extend `Access` (`access.rs`), which signs clients in. Its `shard` is the replicated log with the users.
//! `shard.catch_up()` is the *read barrier*: it asks the leader for its commit index, and waits until this member has
//! applied that entry.

use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::{Instant, sleep_until, timeout};

use crate::{Access, SignInError};

const WAIT_MAX: Duration = Duration::from_secs(1);
const INTERVAL_MIN: Duration = Duration::from_millis(50);
/// How long a failure to catch up counts as recent. That is as long as the limit on password guessing remembers a
/// failure.
const RECENT_MAX: Duration = Duration::from_secs(60);

#[derive(Default)]
pub(crate) struct CatchUp {
    /// Locked while a barrier runs.
    last: tokio::sync::Mutex<Option<Barrier>>,
    failed_at: Mutex<Option<Instant>>,
}

#[derive(Clone, Copy)]
struct Barrier {
    began: Instant,
    /// `None` if its client has left before it ended.
    has_passed: Option<bool>,
}

impl Access {
    /// Returns when this member has every change of users and tokens that was acknowledged before the call. Fails with
    /// `Unavailable` if that takes too long.
    pub(crate) async fn catch_up(&self) -> Result<(), SignInError> {
        if !self.0.shard.is_replicated() {
            return Ok(());
        }

        let arrived = Instant::now();
        let mut last = self.0.catch_up.last.lock().await;
        // While this call waited for the lock, another client may have run a barrier. Its result counts only if it
        // began after this call. An earlier barrier could miss the change that this client relies on.
        let shared = last.filter(|barrier| barrier.began > arrived).and_then(|barrier| barrier.has_passed);
        let has_passed = match shared {
            Some(has_passed) => has_passed,
            None => self.run_barrier(&mut last).await,
        };
        has_passed.then_some(()).ok_or(SignInError::Unavailable)
    }

    /// Whether [`Self::catch_up`] has failed so recently that correct passwords may have been counted as wrong.
    pub(crate) fn was_behind(&self) -> bool {
        self.0.catch_up.failed_at.lock().is_some_and(|at| at.elapsed() < RECENT_MAX)
    }

    async fn run_barrier(&self, last: &mut Option<Barrier>) -> bool {
        if let Some(earlier) = *last {
            sleep_until(earlier.began + INTERVAL_MIN).await;
        }

        let barrier = last.insert(Barrier { began: Instant::now(), has_passed: None });
        let has_passed = matches!(timeout(WAIT_MAX, self.0.shard.catch_up()).await, Ok(Ok(())));
        barrier.has_passed = Some(has_passed);
        if !has_passed {
            *self.0.catch_up.failed_at.lock() = Some(Instant::now());
        }
        has_passed
    }
}
