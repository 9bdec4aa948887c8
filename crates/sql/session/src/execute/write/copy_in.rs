//! Executes `COPY … FROM STDIN`, the fast way to insert many rows. The protocol splits the client's data into batches
//! of columns. Other threads convert and encode each batch while the next one arrives. The rows then get the same
//! checks as those of an `INSERT`, and are committed together.
//!
//! `copy.run` has the plan of the insert and its count of rows. `statement.run` continues the `COPY` statement for each
//! batch, so that the work counts for its memory and can be cancelled.

use std::collections::VecDeque;
use std::pin::pin;
use std::sync::Arc;

use datafusion::arrow::array::ArrayRef;
use daybook_query::SqlError;
use daybook_statement::CopyFormat;
use daybook_statement::write::Write;
use daybook_table::write::{RowError, in_background};
use daybook_value::CopyLines;

use super::begin::begin_write;
use super::commit::commit_implicit;
use super::rows::{insert_rows, start_run, with_defaults};
use crate::execute::answer::{Answer, done};
use crate::execute::copy_in::{CopyIn, Prepared};
use crate::execute::session_state::SessionState;
use crate::execute::transaction::lifecycle::refuse_serializable;

const BATCHES_IN_FLIGHT_MAX: usize = 3;

pub(crate) async fn start_copy(
    session: &mut SessionState,
    write: &Write,
    format: &CopyFormat,
) -> Result<Answer, SqlError> {
    refuse_serializable(&session.settings, &session.transaction)?;
    begin_write(&session.shared, &session.settings, &mut session.transaction);
    let run = start_run(session, write, &[]).await?;
    let all = &run.plan.table.definition.columns;
    let columns = run.plan.columns.clone().unwrap_or_else(|| (0..all.len()).collect());

    Ok(Answer::CopyIn(Box::new(CopyIn {
        format: format.clone(),
        fields: columns.iter().map(|at| all[*at].field()).collect(),
        columns,
        run,
        statement: session.client.running_statement()?,
        line: 1 + usize::from(matches!(format, CopyFormat::Lines(CopyLines { header: true, .. }))),
        in_flight: VecDeque::new(),
    })))
}

/// Does the work of [`crate::Session::copy_rows`].
pub(crate) async fn add_copied_rows(
    session: &mut SessionState,
    copy: &mut CopyIn,
    values: &[ArrayRef],
) -> Result<(), SqlError> {
    let statement = Arc::clone(&copy.statement);
    let work = pin!(async {
        let count = values.first().map_or(0, |values| values.len());
        let first_line = copy.line;
        let values = with_defaults(session, &copy.run, &copy.columns, values, count).await?;
        copy.line += count;

        let table = Arc::clone(&copy.run.plan.table);
        let format = copy.run.format.clone();
        let zone = copy.run.zone;
        copy.in_flight.push_back(Box::pin(in_background(move || {
            let located = |error: RowError| error.in_copy(&table.definition.name, first_line);
            let rows = table.rows(&values, zone).map_err(located)?;
            Ok(Prepared { first_line, records: table.encode(&rows, &format).map_err(located)?, rows })
        })));
        insert_prepared(session, copy, BATCHES_IN_FLIGHT_MAX - 1).await
    });
    statement.run(work).await
}

/// Does the work of [`crate::Session::finish_copy`].
pub(crate) async fn complete_copy(session: &mut SessionState, copy: &mut CopyIn) -> Result<Answer, SqlError> {
    let statement = Arc::clone(&copy.statement);
    statement.run(pin!(insert_prepared(session, copy, 0))).await?;
    // Without `BEGIN`, the rows are committed now, unless more statements of the same request can follow.
    if !session.request.is_pipelined {
        statement.run(pin!(commit_implicit(session))).await?;
    }
    Ok(done(&format!("COPY {}", copy.run.count)))
}

/// Inserts all batches except the last `kept`.
async fn insert_prepared(session: &mut SessionState, copy: &mut CopyIn, kept: usize) -> Result<(), SqlError> {
    while copy.in_flight.len() > kept
        && let Some(batch) = copy.in_flight.pop_front()
    {
        let Prepared { first_line, rows, records } = batch.await?;
        let inserted = insert_rows(session, &mut copy.run, &rows, &records).await;
        inserted.map_err(|error| error.in_copy(&copy.run.plan.table.definition.name, first_line))?;
    }
    Ok(())
}
