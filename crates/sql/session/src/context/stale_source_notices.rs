//! Warns a client if its result depends on a captured table that is incomplete or out of date.
//!
//! A *captured table* is a copy of a table in PostgreSQL or MySQL, which a source keeps current. While the source still
//! copies it, is paused or has failed, queries succeed with the rows that exist. The client then gets a notice.
//! A view on a schedule is out of date too if its last refresh has failed, so its readers also get a notice.
//!
//! The notices name only the relation in the query, because its reader may have no rights on the tables and sources
//! behind it.

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;
use std::time::{Duration, Instant};

use daybook_connector_statements::source::{CapturedTable, SourceState, SourceStatus};
use daybook_query::SqlError;
use daybook_sql_catalog::{CatalogItem, RefreshStatus, SqlCatalog};
use daybook_text::sqlstate;
use daybook_types::Lsn;
use parking_lot::Mutex;

use crate::context::engine_context::EngineContext;

/// How long the status of a streaming source is used again. It lists all tables, and so costs more than a lookup by key.
const STATUS_AGE_MAX: Duration = Duration::from_millis(100);

/// After a column has changed in the database, the source may have to read the table again to get its values. A source
/// that is less behind than this finds that out within a moment, so no notice is sent yet.
const CURRENT_BEHIND_MS_MAX: u64 = 1000;

/// The captured tables and the scheduled views behind each relation of a query.
#[derive(Clone, Debug)]
pub(crate) struct CapturedInputs {
    tables: Arc<[(String, CapturedTable)]>,
    /// The last LSN at which all of them were found complete. Asking the log costs more than a lookup by key.
    complete_at: Arc<Mutex<Option<Lsn>>>,
    scheduled_views: Arc<[(String, Arc<CatalogItem>)]>,
    /// The last applied LSN at which no refresh of these views had failed.
    refreshed_at: Arc<Mutex<Option<Lsn>>>,
}

/// The cached status of each source, by its name and the entry that last changed it.
#[derive(Default)]
pub(crate) struct RecentStatuses(Mutex<HashMap<(String, Lsn), RecentStatus>>);

type RecentStatus = (Instant, Arc<SourceStatus>);

impl CapturedInputs {
    pub fn of(names: &[String], definitions: &SqlCatalog) -> Self {
        let inputs = names.iter().flat_map(|name| {
            let tables = definitions.captured_inputs(name);
            tables.into_iter().map(|table| (name.clone(), table))
        });
        let scheduled_views = names.iter().flat_map(|name| {
            let views = scheduled_inputs(name, definitions);
            views.into_iter().map(|view| (name.clone(), view))
        });
        Self {
            tables: inputs.collect(),
            complete_at: Arc::default(),
            scheduled_views: scheduled_views.collect(),
            refreshed_at: Arc::default(),
        }
    }

    /// Whether the query reads no captured table.
    pub fn is_empty(&self) -> bool {
        self.tables.is_empty()
    }

    /// The notices for a result as of `lsn`.
    pub fn notices(&self, shared: &EngineContext, lsn: Lsn) -> Vec<SqlError> {
        let mut notices = self.notices_of_tables(shared, lsn);
        notices.extend(self.notices_of_failed_refreshes(shared));
        notices
    }

    fn notices_of_failed_refreshes(&self, shared: &EngineContext) -> Vec<SqlError> {
        if self.scheduled_views.is_empty() {
            return Vec::new();
        }
        let applied = shared.shard.applied();
        if *self.refreshed_at.lock() == Some(applied) {
            return Vec::new();
        }

        let stale =
            self.scheduled_views.iter().filter(|(_, view)| RefreshStatus::of(view, &shared.shard).failure.is_some());
        let notices = Vec::from_iter(stale.map(|(name, _)| {
            let message = format!("\"{name}\" can be out of date: a scheduled refresh has failed");
            SqlError::new(sqlstate::WARNING, message).with_hint("daybook.views has the details")
        }));
        *self.refreshed_at.lock() = notices.is_empty().then_some(applied);
        notices
    }

    fn notices_of_tables(&self, shared: &EngineContext, lsn: Lsn) -> Vec<SqlError> {
        if self.is_empty() {
            return Vec::new();
        }

        let inputs = self.tables.iter().zip(self.are_complete(shared, lsn));
        let notices = inputs.filter_map(|((name, table), is_complete)| {
            let notice =
                SqlError::new(sqlstate::WARNING, format!("\"{name}\" {}", problem(shared, table, is_complete)?));
            Some(notice.with_hint("daybook.sources and daybook.source_tables have the details"))
        });
        notices.collect()
    }

    fn are_complete(&self, shared: &EngineContext, lsn: Lsn) -> Vec<bool> {
        if *self.complete_at.lock() == Some(lsn) {
            return vec![true; self.tables.len()];
        }

        let topics = self.tables.iter().map(|(_, table)| table.topic.clone());
        let are_complete = shared.shard.are_complete(topics.collect(), lsn);
        *self.complete_at.lock() = Some(lsn).filter(|_| !are_complete.contains(&false));
        are_complete
    }
}

impl RecentStatuses {
    fn get(&self, shared: &EngineContext, source: &str, altered: Lsn) -> Arc<SourceStatus> {
        let key = (source.to_owned(), altered);
        let asked = Instant::now();
        let mut recent = self.0.lock();
        recent.retain(|_, (since, _)| since.elapsed() < STATUS_AGE_MAX);
        if let Some((_, status)) = recent.get(&key) {
            return Arc::clone(status);
        }
        drop(recent);

        let status = Arc::new(shared.sources.as_ref().and_then(|sources| sources.status(source)).unwrap_or_default());
        if status.state == SourceState::Streaming {
            self.0.lock().insert(key, (asked, Arc::clone(&status)));
        }
        status
    }

    /// Empties the cache, so that a client that has seen a newer status gets no notices from an older one.
    pub fn clear(&self) {
        self.0.lock().clear();
    }
}

/// The scheduled views among the relation `name` and all that it reads, directly or through other views.
fn scheduled_inputs(name: &str, definitions: &SqlCatalog) -> Vec<Arc<CatalogItem>> {
    let mut ahead = vec![name];
    let mut visited = BTreeSet::new();
    let mut found = Vec::new();
    while let Some(name) = ahead.pop() {
        let Some(item) = definitions.get(name).filter(|_| visited.insert(name)) else { continue };
        ahead.extend(item.uses.iter().map(String::as_str));
        if item.is_scheduled() {
            found.push(Arc::clone(item));
        }
    }
    found
}

/// What is wrong with `table`, worded so that it can follow the name of a relation. `is_complete` says whether all its
/// rows had been copied at the position of the query. A table `is_missing` if it is no longer captured. The source
/// `holds` a topic while its changes wait for the end of a copy, and `differences` has the other known reasons why a
/// table can differ from the database.
fn problem(shared: &EngineContext, table: &CapturedTable, is_complete: bool) -> Option<String> {
    let definitions = shared.definitions();
    let Some(source) = definitions.source_of(table).filter(|_| !table.is_missing) else {
        let problem = match is_complete {
            true => "has the last rows of a table that is no longer captured",
            false => "is incomplete: its table is no longer captured, and not all rows were copied",
        };
        return Some(problem.to_owned());
    };

    let status = shared.source_statuses.get(shared, &source.name, source.altered);
    let is_running = matches!(status.state, SourceState::Copying | SourceState::Streaming);
    let is_stopped = || status.stopped_tables().any(|(stopped, _)| stopped.topic == table.topic);
    let is_current = status.state == SourceState::Streaming && status.behind_ms <= Some(CURRENT_BEHIND_MS_MAX);
    Some(match (is_complete, is_running) {
        (false, true) if is_stopped() => {
            "is out of date or incomplete: the capture of its table has stopped".to_owned()
        }
        (false, true) => "is incomplete: its source has not copied all rows yet".to_owned(),
        (false, false) => format!("is incomplete: its source has not copied all rows, and is {}", status.state.name()),
        (true, _) if table.lag.lacks_values() && !is_current => {
            "can be out of date, and have NULL in a changed column: its source has not read the new values yet"
                .to_owned()
        }
        (true, false) => format!("can be out of date: its source is {}", status.state.name()),
        (true, true) if status.holds(&table.topic) => {
            "can be out of date: its source is comparing a table with the database".to_owned()
        }
        (true, true) if status.omits_changes(&table.topic) => {
            "can be out of date: its source does not receive updates and deletes".to_owned()
        }
        (true, true) => {
            let (_, difference) = status.differences.iter().find(|(topic, _)| *topic == table.topic)?;
            format!("can differ from the database: {}", difference.text())
        }
    })
}
