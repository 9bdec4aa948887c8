//! View metrics.

use metrics::{Counter, Gauge, counter, gauge};

use crate::status::{ViewState, ViewStatus};

/// The metrics of one view.
pub(crate) struct Gauges {
    lag_records: Gauge,
    lag_seconds: Gauge,
    state_bytes: Gauge,
    rows: Gauge,
    stalled: Gauge,
    rejected: Counter,
}

impl Gauges {
    pub fn new(view: &str) -> Self {
        let view = view.to_owned();
        Self {
            lag_records: gauge!("daybook_view_lag_records", "view" => view.clone()),
            lag_seconds: gauge!("daybook_view_lag_seconds", "view" => view.clone()),
            state_bytes: gauge!("daybook_view_state_bytes", "view" => view.clone()),
            rows: gauge!("daybook_view_rows", "view" => view.clone()),
            stalled: gauge!("daybook_view_stalled", "view" => view.clone()),
            rejected: counter!("daybook_view_rejected_total", "view" => view),
        }
    }

    pub fn set(&self, status: &ViewStatus) {
        self.lag_records.set(status.lag_records as f64);
        self.lag_seconds.set(status.lag_ms as f64 / 1000.0);
        self.state_bytes.set(status.state_bytes as f64);
        self.rows.set(status.rows as f64);
        self.stalled.set(f64::from(matches!(status.state, ViewState::Stalled { .. })));
    }

    /// Clears the metrics of a removed view.
    pub fn clear(&self) {
        for gauge in [&self.lag_records, &self.lag_seconds, &self.state_bytes, &self.rows, &self.stalled] {
            gauge.set(0.0);
        }
    }

    pub fn rejected(&self, records: usize) {
        self.rejected.increment(records as u64);
    }
}
