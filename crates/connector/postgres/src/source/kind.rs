//! Declares the kind of source `FROM POSTGRES`: its names, its options, and how it is created.
//!
//! The node lists this declaration among its kinds of sources. The SQL layer uses it to parse `CREATE SOURCE`, and to
//! refuse unknown options.

use daybook_connector_api::source::UpstreamKind;
use daybook_connector_statements::source::{DATABASE_OPTIONS, SourceInput, SourceKind, TLS_OPTIONS};

use crate::source::upstream::PostgresUpstream;

const OPTIONS: &[&str] = &[
    "outbox_messages",
    "publication",
    "slot",
    "failover",
    "replica_identity",
    "append_only_tables",
    "snapshot_workers",
    "wal_retained_warning_bytes",
];

/// `address` is the option that says where the database is, with an example. `upstream_objects` names what the source
/// creates in that database.
pub const KIND: UpstreamKind = UpstreamKind {
    source: SourceKind {
        names: &["postgres", "postgresql"],
        address: ("connection", "postgresql://user@host:5432/database"),
        options: &[DATABASE_OPTIONS, OPTIONS, TLS_OPTIONS],
        input: SourceInput::Tables,
        upstream_objects: Some("replication slot and publications"),
    },
    upstream: |_| Box::new(PostgresUpstream::default()),
};
