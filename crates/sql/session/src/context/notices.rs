//! The queue of *notices*: warnings and remarks that a client receives while a statement runs, in addition to its
//! result. Any part of a statement can add one, also from another thread, and the protocol sends them. The queue is
//! bounded, and `client_min_messages` filters it.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use daybook_query::SqlError;
use parking_lot::Mutex;
use tokio::sync::Notify;

/// Maximum notices that wait to be sent. Beyond this, the oldest is dropped.
const QUEUED_MAX: usize = 256;

/// The notices of one session, oldest first. A notice has the fields of an error. Clones share the queue.
#[derive(Clone, Debug, Default)]
pub struct Notices(Arc<Queue>);

#[derive(Debug, Default)]
struct Queue {
    notices: Mutex<VecDeque<SqlError>>,
    added: Notify,
    is_disabled: AtomicBool,
}

impl Notices {
    /// Removes the oldest notice. All notices of a statement are queued before its rows end.
    pub fn pop(&self) -> Option<SqlError> {
        self.0.notices.lock().pop_front()
    }

    /// Waits for a notice and removes it. Cancel safe.
    pub async fn wait(&self) -> SqlError {
        loop {
            if let Some(notice) = self.pop() {
                return notice;
            }
            self.0.added.notified().await;
        }
    }

    pub(crate) fn push(&self, notice: SqlError) {
        let mut notices = self.0.notices.lock();
        if self.0.is_disabled.load(Ordering::Relaxed) || notices.contains(&notice) {
            return;
        }
        if notices.len() == QUEUED_MAX {
            notices.pop_front();
        }
        notices.push_back(notice);
        self.0.added.notify_one();
    }

    /// Applies the value of `client_min_messages`.
    pub(crate) fn set_level(&self, level: &str) {
        let is_disabled = ["warning", "error"].iter().any(|higher| level.eq_ignore_ascii_case(higher));
        self.0.is_disabled.store(is_disabled, Ordering::Relaxed);
    }
}

/// Formats a count with its noun: "1 record", "2 records".
pub(crate) fn counted(count: u64, noun: &str) -> String {
    format!("{count} {noun}{}", if count == 1 { "" } else { "s" })
}
