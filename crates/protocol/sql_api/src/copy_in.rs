//! Handles `COPY … FROM STDIN` for a PostgreSQL client: receives the rows in `CopyData` messages, and splits them into
//! batches of columns. A message can end inside a row.
//!
//! The session gets each batch through `copy_rows`, and `finish_copy` completes the statement. `copy.located` adds the
//! place in the input to the error of a row. `guard` wraps each wait for the engine or for the client, and ends it if
//! the statement is cancelled, the client disconnects, or the server stops.

mod binary;
mod lines;
#[cfg(test)]
mod tests;

use bytes::{Buf, BytesMut};
use datafusion::arrow::array::ArrayRef;
use daybook_session::{Answer, CopyFormat, CopyIn, RowError, SqlError};
use daybook_text::sqlstate;
use pgwire::messages::copy::CopyInResponse;
use pgwire::messages::{PgWireBackendMessage, PgWireFrontendMessage};
use tokio::io::{AsyncRead, AsyncWrite};

use crate::connection::Connection;
use crate::termination::{End, Failure};

/// A batch is small enough for the cache of a processor.
const BATCH_BYTES: usize = 256 * 1024;
const BATCH_ROWS_MAX: usize = 8192;
/// Twice the largest record, because of escapes.
const ROW_BYTES_MAX: usize = 32 * 1024 * 1024;

/// The complete rows at the start of some input.
struct Split {
    bytes: usize,
    /// Empty if there is no row.
    columns: Vec<ArrayRef>,
}

trait Splitter: Send {
    /// Takes about one batch. If `is_last`, an incomplete row is an error.
    fn split(&mut self, input: &[u8], is_last: bool) -> Result<Split, RowError>;
}

impl<R, W> Connection<R, W>
where
    R: AsyncRead + Unpin,
    W: AsyncWrite + Unpin,
{
    /// Receives the data of `COPY … FROM STDIN`. After an error, the message loop skips the rest of the data.
    pub(crate) async fn receive_copy(&mut self, copy: &mut CopyIn) -> Result<Answer, Failure> {
        let is_binary = copy.format == CopyFormat::Binary;
        let count = copy.fields.len();
        let response = CopyInResponse::new(is_binary.into(), count as i16, vec![is_binary.into(); count]);
        self.output.push(&PgWireBackendMessage::CopyInResponse(response))?;
        self.guard.send(self.output.flush()).await?;

        let mut splitter: Box<dyn Splitter> = match &copy.format {
            CopyFormat::Binary => Box::new(binary::Tuples::new(&copy.fields)),
            CopyFormat::Parquet(_) => return Err(SqlError::internal("COPY FROM cannot have the format parquet").into()),
            CopyFormat::Lines(format) => Box::new(lines::Lines::new(&copy.fields, format)),
        };
        let mut data = BytesMut::new();
        let mut wanted = BATCH_BYTES;
        let mut is_last = false;
        loop {
            is_last = is_last || self.receive_data(&mut data, wanted).await?;
            let Split { bytes, columns } = splitter.split(&data, is_last).map_err(|error| copy.located(error))?;
            if !columns.is_empty() {
                self.guard.run(self.session.copy_rows(copy, &columns)).await??;
            }

            // Doubling keeps the time for a long row linear.
            data.advance(bytes);
            wanted = match bytes {
                0 if is_last => return Ok(self.guard.run(self.session.finish_copy(copy)).await??),
                0 if data.len() >= ROW_BYTES_MAX => {
                    return Err(copy
                        .located(malformed(0, format!("a row has more than {ROW_BYTES_MAX} bytes")))
                        .into());
                }
                0 => ROW_BYTES_MAX.min(2 * data.len()),
                _ => BATCH_BYTES,
            };
        }
    }

    /// Receives until `data` has `wanted` bytes. Returns true if the input ends before that.
    async fn receive_data(&mut self, data: &mut BytesMut, wanted: usize) -> Result<bool, Failure> {
        use PgWireFrontendMessage as Message;
        while data.len() < wanted {
            match self.guard.input.take()? {
                Some(Message::CopyData(part)) => data.extend_from_slice(&part.data),
                Some(Message::CopyDone(_)) => return Ok(true),
                Some(Message::CopyFail(fail)) => {
                    return Err(SqlError::new(
                        sqlstate::QUERY_CANCELED,
                        format!("COPY from stdin failed: {}", fail.message),
                    )
                    .into());
                }
                // A client sends these before it knows that the statement is a COPY.
                Some(Message::Flush(_) | Message::Sync(_)) => {}
                Some(_) => return Err(End::protocol("unexpected message during COPY from stdin").into()),
                None => {
                    self.guard.input.reserve(BATCH_BYTES / 4);
                    self.guard.receive().await?;
                }
            }
        }
        Ok(false)
    }
}

fn malformed(row: usize, message: impl Into<String>) -> RowError {
    RowError::new(row, SqlError::new(sqlstate::BAD_COPY_FILE_FORMAT, message))
}
