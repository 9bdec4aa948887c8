//! The requests that the node sends to its SQL process, and their handlers in that process.
//!
//! The node has no SQL engine and no views of its own. So it asks the child whenever it needs them: for metrics, to
//! check a produced batch against constraints, to plan an erasure, or to copy the views for a backup. One row of the
//! table declares a request, its answer and its handler. `node_services.rs` has the other direction.
//!
//! A row has the form `Variant fn constructor(arguments) -> Answer = handler;`. With `as stream`, the handler keeps the
//! connection and can send several messages. An *erasure* permanently removes chosen records, usually those of one
//! person.

use std::io;
use std::time::Duration;

use axum::Router;
use bytes::Bytes;
use daybook_auth::Access;
use daybook_connector_statements::sink::{SinkControl, SinkStatus, Verification};
use daybook_handle::{ShardClient, TableScope};
use daybook_listen::route::ForwardedRequest;
use daybook_net::ipc::Stream;
use daybook_sampler::SqlReaders;
use daybook_session::{Sql, SqlError};
use daybook_sink_runtime::Sinks;
use daybook_types::{Lsn, TopicId};
use daybook_view::erasure::{ErasurePlan, ErasureRequest};
use daybook_view::{PlacedCopy, ViewState, Views};
use metrics_exporter_prometheus::PrometheusHandle;
use tokio::runtime::Handle;
use tokio::sync::watch;

use super::child_metrics::of_views_and_sinks;
use super::http::{self, ResponsePart};
use super::messages::{Page, send_pages};
use super::readers;

daybook_net::ipc::requests! {
    pub(super) enum ToChild;
    child: &ChildServices;

    Metrics fn metrics() -> String = child.metrics.render() + &of_views_and_sinks(&child.views, &child.sink_statuses());
    Readers fn readers() -> SqlReaders = readers::observe(&child.shard, &child.views, &child.sql, &child.sink_statuses());

    VerifySink fn verify_sink(name: String, repair: bool) -> Result<Verification, SqlError> =
        child.verify_sink(&name, repair);
    /// Answers with the index of the first record that violates a constraint.
    CheckBatch fn check_batch(topic: String, batch: Bytes, scope: TableScope) -> Result<Option<(usize, SqlError)>, SqlError> = {
        let sql = child.sql.clone();
        child.runtime.block_on(child.runtime.spawn(async move { sql.check_batch(&topic, &batch, scope).await }))?
    };
    CheckRequest fn check_request(request: daybook_connector_statements::source::RequestCheck) -> Result<bool, SqlError> = {
        let sql = child.sql.clone();
        child.runtime.block_on(child.runtime.spawn(async move { sql.check_request(&request).await }))?
    };
    /// The states of the tables and views that are placed on the members with a label.
    LabeledCopies fn labeled_copies() -> Vec<PlacedCopy> = child.labeled_copies()?;
    /// Has tables and views read up to `lsn` and write their checkpoints. Answers false if one has not done so in time.
    StoreViews fn store_views(lsn: Lsn, topics: Option<Vec<TopicId>>) -> bool = child.store_views(lsn, topics)?;
    PlanErasure fn plan_erasure(request: ErasureRequest) -> Result<ErasurePlan, String> = child.plan_erasure(request)?;
    /// For an erasure: all records of the rows that have `keys`, also in other spellings and under earlier keys.
    SearchKeys fn search_keys(topic: String, keys: Vec<bytes::Bytes>) -> Result<daybook_view::erasure::SelectedRecords, String> =
        child.search_keys(topic, keys)?;

    /// Sends the stored state of all tables and views, or of one, in pages. The first page is empty, and is sent once
    /// the checkpoints are fixed.
    Dump fn dump(only: Option<String>) -> Option<Page> as stream receiving () = child.dump(only.as_deref(), stream);
    Http fn http(request: Box<ForwardedRequest>) -> ResponsePart as stream receiving () = child.http(*request, stream);
    /// Continues with the bytes of another member's SQL process.
    Queries fn queries() -> () as stream receiving () = child.queries(stream);
    /// Has no answer, because the process ends.
    Stop fn stop() -> () as _stream receiving () = child.stop();
}

/// What the handlers use.
pub(super) struct ChildServices {
    pub runtime: Handle,
    pub metrics: PrometheusHandle,
    pub shard: ShardClient,
    pub views: Views,
    pub sinks: Option<Sinks>,
    pub sql: Sql,
    pub access: Access,
    pub routes: Router,
    pub stop: watch::Sender<bool>,
}

impl ChildServices {
    fn sink_statuses(&self) -> Vec<SinkStatus> {
        self.sinks.as_ref().and_then(|sinks| sinks.statuses().ok()).unwrap_or_default()
    }

    fn verify_sink(&self, name: &str, repair: bool) -> Result<Verification, SqlError> {
        let sinks = self.sinks.as_ref().ok_or_else(|| SqlError::unsupported("its member was started without sinks"))?;
        self.runtime.block_on(sinks.verify(name, repair))
    }

    fn store_views(&self, lsn: Lsn, topics: Option<Vec<TopicId>>) -> io::Result<bool> {
        const WAIT_MAX: Duration = Duration::from_secs(5);

        let views = self.views.clone();
        let all = self.runtime.block_on(self.runtime.spawn_blocking(move || {
            let definitions = views.definitions();
            // A replacement is the new state of a view whose query changes. It is built under a temporary name.
            let replacements = definitions.all().filter(|item| item.future_name().is_some());
            let all = replacements.filter_map(|item| views.view(&item.name)).chain(views.with_tables());
            Vec::from_iter(all.filter(|view| topics.as_ref().is_none_or(|topics| view.may_read_any(topics))))
        }))?;
        let store = all.iter().map(|view| async move {
            let has_read = view.wait(lsn, WAIT_MAX).await.is_ok();
            let is_stored = has_read && tokio::time::timeout(WAIT_MAX, view.checkpoint_and_wait()).await.is_ok();
            is_stored || matches!(view.status().state, ViewState::Stalled { .. })
        });
        Ok(!self.runtime.block_on(futures::future::join_all(store)).contains(&false))
    }

    fn plan_erasure(&self, request: ErasureRequest) -> io::Result<Result<ErasurePlan, String>> {
        // It can plan views, which needs the stack of the runtime's threads.
        let views = self.views.clone();
        let plan = self
            .runtime
            .block_on(self.runtime.spawn_blocking(move || daybook_view::erasure::plan_erasure(&views, &request)))?;
        Ok(plan.map_err(|error| error.message))
    }

    fn search_keys(
        &self,
        topic: String,
        keys: Vec<bytes::Bytes>,
    ) -> io::Result<Result<daybook_view::erasure::SelectedRecords, String>> {
        let views = self.views.clone();
        let found = self
            .runtime
            .block_on(self.runtime.spawn_blocking(move || daybook_view::erasure::search_keys(&views, &topic, &keys)))?;
        Ok(found.map_err(|error| error.message))
    }

    fn labeled_copies(&self) -> io::Result<Vec<PlacedCopy>> {
        let views = self.views.clone();
        let mut copies = self.runtime.block_on(self.runtime.spawn_blocking(move || views.locator().copies()))?;
        copies.retain(|copy| copy.label.is_some());
        Ok(copies)
    }

    fn dump(&self, only: Option<&str>, mut stream: Stream<Option<Page>, ()>) -> io::Result<()> {
        match self.runtime.block_on(self.views.dump(only)) {
            Ok(pages) => send_pages(stream, std::iter::once(Ok(Bytes::new())).chain(pages)),
            Err(cause) => stream.send(&Some(Err(cause))),
        }
    }

    fn http(&self, request: ForwardedRequest, stream: Stream<ResponsePart, ()>) -> io::Result<()> {
        self.runtime.spawn(http::answer(self.routes.clone(), self.access.clone(), request, stream));
        Ok(())
    }

    /// Closes the connection when this process begins to stop, so that the other member sends its queries elsewhere.
    fn queries(&self, stream: Stream<(), ()>) -> io::Result<()> {
        let _runtime = self.runtime.enter();
        let answer = self.sql.clone().answer_forwarded(stream.into_async()?.into_socket());
        let mut stopping = self.stop.subscribe();
        tokio::spawn(async move {
            tokio::select! {
                biased;
                _ = stopping.wait_for(|stopping| *stopping) => {}
                () = answer => {}
            }
        });
        Ok(())
    }

    fn stop(&self) -> io::Result<()> {
        self.stop.send_replace(true);
        Ok(())
    }
}
