//! `COPY … FROM STDIN`. Other threads convert and encode batches, while the protocol splits the next one into columns.

use std::collections::VecDeque;
use std::pin::pin;
use std::sync::Arc;

use datafusion::arrow::array::{ArrayRef, RecordBatch};
use datafusion::arrow::datatypes::Field;
use daybook_write::{Encoded, RowError, in_background};
use futures::future::BoxFuture;

use super::rows::Run;
use crate::execute::done;
use crate::running_statement::RunningStatement;
use crate::session::Session;
use crate::statement::write::Write;
use crate::{Answer, CopyFormat, CopyLines, SqlError};

const BATCHES_IN_FLIGHT_MAX: usize = 3;

/// A COPY that waits for rows. It ends with [`Session::finish_copy`] or [`Session::fail`].
pub struct CopyIn {
    pub format: CopyFormat,
    /// The columns of the input.
    pub fields: Vec<Field>,
    columns: Vec<usize>,
    run: Run,
    statement: Arc<RunningStatement>,
    /// The number of the next row in the input. A header is line 1.
    line: usize,
    in_flight: VecDeque<BoxFuture<'static, Result<Prepared, SqlError>>>,
}

struct Prepared {
    first_line: usize,
    rows: RecordBatch,
    records: Encoded,
}

impl CopyIn {
    /// Adds the line to an error in the batch that has not been passed on yet.
    pub fn located(&self, error: RowError) -> SqlError {
        error.in_copy(&self.run.plan.table.definition.name, self.line)
    }
}

impl Session {
    pub(in crate::execute) async fn start_copy(
        &mut self,
        write: &Write,
        format: &CopyFormat,
    ) -> Result<Answer, SqlError> {
        self.refuse_serializable()?;
        self.begin_write();
        let run = self.start_run(write, &[]).await?;
        let all = &run.plan.table.definition.columns;
        let columns = run.plan.columns.clone().unwrap_or_else(|| (0..all.len()).collect());

        Ok(Answer::CopyIn(Box::new(CopyIn {
            format: format.clone(),
            fields: columns.iter().map(|at| all[*at].field()).collect(),
            columns,
            run,
            statement: self.running_statement()?,
            line: 1 + usize::from(matches!(format, CopyFormat::Lines(CopyLines { header: true, .. }))),
            in_flight: VecDeque::new(),
        })))
    }

    /// Adds rows. `values` has an array of texts or of typed values for each field. An error can concern earlier rows.
    pub async fn copy_rows(&mut self, copy: &mut CopyIn, values: &[ArrayRef]) -> Result<(), SqlError> {
        let statement = Arc::clone(&copy.statement);
        let work = pin!(async {
            let count = values.first().map_or(0, |values| values.len());
            let first_line = copy.line;
            let values = self.with_defaults(&copy.run, &copy.columns, values, count).await?;
            copy.line += count;

            let table = Arc::clone(&copy.run.plan.table);
            let format = copy.run.format.clone();
            let zone = copy.run.zone;
            copy.in_flight.push_back(Box::pin(in_background(move || {
                let located = |error: RowError| error.in_copy(&table.definition.name, first_line);
                let rows = table.rows(&values, zone).map_err(located)?;
                Ok(Prepared { first_line, records: table.encode(&rows, &format).map_err(located)?, rows })
            })));
            self.insert_prepared(copy, BATCHES_IN_FLIGHT_MAX - 1).await
        });
        statement.run(work).await
    }

    pub async fn finish_copy(&mut self, copy: &mut CopyIn) -> Result<Answer, SqlError> {
        let statement = Arc::clone(&copy.statement);
        statement.run(pin!(self.insert_prepared(copy, 0))).await?;
        if !self.is_pipelined {
            statement.run(pin!(self.commit_implicit())).await?;
        }
        Ok(done(&format!("COPY {}", copy.run.count)))
    }

    /// Inserts all batches except the last `kept`.
    async fn insert_prepared(&mut self, copy: &mut CopyIn, kept: usize) -> Result<(), SqlError> {
        while copy.in_flight.len() > kept
            && let Some(batch) = copy.in_flight.pop_front()
        {
            let Prepared { first_line, rows, records } = batch.await?;
            let inserted = self.insert(&mut copy.run, &rows, &records).await;
            inserted.map_err(|error| error.in_copy(&copy.run.plan.table.definition.name, first_line))?;
        }
        Ok(())
    }
}

impl std::fmt::Debug for CopyIn {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("CopyIn").field("format", &self.format).field("line", &self.line).finish_non_exhaustive()
    }
}
