//! `daybook.sources` and `daybook.source_tables`.

use std::sync::Arc;

use datafusion::scalar::ScalarValue;
use daybook_shards::DefinitionKind;
use daybook_source::{CopyingRows, SourceStatus};

use super::system_table::{SystemTable, bigint, float, number, text, texts};
use crate::engine::Shared;

pub(super) fn sources(shared: &Arc<Shared>) -> SystemTable {
    let fields = vec![
        text("name"),
        text("state"),
        text("reason"),
        text("remedy"),
        bigint("tables"),
        bigint("rows_copied"),
        bigint("rows_about"),
        float("copy_progress"),
        text("upstream_lsn"),
        bigint("behind_bytes"),
        bigint("wal_retained_bytes"),
        text("warnings"),
    ];
    let shared = Arc::clone(shared);
    SystemTable::new(fields, move || {
        let rows = statuses(&shared).into_iter().map(|(name, status)| {
            let (reason, remedy) = status.state.reason().unzip();
            let mut row = vec![
                texts(name),
                texts(status.state.name()),
                ScalarValue::Utf8(reason.map(str::to_owned)),
                ScalarValue::Utf8(remedy.flatten().map(str::to_owned)),
                number(status.tables.len() as u64),
            ];
            row.extend(copying(status.copying()));
            row.extend([
                texts(format!("{:X}/{:X}", status.lsn >> 32, status.lsn as u32)),
                number(status.server_lsn.saturating_sub(status.lsn)),
                number(status.wal_retained_bytes),
                ScalarValue::Utf8((!status.warnings.is_empty()).then(|| status.warnings.join("\n"))),
            ]);
            row
        });
        Ok(rows.collect())
    })
}

pub(super) fn tables(shared: &Arc<Shared>) -> SystemTable {
    let fields = vec![
        text("source"),
        text("schema"),
        text("table"),
        text("topic"),
        bigint("rows_copied"),
        bigint("rows_about"),
        float("copy_progress"),
    ];
    let shared = Arc::clone(shared);
    SystemTable::new(fields, move || {
        let mut rows = Vec::new();
        for (name, status) in statuses(&shared) {
            for table in status.tables {
                let mut row =
                    vec![texts(name.clone()), texts(table.name.schema), texts(table.name.table), texts(table.topic)];
                row.extend(copying(table.copying));
                rows.push(row);
            }
        }
        Ok(rows)
    })
}

fn statuses(shared: &Shared) -> Vec<(String, SourceStatus)> {
    let definitions = shared.shard.definitions();
    let status = |name: &String| shared.sources.as_ref().and_then(|sources| sources.status(name)).unwrap_or_default();
    definitions.of_kind(DefinitionKind::Source).map(|source| (source.name.clone(), status(&source.name))).collect()
}

/// The values are null while no copy is running.
fn copying(rows: Option<CopyingRows>) -> [ScalarValue; 3] {
    let Some(rows) = rows else {
        return [ScalarValue::Int64(None), ScalarValue::Int64(None), ScalarValue::Float64(None)];
    };
    [number(rows.copied), number(rows.of_about), ScalarValue::Float64(Some(rows.share()))]
}
