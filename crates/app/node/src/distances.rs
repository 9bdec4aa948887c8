//! Supplies the *sampler* with the figures that only the node can reach.
//!
//! The sampler regularly measures the *distances* of all readers: how far each is behind, and how long it has until
//! retention removes unread records. It reads most from the shard. The positions of views and sinks are in the SQL
//! process, so they come through this file, as do the figures about share groups and the disk.
//!
//! The *SQL process* is the node's child process that runs queries, views and sinks. A *reader* is anything that
//! follows a log, such as a consumer group, a view or a sink.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use daybook_distance::NodeLoad;
use daybook_handle::ServiceHandle;
use daybook_queues::share_group::ShareCoordinator;
use daybook_sampler::{NodeFigures, SamplerOptions, SqlReaders};
use daybook_settings::Settings;
use daybook_types::GroupId;
use metrics_exporter_prometheus::PrometheusHandle;

use crate::sql_process::SqlProcess;

pub(crate) struct Figures {
    sql_process: SqlProcess,
    share: ServiceHandle<ShareCoordinator>,
    metrics: PrometheusHandle,
    data: PathBuf,
    has_bucket: bool,
}

pub(crate) fn sampler_options(settings: &Settings, cleaner: &daybook_upkeep::Options) -> SamplerOptions {
    SamplerOptions {
        interval: Duration::from_millis(settings.distance.interval_ms),
        stall: Duration::from_millis(settings.distance.stall_ms),
        warning: Duration::from_millis(settings.distance.warning_ms),
        checkpoint_interval: Duration::from_millis(settings.checkpoint.interval_ms),
        retention_interval: cleaner.retention_interval,
        next_retention_ms: Arc::clone(&cleaner.next_retention_ms),
    }
}

impl Figures {
    pub fn new(
        settings: &Settings,
        sql_process: SqlProcess,
        share: ServiceHandle<ShareCoordinator>,
        metrics: PrometheusHandle,
    ) -> Self {
        Self { sql_process, share, metrics, data: settings.data.clone(), has_bucket: settings.tier.url.is_some() }
    }
}

impl NodeFigures for Figures {
    fn sql_readers(&self) -> Option<SqlReaders> {
        self.sql_process.readers()
    }

    fn has_share_members(&self, group: &GroupId) -> bool {
        self.share.get().is_ok_and(|share| share.has_members(group))
    }

    fn load(&self) -> NodeLoad {
        let disk = rustix::fs::statvfs(&self.data).ok();
        NodeLoad {
            disk_size_bytes: disk.as_ref().map(|disk| disk.f_blocks.saturating_mul(disk.f_frsize)),
            disk_available_bytes: disk.map(|disk| disk.f_bavail.saturating_mul(disk.f_frsize)),
            has_bucket: self.has_bucket,
        }
    }

    // The recorder shows its histograms only as text.
    fn latency_buckets(&self) -> Vec<(f64, u64)> {
        let bucket = |line: &str| {
            let (bound, count) = line.strip_prefix("daybook_write_seconds_bucket{le=\"")?.split_once("\"} ")?;
            Some((bound.parse().ok()?, count.parse().ok()?))
        };
        self.metrics.render().lines().filter_map(bucket).collect()
    }
}
