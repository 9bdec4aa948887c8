//! Turns the rows that SQL statements write into records, and commits them. A table has no other input than its topic,
//! so `INSERT`, `UPDATE` and `DELETE` append records, as a Kafka producer does.
//!
//! A [`WritableTable`] converts values and encodes rows. [`Writes`] keeps the records of one transaction outside the
//! log, and finds existing rows among the [`StoredKeys`]. [`Commit`] checks for conflicts and proposes the records. The
//! session plans the queries and checks the rights.
//!
//! Where to look:
//!
//! - From values to records: `assignment_casts` and `input` convert them, and `table` encodes rows.
//! - The partitions and the timestamp of a record: `destination`.
//! - An open transaction: `writes`, its `buffer`, and the topics that it `reads`.
//! - Finding existing rows: `stored_keys` and `key_map`. Unique values: `unique`.
//! - `UPDATE` and `DELETE` without a key: `removals`. The refresh of a materialized view: `replace_rows`.
//! - What connects the versions of a row for an erasure: `links`.
//! - Committing, and conflicts between transactions: `commit`. `staging` writes records ahead of the commit.
//! - `FOR UPDATE` and `FOR SHARE`: `locks`. Priority for a statement that has lost conflicts: `reservation`.
//! - Rows that are before the watermark of their table: `event_times`.
//! - Temporary tables: `temporary`.

mod assignment_casts;
mod buffer;
mod commit;
mod destination;
mod error;
mod event_times;
mod input;
mod key_format;
mod key_map;
mod links;
mod locks;
mod reads;
mod removals;
mod replace_rows;
mod reservation;
mod staging;
mod stored_keys;
mod table;
mod temporary;
mod unique;
mod writes;

pub use assignment_casts::{assign, assigned_text, convert_exactly, type_name};
pub use commit::Commit;
pub use destination::Destination;
pub use error::{CommitError, RowError};
pub use key_map::{KeyHash, KeySet};
pub use reads::Reads;
pub use removals::OwnChanges;
pub use replace_rows::RowReplacement;
pub use reservation::Reservation;
pub use stored_keys::{KeyLookup, LastLookup, StoredKeys, TABLE_IS_BEHIND, first_misplaced, keys_of_rows};
pub use table::{Encoded, WritableTable};
pub use temporary::{TemporaryRows, TemporarySavepoint};
pub use unique::{ExistingValues, UniqueKey};
pub use writes::{FindStored, Found, ROW_BYTES_MAX, Savepoint, Writes};

/// Runs work that blocks or computes for long, in the account of the current statement. It starts at once.
pub fn in_background<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, daybook_text::SqlError> + Send + 'static,
) -> impl Future<Output = Result<T, daybook_text::SqlError>> + Send + Sync {
    let task = tokio::task::spawn_blocking(daybook_account::inherit(work));
    async { task.await.map_err(error::internal)? }
}
