//! The names and options of `CREATE SOURCE … FROM KURRENTDB`.

use daybook_connector_api::source::UpstreamKind;
use daybook_connector_statements::source::{MIRROR_OPTIONS, SourceKind, TLS_OPTIONS};

use crate::kurrent::upstream::KurrentUpstream;

const OPTIONS: &[&str] = &["connection", "password", "exclude", "partitions", "subscriptions", "omit_acl"];

pub const KIND: UpstreamKind = UpstreamKind {
    source: SourceKind {
        names: &["kurrentdb", "eventstoredb"],
        address: ("connection", "kurrentdb://user@host:2113"),
        options: &[OPTIONS, TLS_OPTIONS, MIRROR_OPTIONS],
        is_mirror: true,
        upstream_objects: None,
    },
    upstream: |parts| Box::new(KurrentUpstream { subscriptions: parts.subscriptions.clone() }),
};
