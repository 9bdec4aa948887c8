//! The columns and rows that `WAIT FOR SINK` and `VERIFY SINK` return. The first statement waits until a sink has
//! delivered its input to the target, and the second compares the two. A client can ask for the columns before the
//! statement runs, so they are declared apart from the rows.
//!
//! A *sink* sends the changes of tables or views to another system, its *target*. `parked_rows` counts the rows that it
//! has set aside because the target refuses them. The parameter of `WAIT` is a *token*, which names the write to wait
//! for.

use std::sync::Arc;

use datafusion::arrow::datatypes::{Schema, SchemaRef};
use datafusion::scalar::ScalarValue;
use daybook_connector_statements::sink::{SinkAction, Verification, WaitToken};
use daybook_query::{SqlError, to_sql_error};
use daybook_types::Lsn;

use crate::context::output;
use crate::execute::answer::{Answer, Described, RowsTag};
use crate::plan::catalog::system_table::{Row, batch, bigint, number, text};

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

pub(crate) fn result(schema: &SchemaRef, rows: Vec<Row>) -> Result<Answer, SqlError> {
    let (schema, rows) = output::one(batch(schema, rows).map_err(to_sql_error)?);
    Ok(Answer::Rows { schema, rows, tag: RowsTag::Select })
}
