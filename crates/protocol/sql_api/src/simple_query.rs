//! The simple query protocol: executes the statements of a query string in order.
//!
//! The statements of one string share a transaction, as in PostgreSQL. `set_pipelined` tells the session that more of
//! them follow, and `end_pipeline` that the string has ended. `guard` wraps each wait for the engine or for the client,
//! and ends it if the statement is cancelled, the client disconnects, or the server stops. `begin` discards earlier
//! cancel requests.

use pgwire::messages::PgWireBackendMessage;
use pgwire::messages::response::EmptyQueryResponse;
use tokio::io::{AsyncRead, AsyncWrite};

use crate::connection::Connection;
use crate::termination::Failure;

impl<R, W> Connection<R, W>
where
    R: AsyncRead + Unpin,
    W: AsyncWrite + Unpin,
{
    /// A syntax error in any statement prevents all of them from running. An execution error skips the remaining ones,
    /// and rolls back the earlier ones.
    pub(crate) async fn query(&mut self, text: &str) -> Result<(), Failure> {
        // As in PostgreSQL, a simple query discards the unnamed statement and portal of the extended protocol.
        self.statements.remove("");
        self.portals.remove("");
        let statements = self.session.parse(text)?;
        if statements.is_empty() {
            return self.output.push(&PgWireBackendMessage::EmptyQueryResponse(EmptyQueryResponse::new()));
        }
        // This refuses a string in which a change follows a statement that no rollback can undo.
        self.session.check_request(&statements)?;
        for (at, statement) in statements.iter().enumerate() {
            self.session.set_pipelined(at + 1 < statements.len());
            self.meter.statements.increment(1);
            self.guard.begin();
            if let Some((name, max)) = statement.moved_cursor().filter(|(name, _)| self.portals.contains(name)) {
                self.move_portal(name, max).await?;
                continue;
            }
            if let Some(answer) = self.statements.deallocate(statement, &self.session)? {
                self.answer_without_rows(answer).await?;
                continue;
            }
            let answer =
                self.guard.run_with_notices(&mut self.output, self.session.execute(statement, Vec::new())).await??;
            self.answer_simple(answer).await?;
            self.report_settings()?;
        }
        self.end_pipeline().await
    }
}
