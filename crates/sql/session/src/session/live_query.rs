//! Turns a session into a subscription that outlives it.
//!
//! A client that only follows the changes of one query needs no settings, plans or cursors afterwards. A server can
//! have many thousands of these, so the session is freed once the subscription has started, and the caller gets only
//! its stream of events.
//!
//! This file extends `Session` (`session.rs`), which serves one connection. A `RunningStatement` is the account of a
//! statement's memory and time, through which it can be cancelled. The `Backend` and the `listing` keep the session
//! visible in `pg_stat_activity`. A *progress* event says that the result is complete as of an LSN, and has a
//! *position*: a text from which a later subscription can continue. A *reset* tells the client to discard its rows.

use std::pin::pin;
use std::sync::Arc;

use datafusion::arrow::datatypes::SchemaRef;
use datafusion::scalar::ScalarValue;
use daybook_query::SqlError;
use daybook_statement::Statement;
use futures::StreamExt;
use futures::stream::unfold;
use tokio::sync::watch;

use crate::context::running_statement::RunningStatement;
use crate::execute::subscription::event::{LiveEvent, Reporting};
use crate::execute::subscription::{LiveQuery, open_subscription};
use crate::session::Session;
use crate::session::replica::catch_up;

impl Session {
    /// Runs a SUBSCRIBE, and frees the session except for its [`crate::Backend`].
    ///
    /// With the `position` of an earlier subscription, it continues from there, or begins with [`LiveEvent::Reset`].
    /// Progress follows the first rows and each change. Whenever `progress_requests` changes, the subscription also reports
    /// progress up to the LSN that this member has applied.
    pub async fn follow(
        mut self,
        statement: &Statement,
        parameters: Vec<ScalarValue>,
        position: Option<&str>,
        progress_requests: watch::Receiver<()>,
    ) -> Result<LiveQuery, SqlError> {
        let running = self.start_execution(statement)?;
        self.state.privileges.identity.audit_statement(&running.text);
        catch_up(&mut self.state, &self.prepared, statement).await?;
        // This fails if the user is no longer signed in. It follows `catch_up`, so that it sees the latest changes of
        // users.
        self.admit()?;

        let notices = self.state.at.notices.clone();
        let reporting = Reporting { notices, progress_requests, has_periodic_progress: false, is_resumable: true };
        let (_, live) = self.into_live_query(running, statement, parameters, position, reporting).await?;
        Ok(live)
    }

    /// Starts the subscription of `running`. Returns the columns of its query, and its events with its notices.
    pub(crate) async fn into_live_query(
        mut self,
        running: Arc<RunningStatement>,
        statement: &Statement,
        parameters: Vec<ScalarValue>,
        position: Option<&str>,
        reporting: Reporting,
    ) -> Result<(SchemaRef, LiveQuery), SqlError> {
        let opened = running
            .run(pin!(open_subscription(&mut self.state, &statement.kind, &parameters, position, reporting)))
            .await;
        let (schema, events) =
            opened.map_err(|error| self.state.privileges.redact(error, &[]).moved_by(statement.offset))?;
        // The statement timeout applies only to the start. The subscription then runs until it is dropped or fails.
        running.account.set_timeout(None);

        let events = unfold((events, self.state.at.notices.clone()), |(mut events, notices)| async move {
            let event = tokio::select! {
                biased;
                notice = notices.wait() => Ok(LiveEvent::Notice(notice)),
                event = events.next() => event?,
            };
            Some((event, (events, notices)))
        });
        Ok((schema, LiveQuery::new(events.boxed(), running, Arc::clone(&self.state.client.listing))))
    }
}
