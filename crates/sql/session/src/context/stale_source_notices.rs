//! Warns a client if its result depends on a captured table that is incomplete or out of date.
//!
//! A *captured table* is a copy of a table in PostgreSQL or MySQL, which a source keeps current. While the source still
//! copies it, is paused or has failed, queries succeed with the rows that exist. The client then gets a notice.
//!
//! The notices name only the relation in the query, because its reader may have no rights on the tables and sources
//! behind it.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use daybook_connector_statements::source::{CapturedTable, SourceState, SourceStatus};
use daybook_query::SqlError;
use daybook_sql_catalog::SqlCatalog;
use daybook_text::sqlstate;
use daybook_types::Lsn;
use parking_lot::Mutex;

use crate::context::engine_context::EngineContext;

/// How long the status of a streaming source is used again. It lists all tables, and so costs more than a lookup by key.
const STATUS_AGE_MAX: Duration = Duration::from_millis(100);

/// A source that is less behind than this finds within a moment whether a changed column needs a comparison.
const CURRENT_BEHIND_MS_MAX: u64 = 1000;

/// The captured tables behind each relation of a query.
#[derive(Clone, Debug)]
pub(crate) struct CapturedInputs {
    tables: Arc<[(String, CapturedTable)]>,
    /// The last LSN at which all of them were found complete. Asking the log costs more than a lookup by key.
    complete_at: Arc<Mutex<Option<Lsn>>>,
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
        Self { tables: inputs.collect(), complete_at: Arc::default() }
    }

    pub fn is_empty(&self) -> bool {
        self.tables.is_empty()
    }

    /// The notices for a result as of `lsn`.
    pub fn notices(&self, shared: &EngineContext, lsn: Lsn) -> Vec<SqlError> {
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
