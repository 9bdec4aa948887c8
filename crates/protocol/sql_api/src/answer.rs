//! Sends the result of a SQL statement to a PostgreSQL client: its rows, if it has any, and then the tag that ends it,
//! such as `INSERT 0 2`.
//!
//! The simple query protocol sends all rows at once. In the extended protocol, the client fetches rows from a *portal*,
//! so only the other kinds of results are handled here.
//!
//! `Answer::Changes` is the result of `SUBSCRIBE`, which is sent like that of a `SELECT`. `guard` wraps each wait for
//! the engine or for the client, and ends it if the statement is cancelled, the client disconnects, or the server
//! stops.

use daybook_session::{Answer, RowsTag, SqlError};
use daybook_text::sqlstate;
use daybook_value::Zone;
use pgwire::messages::PgWireBackendMessage;
use pgwire::messages::response::{CommandComplete, EmptyQueryResponse};
use tokio::io::{AsyncRead, AsyncWrite};

use crate::connection::Connection;
use crate::copy_out;
use crate::error_response::notice;
use crate::portal::{FetchOutcome, Rows};
use crate::row_description::row_description;
use crate::termination::Failure;

/// Statements that also remove the prepared statements of the extended protocol.
const DEALLOCATING_TAGS: [&str; 2] = ["DEALLOCATE ALL", "DISCARD ALL"];

impl<R, W> Connection<R, W>
where
    R: AsyncRead + Unpin,
    W: AsyncWrite + Unpin,
{
    /// Sends the complete result of one statement of a simple query, in text format.
    pub(crate) async fn answer_simple(&mut self, answer: Answer) -> Result<(), Failure> {
        let (schema, stream, tag) = match answer {
            Answer::Rows { schema, rows, tag } => (schema, rows, tag),
            Answer::Changes { schema, rows } => (schema, rows, RowsTag::Select),
            other => return self.answer_without_rows(other).await,
        };
        self.output.push(&row_description(&schema, &[]))?;
        let zone = Zone::named(self.session.time_zone());
        let mut rows = Rows::new(stream, tag);
        match rows.send(&mut self.guard, &mut self.output, &[], zone, None).await? {
            FetchOutcome::Complete(count) => {
                self.meter.rows.increment(count as u64);
                self.complete(tag.complete(count))
            }
            FetchOutcome::Suspended => Ok(()),
        }
    }

    /// Sends a result that does not produce portal rows.
    pub(crate) async fn answer_without_rows(&mut self, answer: Answer) -> Result<(), Failure> {
        let answer = match answer {
            Answer::CopyIn(mut copy) => Box::pin(self.receive_copy(&mut copy)).await?,
            other => other,
        };

        match answer {
            Answer::CopyOut { schema, rows, format } => {
                let zone = Zone::named(self.session.time_zone());
                let count = copy_out::send(&mut self.guard, &mut self.output, &schema, rows, &format, zone).await?;
                self.meter.rows.increment(count as u64);
                self.complete(format!("COPY {count}"))
            }
            Answer::Done { tag, notice: said } => {
                if let Some(said) = said {
                    self.output.push(&notice(&SqlError::new(sqlstate::SUCCESSFUL_COMPLETION, said)))?;
                }
                if DEALLOCATING_TAGS.contains(&tag.as_str()) {
                    self.statements.clear();
                }
                self.complete(tag)
            }
            Answer::Empty | Answer::CopyIn(_) | Answer::Rows { .. } | Answer::Changes { .. } => {
                self.output.push(&PgWireBackendMessage::EmptyQueryResponse(EmptyQueryResponse::new()))
            }
        }
    }

    pub(crate) fn complete(&mut self, tag: String) -> Result<(), Failure> {
        self.guard.push_notices(&mut self.output)?;
        self.output.push(&PgWireBackendMessage::CommandComplete(CommandComplete::new(tag)))
    }
}
