//! The simple query protocol: executes the statements of a query string in order.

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
        self.statements.remove("");
        self.portals.remove("");
        let statements = self.session.parse(text)?;
        if statements.is_empty() {
            return self.output.push(&PgWireBackendMessage::EmptyQueryResponse(EmptyQueryResponse::new()));
        }
        self.session.check_request(&statements)?;
        for (at, statement) in statements.iter().enumerate() {
            self.session.set_pipelined(at + 1 < statements.len());
            self.meter.statements.increment(1);
            self.guard.begin();
            let answer =
                self.guard.run_with_notices(&mut self.output, self.session.execute(statement, Vec::new())).await??;
            self.answer_simple(answer).await?;
            self.report_settings()?;
        }
        self.end_pipeline().await
    }
}
