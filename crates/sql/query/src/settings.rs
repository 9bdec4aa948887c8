//! The few settings on which the planning of a query depends, such as the time zone. A session derives them from its
//! own settings. A materialized view uses the defaults with its own time zone, so that its result does not depend on
//! any session.

/// Settings of a session that planning depends on.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct QuerySettings {
    /// IANA name or offset: how timestamps with time zone become dates, texts and local times, and back.
    pub time_zone: String,
    /// How many threads one query may use.
    pub partitions: usize,
    /// Rows per batch.
    pub batch_rows: usize,
    pub user: String,
    pub database: String,
}

impl Default for QuerySettings {
    fn default() -> Self {
        Self {
            time_zone: "UTC".to_owned(),
            partitions: 1,
            batch_rows: 8192,
            user: "daybook".to_owned(),
            database: "daybook".to_owned(),
        }
    }
}
