//! The names and options of `CREATE SOURCE … FROM KURRENTDB`.

use daybook_capture::UpstreamKind;
use daybook_source::{MIRROR_OPTIONS, SourceKind, TLS_OPTIONS};

use crate::upstream::KurrentUpstream;

const OPTIONS: &[&str] = &["connection", "password", "exclude", "partitions", "subscriptions"];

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
