//! The names and options of `CREATE SOURCE … FROM MYSQL`.

use daybook_connector_api::source::UpstreamKind;
use daybook_connector_statements::source::{DATABASE_OPTIONS, SourceKind, TLS_OPTIONS};

use crate::MySqlUpstream;

const OPTIONS: &[&str] = &["server_id", "tls", "zero_dates"];

pub const KIND: UpstreamKind = UpstreamKind {
    source: SourceKind {
        names: &["mysql", "mariadb"],
        address: ("connection", "mysql://user@host:3306/database"),
        options: &[DATABASE_OPTIONS, OPTIONS, TLS_OPTIONS],
        is_mirror: false,
        upstream_objects: None,
    },
    upstream: |_| Box::new(MySqlUpstream),
};
