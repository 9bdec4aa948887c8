//! Commits a write that is a transaction by itself. The rows of `RETURNING` are sent only after that commit, because a
//! conflict makes the write run again. So whatever could refuse these rows is checked first: a client that gets an
//! error assumes that the write had no effect.

use std::sync::Arc;

use bytes::BytesMut;
use datafusion::arrow::array::RecordBatch;
use datafusion::physical_plan::stream::RecordBatchStreamAdapter;
use daybook_query::{SqlError, to_sql_error};
use daybook_value::{Cells, EncodeError, Zone, write_binary, write_text};
use futures::TryStreamExt;

use super::commit::commit_implicit;
use crate::execute::answer::Answer;
use crate::execute::session_state::SessionState;

pub(super) async fn commit_before_answer(session: &mut SessionState, mut answer: Answer) -> Result<Answer, SqlError> {
    if let Some(described) = &session.request.described {
        answer.check_types(Some(described))?;
    }

    if let Answer::Rows { schema, rows, .. } = &mut answer {
        let batches: Vec<RecordBatch> = rows.try_collect().await.map_err(to_sql_error)?;
        let zone = Zone::named(session.settings.time_zone());
        batches.iter().try_for_each(|batch| check_values(batch, &session.request.binary_columns, zone))?;
        let batches = futures::stream::iter(batches.into_iter().map(Ok));
        *rows = Box::pin(RecordBatchStreamAdapter::new(Arc::clone(schema), batches));
    }
    commit_implicit(session).await.map(|()| answer)
}

fn check_values(batch: &RecordBatch, binary_columns: &[bool], zone: Zone) -> Result<(), EncodeError> {
    let mut encoded = BytesMut::new();
    for (at, (field, values)) in batch.schema_ref().fields().iter().zip(batch.columns()).enumerate() {
        let cells = Cells::of(field, values)?;
        for row in (0..batch.num_rows()).filter(|row| !cells.is_null(*row)) {
            encoded.clear();
            match binary_columns.get(at) {
                Some(true) => write_binary(&mut encoded, &cells, row, zone)?,
                _ => write_text(&mut encoded, &cells, row, zone)?,
            }
        }
    }
    Ok(())
}
