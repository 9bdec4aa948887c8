//! The metrics of the listener for PostgreSQL clients, and a guard that counts a connection for as long as it is open.

use metrics::{Counter, Gauge, counter, gauge};

#[derive(Clone, Debug)]
pub struct Meter {
    pub connections: Gauge,
    pub connections_refused: Counter,
    pub statements: Counter,
    pub errors: Counter,
    pub rows: Counter,
    pub subscribers: Gauge,
}

impl Meter {
    pub fn new() -> Self {
        Self {
            connections: gauge!("daybook_sql_connections"),
            connections_refused: counter!("daybook_sql_connections_refused_total"),
            statements: counter!("daybook_sql_statements_total"),
            errors: counter!("daybook_sql_errors_total"),
            rows: counter!("daybook_sql_rows_total"),
            subscribers: gauge!("daybook_sql_subscribers"),
        }
    }
}

/// Counts a connection in a gauge until it is dropped, which also happens if the listener aborts its task.
pub struct CountedConnection(Gauge);

impl CountedConnection {
    pub fn new(gauge: Gauge) -> Self {
        gauge.increment(1.0);
        Self(gauge)
    }
}

impl Drop for CountedConnection {
    fn drop(&mut self) {
        self.0.decrement(1.0);
    }
}
