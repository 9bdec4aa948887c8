//! The column cache: copies of rows in immutable Parquet files, and the scan that reads them.
//!
//! Decoding records or stored rows costs about fifty times as much as reading columns. So the SQL process keeps copies
//! of the rows of tables and views, within a budget on disk. One such file is called a *chunk*. The *source* of a chunk
//! is where its rows came from: the log, or the store of a table or view. See also `docs/design/column-cache.md`.
//!
//! A [`ChunkSet`] has the chunks of one relation. The cache does not know which rows a chunk covers. The *owner* of the
//! set describes that with a value of its own type, supplies the work that writes chunks, and divides a scan into
//! [`Part`]s. The two owners are `chunks.rs` of this crate for append-only tables, and `chunks.rs` of `sql/view` for
//! stored tables and materialized views.
//!
//! Invariants: no byte of a file is used before its checksum is verified. A chunk can disappear at any time, and a scan
//! then reads the same rows from their source. After [`ColumnCache::erase`], no file has rows from before an erasure.
//!
//! Where to look:
//!
//! - The disk budget, eviction and erasure: `cache`, with its `options` and `files`.
//! - The chunks of one relation: `set`.
//! - Writing: `worker` is the background thread, `pacing` slows it, and `writer` encodes a chunk.
//! - The contents of a file: `stored_types`, `summary` and `bloom`.
//! - Reading: `scan`, `chunk` and `pages`. `hot` keeps columns in memory, and `extremes` answers from summaries.
//!   `statistics` has the estimates for the planner.
//! - Which chunks and rows a scan skips: `condition`, which compares values in the form of `key`.
//! - Inverted indexes, and the search for the nearest vectors: `search`.

mod bloom;
mod cache;
mod chunk;
mod condition;
mod error;
mod extremes;
mod files;
mod hot;
mod key;
mod options;
mod pacing;
mod pages;
mod scan;
mod search;
mod set;
mod statistics;
mod stored_types;
mod summary;
mod worker;
mod writer;

pub use cache::{CacheUsage, ColumnCache};
pub use chunk::{Batches, Chunk, ColumnSource};
pub use error::CacheError;
pub use options::CacheOptions;
pub use scan::{ChunkScan, Part};
pub use search::{IndexedAs, Nearest, SearchIndex};
pub use set::{CachedRelation, ChunkSet, SetIdentity};
pub use statistics::statistics;
pub use worker::WorkStatus;
pub use writer::{ChunkWriter, NewChunk};

#[cfg(test)]
mod tests;
