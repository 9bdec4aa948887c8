//! The system tables `daybook.sinks`, with the state of each sink, and `daybook.parked_rows`, with the rows that a sink
//! has set aside because it could not deliver them.
//!
//! Errors and parked rows contain values of the input, so they need READ on the sink.
//!
//! A *sink* sends the changes of tables or views to another system. Its *stop reason* is set while its owner lacks a
//! right that it needs. `lsn` is a position in our log.

use std::sync::Arc;

use datafusion::scalar::ScalarValue;
use daybook_auth::{Operation, Resource};
use daybook_connector_statements::sink::{SinkDefinition, SinkInput, SinkState, SinkStatus};
use daybook_handle::DefinitionKind;
use daybook_query::StoredQuery;
use daybook_sql_catalog::{CatalogItem, query_of_sink};
use daybook_view::SinkPlanner;

use super::source_omissions::notice_for_sink;
use super::system_table::{Row, SystemTable, bigint, moment, number, text, texts, time};
use crate::plan::names::SessionNames;

pub(super) fn sinks(names: &SessionNames) -> SystemTable {
    let mut fields = Vec::from(["name", "input", "target", "state"].map(text));
    fields.extend(["lsn", "lag_ms", "rows_written", "parked_rows"].map(bigint));
    fields.extend(["last_error", "owner"].map(text));
    fields.extend([bigint("member"), text("paused_by"), text("omissions")]);

    let names = names.unchecked();
    SystemTable::new(fields, move || {
        let statuses = names.shared.sinks.as_ref().map(|control| control.statuses()).transpose()?;
        let definitions = names.shared.definitions();
        let visible = definitions.of_kind(DefinitionKind::Sink).filter(|sink| names.privileges.sees(sink));

        let with_owner = |stored: &Arc<CatalogItem>| {
            let stop_reason = names.privileges.stop_reason(stored, &definitions);
            let mut row = row_of(&names, stored.sink()?, statuses.as_deref(), stop_reason);
            row.push(ScalarValue::Utf8(stored.owner.clone()));
            let status = statuses.iter().flatten().find(|status| status.name == stored.name);
            row.push(ScalarValue::Int64(status.and_then(|status| status.member).map(|node| node.0.into())));
            row.push(paused_by(stored, stored.sink()?.paused));
            row.push(ScalarValue::Utf8(notice_for_sink(&names.privileges, stored.sink()?)));
            Ok(row)
        };
        visible.map(with_owner).collect()
    })
}

/// Why a source or a sink is paused: by a user, because this server is a copy, or by the *promotion* of a standby that
/// has taken over. `daybook cluster resume` resumes the last two kinds.
pub(super) fn paused_by(stored: &CatalogItem, is_paused_by_user: bool) -> ScalarValue {
    let of_server = if stored.belongs_to_original() { "copy" } else { "promotion" };
    let cause = if is_paused_by_user { Some("user") } else { stored.is_paused_by_server().then_some(of_server) };
    ScalarValue::Utf8(cause.map(str::to_owned))
}

pub(super) fn parked_rows(names: &SessionNames) -> SystemTable {
    let fields = vec![
        text("sink"),
        bigint("id"),
        bigint("lsn"),
        time("parked_at"),
        text("operation"),
        text("data"),
        text("reason"),
        text("table_name"),
    ];

    let names = names.unchecked();
    SystemTable::new(fields, move || {
        let Some(control) = &names.shared.sinks else { return Ok(vec![]) };
        let definitions = names.shared.definitions();

        let mut rows = Vec::new();
        for sink in definitions.of_kind(DefinitionKind::Sink) {
            if !sees_values(&names, sink.sink()?) {
                continue;
            }

            rows.extend(control.parked(&sink.name)?.into_iter().map(|parked| {
                vec![
                    texts(&sink.name),
                    number(parked.id),
                    number(parked.lsn.0),
                    moment(parked.parked_at.0),
                    texts(if parked.is_delete { "delete" } else { "write" }),
                    texts(parked.row),
                    texts(parked.reason),
                    ScalarValue::Utf8(parked.table),
                ]
            }));
        }
        Ok(rows)
    })
}

pub(crate) fn shown_error(names: &SessionNames, sink: &SinkDefinition, error: String) -> String {
    if sees_values(names, sink) { error } else { "<needs READ on the sink and its input>".to_owned() }
}

/// `statuses` is `None` on a node that runs no sinks.
fn row_of(
    names: &SessionNames,
    sink: &SinkDefinition,
    statuses: Option<&[SinkStatus]>,
    stop_reason: Option<String>,
) -> Row {
    let status = statuses.into_iter().flatten().find(|status| status.name == sink.name).cloned().unwrap_or_default();
    let state = if stop_reason.is_some() && !sink.paused { SinkState::Failed } else { status.state };
    let error = status.last_error.or_else(|| names.shared.omitted_tables(sink));
    let optional = |value: Option<u64>| value.map_or(ScalarValue::Int64(None), number);
    let input = match names.definitions.spelled_sink(sink).input {
        SinkInput::Relation(name) => name,
        other => other.to_string(),
    };

    vec![
        texts(&sink.name),
        texts(input),
        texts(&sink.kind),
        texts(statuses.map_or("disabled", |_| state.name())),
        optional(status.lsn.map(|lsn| lsn.0)),
        optional(status.lag_ms),
        number(status.rows_written),
        number(status.parked_rows),
        ScalarValue::Utf8(stop_reason.or_else(|| Some(shown_error(names, sink, error?)))),
    ]
}

/// Whether the user may see the errors and the parked rows of `sink`. If the sink reads records directly and its query
/// fails for one, the input row is parked, with columns that a view may not show. The user must then also be allowed to
/// read the inputs.
pub(super) fn sees_values(names: &SessionNames, sink: &SinkDefinition) -> bool {
    let privileges = names.privileges.committed();
    let reads_inputs = |select: StoredQuery| {
        names.unchecked().uses_of(&select).is_ok_and(|uses| privileges.first_denied(&uses.view_inputs).is_none())
    };

    privileges.identity.is_administrator()
        || privileges.permits(Operation::Read, Resource::sink(&sink.name))
            && (!SinkPlanner::reads_records(sink, &names.shared.definitions())
                || query_of_sink(sink).is_none_or(reads_inputs))
}
