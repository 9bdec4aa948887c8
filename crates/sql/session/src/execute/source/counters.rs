//! Asks the databases behind a sink which values their id counters have reached, for `ALTER SINK … FINISH`.
//!
//! That statement completes a move from one database to another. The sink has copied the rows, but the sequences of the
//! target have not advanced. They must be set beyond the used ids, or the application's next insert would fail.
//!
//! A *sink* writes to the new database, its target. A *source* copies the tables of the old one (*upstream*) into
//! *captured* tables, so the counters are read through the sources of the tables that the sink sends.

use std::collections::BTreeMap;

use daybook_connector_statements::sink::{SinkDefinition, TableCounters};
use daybook_query::SqlError;
use daybook_sql_catalog::SqlCatalog;

use super::lookup::{defined_source, source_control};
use crate::context::engine_context::EngineContext;

/// Covers the captured tables that `sink` reads directly, and not through a view or a query.
pub(crate) async fn counters_of_sink(
    shared: &EngineContext,
    definitions: &SqlCatalog,
    sink: &SinkDefinition,
) -> Result<TableCounters, SqlError> {
    let inputs = definitions.tables_of_sink(sink);
    let mut by_source = BTreeMap::<_, Vec<_>>::new();
    for input in inputs.iter().chain(definitions.named_input(sink)) {
        if let Some(captured) = input.captured().filter(|captured| !captured.is_missing)
            && let Some(source) = definitions.source_of(captured)
        {
            by_source.entry(&source.name).or_default().push((input.id_in_sinks(), &captured.upstream));
        }
    }

    let mut counters = TableCounters::new();
    for (source, tables) in by_source {
        let (source, _) = defined_source(shared, source)?;
        let names = tables.iter().map(|&(_, name)| name.clone()).collect();
        let found = source_control(shared)?.counters(&source, names).await?;
        for (id, name) in tables {
            counters.insert(id, found.iter().filter(|counter| counter.table == *name).cloned().collect());
        }
    }
    Ok(counters)
}
