//! Limits how much of something each user can have at once, such as HTTP connections, so that one user cannot take all
//! of it.
//!
//! Each user gets a semaphore. The maximum is passed with every call, because an administrator can change it while
//! permits are taken.

use std::collections::HashMap;
use std::sync::Arc;

use daybook_auth::Identity;
use parking_lot::Mutex;
use tokio::sync::Semaphore;

/// Gives each user a semaphore.
#[derive(Default)]
pub struct UserLimit {
    by_user: Mutex<HashMap<String, Permits>>,
}

struct Permits {
    free: Arc<Semaphore>,
    /// Free or taken.
    total: usize,
}

impl UserLimit {
    /// Returns the semaphore of the client's user, which may now have `max` permits. `None` if the user has no limit.
    pub fn of(&self, client: &Identity, max: Option<usize>) -> Option<Arc<Semaphore>> {
        let max = max?.min(Semaphore::MAX_PERMITS);

        // Users without permits are removed only when the map is full, so that a call takes constant time on average.
        let mut by_user = self.by_user.lock();
        if by_user.len() == by_user.capacity() {
            by_user.retain(|_, permits| Arc::strong_count(&permits.free) > 1);
            let users = by_user.len();
            by_user.reserve(users);
        }
        let entry = by_user.entry(client.name().to_owned());
        let permits = entry.or_insert_with(|| Permits { free: Arc::new(Semaphore::new(max)), total: max });

        // After a limit was lowered, later calls remove the permits that are still taken now.
        if permits.total > max {
            permits.total -= permits.free.forget_permits(permits.total - max);
        } else {
            permits.free.add_permits(max - permits.total);
            permits.total = max;
        }
        Some(Arc::clone(&permits.free))
    }
}
