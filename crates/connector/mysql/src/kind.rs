//! Declares the kind of source `FROM MYSQL`: its names, its options, and how it is created.
//!
//! The node lists this declaration among its kinds of sources. The SQL layer uses it to parse `CREATE SOURCE`, and to
//! refuse unknown options.

use daybook_connector_api::source::UpstreamKind;
use daybook_connector_statements::source::{DATABASE_OPTIONS, SourceInput, SourceKind, TLS_OPTIONS};

use crate::MySqlUpstream;

const OPTIONS: &[&str] = &["server_id", "tls", "zero_dates"];

pub const KIND: UpstreamKind = UpstreamKind {
    source: SourceKind {
        names: &["mysql", "mariadb"],
        address: ("connection", "mysql://user@host:3306/database"),
        options: &[DATABASE_OPTIONS, OPTIONS, TLS_OPTIONS],
        input: SourceInput::Tables,
        upstream_objects: None,
    },
    upstream: |_| Box::new(MySqlUpstream),
};
