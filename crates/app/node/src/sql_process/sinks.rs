//! Connects the SQL statements about sinks to the sinks of this member.
//!
//! Most statements only read or change state in the log, so any member can answer them. `VERIFY SINK` needs the
//! connection to the target, which only the member with the sink's lease has. This wrapper sends that one request
//! there, and passes all others to the local runtime.
//!
//! A *sink* is a job that sends the changes of tables and views to another system, its *target*. Its *lease* is the
//! right of one member to run it. A *parked* row is one that it could not deliver, and has set aside.

use std::sync::Arc;

use async_trait::async_trait;
use daybook_connector_statements::sink::{
    ParkedRow, SinkControl, SinkDefinition, SinkStatus, TableCounters, Verification,
};
use daybook_handle::{Definitions, ShardClient};
use daybook_session::SqlError;
use daybook_sink_runtime::Sinks;
use daybook_types::Lsn;

use super::node_services::{NodeClient, ToNode};

/// Has the holder of its lease verify a sink, because only that member is connected to the target. Every member can answer
/// the other requests.
pub(super) struct MemberSinks {
    pub local: Sinks,
    pub shard: ShardClient,
    pub node: Arc<NodeClient>,
}

#[async_trait]
impl SinkControl for MemberSinks {
    fn check_options(&self, sink: &SinkDefinition, definitions: Arc<Definitions>) -> Result<(), SqlError> {
        self.local.check_options(sink, definitions)
    }

    async fn check(&self, sink: &SinkDefinition, definitions: Arc<Definitions>) -> Result<Vec<String>, SqlError> {
        self.local.check(sink, definitions).await
    }

    fn statuses(&self) -> Result<Vec<SinkStatus>, SqlError> {
        self.local.statuses()
    }

    fn parked(&self, name: &str) -> Result<Vec<ParkedRow>, SqlError> {
        self.local.parked(name)
    }

    async fn retry(&self, name: &str, id: Option<u64>) -> Result<u64, SqlError> {
        self.local.retry(name, id).await
    }

    async fn skip(&self, name: &str, id: Option<u64>) -> Result<u64, SqlError> {
        self.local.skip(name, id).await
    }

    async fn verify(&self, name: &str, repair: bool) -> Result<Verification, SqlError> {
        let holder = self.shard.definitions().get(name).and_then(|sink| self.shard.lease_holder(sink.id));
        if let Some(holder) = holder.filter(|holder| *holder != self.shard.node()) {
            return self.node.call(ToNode::verify_sink_on(holder, name.to_owned(), repair)).await;
        }
        self.local.verify(name, repair).await
    }

    async fn finish(&self, sink: &SinkDefinition, counters: &TableCounters) -> Result<Vec<String>, SqlError> {
        self.local.finish(sink, counters).await
    }

    async fn wait(&self, name: &str, lsn: Lsn) -> Result<(), SqlError> {
        self.local.wait(name, lsn).await
    }
}
