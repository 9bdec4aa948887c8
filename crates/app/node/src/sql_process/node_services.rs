//! The requests that the SQL process sends to its node, other than reads and writes of the shard.
//!
//! Only the node runs sources and erasures, writes the audit topic, and has connections to the other members. One row
//! of the table declares a request, its answer and its handler in the node. `NodeClient` sends them from the child.
//! `child_requests.rs` has the other direction.
//!
//! The *SQL process* is the child that runs queries, views and sinks, and the *shard* is the replicated log. A *source*
//! copies data from another system, its *upstream*, and an *erasure* removes the data of a person. The `sampler`
//! measures the rates of topics and the lag of their readers. `holds` has the offsets that retention must keep for
//! tables and views. A row of the table has the form `Variant fn name(arguments) -> Answer = handler;`, and one with
//! `as stream` keeps its socket for further messages.

use std::io;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use daybook_auth::{Access, AuditEvent};
use daybook_command::ProposeError;
use daybook_connector_statements::sink::Verification;
use daybook_connector_statements::source::{
    CaughtUp, Polled, SourceControl, SourceDefinition, SourceStatus, TableName, UpstreamCounter, UpstreamTable,
    Verified, VerifyRequest,
};
use daybook_distance::{Distances, FrequentKey, Sample};
use daybook_handle::ViewReport;
use daybook_net::ipc::{Call, Link, Stream};
use daybook_sampler::Sampler;
use daybook_session::{ConnectMember, EraseControl, ErasedRecords, RecordsToErase, SqlError};
use daybook_types::NodeId;
use daybook_view::{OtherMembers, RetentionHolds, StoredOffsets};
use parking_lot::Mutex;
use serde::de::DeserializeOwned;
use tokio::net::UnixStream;
use tokio::runtime::Handle;
use tokio::sync::mpsc;

use super::messages::{Page, receive_pages, send_pages};
use crate::connector_settings::source_kinds;
use crate::erasure_routes::ErasureApi;
use crate::member::{LeaderSources, OtherQueryServers, RemoteSinks};

daybook_net::ipc::requests! {
    /// A source is sent as its `CREATE SOURCE` statement.
    pub(super) enum ToNode;
    node: &NodeServices;

    Audit fn audit(event: AuditEvent) -> () = node.access.record(event);
    FlushAudit fn flush_audit() -> Result<(), ProposeError> = node.runtime.block_on(node.access.flush_audit());
    ViewReports fn view_reports(reports: Vec<(String, ViewReport)>) -> () = *node.view_reports.lock() = reports;
    StoredOffsets fn stored_offsets(stored: StoredOffsets) -> () = node.holds.set_own(stored);
    Sample fn sample() -> Arc<Sample> = node.sampler.wait().current();
    FrequentKeys fn frequent_keys(topic: String) -> Vec<FrequentKey> = node.frequent_keys(&topic);

    ConnectMember fn connect_member(to: NodeId) -> () as stream receiving () = node.connect_member(to, stream);
    FetchView fn fetch_view(from: NodeId, name: String) -> Option<Page> as stream receiving () = {
        let mut pages = node.other_members.fetch(from, name);
        send_pages(stream, std::iter::from_fn(move || pages.blocking_recv()))
    };
    VerifySinkOn fn verify_sink_on(holder: NodeId, name: String, repair: bool) -> Result<Verification, SqlError> =
        node.runtime.block_on(node.remote_sinks.verify(holder, name, repair));

    EraseRecords fn erase_records(records: RecordsToErase) -> Result<ErasedRecords, SqlError> =
        node.runtime.block_on(node.erasures.erase_found(records));

    ExamineSource fn examine_source(source: String, is_new: bool) -> Result<Vec<String>, SqlError> =
        node.runtime.block_on(node.sources.examine(&parse(&source)?, is_new));
    SourceTables fn source_tables(source: String) -> Result<Vec<UpstreamTable>, SqlError> =
        node.runtime.block_on(node.sources.tables(&parse(&source)?));
    EnsureSourceTopics fn ensure_source_topics(source: String, tables: Vec<UpstreamTable>) -> Result<(), SqlError> =
        node.runtime.block_on(node.sources.ensure_topics(&parse(&source)?, tables));
    SourceCounters fn source_counters(source: String, tables: Vec<TableName>) -> Result<Vec<UpstreamCounter>, SqlError> =
        node.runtime.block_on(node.sources.counters(&parse(&source)?, tables));
    MapSourcePosition fn map_source_position(source: String, position: String) -> Result<u64, SqlError> =
        node.runtime.block_on(node.sources.map_position(&parse(&source)?, position));
    RemoveUpstream fn remove_upstream(source: String) -> Result<Vec<String>, SqlError> =
        node.runtime.block_on(node.sources.remove_upstream(&parse(&source)?));
    CatchUpSource fn catch_up_source(name: String, age: Duration) -> Result<Polled<CaughtUp>, SqlError> =
        node.runtime.block_on(node.leader_sources.catch_up(name, age));
    VerifySource fn verify_source(request: VerifyRequest) -> Result<Polled<Verified>, SqlError> =
        node.runtime.block_on(node.leader_sources.verify(request));
    SourceStatus fn source_status(name: String) -> Option<SourceStatus> = node.sources.status(&name);
}

/// The node's side.
pub(super) struct NodeServices {
    pub runtime: Handle,
    pub access: Access,
    pub erasures: ErasureApi,
    pub sources: Arc<dyn SourceControl>,
    pub other_members: Arc<dyn OtherMembers>,
    pub query_servers: Arc<OtherQueryServers>,
    pub remote_sinks: RemoteSinks,
    pub leader_sources: LeaderSources,
    /// Set right after the start of the process, because the sampler also calls the process.
    pub sampler: Arc<OnceLock<Sampler>>,
    pub view_reports: Arc<Mutex<Vec<(String, ViewReport)>>>,
    pub holds: Arc<RetentionHolds>,
}

/// The child's side.
#[derive(Debug)]
pub(super) struct NodeClient(pub Arc<Link>);

impl NodeServices {
    fn connect_member(&self, node: NodeId, stream: Stream<(), ()>) -> io::Result<()> {
        let _runtime = self.runtime.enter();
        let socket = stream.into_async()?.into_socket();
        let servers = Arc::clone(&self.query_servers);
        tokio::spawn(async move {
            if let Err(error) = servers.relay(node, socket).await {
                tracing::debug!(%node, %error, "the connection for forwarded queries has ended");
            }
        });
        Ok(())
    }

    fn frequent_keys(&self, topic: &str) -> Vec<FrequentKey> {
        let sampler = self.sampler.wait();
        sampler.current().topic(topic).map(|load| sampler.frequent_keys(load)).unwrap_or_default()
    }
}

fn parse(source: &str) -> io::Result<SourceDefinition> {
    SourceDefinition::parse(source, &source_kinds()).map_err(io::Error::other)
}

impl NodeClient {
    pub async fn call<A>(&self, call: Call<ToNode, Result<A, SqlError>>) -> Result<A, SqlError>
    where
        A: DeserializeOwned + Send + 'static,
    {
        let link = Arc::clone(&self.0);
        let answer = async { tokio::task::spawn_blocking(move || link.call(call)).await? };
        answer.await.map_err(|error: io::Error| SqlError::internal(format!("the node did not answer: {error}")))?
    }
}

#[async_trait]
impl SourceControl for NodeClient {
    async fn examine(&self, source: &SourceDefinition, is_new: bool) -> Result<Vec<String>, SqlError> {
        self.call(ToNode::examine_source(source.text(), is_new)).await
    }

    async fn tables(&self, source: &SourceDefinition) -> Result<Vec<UpstreamTable>, SqlError> {
        self.call(ToNode::source_tables(source.text())).await
    }

    async fn ensure_topics(&self, source: &SourceDefinition, tables: Vec<UpstreamTable>) -> Result<(), SqlError> {
        self.call(ToNode::ensure_source_topics(source.text(), tables)).await
    }

    async fn counters(
        &self,
        source: &SourceDefinition,
        tables: Vec<TableName>,
    ) -> Result<Vec<UpstreamCounter>, SqlError> {
        self.call(ToNode::source_counters(source.text(), tables)).await
    }

    async fn map_position(&self, source: &SourceDefinition, position: String) -> Result<u64, SqlError> {
        self.call(ToNode::map_source_position(source.text(), position)).await
    }

    async fn remove_upstream(&self, source: &SourceDefinition) -> Result<Vec<String>, SqlError> {
        self.call(ToNode::remove_upstream(source.text())).await
    }

    async fn catch_up(&self, name: &str, age: Duration) -> Result<Polled<CaughtUp>, SqlError> {
        self.call(ToNode::catch_up_source(name.to_owned(), age)).await
    }

    async fn verify(&self, request: &VerifyRequest) -> Result<Polled<Verified>, SqlError> {
        self.call(ToNode::verify_source(request.clone())).await
    }

    fn status(&self, name: &str) -> Option<SourceStatus> {
        self.0.call(ToNode::source_status(name.to_owned())).ok()?
    }
}

#[async_trait]
impl EraseControl for NodeClient {
    async fn erase(&self, records: RecordsToErase) -> Result<ErasedRecords, SqlError> {
        self.call(ToNode::erase_records(records)).await
    }
}

#[async_trait]
impl ConnectMember for NodeClient {
    async fn connect(&self, node: NodeId) -> io::Result<UnixStream> {
        Ok(Arc::clone(&self.0).open_async(ToNode::connect_member(node)).await?.into_socket())
    }
}

impl Distances for NodeClient {
    fn sample(&self) -> io::Result<Arc<Sample>> {
        self.0.call(ToNode::sample())
    }

    fn frequent_keys(&self, topic: &str) -> io::Result<Vec<FrequentKey>> {
        self.0.call(ToNode::frequent_keys(topic.to_owned()))
    }
}

impl OtherMembers for NodeClient {
    fn fetch(&self, node: NodeId, name: String) -> mpsc::Receiver<Result<Bytes, String>> {
        let (sender, receiver) = mpsc::channel(1);
        // After an error the sender is dropped, which the view reports as an interrupted transfer.
        let _ = self.0.open(ToNode::fetch_view(node, name)).and_then(|stream| {
            let relay = move || drop(receive_pages(stream).try_for_each(|page| sender.blocking_send(page)));
            daybook_world::spawn_detached("view-copy", relay)
        });
        receiver
    }
}
