//! The memory of requests that are being received. It is reserved as bytes arrive, never for an announced length.
//!
//! A user may hold at most as much as remains free, so some memory always remains for other users. A request that does
//! not fit is refused: incomplete requests that waited for each other's memory would never finish.

use std::collections::HashMap;
use std::sync::Arc;

use parking_lot::Mutex;
use thiserror::Error;

/// Limits the memory that the unfinished requests of each user can hold. Clones share the budget.
#[derive(Clone, Debug)]
pub struct UploadBudget(Arc<Mutex<Reserved>>);

#[derive(Debug)]
struct Reserved {
    free_bytes: usize,
    by_user: HashMap<Arc<str>, usize>,
}

/// The memory of one request, until it is dropped.
#[derive(Debug)]
pub struct Upload {
    budget: UploadBudget,
    user: Arc<str>,
    bytes: usize,
}

#[derive(Debug, Error)]
#[error("the unfinished requests of this user need too much memory; send fewer large requests at a time")]
pub struct UploadsFull;

impl UploadBudget {
    /// The usual limit for one user.
    pub const USER_BYTES: usize = 256 * 1024 * 1024;

    /// Creates a budget in which one user can hold up to `user_bytes_max`, and all together less than twice that.
    pub fn new(user_bytes_max: usize) -> Self {
        Self(Arc::new(Mutex::new(Reserved { free_bytes: 2 * user_bytes_max, by_user: HashMap::new() })))
    }

    /// Starts to count the memory of a request of `user`. Nothing is reserved until [`Upload::resize`].
    pub fn begin(&self, user: &str) -> Upload {
        Upload { budget: self.clone(), user: user.into(), bytes: 0 }
    }
}

impl Upload {
    /// Sets the reserved memory. Only an increase can fail.
    pub fn resize(&mut self, bytes: usize) -> Result<(), UploadsFull> {
        if bytes == self.bytes {
            return Ok(());
        }

        let mut reserved = self.budget.0.lock();
        let of_user = reserved.by_user.get(&self.user).unwrap_or(&0) - self.bytes + bytes;
        let free_bytes = (reserved.free_bytes + self.bytes).saturating_sub(bytes);
        if bytes > self.bytes && of_user > free_bytes {
            return Err(UploadsFull);
        }

        match of_user {
            0 => reserved.by_user.remove(&self.user),
            _ => reserved.by_user.insert(Arc::clone(&self.user), of_user),
        };
        reserved.free_bytes = free_bytes;
        self.bytes = bytes;
        Ok(())
    }

    pub fn release(&mut self) {
        let _ = self.resize(0);
    }
}

impl Drop for Upload {
    fn drop(&mut self) {
        self.release();
    }
}

#[cfg(test)]
mod tests;
