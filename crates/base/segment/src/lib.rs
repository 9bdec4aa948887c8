//! The record files of partitions: batches in wire format, in segments named by their first offset, each with a sparse
//! index. `docs/formats/segment.md` specifies the format.
//!
//! The design is in `docs/design/storage.md`.
//!
//! One thread appends at a time; any number of threads read. [`PartitionFiles::append`] writes records, and
//! [`PartitionFiles::publish_appends`] makes them visible. A checkpoint calls [`PartitionFiles::sync`] and then commits
//! [`PartitionFiles::ends`]. After a crash, [`PartitionStore::restore`] truncates
//! the files to the last committed ends.
//!
//! [`PartitionFiles::rewrite`] removes obsolete records on a separate thread, by copying a segment without them under a
//! new name. The next checkpoint adopts the copy ([`PartitionStore::adopt_rewritten`]), `ends` lists it instead of the
//! old segment, and `publish` makes it visible. After a crash at any point, the committed ends refer to one complete
//! version and `restore` removes the other. Offsets never change, so there are gaps between segments, between batches
//! and within batches.
//!
//! Damaged data is never served. Checksums and offset order are verified whenever bytes are copied, and shortly before
//! sendfile. The index is only a hint: if it is missing or wrong, the segment is scanned from the start. Every reader
//! reports damage to [`PartitionStore::damage`], and [`PartitionFiles::reconstruct`] repairs it from other copies.
//!
//! Files:
//! - `store.rs`, `files.rs`, `file_names.rs`, `open_file_cache.rs`: the files of a shard and of a partition.
//! - `append.rs`, `read.rs`, `index.rs`: writing, reading, and the format of the index.
//! - `checkpointed_ends.rs`: what a checkpoint records.
//! - `rewrite.rs`: removing records; `rewrite/repair.rs` repairs the files of a stopped node.
//! - `slice.rs`, `batch_check.rs`, `verify.rs`, `verified_ranges.rs`: finding damage.
//! - `damage_reports.rs`, `reconstruct.rs`: repairing damage while the shard runs.
//! - `tiered.rs`: segments in a bucket.

mod append;
mod batch_check;
mod checkpointed_ends;
mod damage_reports;
mod error;
mod file_names;
mod files;
mod index;
mod open_file_cache;
mod read;
mod reconstruct;
mod rewrite;
mod slice;
mod store;
mod tiered;
mod verified_ranges;
mod verify;

pub use append::{Roll, StampedBatch, Unsynced};
pub use checkpointed_ends::{EndsError, FileEnds, SegmentEnds};
pub use damage_reports::DamageReport;
pub use error::{Damage, ReadError, RestoreError};
pub use file_names::PARTITIONS_DIR;
pub use files::PartitionFiles;
pub use open_file_cache::{FILES_OPEN_MAX, limit_open_files};
pub use reconstruct::{OtherCopies, ReconstructError};
pub use rewrite::{BatchDecision, DamagedSegment, LastBatch, RewriteError, RewriteFilter, Rewritten};
pub use slice::{FileSlice, SliceReader};
pub use store::PartitionStore;
pub use tiered::{CHUNK_LIST_SUFFIX, TieredOffsets, chunk_list_path};
pub use verified_ranges::VERIFICATION_LIFETIME;
pub use verify::{Verified, Worked};
