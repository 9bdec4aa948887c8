//! The one read path: tail in memory → segment files; and waiting for what is not there yet.
//!
//! A `Reader` is a cheap handle to one shard's posted state. What it returns never changes later: it serves committed and
//! applied records only.

mod cut;
mod picked;
mod reader;
mod records;
mod visible;
mod watch;

pub use cut::Cut;
pub use daybook_consumer_group::{ConfigsOfGroup, GroupOffsets, SharePartitions};
pub use daybook_definition::{Definition, DefinitionKind, Definitions, Progress};
pub use daybook_event_stream::{Located, Order, Place, Stream, StreamId, StreamIndex};
pub use daybook_partition::{AbortedTransaction, PartitionCut, ProducerWindow};
pub use daybook_segment::FileSlice;
pub use daybook_transaction::{Open, Phase, Transactional, Transactions};
pub use picked::RecordPicker;
pub use reader::{PartitionEnds, Reader};
pub use records::{Fetched, Isolation, Piece, ReadError};
pub use visible::{VisibleError, VisibleRecords};
pub use watch::Watch;

#[cfg(test)]
mod tests;
