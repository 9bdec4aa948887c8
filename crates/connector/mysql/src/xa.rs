//! Holds the changes of MySQL's XA (two-phase) transactions until it is known whether they commit.
//!
//! The binlog has their rows at `XA PREPARE`, and the commit or rollback only later, after other transactions. The
//! source must not publish the rows before that.
//!
//! The events are held in memory. After a restart, the binlog is read again from the oldest XA transaction that has not
//! ended.

use std::collections::{BTreeSet, VecDeque};

use daybook_connector_api::source::CaptureError;
use daybook_connector_statements::source::TableName;
use mysql_async::Row;
use mysql_async::binlog::events::Event;
use mysql_async::prelude::Queryable;

use crate::binlog::event::xid;
use crate::connection::{Connection, answer, cell};
use crate::gtid::GtidSet;

/// For all transactions together. If one that does not fit commits, its tables are copied again.
const HELD_BYTES_MAX: usize = 256 * 1024 * 1024;
/// More than the commits that can be in the binlog and not yet visible.
const RECENT_COMMITS_MAX: usize = 1024;

#[derive(Debug, Default)]
pub(crate) struct HeldEvents {
    pub events: Vec<Event>,
    pub tables: BTreeSet<TableName>,
    pub is_too_large: bool,
    bytes: usize,
}

#[derive(Debug, Default)]
pub(crate) struct PreparedTransactions {
    /// Oldest first, each with its name and the position before it.
    waiting: Vec<(String, GtidSet, HeldEvents)>,
    bytes: usize,
    recent_commits: VecDeque<String>,
}

impl PreparedTransactions {
    pub fn hold(&self, held: &mut HeldEvents, event: &Event) {
        held.bytes += size_of::<Event>() + event.data().len();
        if held.is_too_large || self.bytes + held.bytes > HELD_BYTES_MAX {
            held.events = Vec::new();
            held.bytes = 0;
            held.is_too_large = true;
        } else {
            held.events.push(event.clone());
        }
    }

    pub fn prepare(&mut self, xid: String, before: GtidSet, held: HeldEvents) {
        self.bytes += held.bytes;
        self.waiting.push((xid, before, held));
    }

    /// Removes a prepared XA transaction that has ended, and returns its events. Returns `None` if it was prepared
    /// before the source was created.
    pub fn end(&mut self, xid: &str) -> Option<HeldEvents> {
        self.recent_commits.truncate(RECENT_COMMITS_MAX);
        self.recent_commits.push_front(xid.to_owned());

        let (_, _, held) = self.waiting.remove(self.waiting.iter().position(|(name, ..)| name == xid)?);
        self.bytes -= held.bytes;
        Some(held)
    }

    pub fn before_oldest(&self) -> Option<&GtidSet> {
        self.waiting.first().map(|(_, before, _)| before)
    }

    /// Asks the server whether the recent XA commits have finished. MariaDB can count an XA commit in the position of a
    /// snapshot before its changes are visible.
    pub async fn are_commits_visible(&mut self, connection: &mut Connection) -> Result<bool, CaptureError> {
        if self.recent_commits.is_empty() {
            return Ok(true);
        }

        let name = |row: Row| {
            let (global, branch) = cell(&row, 3).split_at_checked(row.get_opt(1)?.ok()?)?;
            Some(xid(global, branch))
        };
        let unfinished = answer(connection.inner.query_map("XA RECOVER", name), &connection.account).await?;
        let is_reused = |xid: &String| self.waiting.iter().any(|(name, ..)| name == xid);
        self.recent_commits.retain(|xid| unfinished.iter().flatten().any(|name| name == xid) && !is_reused(xid));
        Ok(self.recent_commits.is_empty())
    }
}
