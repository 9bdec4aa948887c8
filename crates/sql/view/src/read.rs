//! Reads a relation at an LSN, and follows its changes. Other crates begin at `handle.rs`.

pub(crate) mod cost;
pub(crate) mod delay;
pub(crate) mod handle;
pub(crate) mod held_bytes;
pub(crate) mod index_range;
pub(crate) mod inputs;
mod needed_rows;
pub(crate) mod outbox;
pub(crate) mod pins;
mod readable_lsn;
mod recent_errors;
pub(crate) mod row_versions;
pub(crate) mod scan;
pub(crate) mod snapshot;
pub(crate) mod state_transfer;
pub(crate) mod store_ranges;
pub(crate) mod subscription;
pub(crate) mod table_handle;
