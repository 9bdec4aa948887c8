//! The names of the options of a source.

use crate::SqlError;

/// All option names for `CREATE SOURCE` and the configuration file.
pub(crate) const NAMES: &[&str] = &[
    "connection",
    "connection_env",
    "connection_file",
    "password_env",
    "password_file",
    "tables",
    "mask",
    "outbox",
    "outbox_id",
    "outbox_aggregate_type",
    "outbox_aggregate_id",
    "outbox_type",
    "outbox_payload",
    "outbox_headers",
    "outbox_messages",
    "topic",
    "partitions",
    "publication",
    "slot",
    "failover",
    "snapshot",
    "snapshot_workers",
    "snapshot_chunk_rows",
    "heartbeat_interval_ms",
    "wal_retained_warning_bytes",
    "tombstones",
    "schemas",
    "format",
    "skip",
    "paused",
    "copied_again",
];

/// Returns `name` if a source has this option.
pub(crate) fn known(name: &str) -> Result<&str, SqlError> {
    if !NAMES.contains(&name) {
        let error = SqlError::invalid_parameter(format!("a source has no option {name}"));
        return Err(error.with_hint(format!("The options are {}.", NAMES.join(", "))));
    }
    Ok(name)
}
