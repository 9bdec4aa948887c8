//! The columns and rows that `PREVIEW SOURCE`, `WAIT FOR SOURCE` and `VERIFY SOURCE` return. These statements show what
//! a source would capture, wait until it has caught up with its database, and compare it with that database. A client
//! can ask for the columns before the statement runs, so they are declared apart from the rows.
//!
//! A *source* copies (*captures*) the tables of another database, and follows their changes. The `token` of `WAIT FOR
//! SOURCE` names the position that was reached, so that a read in another session can wait for it too.

use std::sync::Arc;

use datafusion::arrow::datatypes::{Schema, SchemaRef};
use datafusion::scalar::ScalarValue;
use daybook_connector_statements::source::{CaughtUp, InquiryAction, SourceStatement, UpstreamTable};
use daybook_query::SqlError;

use crate::execute::answer::{Answer, Described};
use crate::execute::sink::results::result;
use crate::plan::catalog::system_table::{bigint, number, text, texts};

/// A row of `VERIFY SOURCE`.
#[derive(Debug, Default)]
pub(crate) struct TableReport {
    pub table: String,
    pub rows: Option<u64>,
    /// Whether the following numbers are known.
    pub is_compared: bool,
    pub missing: u64,
    pub different: u64,
    pub extra: u64,
    pub repaired: u64,
    pub rejected: u64,
    pub examples: Vec<String>,
    pub problems: Vec<String>,
}

pub(crate) fn describe(action: &InquiryAction) -> Described {
    let schema = match action {
        InquiryAction::Wait { .. } => wait_schema(),
        InquiryAction::Verify { .. } => verify_schema(),
    };
    Described { parameters: vec![], schema: Some(schema) }
}

pub(crate) fn describe_statement(statement: &SourceStatement) -> Described {
    let has_rows = matches!(statement, SourceStatement::Preview(_));
    Described { parameters: vec![], schema: has_rows.then(preview_schema) }
}

/// The rows of `PREVIEW SOURCE`, in the order of their names.
pub(crate) fn previewed(mut tables: Vec<UpstreamTable>) -> Result<Answer, SqlError> {
    tables.sort_by(|left, right| left.name.cmp(&right.name));

    let rows = tables.iter().map(|table| {
        let key_columns = table.columns.iter().filter(|column| column.is_key);
        let key = Vec::from_iter(key_columns.map(|column| column.name.as_str())).join(", ");
        vec![
            texts(&table.name.schema),
            texts(&table.name.table),
            number(table.columns.len()),
            ScalarValue::Utf8(table.has_key().then_some(key)),
            ScalarValue::Utf8(table.warning.clone()),
        ]
    });
    result(&preview_schema(), rows.collect())
}

/// The row of `WAIT FOR SOURCE`, after all copies have ended.
pub(crate) fn waited(caught_up: &CaughtUp, token: String) -> Result<Answer, SqlError> {
    result(&wait_schema(), vec![vec![number(caught_up.lsn.0), texts(token), number(caught_up.unfinished.len())]])
}

pub(crate) fn verified(reports: Vec<TableReport>) -> Result<Answer, SqlError> {
    let optional = |value: Option<u64>| value.map_or(ScalarValue::Int64(None), number);
    let lines = |lines: Vec<String>| ScalarValue::Utf8((!lines.is_empty()).then(|| lines.join("\n")));

    let rows = reports.into_iter().map(|report| {
        let counts = [report.missing, report.different, report.extra, report.repaired, report.rejected];
        let mut row = vec![texts(report.table), optional(report.rows)];
        row.extend(counts.map(|count| optional(report.is_compared.then_some(count))));
        row.extend([report.examples, report.problems].map(lines));
        row
    });
    result(&verify_schema(), rows.collect())
}

fn preview_schema() -> SchemaRef {
    Arc::new(Schema::new(vec![text("schema"), text("table"), bigint("columns"), text("key"), text("warning")]))
}

fn verify_schema() -> SchemaRef {
    let mut fields = vec![text("table")];
    fields.extend(["rows", "missing", "different", "extra", "repaired", "rejected"].map(bigint));
    fields.extend(["examples", "problem"].map(text));
    Arc::new(Schema::new(fields))
}

fn wait_schema() -> SchemaRef {
    Arc::new(Schema::new(vec![bigint("lsn"), text("token"), bigint("stopped_tables")]))
}
