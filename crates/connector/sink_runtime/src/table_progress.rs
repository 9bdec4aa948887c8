//! What the log stores about each table of a sink with upserts: its last commit, and whether it needs a *load*, which
//! sends all its rows.
//!
//! The log has two values for a sink, the *progress* and the *report*, and [`StoredTables`] divides the tables between
//! them.
//!
//! Every commit writes the progress of its sink to the log, and a sink can have thousands of tables. So the progress has only
//! the tables that have changed recently. From time to time, those move to the report, which is written rarely.
//!
//! Invariant: the report gets only values that the progress in the log already has, so the two need no common entry.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use daybook_connector_api::sink::{SinkPosition, WriteVersion};
use daybook_handle::StoredSink;
use daybook_types::Lsn;
use serde::{Deserialize, Serialize};

use crate::fault::Fault;
use crate::progress::{Basis, DeliveryProgress, Report, SinkLog, from_json};

/// The id of the input of a sink that has only one.
pub(crate) const ONLY_TABLE: &str = "";
/// With more recent tables, they move to the report, but at most once in `SETTLE_INTERVAL`.
const RECENT_MAX: usize = if cfg!(test) { 1 } else { 8 };
const SETTLE_INTERVAL: Duration = Duration::from_secs(2);

static UNKNOWN: TableProgress =
    TableProgress { basis: None, version: WriteVersion(0), lsn: Lsn(0), load: LoadState::Required, is_behind: false };

/// By the ids of the tables.
pub(crate) type ProgressOfTables = BTreeMap<String, TableProgress>;

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct TableProgress {
    /// A hash of the input from which the rows of the last load were computed. If it changes, the table needs another
    /// load.
    pub basis: Option<Basis>,
    /// The version and the LSN of the last commit of this table that is known to have succeeded. Versions number the
    /// writes of a sink, and increase across its connections. The sink as a whole can be at a later LSN.
    pub version: WriteVersion,
    pub lsn: Lsn,
    pub load: LoadState,
    /// Whether the sink has continued without this table, which therefore has only the changes up to `lsn`.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_behind: bool,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) enum LoadState {
    Required,
    /// The load began at `version`. A *cursor* marks a row in the order of the load. If there is one, the target has
    /// committed the rows before it.
    Running {
        version: WriteVersion,
        cursor: Option<Vec<u8>>,
    },
    Complete,
}

#[derive(Default)]
pub(crate) struct StoredTables {
    /// The tables as the report stores them. `recent` has the newer values, which the progress stores.
    settled: ProgressOfTables,
    recent: ProgressOfTables,
    settled_at: Option<Instant>,
}

impl TableProgress {
    /// The LSN up to which the target has all changes of this table, if the sink has committed `sink_lsn`.
    pub fn reached(&self, sink_lsn: Lsn) -> Lsn {
        if self.is_behind { self.lsn } else { self.lsn.max(sink_lsn) }
    }

    /// Advances to `found`, the position that the target stores for this table. Before a commit, the sink *announces*
    /// its LSN in the log, and afterwards it *confirms* the commit there. After a crash between the two, `found` is
    /// ahead of `self`. Returns false if the table cannot continue at `found`, for example because the target lacks a
    /// confirmed commit.
    pub fn continue_at(&mut self, found: &SinkPosition) -> bool {
        // If the table is behind, later connections have announced commits without it. The log can then no longer tell
        // whether it has announced `found`, so only the confirmed commit is accepted.
        if found.version <= self.version || self.is_behind {
            return found.version == self.version;
        }

        self.version = found.version;
        self.lsn = found.lsn;
        match self.load {
            LoadState::Running { version, .. } if found.version > version && !found.is_loading => {
                self.load = LoadState::Complete;
            }
            LoadState::Complete if found.is_loading => return false,
            _ => {}
        }
        true
    }
}

impl LoadState {
    /// Whether a new connection can build on the rows that the target has.
    pub fn can_continue(&self) -> bool {
        matches!(self, Self::Complete | Self::Running { cursor: Some(_), .. })
    }
}

impl StoredTables {
    pub fn read(stored: &StoredSink) -> Result<Self, Fault> {
        let DeliveryProgress { tables: mut recent, basis, committed, .. } = from_json(&stored.progress)?;
        let Report { tables: settled, .. } = from_json(&stored.report)?;

        // A view that writes its changes to a topic runs as a sink too. It stores no list of tables, only the basis and
        // the position of the whole sink.
        if let Some(SinkPosition { version, lsn, .. }) = committed.filter(|_| basis.is_some() && recent.is_empty()) {
            recent.insert(
                ONLY_TABLE.to_owned(),
                TableProgress { basis, version, lsn, load: LoadState::Complete, is_behind: false },
            );
        }
        Ok(Self { settled, recent, settled_at: None })
    }

    pub fn get(&self, id: &str) -> &TableProgress {
        self.recent.get(id).or_else(|| self.settled.get(id)).unwrap_or(&UNKNOWN)
    }

    pub fn change(&mut self, id: &str) -> &mut TableProgress {
        self.recent.entry(id.to_owned()).or_insert_with(|| self.settled.get(id).unwrap_or(&UNKNOWN).clone())
    }

    /// Whether the other tables may continue while this one is not ready. That is so until the sink has committed it, because
    /// a reader of the target would then see its rows at an earlier LSN than the others.
    pub fn can_wait(&self, id: &str) -> bool {
        let table = self.get(id);
        id != ONLY_TABLE && table.version == UNKNOWN.version && !table.load.can_continue()
    }

    /// Forgets all tables except these. A table that is in the report gets the value `UNKNOWN` in `recent`, which hides
    /// it until the report is written again.
    pub fn keep_only(&mut self, ids: &BTreeSet<&str>) {
        self.recent.retain(|id, table| ids.contains(id.as_str()) && self.settled.get(id) != Some(table));
        let others = self.settled.keys().filter(|id| !ids.contains(id.as_str()));
        self.recent.extend(others.map(|id| (id.clone(), UNKNOWN.clone())));
    }

    /// The tables that the progress must contain, because the report has older values for them.
    pub fn recent(&self) -> &ProgressOfTables {
        &self.recent
    }

    /// Moves the recent tables to the report if they are many. The log must already have them in the progress.
    pub async fn settle(&mut self, log: &SinkLog) -> Result<(), Fault> {
        if self.recent.len() <= RECENT_MAX || self.settled_at.is_some_and(|time| time.elapsed() < SETTLE_INTERVAL) {
            return Ok(());
        }

        // A cursor contains the key of a row, which may have to be erased later. It stays in the progress, so that it
        // disappears with the end of its load.
        let has_cursor = |table: &TableProgress| matches!(table.load, LoadState::Running { cursor: Some(_), .. });
        self.settled.extend(self.recent.extract_if(.., |_, table| !has_cursor(table)));
        self.settled.retain(|_, table| *table != UNKNOWN);
        self.settled_at = Some(Instant::now());
        log.change_report(|report| report.tables.clone_from(&self.settled)).await.map(drop)
    }
}
