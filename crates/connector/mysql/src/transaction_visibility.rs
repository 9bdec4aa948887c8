//! Waits until queries on a MySQL server see the transactions that the source has read from its binlog.
//!
//! A server sends a transaction shortly before it makes it visible. If the source read the catalog directly after an
//! `ALTER TABLE` in the binlog, it could get the earlier definition.

use std::time::Duration;

use daybook_connector_api::source::CaptureError;
use tokio::time::{Instant, sleep};

use crate::connection::Connection;
use crate::gtid::GtidSet;

const VISIBILITY_WAIT_MAX: Duration = Duration::from_secs(2);
pub(crate) const VISIBILITY_PAUSE: Duration = Duration::from_millis(10);

/// Fails unless the server shows all transactions of `captured` after a short wait.
pub(crate) async fn wait_until_executed(connection: &mut Connection, captured: &GtidSet) -> Result<(), CaptureError> {
    match has_executed(connection, captured).await? {
        true => Ok(()),
        false => Err(CaptureError::new(format!("the server does not show all transactions of '{captured}'"))),
    }
}

/// Whether the server shows all transactions of `captured` after a short wait.
pub(crate) async fn has_executed(connection: &mut Connection, captured: &GtidSet) -> Result<bool, CaptureError> {
    let deadline = Instant::now() + VISIBILITY_WAIT_MAX;
    while !connection.executed().await?.includes(captured) {
        if Instant::now() >= deadline {
            return Ok(false);
        }
        sleep(VISIBILITY_PAUSE).await;
    }
    Ok(true)
}
