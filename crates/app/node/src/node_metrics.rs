//! Builds the answer of `/metrics` for Prometheus, from the counters of this process, the current state, and the series
//! of the SQL process.
//!
//! Series of topics, groups and views are computed from the current state into a new recorder, so they end when their
//! object is removed.
//!
//! The *SQL process* is the node's child process that runs queries, views and sinks. A *source* is a job that copies
//! another system, such as a database, into topics. The *sampler* regularly measures the lag of all readers.

use std::collections::BTreeMap;

use daybook_connector_api::source::Sources;
use daybook_connector_statements::source::SourceControl;
use daybook_handle::{DefinitionKind, Shards};
use daybook_sampler::Sampler;
use metrics::{counter, gauge};
use metrics_exporter_prometheus::formatting::sanitize_label_value;
use metrics_exporter_prometheus::{PrometheusBuilder, PrometheusHandle};

use crate::sql_process::SqlProcess;

pub(crate) struct NodeMetrics {
    /// The metrics that components record while they work.
    pub recorded: PrometheusHandle,
    pub shards: Shards,
    pub sources: Sources,
    pub sql_process: SqlProcess,
    pub sampler: Sampler,
}

impl NodeMetrics {
    /// All series in the Prometheus text format. Can block.
    pub fn render(&self) -> String {
        let of_sql = self.sql_process.metrics();
        let sample = self.sampler.current();

        let current = PrometheusBuilder::new().build_recorder();
        metrics::with_local_recorder(&current, || {
            self.measure_topics();
            self.measure_sources();
            daybook_sampler::record_series(&sample, &self.shards.catalog());
            gauge!("daybook_sql_process_up").set(f64::from(of_sql.is_some()));
        });

        merge(&(self.recorded_without_dropped_sources() + &current.handle().render() + &of_sql.unwrap_or_default()))
    }

    /// The recorded metrics without the lines of sources that no longer exist. The recorder itself cannot remove a
    /// series.
    fn recorded_without_dropped_sources(&self) -> String {
        const LABEL: &str = "{source=\"";
        let definitions = self.shards.of_metadata().definitions();
        let sources = definitions.of_kind(DefinitionKind::Source);
        let labels: Vec<_> = sources.map(|source| format!("{LABEL}{}\"", sanitize_label_value(&source.name))).collect();
        let is_current = |line: &&str| !line.contains(LABEL) || labels.iter().any(|label| line.contains(label));
        self.recorded.render().split_inclusive('\n').filter(is_current).collect()
    }

    /// A figure that is unknown has no series.
    fn measure_sources(&self) {
        for source in self.shards.of_metadata().definitions().of_kind(DefinitionKind::Source) {
            let status = self.sources.status(&source.name).unwrap_or_default();
            gauge!("daybook_source_state", "source" => source.name.clone(), "state" => status.state.name()).set(1.0);

            let labels = [("source", source.name.clone())];
            gauge!("daybook_source_failing", &labels).set(f64::from(status.state.reason().is_some()));
            gauge!("daybook_source_stopped_tables", &labels).set(status.stopped_tables().count() as f64);
            if let Some(bytes) = status.behind_bytes() {
                gauge!("daybook_source_behind_bytes", &labels).set(bytes as f64);
            }
            if let Some(records) = status.behind_records {
                gauge!("daybook_source_behind_records", &labels).set(records as f64);
            }
            if let Some(ms) = status.behind_ms {
                gauge!("daybook_source_behind_seconds", &labels).set(ms as f64 / 1000.0);
            }
            if let Some(bytes) = status.wal_retained_bytes {
                gauge!("daybook_source_wal_retained_bytes", &labels).set(bytes as f64);
            }
        }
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
