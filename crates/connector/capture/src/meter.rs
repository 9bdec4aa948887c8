//! Metrics of sources. Lag is measured in bytes of the upstream WAL.

use daybook_postgres::Step;
use daybook_source::SourceStatus;
use metrics::{Counter, Gauge, counter, gauge};

pub(crate) struct Meter {
    records: Counter,
    events: Counter,
    behind: Gauge,
    retained: Gauge,
}

impl Meter {
    pub fn new(source: &str) -> Self {
        let name = source.to_owned();
        Self {
            records: counter!("daybook_source_records_total", "source" => name.clone()),
            events: counter!("daybook_source_events_total", "source" => name.clone()),
            behind: gauge!("daybook_source_behind_bytes", "source" => name.clone()),
            retained: gauge!("daybook_source_wal_retained_bytes", "source" => name),
        }
    }

    pub fn step(&self, step: &Step, status: &SourceStatus) {
        self.records.increment(step.records.len() as u64);
        self.events.increment(step.events.len() as u64);
        self.behind.set(status.server_lsn.saturating_sub(status.lsn) as f64);
        self.retained.set(status.wal_retained_bytes as f64);
    }
}
