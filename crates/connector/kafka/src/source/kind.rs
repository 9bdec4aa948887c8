//! Declares the kind of source `FROM KAFKA`: its names, its options, and how it is created.
//!
//! The node lists this declaration among its kinds of sources. The SQL layer uses it to parse `CREATE SOURCE`, and to
//! refuse unknown options.

use daybook_connector_api::source::UpstreamKind;
use daybook_connector_statements::source::{MIRROR_OPTIONS, SourceInput, SourceKind, TLS_OPTIONS};

use crate::source::mirror::KafkaUpstream;

const OPTIONS: &[&str] = &[
    "brokers",
    "topics",
    "exclude_topics",
    "groups",
    "exclude_groups",
    "skip_lost_records",
    "tls",
    "sasl_mechanism",
    "user",
    "password",
    "token",
    "registry_url",
    "registry_user",
    "registry_password",
];

pub const KIND: UpstreamKind = UpstreamKind {
    source: SourceKind {
        names: &["kafka"],
        address: ("brokers", "host:9092"),
        options: &[OPTIONS, TLS_OPTIONS, MIRROR_OPTIONS],
        // It copies topics unchanged, and can be *promoted*, which ends the copy and lets clients write to them.
        input: SourceInput::Mirrored,
        upstream_objects: None,
    },
    upstream: |_| Box::new(KafkaUpstream),
};
