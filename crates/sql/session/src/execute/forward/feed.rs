//! Receives the events of a subscription that runs on another member, because only that member stores its inputs.
//! [`ForwardedFeed`] turns the replies into the same events that a local subscription produces, and passes on the
//! client's requests for progress.
//!
//! A *subscription* (`SUBSCRIBE`) sends the rows of a query and then their changes. A *member* is a node of the
//! cluster. *Progress* says that the result is complete as of an LSN, and a *reset* tells the client to discard its
//! rows.

use datafusion::arrow::datatypes::SchemaRef;
use daybook_handle::ShardClient;
use daybook_query::SqlError;

use super::RemoteStatement;
use crate::context::members::connection::Call;
use crate::context::members::message::{Purpose, Reply, Request, unexpected};
use crate::execute::forward;
use crate::execute::session_state::SessionState;
use crate::execute::subscription::event::{LiveEvent, Reporting};

/// Dropping it ends the subscription on the other member.
pub(crate) struct ForwardedFeed {
    /// The columns of the query.
    pub schema: SchemaRef,
    call: Call,
    shard: ShardClient,
    reporting: Reporting,
}

/// Starts a SUBSCRIBE on another member. `position` is one that the client has received earlier.
pub(crate) async fn forward_subscription(
    session: &mut SessionState,
    statement: RemoteStatement<'_>,
    position: Option<&str>,
    reporting: Reporting,
) -> Result<Box<ForwardedFeed>, SqlError> {
    let purpose = Purpose::Subscribe {
        position: position.map(str::to_owned),
        has_periodic_progress: reporting.has_periodic_progress,
        is_resumable: reporting.is_resumable,
    };
    let (mut call, Reply::Started { .. }, message) = forward::forward(session, statement, purpose).await? else {
        return Err(unexpected());
    };

    // A subscription that starts again has a new session, whose notices no client reads.
    call.notices = reporting.notices.clone();
    let schema = message.rows()?.schema();
    Ok(Box::new(ForwardedFeed { schema, call, shard: session.shared.shard.clone(), reporting }))
}

impl ForwardedFeed {
    /// Waits for the next event. It must not be called again after an error.
    pub async fn next(&mut self) -> Result<LiveEvent, SqlError> {
        let (reply, message) = loop {
            tokio::select! {
                biased;
                Ok(()) = self.reporting.progress_requests.changed() => self.call.send(&Request::Progress(self.shard.applied())),
                received = self.call.receive() => break received?,
            }
        };

        match reply {
            Reply::Changes { lsn, diffs } => {
                let rows =
                    Some(message.rows()?).filter(|rows| rows.num_rows() == diffs.len()).ok_or_else(unexpected)?;
                Ok(LiveEvent::Changes { lsn, rows, diffs })
            }
            Reply::Progress { lsn, position } => Ok(LiveEvent::Progress { lsn, position }),
            Reply::Reset => Ok(LiveEvent::Reset),
            _ => Err(unexpected()),
        }
    }
}
