//! The system tables `daybook.sources` and `daybook.source_tables`, in which an operator sees whether a source works:
//! its state, its lag and its error, and for each captured table the progress of its copy. The rows combine the stored
//! definitions with the status that the running sources report.
//!
//! A *source* follows the changes of another system, and a *captured* table is one of the tables that it copies from a
//! database. A source that mirrors topics can be *promoted*, which ends it and makes its topics writable.

use std::collections::HashMap;
use std::sync::Arc;

use datafusion::scalar::ScalarValue;
use daybook_auth::{Operation, Resource};
use daybook_connector_statements::source::{CopyingRows, Promotion, SourceStatus};
use daybook_handle::DefinitionKind;
use daybook_query::SqlError;

use super::system_table::{Row, SystemTable, bigint, float, number, text, texts};
use crate::authorize::privileges::Privileges;
use crate::context::engine_context::EngineContext;
use crate::scan::scan_error::table_error;

/// How often a count that waits for a table checks whether its statement was cancelled.
const CANCEL_INTERVAL: std::time::Duration = std::time::Duration::from_millis(50);

/// Columns of `daybook.source_tables`.
const TOPIC: usize = 3;
const REJECTED_ROWS: usize = 10;
const REJECTED_REASON: usize = 11;

pub(super) fn sources(privileges: &Privileges) -> SystemTable {
    let fields = vec![
        text("name"),
        text("kind"),
        text("state"),
        text("reason"),
        text("remedy"),
        bigint("tables"),
        bigint("rows_copied"),
        bigint("rows_about"),
        float("copy_progress"),
        text("upstream_position"),
        bigint("behind_bytes"),
        bigint("behind_records"),
        bigint("behind_ms"),
        bigint("wal_retained_bytes"),
        text("warnings"),
        text("owner"),
        bigint("stopped_tables"),
        text("paused_by"),
    ];
    let privileges = privileges.clone();
    SystemTable::new(fields, move || {
        let definitions = privileges.shared.definitions();
        let kinds = &privileges.shared.options.source_kinds;
        let optional = |value: Option<u64>| value.map_or(ScalarValue::Int64(None), number);
        let rows = statuses(&privileges).into_iter().map(|(name, status)| {
            let source = definitions.get(&name).and_then(|stored| stored.source(kinds).ok());
            let owner = definitions.get(&name).and_then(|stored| stored.owner.clone());
            let unfinished = definitions.get(&name).zip(source.filter(|source| source.promotion != Promotion::Done));
            let pause = unfinished.map(|(stored, source)| super::sinks::paused_by(stored, source.paused));
            let (reason, remedy) = status.state.reason().unzip();
            let warnings = [status.stop_warnings(), status.warnings.clone(), status.name_warnings.clone()].concat();
            let mut row = vec![
                texts(name),
                ScalarValue::Utf8(source.map(|source| source.kind.name().to_owned())),
                texts(status.state.name()),
                ScalarValue::Utf8(reason.map(str::to_owned)),
                ScalarValue::Utf8(remedy.flatten().map(str::to_owned)),
                number(status.tables.len() as u64),
            ];
            row.extend(copying(status.copying()));
            row.extend([
                ScalarValue::Utf8(status.position.clone()),
                optional(status.behind_bytes()),
                optional(status.behind_records),
                optional(status.behind_ms),
                optional(status.wal_retained_bytes),
                ScalarValue::Utf8((!warnings.is_empty()).then(|| warnings.join("\n"))),
                ScalarValue::Utf8(owner),
                number(status.stopped_tables().count() as u64),
                pause.unwrap_or(ScalarValue::Utf8(None)),
            ]);
            row
        });
        Ok(rows.collect())
    })
}

pub(super) fn tables(privileges: &Privileges) -> SystemTable {
    let fields = vec![
        text("source"),
        text("schema"),
        text("table"),
        text("topic"),
        text("state"),
        text("reason"),
        text("remedy"),
        bigint("rows_copied"),
        bigint("rows_about"),
        float("copy_progress"),
        bigint("rejected_rows"),
        text("rejected_reason"),
    ];
    let counting = Arc::clone(&privileges.shared);
    let privileges = privileges.clone();
    SystemTable::new(fields, move || {
        let mut rows = Vec::new();
        for (name, status) in statuses(&privileges) {
            // The reason for a rejected row quotes it.
            for table in status.tables.iter().filter(|table| privileges.allows_topic(Operation::Read, &table.topic)) {
                let (reason, remedy) = table.stop.clone().map(|stop| (stop.reason, stop.remedy)).unzip();
                let mut row = vec![
                    texts(&name),
                    texts(&table.name.schema),
                    texts(&table.name.table),
                    texts(&table.topic),
                    texts(status.state_of(table)),
                    ScalarValue::Utf8(reason),
                    ScalarValue::Utf8(remedy),
                ];
                row.extend(copying(table.copying));
                row.extend([ScalarValue::Int64(None), ScalarValue::Utf8(None)]);
                rows.push(row);
            }
        }
        Ok(rows)
    })
    .with_slow_columns(REJECTED_ROWS..usize::MAX, move |rows, is_cancelled| {
        count_rejected(&counting, rows, is_cancelled)
    })
}

/// A table *rejects* the rows that do not fit its definition. Several SQL tables can read one topic, so this reports
/// for each topic the one that rejects the most.
fn count_rejected(shared: &EngineContext, rows: &mut [Row], is_cancelled: &dyn Fn() -> bool) -> Result<(), SqlError> {
    let definitions = shared.definitions();
    let applied = shared.shard.applied();
    let by_topic: HashMap<_, _> = rows.iter().enumerate().rev().map(|(at, row)| (row[TOPIC].to_string(), at)).collect();
    for table in definitions.of_kind(DefinitionKind::Table) {
        let Some(row) = by_topic.get(&table.table()?.topic).and_then(|at| rows.get_mut(*at)) else { continue };
        let Some(stored) = shared.views.table(table).filter(|stored| !stored.rows.is_elsewhere()) else { continue };

        let reach = || async { tokio::time::timeout(CANCEL_INTERVAL, stored.reach(applied)).await.ok() };
        let attempts = std::iter::repeat_with(|| tokio::runtime::Handle::current().block_on(reach()));
        let Some(reached) = attempts.take_while(|_| !is_cancelled()).flatten().next() else { return Ok(()) };

        let described = |reason: String| format!("table \"{}\": {reason}", table.name);
        match reached.map(|()| stored.counts()) {
            Ok((counts, _)) if number(counts.rejected) > row[REJECTED_ROWS] => {
                row[REJECTED_ROWS] = number(counts.rejected);
                row[REJECTED_REASON] = ScalarValue::Utf8(counts.first_rejected.map(|first| described(first.reason)));
            }
            Ok(_) => {}
            Err(error) => row[REJECTED_REASON] = texts(table_error(&table.name, error).message),
        }
    }
    Ok(())
}

pub(super) fn statuses(Privileges { identity, shared, .. }: &Privileges) -> Vec<(String, SourceStatus)> {
    if !identity.allows(Operation::Describe, Resource::CLUSTER) {
        return vec![];
    }

    shared.source_statuses.clear();
    let definitions = shared.definitions();
    let status = |name: &String| shared.sources.as_ref().and_then(|sources| sources.status(name)).unwrap_or_default();
    definitions.of_kind(DefinitionKind::Source).map(|source| (source.name.clone(), status(&source.name))).collect()
}

/// The values of the columns that show the progress of a copy. They are null while no copy is running.
fn copying(rows: Option<CopyingRows>) -> [ScalarValue; 3] {
    let Some(rows) = rows else {
        return [ScalarValue::Int64(None), ScalarValue::Int64(None), ScalarValue::Float64(None)];
    };
    [number(rows.copied), number(rows.of_about), ScalarValue::Float64(Some(rows.share()))]
}
