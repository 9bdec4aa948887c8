//! The write-ahead log of one shard: the Raft log's durable bytes, and the only thing fsynced for a write.
//!
//! The design is in `docs/design/storage.md`.
//!
//! The log consists of append-only, fixed-length segment files, which are preallocated and recycled;
//! `docs/formats/wal.md` specifies the format. Start reading at [`Wal`].
//!
//! Guarantees:
//!
//! - Data reported as durable survives any crash or power failure, or else opening reports the damaged file, byte and
//!   LSN.
//! - A torn tail (never durable) is truncated, and this is logged. If damage is found, no record is changed.
//! - After a failed write or sync nothing more is written; reads continue.
//! - This crate knows neither Raft nor what an entry means.
//!
//! Files:
//! - `wal.rs`, `options.rs`: the interface.
//! - `format.rs`, `directory.rs`: the bytes and the names of segments.
//! - `writer.rs`, `sync.rs`: appending, and one fdatasync for all waiting appends.
//! - `preallocate_and_recycle.rs`, `provisional.rs`: preparing the next segment.
//! - `index.rs`, `read_entries.rs`, `segment_reader.rs`: finding and reading entries.
//! - `find_log_end.rs`, `recovery.rs`: opening the log after a crash.
//! - `hard_state.rs`, `witness.rs`: the vote, and the record of what the log must contain.
//! - `inspect.rs`, `salvage.rs`: verifying and repairing the log of a stopped node.

mod background;
mod directory;
mod error;
mod find_log_end;
mod format;
mod hard_state;
mod index;
mod inspect;
mod options;
mod preallocate_and_recycle;
mod provisional;
mod read_entries;
mod recovery;
mod salvage;
mod segment_reader;
mod sync;
mod wal;
mod witness;
mod writer;

pub use background::Background;
pub use directory::SPARE_SUFFIX;
pub use error::{Damage, DamageReason, Failure, FailureCause, OpenError, ReadError};
pub use format::PAYLOAD_BYTES_MAX;
pub use hard_state::HARD_STATE_BYTES_MAX;
pub use inspect::{Content, Scan, Scanned, scan};
pub use options::{Options, SyncPolicy, UNSYNCED_BYTES_MAX, WAITING_APPENDS_MAX};
pub use read_entries::Record;
pub use recovery::{Cut, Recovered, recover_bytes};
pub use salvage::{Loss, Salvage};
pub use wal::Wal;
pub use witness::{Witness, Witnessed};
pub use writer::RecordRef;
