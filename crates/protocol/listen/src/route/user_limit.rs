//! A limit that applies to each user separately, and not to administrators.

use std::collections::HashMap;
use std::sync::Arc;

use daybook_auth::Identity;
use parking_lot::Mutex;
use tokio::sync::Semaphore;

/// Gives each user a semaphore with the same number of permits.
pub struct UserLimit {
    permits: usize,
    by_user: Mutex<HashMap<String, Arc<Semaphore>>>,
}

impl UserLimit {
    pub fn new(permits: usize) -> Self {
        Self { permits, by_user: Mutex::default() }
    }

    /// Returns the semaphore of the client's user, or `None` for an administrator.
    pub fn of(&self, client: &Identity) -> Option<Arc<Semaphore>> {
        if client.is_administrator() {
            return None;
        }

        // Users without permits are removed only when the map is full, so that a call takes constant time on average.
        let mut by_user = self.by_user.lock();
        if by_user.len() == by_user.capacity() {
            by_user.retain(|_, semaphore| Arc::strong_count(semaphore) > 1);
            let users = by_user.len();
            by_user.reserve(users);
        }
        let entry = by_user.entry(client.name().to_owned());
        Some(Arc::clone(entry.or_insert_with(|| Arc::new(Semaphore::new(self.permits)))))
    }
}
