//! Executes `SUBSCRIBE`, which returns the rows of a query and then their changes, without an end.
//!
//! `subscription.rs` produces the events. A PostgreSQL client can only receive rows, so this file turns each event into
//! rows with additional first columns. For example, `daybook_diff` is 1 for an added row and -1 for a removed one, and
//! `daybook_lsn` says when that happened.

use std::sync::Arc;

use datafusion::arrow::array::{ArrayRef, BooleanArray, Int64Array, RecordBatch, StringArray, new_null_array};
use datafusion::arrow::datatypes::{DataType, Field, Schema, SchemaRef};
use datafusion::common::DataFusionError;
use datafusion::physical_plan::stream::RecordBatchStreamAdapter;
use datafusion::scalar::ScalarValue;
use daybook_query::{SqlError, to_sql_error};
use daybook_statement::{Kind, Subscribe};
use daybook_text::sqlstate;
use daybook_types::Lsn;
use futures::{TryStreamExt, future};

use crate::execute::answer::Answer;
use crate::execute::session_state::SessionState;
use crate::execute::subscription::event::{LiveEvent, Reporting};
use crate::execute::subscription::open_subscription;

/// Turns events into rows.
struct EventRows {
    schema: SchemaRef,
    /// The query's own columns.
    columns: SchemaRef,
    has_progress: bool,
    is_resumable: bool,
}

/// The schema of changes: the columns that describe an event, followed by those of the query.
pub(crate) fn schema(rows: &SchemaRef, subscribe: &Subscribe) -> SchemaRef {
    let mut fields = vec![
        Field::new("daybook_lsn", DataType::Int64, subscribe.resume.is_some()),
        Field::new("daybook_diff", DataType::Int64, true),
        Field::new("daybook_progress", DataType::Boolean, false),
    ];
    if subscribe.resume.is_some() {
        fields.push(Field::new("daybook_reset", DataType::Boolean, false));
        fields.push(Field::new("daybook_position", DataType::Utf8, true));
    }
    fields.extend(rows.fields().iter().map(|field| (**field).clone().with_nullable(true)));
    Arc::new(Schema::new(fields))
}

pub(crate) async fn execute_subscribe(
    session: &mut SessionState,
    kind: &Arc<Kind>,
    subscribe: &Subscribe,
    parameters: &[ScalarValue],
) -> Result<Answer, SqlError> {
    let is_resumable = subscribe.resume.is_some();
    let has_progress = subscribe.options.progress || is_resumable;
    let reporting = Reporting {
        notices: session.at.notices.clone(),
        progress_requests: session.cursors.fetches.subscribe(),
        has_periodic_progress: has_progress,
        is_resumable,
    };
    let (columns, events) =
        open_subscription(session, kind, parameters, subscribe.position(parameters), reporting).await?;

    let schema = schema(&columns, subscribe);
    let rows = EventRows { schema: Arc::clone(&schema), columns, has_progress, is_resumable };
    let rows = events.try_filter_map(move |event| future::ready(rows.of(event)));
    let rows = rows.map_err(|error| DataFusionError::External(Box::new(error)));
    Ok(Answer::Changes { rows: Box::pin(RecordBatchStreamAdapter::new(Arc::clone(&schema), rows)), schema })
}

impl EventRows {
    fn of(&self, event: LiveEvent) -> Result<Option<RecordBatch>, SqlError> {
        let no_diff = || Int64Array::new_null(1);
        let nulls = self.columns.fields().iter().map(|field| new_null_array(field.data_type(), 1));
        let columns = match event {
            LiveEvent::Changes { lsn, rows, diffs } => {
                self.check_columns(rows.schema_ref())?;
                [self.own_columns(Some(lsn), diffs.into(), None), rows.columns().to_vec()]
            }
            LiveEvent::Progress { lsn, position } if self.has_progress => {
                [self.own_columns(Some(lsn), no_diff(), Some(&position)), nulls.collect()]
            }
            LiveEvent::Reset => [self.own_columns(None, no_diff(), None), nulls.collect()],
            LiveEvent::Progress { .. } | LiveEvent::Notice(_) => return Ok(None),
        };
        RecordBatch::try_new(Arc::clone(&self.schema), columns.concat()).map(Some).map_err(to_sql_error)
    }

    /// Builds the first columns, which describe an event. Only a reset has no LSN, and only progress has a position.
    fn own_columns(&self, lsn: Option<Lsn>, diffs: Int64Array, position: Option<&str>) -> Vec<ArrayRef> {
        let count = diffs.len();
        let lsn = lsn.map(|lsn| i64::try_from(lsn.0).unwrap_or(i64::MAX));
        let mut columns: Vec<ArrayRef> = vec![
            Arc::new(Int64Array::from(vec![lsn; count])),
            Arc::new(diffs),
            Arc::new(BooleanArray::from(vec![position.is_some(); count])),
        ];
        if self.is_resumable {
            columns.push(Arc::new(BooleanArray::from(vec![lsn.is_none(); count])));
            columns.push(Arc::new(StringArray::from(vec![position; count])));
        }
        columns
    }

    /// After a reset, the query can have other columns than those that were described to the client.
    fn check_columns(&self, columns: &SchemaRef) -> Result<(), SqlError> {
        if *columns == self.columns {
            return Ok(());
        }
        let message = "the columns of the subscription have changed";
        Err(SqlError::new(sqlstate::OBJECT_NOT_IN_PREREQUISITE_STATE, message).with_hint("subscribe again"))
    }
}
