//! Declares the kind of source `FROM KURRENTDB`: its names, its options, and how it is created.
//!
//! The node lists this declaration among its kinds of sources. The SQL layer uses it to parse `CREATE SOURCE`, and to
//! refuse unknown options.

use daybook_connector_api::source::UpstreamKind;
use daybook_connector_statements::source::{MIRROR_OPTIONS, SourceInput, SourceKind, TLS_OPTIONS};

use crate::upstream::KurrentUpstream;

const OPTIONS: &[&str] = &["connection", "password", "exclude", "partitions", "subscriptions", "omit_acl"];

pub const KIND: UpstreamKind = UpstreamKind {
    source: SourceKind {
        names: &["kurrentdb", "eventstoredb"],
        address: ("connection", "kurrentdb://user@host:2113"),
        options: &[OPTIONS, TLS_OPTIONS, MIRROR_OPTIONS],
        input: SourceInput::Mirrored,
        upstream_objects: None,
    },
    upstream: |parts| Box::new(KurrentUpstream { subscriptions: parts.subscriptions.clone() }),
};
