//! Decides when a Kafka source can be *promoted*: it then stops copying, and clients may write to its topics.
//!
//! A record that arrives in the other cluster after that would be lost. So the promotion waits until no upstream
//! partition has grown for some time, all records are applied here, and no consumer group still reads upstream.
//! Meanwhile, the status of the source names the obstacle.
//!
//! A partition is *verified* if its last fetch has shown that the upstream partition continues the local one.
//! *Upstream* is the other cluster.
//!
//! These are methods of [`Mirror`] (`mirror.rs`), one run of the source. Its fetchers keep copying records while this
//! file waits. `copy_topics`, `copy_groups` and `copy_schemas` each bring that part up to date once, and `copy_groups`
//! returns the groups that still read upstream. `observed` collects what the status shows.

use std::time::Duration;

use daybook_connector_api::source::CaptureError;
use daybook_kafka_client::Cluster;
use tokio::time::sleep;

use crate::source::failure::kafka_failed;
use crate::source::mirror::Mirror;
use crate::source::topics::{Offsets, local_end, selected, upstream_ends};

/// Producers that write less often than this are not noticed.
const QUIET_TIME: Duration = Duration::from_secs(2);

impl Mirror<'_> {
    pub async fn reach_end(&self) -> Result<(), CaptureError> {
        let mut cluster = self.options.connect().await?;
        while let Some(obstacle) = self.obstacle(&mut cluster).await? {
            self.observed.lock().obstacle = Some(format!("the promotion waits, because {obstacle}"));
        }
        Ok(())
    }

    /// Makes one attempt, and returns why the promotion must still wait. `None` if everything is copied. The upstream
    /// ends are read first and last, so that they prove that no record has arrived during the other checks.
    async fn obstacle(&self, cluster: &mut Cluster) -> Result<Option<String>, CaptureError> {
        let before = self.ends(cluster).await?;
        sleep(QUIET_TIME).await;
        self.copy_topics().await?;

        // The local ends are checked before the groups are copied. A copied offset is limited to the local end, so it
        // is final only if the partition was already complete.
        let incomplete = before.iter().find(|(partition, end)| local_end(self.context, partition) != **end);
        let is_verified = self.observed.lock().is_all_verified();
        let reading = self.copy_groups(cluster).await?;
        if incomplete.is_none() && is_verified && reading.is_empty() {
            self.copy_schemas().await?;
        }

        let after = self.ends(cluster).await?;
        Ok(if let Some((grown, _)) = after.iter().find(|(partition, end)| before.get(partition) != Some(end)) {
            Some(format!("upstream topic {} still receives records; stop its producers", grown.topic))
        } else if let Some((partition, _)) = incomplete {
            Some(format!("topic {} is still being copied, or has an open transaction upstream", partition.topic))
        } else if let Some(group) = reading.first() {
            Some(format!("group {group} still reads upstream; stop its consumers, or add it to exclude_groups"))
        } else {
            (!is_verified).then(|| "an upstream partition is not available".to_owned())
        })
    }

    async fn ends(&self, cluster: &mut Cluster) -> Result<Offsets, CaptureError> {
        let topics = selected(self.context, &self.options, cluster).await?;
        upstream_ends(cluster, &topics).await.map_err(kafka_failed)
    }
}
