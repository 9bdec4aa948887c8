//! The index store: small keys and values in a few spaces, changed by atomic, durable batches.
//!
//! The design is in `docs/design/storage.md`.
//!
//! Checkpoints store the derived state here. Each [`Store::commit`] is atomic across all spaces, even on power failure.
//! Keys and values of any length are accepted, so that no state can make a checkpoint fail.
//! The engine is fjall, an LSM tree with its own journal; no other crate refers to it.
//!
//! Known engine behaviour: a batch truncated by a power failure is discarded on opening. A batch whose end reached the
//! disk but whose *middle* did not is also discarded, provided its values are shorter than a page (4 KiB). With longer
//! values the engine may refuse to open with a checksum error. Damage in the last section of one of its archives can
//! make it request more memory than exists. Neither failure is silent.
//!
//! The store uses the real file system, not `daybook_world::Disk`, since its engine brings its own files.
//! Simulations use [`Store::in_memory`].
//!
//! Files:
//! - `store.rs`, `keyspace.rs`: the index store, and the list of its spaces.
//! - `engine.rs`, `engine_key.rs`, `oversized.rs`, `block_cache.rs`: how entries are kept in fjall.
//! - `generations.rs`: removing old values from the files.
//! - `integrity.rs`: finding damage.
//! - `tables.rs`: the store for the state of views; it lists the files of `tables/`.
//! - `pages.rs`: the form in which both stores are copied.
//! - `block_search.rs`: decoding the files of both stores for a search.

pub mod pages;

mod block_cache;
mod block_search;
mod engine;
mod engine_key;
mod error;
mod generations;
mod integrity;
mod keyspace;
mod oversized;
mod store;
mod tables;

pub use block_cache::BlockCache;
pub use block_search::{decompressed, find_blocks, visit_block};
pub use engine_key::ORDERED_KEY_BYTES_MAX;
pub use error::KvError;
pub use keyspace::Space;
pub use oversized::WHOLE_VALUE_BYTES_MAX;
pub use store::{Op, Options, Store};
pub use tables::{KvTable, TABLE_KEY_BYTES_MAX, Tables, TablesBatch, TablesError, TablesOptions};
