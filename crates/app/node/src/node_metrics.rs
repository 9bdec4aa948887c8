//! Collects the metrics of a node for one request.
//!
//! Series of topics, groups and views are computed from the current state into a new recorder, so they end when their
//! object is removed.

use std::collections::BTreeMap;
use std::path::PathBuf;

use daybook_shards::{DefinitionKind, ShardHandle, Shards};
use daybook_sink::{SinkState, SinkStatus};
use daybook_view::{ViewState, ViewStatus, Views};
use metrics::{counter, gauge};
use metrics_exporter_prometheus::formatting::sanitize_label_value;
use metrics_exporter_prometheus::{PrometheusBuilder, PrometheusHandle};

use crate::sql_process::SqlProcess;

pub(crate) struct NodeMetrics {
    /// The metrics that components record while they work.
    pub recorded: PrometheusHandle,
    pub shards: Shards,
    pub sql_process: SqlProcess,
    pub data: PathBuf,
}

impl NodeMetrics {
    /// All series in the Prometheus text format. Can block.
    pub fn render(&self) -> String {
        let of_sql = self.sql_process.metrics();

        let current = PrometheusBuilder::new().build_recorder();
        metrics::with_local_recorder(&current, || {
            self.measure_disk();
            self.measure_topics();
            self.shards.all().for_each(|shard| self.measure_groups(shard));
            gauge!("daybook_sql_process_up").set(f64::from(of_sql.is_some()));
        });

        merge(&(self.recorded_without_dropped_sources() + &current.handle().render() + &of_sql.unwrap_or_default()))
    }

    /// The recorder cannot remove a series.
    fn recorded_without_dropped_sources(&self) -> String {
        const LABEL: &str = "{source=\"";
        let definitions = self.shards.of_metadata().definitions();
        let sources = definitions.of_kind(DefinitionKind::Source);
        let labels: Vec<_> = sources.map(|source| format!("{LABEL}{}\"", sanitize_label_value(&source.name))).collect();
        let is_current = |line: &&str| !line.contains(LABEL) || labels.iter().any(|label| line.contains(label));
        self.recorded.render().split_inclusive('\n').filter(is_current).collect()
    }

    fn measure_disk(&self) {
        let Ok(disk) = rustix::fs::statvfs(&self.data) else { return };
        gauge!("daybook_disk_size_bytes").set(disk.f_blocks as f64 * disk.f_frsize as f64);
        gauge!("daybook_disk_available_bytes").set(disk.f_bavail as f64 * disk.f_frsize as f64);
    }

    fn measure_topics(&self) {
        for topic in self.shards.catalog().topics() {
            let shard = self.shards.of_topic(topic.id);
            let bytes: u64 = topic.partition_ids().filter_map(|id| shard.partition_bytes(id)).sum();
            let ends = topic.partition_ids().filter_map(|id| shard.partition(id));
            let labels = [("topic", topic.name.to_string())];
            gauge!("daybook_topic_bytes", &labels).set(bytes as f64);
            counter!("daybook_topic_records_total", &labels)
                .absolute(ends.map(|ends| ends.end_offset.0.unsigned_abs()).sum());
        }
    }

    fn measure_groups(&self, shard: &ShardHandle) {
        let catalog = self.shards.catalog();
        for (group, _) in shard.groups() {
            let Some(offsets) = shard.group_offsets(&group) else { continue };
            for (partition, committed) in &offsets.offsets {
                let ends = self.shards.of_topic(partition.topic).partition(*partition);
                let Some((topic, ends)) = catalog.topic_by_id(partition.topic).zip(ends) else { continue };
                let labels = [
                    ("group", group.as_str().to_owned()),
                    ("topic", topic.name.to_string()),
                    ("partition", partition.index.to_string()),
                ];
                gauge!("daybook_group_lag_records", &labels)
                    .set((ends.end_offset.0 - committed.offset.0.max(0)).max(0) as f64);
            }
        }
    }
}

/// The series of all views and sinks, in the SQL process.
pub(crate) fn of_views_and_sinks(views: &Views, sinks: &[SinkStatus]) -> String {
    let current = PrometheusBuilder::new().build_recorder();
    metrics::with_local_recorder(&current, || {
        views.all().iter().for_each(|view| measure_view(&view.status()));
        sinks.iter().for_each(measure_sink);
    });
    current.handle().render()
}

/// Both processes record some metrics, but the format allows each only once. Of two equal series, the first is kept.
fn merge(text: &str) -> String {
    let mut families = BTreeMap::<&str, Vec<&str>>::new();
    for family in text.split("\n\n") {
        let mut lines = family.lines().filter(|line| !line.is_empty());
        let Some(type_line) = lines.next() else { continue };

        let known = families.entry(type_line).or_default();
        let is_new = |line: &&str| !known.iter().any(|other| series_of(other) == series_of(line));
        let added: Vec<_> = lines.filter(is_new).collect();
        known.extend(added);
    }
    families.iter().map(|(type_line, lines)| format!("{type_line}\n{}\n\n", lines.join("\n"))).collect()
}

fn series_of(line: &str) -> &str {
    line.rsplit_once(' ').map_or(line, |(series, _)| series)
}

fn measure_sink(status: &SinkStatus) {
    let labels = [("sink", status.name.clone())];
    if let Some(lag_ms) = status.lag_ms {
        gauge!("daybook_sink_lag_seconds", &labels).set(lag_ms as f64 / 1000.0);
    }
    gauge!("daybook_sink_parked_rows", &labels).set(status.parked_rows as f64);
    gauge!("daybook_sink_failing", &labels)
        .set(f64::from(matches!(status.state, SinkState::Retrying | SinkState::Failed)));
    counter!("daybook_sink_rows_total", &labels).absolute(status.rows_written);
}

fn measure_view(status: &ViewStatus) {
    let labels = [("view", status.name.clone())];
    gauge!("daybook_view_lag_records", &labels).set(status.lag_records as f64);
    gauge!("daybook_view_lag_seconds", &labels).set(status.lag_ms as f64 / 1000.0);
    gauge!("daybook_view_state_bytes", &labels).set(status.state_bytes as f64);
    gauge!("daybook_view_rows", &labels).set(status.rows as f64);
    gauge!("daybook_view_stalled", &labels)
        .set(f64::from(matches!(status.state, ViewState::Stalled { .. }) || status.failure.is_some()));
    counter!("daybook_view_rejected_total", &labels).absolute(status.rejected);
}
