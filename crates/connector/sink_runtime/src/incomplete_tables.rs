//! Keeps a sink from writing the rows of a table that a source has not copied completely.
//!
//! During a first copy, the table has only some rows. A sink that followed it would delete the others in its target. After a
//! migration, a table can lag behind its definition and the other tables, and a sink would write a state that never existed.
//!
//! A *captured* table is one that a source copies from a database. The log records at which LSNs its topic has all rows
//! (`are_complete`), and its definition records at which LSNs it lags (`lags_at`).

use daybook_connector_api::sink::TargetError;
use daybook_connector_statements::source::CapturedTable;
use daybook_handle::ShardClient;
use daybook_types::Lsn;
use daybook_view::{KeyedView, ViewHandle};

use crate::fault::Fault;

const ABANDONED: &str = "a table of the input is no longer captured, and not all of its rows were copied; capture it \
    again, or drop the sink";

/// The captured tables that one input reads. A sink starts again when their definitions change.
pub(crate) struct CapturedTopics {
    view: ViewHandle,
    tables: Vec<CapturedTable>,
    /// Whether the target combines their rows with those of other tables.
    is_combined: bool,
}

impl CapturedTopics {
    pub fn of(view: &KeyedView, has_other_inputs: bool) -> Self {
        let mut tables = view.view.definitions().captured_inputs(&view.view.name());
        // A *changelog*, the topic to which a view writes its changes, shows every state of its input, so it never
        // waits.
        if view.is_changelog() {
            tables.clear();
        }
        Self { view: view.view.clone(), is_combined: has_other_inputs || tables.len() > 1, tables }
    }

    /// Whether the first copies of all tables had ended at `lsn`. A later migration does not change the answer.
    pub fn were_copied_at(&self, shard: &ShardClient, lsn: Lsn) -> bool {
        let topics = Vec::from_iter(self.tables.iter().map(|table| table.topic.clone()));
        topics.is_empty() || !shard.are_complete(topics, lsn).contains(&false)
    }

    /// Fails if `table` is still incomplete, and no source will complete it. A table is *released* if its source no
    /// longer captures it, or was dropped.
    fn check_captured(&self, table: &CapturedTable, shard: &ShardClient) -> Result<(), Fault> {
        let now = shard.applied();
        let is_released = table.is_missing || self.view.definitions().source_of(table).is_none();
        let is_complete = || shard.are_complete(vec![table.topic.clone()], now) == [true];
        if is_released && (table.lags_at(now.0, self.is_combined) || !is_complete()) {
            return Err(TargetError::invalid(ABANDONED).into());
        }
        Ok(())
    }
}

/// If the input is a captured table whose updates and deletes its source cannot get: why the sink must not send it.
pub(crate) fn identity_problem(view: &KeyedView) -> Option<String> {
    let definitions = view.view.definitions();
    let table = definitions.get(&view.view.name())?.captured()?;
    let problem = table.identity_problem.as_ref()?;

    let is_captured = !table.is_missing && definitions.source_of(table).is_some();
    (is_captured && !view.is_changelog()).then(|| format!("the target would keep deleted rows: {problem}"))
}

/// For each input, whether all its captured tables had all their rows at `lsn`. Fails if waiting cannot help.
pub(crate) fn are_complete(inputs: &[&CapturedTopics], shard: &ShardClient, lsn: Lsn) -> Result<Vec<bool>, Fault> {
    let tables = inputs.iter().enumerate().flat_map(|(at, input)| input.tables.iter().map(move |table| (at, table)));
    let topics = Vec::from_iter(tables.clone().map(|(_, table)| table.topic.clone()));
    let copied = if topics.is_empty() { Vec::new() } else { shard.are_complete(topics, lsn) };

    let mut complete = vec![true; inputs.len()];
    for ((at, table), is_copied) in tables.zip(copied) {
        if !is_copied || table.lags_at(lsn.0, inputs[at].is_combined) {
            inputs[at].check_captured(table, shard)?;
            complete[at] = false;
        }
    }
    Ok(complete)
}

/// Fails unless all inputs were complete at `lsn`. The fault is [`Fault::Incomplete`] if waiting can help.
pub(crate) fn check_complete(inputs: &[&CapturedTopics], shard: &ShardClient, lsn: Lsn) -> Result<(), Fault> {
    if are_complete(inputs, shard, lsn)?.contains(&false) { Err(Fault::Incomplete) } else { Ok(()) }
}
