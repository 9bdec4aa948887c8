//! `TableHandle`, through which SQL statements read a table with a key.
//!
//! Its rows are read like those of a view, through the `ViewHandle` in `rows`. This type adds what only tables have:
//! waiting without a time limit while the table is built, lookups of many primary keys, and the last record of a key,
//! which a write needs in order to find conflicts.

use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use datafusion::arrow::array::{ArrayRef, RecordBatch};
use daybook_table::{FoundKeys, RecordCounts, Wanted};
use daybook_types::Lsn;

use crate::read::handle::ViewHandle;
use crate::read::snapshot::Snapshot;
use crate::relation::StoredRelation;
use crate::resources::version_indexes::TableHistory;
use crate::types::error::SnapshotError;
use crate::types::status::ViewState;

/// A table that does not open within this time waits for something else than its own work, such as another member.
const OPENING_MAX: Duration = Duration::from_secs(30);
const CHECK_INTERVAL: Duration = Duration::from_millis(100);

/// Reads one table. Clones are cheap.
#[derive(Clone, Debug)]
pub struct TableHandle {
    /// Its rows, which can be read like those of a view.
    pub rows: ViewHandle,
    /// False if the caller has a version of the definition that makes other rows, or gives their columns other names. It
    /// can then use only the records.
    pub has_same_rows: bool,
    /// Set if the table keeps all versions of its rows.
    pub history: Option<TableHistory>,
    pub(crate) topic: Arc<str>,
}

impl TableHandle {
    /// The same table, with `change` applied to the handle of its rows.
    #[must_use]
    pub fn with_rows(&self, change: impl FnOnce(ViewHandle) -> ViewHandle) -> Self {
        Self { rows: change(self.rows.clone()), ..self.clone() }
    }

    /// Waits until the table has reached `lsn`, which must be applied. A table that is being built is awaited without a
    /// limit, because reading its topic instead would take as long.
    pub async fn reach(&self, lsn: Lsn) -> Result<(), SnapshotError> {
        self.wait(lsn, |shared| shared.readable(shared.states.current().as_deref(), lsn).map(drop)).await
    }

    /// Like [`Self::reach`], for a caller that only scans or looks up the rows at `lsn`. It does not wait for a later
    /// update that is in progress.
    pub async fn reach_rows(&self, lsn: Lsn) -> Result<(), SnapshotError> {
        self.wait(lsn, |shared| shared.state_to_read(lsn).map(drop)).await
    }

    async fn wait(
        &self,
        lsn: Lsn,
        check: impl Fn(&StoredRelation) -> Result<(), SnapshotError>,
    ) -> Result<(), SnapshotError> {
        let shared = &*self.rows.shared;
        shared.stop_at(lsn);
        let mut seen = self.rows.lsn();
        let mut worked_at = Instant::now();
        let mut waiting = None;
        loop {
            seen.borrow_and_update();
            let reached = check(shared);
            if !matches!(reached, Err(SnapshotError::NotYet { .. })) {
                return reached;
            }

            if shared.status.state() != ViewState::Opening {
                worked_at = Instant::now();
            }
            if worked_at.elapsed() > OPENING_MAX || shared.shard.catalog().topic(&self.topic).is_none() {
                return Err(shared.unreadable("its rows are not open"));
            }
            waiting.get_or_insert_with(daybook_account::WaitTimer::start);
            let _ = tokio::time::timeout(CHECK_INTERVAL, seen.changed()).await;
        }
    }

    /// Whether it is opening again after a migration, and serves only lookups. A scan must wait with [`Self::reach`].
    pub fn is_reopening(&self) -> bool {
        self.rows.shared.is_reopening()
    }

    /// Announces a later call of [`Self::reach`], so that the table does not skip `lsn`. A table that is behind applies
    /// many LSNs at once, and cannot be read at those in between.
    pub fn stop_at(&self, lsn: Lsn) {
        self.rows.shared.stop_at(lsn);
    }

    /// Discards the rows, and builds them from the topic, which must have all their records. Returns when the old rows
    /// are no longer readable.
    pub async fn rebuild(&self) {
        let shared = &self.rows.shared;
        let started = Instant::now();
        shared.requests.set_wants_rebuild(true);
        shared.interest.wake(Lsn(0));
        while shared.requests.wants_rebuild() && started.elapsed() < OPENING_MAX {
            tokio::time::sleep(CHECK_INTERVAL).await;
        }
    }

    /// The rows at exactly `at` that have one of these primary keys. `keys` has one array for each of its columns.
    pub fn lookup(&self, at: Lsn, keys: &[ArrayRef]) -> Result<Vec<RecordBatch>, SnapshotError> {
        let rows = Snapshot::at(&self.rows.shared, at)?.get_all(keys)?;
        self.rows.needed.check(&self.rows.shared, at, None).map(|()| rows)
    }

    /// False if no read up to the present LSN of the table fails because of a value that does not fit its column.
    pub fn can_have_unfit_rows(&self) -> bool {
        !self.has_same_rows || self.rows.shared.status.failures().has_had_unfit_rows()
    }

    /// The numbers of the records that are not in the rows, such as invalid ones. The second value counts the rows that
    /// are superseded by a record with the same key in another partition.
    pub fn counts(&self) -> (RecordCounts, u64) {
        let published = self.rows.shared.states.recent();
        let table = published.as_deref().and_then(|published| published.table.as_ref());
        table.map(|table| (table.counts.clone(), table.superseded)).unwrap_or_default()
    }

    /// The last records of the keys that records with these `keys` would change. It does not wait for any LSN. `None` if
    /// the caller must wait with [`Self::reach`]. Blocks.
    pub fn find(&self, keys: &[Bytes], wanted: Wanted) -> Result<Option<FoundKeys>, SnapshotError> {
        let shared = &self.rows.shared;
        let published = shared.states.read();
        let published =
            published.as_deref().filter(|published| !shared.is_stopped() && !published.awaits_erasure(&shared.shard));
        let Some(table) =
            published.filter(|published| published.lsn > Lsn(0)).and_then(|published| published.table.as_ref())
        else {
            return Ok(None);
        };

        let found = table.records.lock().find(keys, wanted);
        found.map(Some).map_err(|error| shared.unreadable(error))
    }
}
