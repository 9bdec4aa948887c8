//! The names and options of `CREATE SOURCE … FROM POSTGRES`.

use daybook_capture::UpstreamKind;
use daybook_source::{DATABASE_OPTIONS, SourceKind, TLS_OPTIONS};

use crate::upstream::PostgresUpstream;

const OPTIONS: &[&str] =
    &["outbox_messages", "publication", "slot", "failover", "snapshot_workers", "wal_retained_warning_bytes"];

pub const KIND: UpstreamKind = UpstreamKind {
    source: SourceKind {
        names: &["postgres", "postgresql"],
        address: ("connection", "postgresql://user@host:5432/database?sslmode=require"),
        options: &[DATABASE_OPTIONS, OPTIONS, TLS_OPTIONS],
        is_mirror: false,
        upstream_objects: Some("replication slot and publications"),
    },
    upstream: |_| Box::new(PostgresUpstream),
};
