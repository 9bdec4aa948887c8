//! Keeps a repeated error from filling the server's log.
//!
//! If a segment is damaged, a consumer or a service retries the same read many times a second, and gets the same error
//! each time. Such callers ask here before they log it.

use std::collections::BTreeMap;
use std::fmt::Display;
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

/// An error that persists is logged again after this time.
const REPEAT_INTERVAL: Duration = Duration::from_secs(3600);
const ERRORS_MAX: usize = 1024;

/// Shared by the whole process, like the log itself.
static LOGGED: Mutex<BTreeMap<String, Instant>> = Mutex::new(BTreeMap::new());

/// Whether to log `error`: true once per hour for each text, and for at most 1,024 texts per hour.
pub fn is_new_error(error: &dyn Display) -> bool {
    let text = error.to_string();
    let now = Instant::now();
    let mut logged = LOGGED.lock().unwrap_or_else(PoisonError::into_inner);
    logged.retain(|_, at| now.duration_since(*at) < REPEAT_INTERVAL);
    logged.len() < ERRORS_MAX && !logged.contains_key(&text) && logged.insert(text, now).is_none()
}
