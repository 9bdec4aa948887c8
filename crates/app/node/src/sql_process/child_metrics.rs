//! The Prometheus metrics of each view and sink. The node asks the SQL process for them whenever `/metrics` is
//! requested.
//!
//! They are computed from the current state into a new recorder each time, so the series of a dropped view or sink
//! disappear.
//!
//! The *SQL process* is the node's child process that runs queries, views and sinks. A *sink* sends rows to another
//! system, and *parks* (sets aside) those that it cannot deliver. A view counts as stalled also if reads of it fail, if
//! its *changelog*, the topic with its changes, cannot be written, or if its owner has lost a right.

use daybook_connector_statements::sink::{SinkState, SinkStatus};
use daybook_view::{ViewHandle, ViewState, ViewStatus, Views};
use metrics::{counter, gauge};
use metrics_exporter_prometheus::PrometheusBuilder;

/// The series of all views and sinks, in the Prometheus text format.
pub(super) fn of_views_and_sinks(views: &Views, sinks: &[SinkStatus]) -> String {
    let current = PrometheusBuilder::new().build_recorder();
    metrics::with_local_recorder(&current, || {
        views.all().iter().for_each(|view| measure_view(&view.status(), view.lacks_rights()));
        views.with_tables().iter().for_each(measure_processor_time);
        sinks.iter().for_each(measure_sink);
    });
    current.handle().render()
}

/// A counter of this library is an integer, so seconds would be too coarse.
fn measure_processor_time(relation: &ViewHandle) {
    let labels = [("view", relation.name())];
    let used_us = u64::try_from(relation.processor_use().total.as_micros()).unwrap_or(u64::MAX);
    counter!("daybook_view_cpu_microseconds_total", &labels).absolute(used_us);
}

fn measure_sink(status: &SinkStatus) {
    let labels = [("sink", status.name.clone())];
    gauge!("daybook_sink_parked_rows", &labels).set(status.parked_rows as f64);
    gauge!("daybook_sink_failing", &labels)
        .set(f64::from(matches!(status.state, SinkState::Retrying | SinkState::Failed)));
    counter!("daybook_sink_rows_total", &labels).absolute(status.rows_written);
}

fn measure_view(status: &ViewStatus, lacks_rights: bool) {
    let labels = [("view", status.name.clone())];
    gauge!("daybook_view_state_bytes", &labels).set(status.state_bytes as f64);
    gauge!("daybook_view_rows", &labels).set(status.rows as f64);
    let has_failure = status.failure.is_some() || status.changelog_failure.is_some();
    gauge!("daybook_view_stalled", &labels)
        .set(f64::from(matches!(status.state, ViewState::Stalled { .. }) || has_failure || lacks_rights));
    counter!("daybook_view_rejected_total", &labels).absolute(status.rejected);
}
