//! Copies the checkpoint of a running shard to another member or to a backup. See `docs/formats/backup.md`.
//!
//! The sender pins a checkpoint and answers requests ([`Pins`]). The receiver builds a shard directory ([`pull()`]) or a
//! [`Backup`]. Requests and answers are opaque bytes, so any protocol can carry them. They contain no paths: both sides
//! derive the list of files from the index store. All functions block.
//!
//! Files:
//! - `pin.rs`: the sender.
//! - `pull.rs`, `import.rs`: the receiver.
//! - `message.rs`, `file.rs`: what is transferred.
//! - `receive_pages.rs`: the entries of the index store and of views, without those that the receiver has.
//! - `old_state.rs`: which files are reused, and whether a snapshot fits on the disk.
//! - `backup.rs`, `page_file.rs`: a backup directory.

mod backup;
mod error;
mod file;
mod import;
mod message;
mod old_state;
mod page_file;
mod pin;
mod pull;
mod receive_pages;
#[cfg(test)]
mod tests;

pub use backup::{Backup, BackupPins, Origin};
pub use error::SnapshotError;
pub use file::CheckpointFile;
pub use import::Import;
pub use message::{PinId, seal, unseal};
pub use old_state::{Meta, OldState};
pub use pin::{DataPin, PINS_DIR, PinnedCheckpoint, Pins};
pub use pull::{Exchange, HoldChunks, Transferred, pull};
