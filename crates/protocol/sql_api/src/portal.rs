//! Sends the rows of a running statement to a PostgreSQL client.
//!
//! A client can ask for a limited number of rows, and for more later. PostgreSQL calls such a statement a *portal*.
//! [`Rows`] therefore keeps the stream of results and the position in its current batch between the requests.
//!
//! `guard` wraps each wait for the engine or for the client, and ends it if the statement is cancelled, the client
//! disconnects, or the server stops.

use std::fmt;

use datafusion::arrow::array::RecordBatch;
use datafusion::common::DataFusionError;
use datafusion::execution::SendableRecordBatchStream;
use daybook_session::{RowsTag, to_sql_error};
use daybook_value::Zone;
use futures::{FutureExt, StreamExt};
use tokio::io::{AsyncRead, AsyncWrite};

use crate::data_row::{Format, RowEncoder};
use crate::interrupt::Guard;
use crate::output::Output;
use crate::termination::Failure;

/// A running statement's rows.
pub struct Rows {
    stream: SendableRecordBatchStream,
    /// The batch that is being sent, and the next row of it.
    batch: Option<(RowEncoder, usize)>,
    has_ended: bool,
    tag: RowsTag,
}

/// The outcome of fetching from a portal.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FetchOutcome {
    /// As many rows as were asked for; there may be more.
    Suspended,
    /// The result is complete after this many rows.
    Complete(usize),
}

impl Rows {
    pub fn new(stream: SendableRecordBatchStream, tag: RowsTag) -> Self {
        Self { stream, batch: None, has_ended: false, tag }
    }

    pub fn tag(&self) -> RowsTag {
        self.tag
    }

    /// Sends at most `max` rows. Flushes before waiting for more.
    pub async fn send<R, W>(
        &mut self,
        guard: &mut Guard<R>,
        output: &mut Output<W>,
        formats: &[Format],
        zone: Zone,
        max: Option<usize>,
    ) -> Result<FetchOutcome, Failure>
    where
        R: AsyncRead + Unpin,
        W: AsyncWrite + Unpin,
    {
        let mut sent = 0;
        while max != Some(sent) {
            let Some((encoder, next)) = self.current(guard, output).await? else {
                return Ok(FetchOutcome::Complete(sent));
            };
            while *next < encoder.rows() && max != Some(sent) && !output.is_full() {
                encoder.write(output.buffer(), *next, formats, zone)?;
                *next += 1;
                sent += 1;
            }
            if output.is_full() {
                guard.send(output.flush()).await?;
            }
        }
        Ok(FetchOutcome::Suspended)
    }

    /// Passes over at most `max` rows, and returns their number.
    pub async fn skip<R, W>(
        &mut self,
        guard: &mut Guard<R>,
        output: &mut Output<W>,
        max: usize,
    ) -> Result<usize, Failure>
    where
        R: AsyncRead + Unpin,
        W: AsyncWrite + Unpin,
    {
        let mut skipped = 0;
        while skipped < max
            && let Some((encoder, next)) = self.current(guard, output).await?
        {
            let count = (max - skipped).min(encoder.rows() - *next);
            *next += count;
            skipped += count;
        }
        Ok(skipped)
    }

    /// The batch that has the next row, and the position of that row. `None` at the end.
    async fn current<R, W>(
        &mut self,
        guard: &mut Guard<R>,
        output: &mut Output<W>,
    ) -> Result<Option<&mut (RowEncoder, usize)>, Failure>
    where
        R: AsyncRead + Unpin,
        W: AsyncWrite + Unpin,
    {
        while !self.has_ended && self.batch.as_ref().is_none_or(|(encoder, next)| *next == encoder.rows()) {
            self.batch = None;
            match next_batch(&mut self.stream, guard, output).await? {
                Some(batch) => self.batch = Some((RowEncoder::new(&batch)?, 0)),
                None => self.has_ended = true,
            }
        }
        Ok(self.batch.as_mut())
    }
}

/// The next batch; `None` at the end.
pub async fn next_batch<R, W>(
    stream: &mut SendableRecordBatchStream,
    guard: &mut Guard<R>,
    output: &mut Output<W>,
) -> Result<Option<RecordBatch>, Failure>
where
    R: AsyncRead + Unpin,
    W: AsyncWrite + Unpin,
{
    let next = match guard.run_with_notices(output, async { stream.next().now_or_never() }).await? {
        Some(next) => next,
        None => {
            guard.send(output.flush()).await?;
            guard.run_with_notices(output, stream.next()).await?
        }
    };
    next.transpose().map_err(|error: DataFusionError| to_sql_error(error).into())
}

impl fmt::Debug for Rows {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Rows").field("tag", &self.tag).finish_non_exhaustive()
    }
}
