//! Lets a standby serve reads if it starts while the primary region is down.
//!
//! A member normally opens its client ports only after it has caught up with a leader. A standby is needed most when
//! there is none. So it opens them when it has applied its own log as far as before the restart. It then never shows
//! older data than it has shown before.
//!
//! A *standby* is a member in a second region that receives the log but has no vote. `main` is shard 0, the log that
//! all members have, and `replays_to` is the entry up to which it replays after the restart.

use std::time::Duration;

use daybook_handle::ShardHandle;
use tokio::time::{Instant, sleep};

const CHECK_INTERVAL: Duration = Duration::from_millis(200);
/// After a power failure, a data shard can lack what shard 0 had applied. The replay then ends at an earlier entry.
const STALLED_REPLAY_MAX: Duration = Duration::from_secs(30);

/// Resolves when the member has found no leader, and has applied what it had applied before its restart. Never resolves
/// in the primary region, or on a member that has not served clients before.
pub(crate) async fn until_readable(main: &ShardHandle) {
    let mut applied = main.applied();
    let mut progress_at = Instant::now();

    loop {
        sleep(CHECK_INTERVAL).await;
        if main.applied() > applied {
            applied = main.applied();
            progress_at = Instant::now();
        }

        let replays_to = main.status().borrow().replays_to;
        let has_replayed = applied >= replays_to || progress_at.elapsed() >= STALLED_REPLAY_MAX;
        let has_served = main.member_infos().get(main.node()).is_some_and(|info| info.listeners.is_some());
        let has_failed = main.status().borrow().failure.is_some();
        if has_replayed && has_served && !has_failed && main.serves_without_leader() {
            tracing::warn!(lsn = applied.0, "the primary region does not answer; serving stale reads");
            return;
        }
    }
}
