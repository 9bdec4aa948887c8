//! What the SQL process needs from the node besides the shard: sources, the audit topic, and the other members.

use std::io;
use std::sync::{Arc, OnceLock};

use async_trait::async_trait;
use bytes::Bytes;
use daybook_auth::Access;
use daybook_distance::{Distances, FrequentKey, Sample};
use daybook_ipc::{Channel, Link};
use daybook_member::LeaderSinks;
use daybook_sampler::Sampler;
use daybook_session::SqlError;
use daybook_shards::ViewReport;
use daybook_source::{SourceControl, SourceDefinition, SourceStatus, UpstreamTable};
use daybook_types::NodeId;
use daybook_view::OtherMembers;
use parking_lot::Mutex;
use serde::de::DeserializeOwned;
use tokio::runtime::Handle;
use tokio::sync::mpsc;

use super::messages::{ToNode, receive_pages, send_pages};
use crate::connector_settings::source_kinds;

/// The node's side.
pub(super) struct NodeServices {
    pub runtime: Handle,
    pub access: Access,
    pub sources: Arc<dyn SourceControl>,
    pub other_members: Arc<dyn OtherMembers>,
    pub leader: LeaderSinks,
    /// Set right after the start of the process, because the sampler also calls the process.
    pub sampler: Arc<OnceLock<Sampler>>,
    pub view_reports: Arc<Mutex<Vec<(String, ViewReport)>>>,
}

/// The child's side.
#[derive(Debug)]
pub(super) struct NodeClient(pub Arc<Link>);

impl NodeServices {
    pub fn answer_all(&self, mut channel: Channel) -> io::Result<()> {
        loop {
            self.answer(channel.receive()?, &mut channel)?;
        }
    }

    fn answer(&self, request: ToNode, channel: &mut Channel) -> io::Result<()> {
        let Self { runtime, sources, .. } = self;
        let parse = |source: String| SourceDefinition::parse(&source, &source_kinds()).map_err(io::Error::other);
        match request {
            ToNode::Audit(event) => {
                self.access.record(event);
                channel.send(&())
            }
            ToNode::ViewReports(reports) => {
                *self.view_reports.lock() = reports;
                channel.send(&())
            }
            ToNode::Sample => channel.send(&self.sampler.wait().current()),
            ToNode::FrequentKeys(topic) => {
                let sampler = self.sampler.wait();
                channel
                    .send(&sampler.current().topic(&topic).map(|load| sampler.frequent_keys(load)).unwrap_or_default())
            }
            ToNode::FetchView(node, name) => {
                let mut pages = self.other_members.fetch(node, name);
                send_pages(channel, std::iter::from_fn(|| pages.blocking_recv()))
            }
            ToNode::VerifySinkOnLeader { name, repair } => {
                channel.send(&runtime.block_on(self.leader.verify(name, repair)))
            }
            ToNode::ExamineSource { source, is_new } => {
                channel.send(&runtime.block_on(sources.examine(&parse(source)?, is_new)))
            }
            ToNode::SourceTables { source } => channel.send(&runtime.block_on(sources.tables(&parse(source)?))),
            ToNode::EnsureSourceTopics { source, topics } => {
                channel.send(&runtime.block_on(sources.ensure_topics(&parse(source)?, topics)))
            }
            ToNode::MapSourcePosition { source, position } => {
                channel.send(&runtime.block_on(sources.map_position(&parse(source)?, position)))
            }
            ToNode::RemoveUpstream { source } => {
                channel.send(&runtime.block_on(sources.remove_upstream(&parse(source)?)))
            }
            ToNode::SourceStatus { name } => channel.send(&sources.status(&name)),
        }
    }
}

impl NodeClient {
    pub async fn call<A: DeserializeOwned + Send + 'static>(&self, request: ToNode) -> Result<A, SqlError> {
        let link = Arc::clone(&self.0);
        let answer = async { tokio::task::spawn_blocking(move || link.call(&request)).await? };
        answer.await.map_err(|error: io::Error| SqlError::internal(format!("the node did not answer: {error}")))?
    }
}

#[async_trait]
impl SourceControl for NodeClient {
    async fn examine(&self, source: &SourceDefinition, is_new: bool) -> Result<Vec<String>, SqlError> {
        self.call(ToNode::ExamineSource { source: source.text(), is_new }).await
    }

    async fn tables(&self, source: &SourceDefinition) -> Result<Vec<UpstreamTable>, SqlError> {
        self.call(ToNode::SourceTables { source: source.text() }).await
    }

    async fn ensure_topics(&self, source: &SourceDefinition, topics: Vec<String>) -> Result<(), SqlError> {
        self.call(ToNode::EnsureSourceTopics { source: source.text(), topics }).await
    }

    async fn map_position(&self, source: &SourceDefinition, position: String) -> Result<u64, SqlError> {
        self.call(ToNode::MapSourcePosition { source: source.text(), position }).await
    }

    async fn remove_upstream(&self, source: &SourceDefinition) -> Result<Vec<String>, SqlError> {
        self.call(ToNode::RemoveUpstream { source: source.text() }).await
    }

    fn status(&self, name: &str) -> Option<SourceStatus> {
        self.0.call(&ToNode::SourceStatus { name: name.to_owned() }).ok()?
    }
}

impl Distances for NodeClient {
    fn sample(&self) -> io::Result<Arc<Sample>> {
        self.0.call(&ToNode::Sample)
    }

    fn frequent_keys(&self, topic: &str) -> io::Result<Vec<FrequentKey>> {
        self.0.call(&ToNode::FrequentKeys(topic.to_owned()))
    }
}

impl OtherMembers for NodeClient {
    fn fetch(&self, node: NodeId, name: String) -> mpsc::Receiver<Result<Bytes, String>> {
        let (sender, receiver) = mpsc::channel(1);
        // After an error the sender is dropped, which the view reports as an interrupted transfer.
        let _ = self.0.open().and_then(|mut channel| {
            channel.send(&ToNode::FetchView(node, name))?;
            let relay = move || drop(receive_pages(channel).try_for_each(|page| sender.blocking_send(page)));
            daybook_world::spawn_detached("view-copy", relay)
        });
        receiver
    }
}
