//! What the SQL process needs from the node besides the shard: sources, the audit topic, and the other members.

use std::io;
use std::sync::Arc;

use async_trait::async_trait;
use bytes::Bytes;
use daybook_auth::Access;
use daybook_ipc::{Channel, Link};
use daybook_member::LeaderSinks;
use daybook_session::SqlError;
use daybook_shards::ViewReport;
use daybook_source::{SourceControl, SourceDefinition, SourceStatus, TableName, UpstreamTable};
use daybook_types::NodeId;
use daybook_view::OtherMembers;
use parking_lot::Mutex;
use serde::de::DeserializeOwned;
use tokio::runtime::Handle;
use tokio::sync::mpsc;

use super::messages::{ToNode, receive_pages, send_pages};

/// The node's side.
pub(super) struct NodeServices {
    pub runtime: Handle,
    pub access: Access,
    pub sources: Arc<dyn SourceControl>,
    pub other_members: Arc<dyn OtherMembers>,
    pub leader: LeaderSinks,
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
        let parse = |source: String| SourceDefinition::parse(&source).map_err(io::Error::other);
        match request {
            ToNode::Audit(event) => {
                self.access.record(event);
                channel.send(&())
            }
            ToNode::ViewReports(reports) => {
                *self.view_reports.lock() = reports;
                channel.send(&())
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
            ToNode::SourceTable { source, table } => {
                channel.send(&runtime.block_on(sources.table(&parse(source)?, &table)))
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

    async fn table(&self, source: &SourceDefinition, table: &TableName) -> Result<UpstreamTable, SqlError> {
        self.call(ToNode::SourceTable { source: source.text(), table: table.clone() }).await
    }

    async fn remove_upstream(&self, source: &SourceDefinition) -> Result<Vec<String>, SqlError> {
        self.call(ToNode::RemoveUpstream { source: source.text() }).await
    }

    fn status(&self, name: &str) -> Option<SourceStatus> {
        self.0.call(&ToNode::SourceStatus { name: name.to_owned() }).ok()?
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
