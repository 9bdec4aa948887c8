//! How a scan gets the records that its own open SQL transaction has written.
//!
//! These records are not in the log before `COMMIT`, but the later queries of the transaction must see them.
//! `write/writes.rs` implements [`Uncommitted`], and a scan decodes these records after the committed ones.

use std::fmt::Debug;

use daybook_record::Record;
use daybook_text::SqlError;
use daybook_types::{Offset, PartitionId};

/// The first offset for decoding records that are not in the log yet. It is so high that they follow all others.
pub const UNCOMMITTED_OFFSET: Offset = Offset(1 << 62);

/// The uncommitted records of one topic.
pub trait Uncommitted: Debug + Send + Sync {
    /// Whether the transaction has created or truncated the topic.
    fn hides_log(&self) -> bool;

    /// The records of a batch, with offsets from 0. `None` after the last batch. Blocks.
    fn batch(&self, number: usize) -> Option<Result<(PartitionId, Vec<Record>), SqlError>>;
}
