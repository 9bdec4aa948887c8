//! `daybook.sinks`, `daybook.parked_rows`, and the results of `WAIT FOR SINK` and `VERIFY SINK`.
//!
//! Errors and parked rows contain values of the input, so they need READ on the sink.

use std::sync::Arc;

use datafusion::arrow::datatypes::{Schema, SchemaRef};
use datafusion::scalar::ScalarValue;
use daybook_auth::{Operation, Resource};
use daybook_connector_statements::sink::{
    SinkAction, SinkDefinition, SinkInput, SinkState, SinkStatus, Verification, WaitToken,
};
use daybook_handle::DefinitionKind;
use daybook_query::{SqlError, StoredQuery, to_sql_error};
use daybook_sql_catalog::{CatalogItem, query_of_sink};
use daybook_types::Lsn;
use daybook_view::Views;

use super::system_table::{Row, SystemTable, batch, bigint, moment, number, text, texts, time};
use crate::names::SessionNames;
use crate::{Answer, Described, RowsTag, output};

pub(super) fn sinks(names: &SessionNames) -> SystemTable {
    let mut fields = Vec::from(["name", "input", "target", "state"].map(text));
    fields.extend(["lsn", "lag_ms", "rows_written", "parked_rows"].map(bigint));
    fields.extend(["last_error", "owner"].map(text));
    fields.extend([bigint("member"), text("paused_by")]);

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
            Ok(row)
        };
        visible.map(with_owner).collect()
    })
}

/// Why a source or a sink is paused. `daybook cluster resume` resumes those for which this is `promotion`.
pub(super) fn paused_by(stored: &CatalogItem, is_paused_by_user: bool) -> ScalarValue {
    let cause = if is_paused_by_user { Some("user") } else { stored.is_paused_by_promotion().then_some("promotion") };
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

pub(crate) fn describe(action: &SinkAction) -> Described {
    let has_parameter = matches!(action, SinkAction::Wait { token: WaitToken::Parameter, .. });
    let schema = match action {
        SinkAction::Wait { .. } => Some(wait_schema()),
        SinkAction::Verify { .. } => Some(verify_schema()),
        _ => None,
    };
    Described { parameters: Vec::from_iter(has_parameter.then(|| Arc::new(text("$1")))), schema }
}

pub(crate) fn waited(lsn: Lsn, parked_rows: u64) -> Result<Answer, SqlError> {
    one_row(&wait_schema(), vec![number(lsn.0), number(parked_rows)])
}

pub(crate) fn verified(found: &Verification) -> Result<Answer, SqlError> {
    let mut row =
        Vec::from([found.lsn.0, found.rows, found.missing, found.different, found.extra, found.repaired].map(number));
    row.push(ScalarValue::Utf8((!found.examples.is_empty()).then(|| found.examples.join("\n"))));
    one_row(&verify_schema(), row)
}

pub(crate) fn shown_error(names: &SessionNames, sink: &SinkDefinition, error: String) -> String {
    if sees_values(names, sink) { error } else { "<needs READ on the sink and its input>".to_owned() }
}

fn wait_schema() -> SchemaRef {
    Arc::new(Schema::new(vec![bigint("lsn"), bigint("parked_rows")]))
}

fn verify_schema() -> SchemaRef {
    let counts = ["lsn", "rows", "missing", "different", "extra", "repaired"].map(bigint);
    Arc::new(Schema::new(Vec::from_iter(counts.into_iter().chain([text("examples")]))))
}

fn one_row(schema: &SchemaRef, row: Row) -> Result<Answer, SqlError> {
    result(schema, vec![row])
}

pub(super) fn result(schema: &SchemaRef, rows: Vec<Row>) -> Result<Answer, SqlError> {
    let (schema, rows) = output::one(batch(schema, rows).map_err(to_sql_error)?);
    Ok(Answer::Rows { schema, rows, tag: RowsTag::Select })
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
    let input = match sink.spelled().input {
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

/// If the query of appends fails over a row, that row is parked with columns that a view may not show.
fn sees_values(names: &SessionNames, sink: &SinkDefinition) -> bool {
    let privileges = names.privileges.committed();
    let reads_inputs = |select: StoredQuery| {
        names.unchecked().uses_of(&select).is_ok_and(|uses| privileges.first_denied(&uses.view_inputs).is_none())
    };

    privileges.identity.is_administrator()
        || privileges.permits(Operation::Read, Resource::sink(&sink.name))
            && (!Views::reads_records(sink, &names.shared.definitions())
                || query_of_sink(sink).is_none_or(reads_inputs))
}
