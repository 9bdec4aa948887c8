//! Finds out how far a Kafka producer wants its write to have come before it is answered (`docs/guides/cluster.md`).
//!
//! Daybook has more such *stages* than Kafka's `acks` can express, from `accepted` to `applied`. A producer chooses one
//! with a suffix of its client id, or with a header of its records.
//!
//! The stages are, in order: `accepted` (in this process), `written` (in the leader's operating system), `durable`
//! (synced on a majority), `replicated`, `committed`, and the default `applied` (visible to readers). The first two
//! answer earlier, and only with `acks=1`. `durable` forces an fsync even with `wal.sync=os`.
//!
//! [`Stage::and`] gives the stage that satisfies two requests: the later one, except that `durable` wins over all. The
//! header is ignored in a compressed batch.

use std::sync::LazyLock;

use bytes::Bytes;
use daybook_command::{Stage, UnknownStage};
use memchr::memmem::Finder;

use super::check::Refusal;
use crate::error_code::ErrorCode;

/// The stage for records without the header. The client id can end in `daybook-ack=STAGE`.
pub(super) fn of_client(client_id: &str) -> Result<Stage, Refusal> {
    match client_id.rsplit_once('=') {
        Some((name, stage)) if name.ends_with(Stage::HEADER) => parse(stage),
        _ => Ok(Stage::Applied),
    }
}

/// Whether the client id asks for the stage `durable`. The commit of such a producer's transaction needs an fsync too.
pub(crate) fn is_durable(client_id: &str) -> bool {
    matches!(of_client(client_id), Ok(Stage::Durable))
}

/// The stage that satisfies all records of a valid, uncompressed batch.
pub(super) fn of_records(batch: &Bytes, default: Stage) -> Result<Stage, Refusal> {
    static HEADER: LazyLock<Finder<'_>> = LazyLock::new(|| Finder::new(Stage::HEADER));
    if HEADER.find(batch).is_none() {
        return Ok(default);
    }
    let Ok(mut records) = daybook_record::records(batch) else { return Ok(default) };
    let mut stage = Stage::Accepted;
    while let Some(Ok(record)) = records.next_borrowed() {
        stage = stage.and(match record.headers.iter().rfind(|(name, _)| *name == Stage::HEADER.as_bytes()) {
            Some((_, value)) => parse(&String::from_utf8_lossy(value.unwrap_or_default()))?,
            None => default,
        });
    }
    Ok(stage)
}

fn parse(text: &str) -> Result<Stage, Refusal> {
    text.parse()
        .map_err(|error: UnknownStage| Refusal::new(ErrorCode::InvalidRecord, format!("{}: {error}", Stage::HEADER)))
}
