//! The sinks in the SQL process: requests that only the leader can answer, and the sinks of the configuration file.

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use daybook_runtime::Sinks;
use daybook_session::{Sql, SqlError};
use daybook_shards::ShardClient;
use daybook_sink::{ParkedRow, SinkControl, SinkDefinition, SinkStatus, Verification};
use daybook_types::Lsn;
use daybook_world::Backoff;

use super::messages::ToNode;
use super::node_services::NodeClient;

const DECLARE_PAUSE_MIN: Duration = Duration::from_millis(100);
const DECLARE_PAUSE_MAX: Duration = Duration::from_secs(5);

/// Has the leader verify a sink, because only it is connected to the target. Every member can answer the other requests.
pub(super) struct MemberSinks {
    pub local: Sinks,
    pub shard: ShardClient,
    pub node: Arc<NodeClient>,
}

#[async_trait]
impl SinkControl for MemberSinks {
    fn view_needed(&self, sink: &SinkDefinition) -> Result<Option<String>, SqlError> {
        self.local.view_needed(sink)
    }

    async fn check(&self, sink: &SinkDefinition, is_new: bool) -> Result<Vec<String>, SqlError> {
        self.local.check(sink, is_new).await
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
        if self.shard.follows() {
            return self.node.call(ToNode::VerifySinkOnLeader { name: name.to_owned(), repair }).await;
        }
        self.local.verify(name, repair).await
    }

    async fn wait(&self, name: &str, lsn: Lsn) -> Result<(), SqlError> {
        self.local.wait(name, lsn).await
    }
}

/// Applies a sink of the configuration file when this member first leads. It retries, because the input can be created
/// later and the target can be unavailable.
pub(super) async fn declare(sql: Sql, shard: ShardClient, sink: SinkDefinition) {
    let (mut backoff, mut reported) = (Backoff::new(DECLARE_PAUSE_MIN, DECLARE_PAUSE_MAX), None);
    loop {
        if shard.leads().is_some() {
            let mut session = sql.session(sql.access().internal(), "daybook", "daybook", "configuration");
            match session.declare_sink(&sink).await {
                Ok(warnings) => {
                    return warnings.iter().for_each(|warning| tracing::warn!(sink = sink.name, "{warning}"));
                }
                Err(error) if reported.as_ref() == Some(&error) => {}
                Err(error) => {
                    tracing::warn!(sink = sink.name, %error, "cannot apply the sink of the configuration file yet");
                    reported = Some(error);
                }
            }
        }
        tokio::time::sleep(backoff.next_pause()).await;
    }
}
