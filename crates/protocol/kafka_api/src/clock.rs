//! Reads the wall clock of this node, for Kafka handlers that compare a time with the present, such as the expiry of a
//! sign-in or the age of a transaction. The times that are stored with records come from the log instead.

use std::time::{SystemTime, UNIX_EPOCH};

use daybook_types::TimestampMs;

/// The local clock, for checks made before proposing. The log assigns its own timestamps.
pub(crate) fn now() -> TimestampMs {
    let since_epoch = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    TimestampMs(i64::try_from(since_epoch.as_millis()).unwrap_or(i64::MAX))
}
