//! What the node and the SQL process send to each other, apart from the requests to the shard.
//!
//! The link is the child's standard input. The node first sends three descriptors: the link to the shard, the
//! supervisor's counters, and the SQL port. A channel with [`Start`] follows. Comments give the types of answers.

use std::collections::BTreeMap;
use std::io;

use bytes::Bytes;
use daybook_auth::{AccessOptions, AuditEvent};
use daybook_ipc::Channel;
use daybook_route::ForwardedRequest;
use daybook_settings::{Layers, Settings, SettingsError};
use daybook_shards::ViewReport;
use daybook_types::NodeId;
use daybook_view::ErasureRequest;
use serde::{Deserialize, Serialize};

/// The configuration of a child. It does not read the configuration file, which can have changed since the node started.
#[derive(Serialize, Deserialize)]
pub(super) struct Start {
    settings: Vec<(String, String)>,
    pub access: AccessOptions,
    pub memory_bytes_max: u64,
    /// As in [`daybook_view::ViewOptions::suspended`].
    pub suspended_views: BTreeMap<u64, String>,
}

#[derive(Serialize, Deserialize)]
pub(super) enum ToChild {
    /// `String`
    Metrics,
    /// `SqlReaders`
    Readers,
    /// `Result<(), String>` once the checkpoints are fixed, then pages.
    Dump(Option<String>),
    /// `ResponseHead`, then the body as `Option<Bytes>` until `None`.
    Http(Box<ForwardedRequest>),
    /// `Result<Verification, SqlError>`
    VerifySink { name: String, repair: bool },
    /// `Result<(), SqlError>`. It has the statement of a sink in the configuration file.
    DeclareSink(String),
    /// `Result<ErasurePlan, String>`
    PlanErasure(ErasureRequest),
    /// No answer; the process ends.
    Stop,
}

/// A source is sent as its `CREATE SOURCE` statement.
#[derive(Serialize, Deserialize)]
pub(super) enum ToNode {
    /// `()`
    Audit(AuditEvent),
    /// `()`
    ViewReports(Vec<(String, ViewReport)>),
    /// `Sample`
    Sample,
    /// `Vec<FrequentKey>` of a topic.
    FrequentKeys(String),
    /// Pages.
    FetchView(NodeId, String),
    /// `Result<Verification, SqlError>`
    VerifySinkOnLeader {
        name: String,
        repair: bool,
    },
    /// This and the following have the answers of [`daybook_source::SourceControl`].
    ExamineSource {
        source: String,
        is_new: bool,
    },
    SourceTables {
        source: String,
    },
    EnsureSourceTopics {
        source: String,
        topics: Vec<String>,
    },
    MapSourcePosition {
        source: String,
        position: String,
    },
    RemoveUpstream {
        source: String,
    },
    SourceStatus {
        name: String,
    },
}

type Page = Result<Bytes, String>;

impl Start {
    pub fn new(settings: &Settings, access: AccessOptions) -> Self {
        Self {
            settings: settings
                .entries_for_sql_process()
                .map(|entry| (entry.key.to_owned(), entry.value.clone()))
                .collect(),
            access,
            memory_bytes_max: super::memory_limit::configured(settings),
            suspended_views: BTreeMap::new(),
        }
    }

    /// All other settings have their defaults.
    pub fn settings(&self) -> Result<Settings, SettingsError> {
        let mut layers = Layers::default();
        self.settings.iter().for_each(|(key, value)| layers.set_flag(key, value, key));
        layers.resolve_settings()
    }
}

pub(super) fn send_pages(channel: &mut Channel, pages: impl Iterator<Item = Page>) -> io::Result<()> {
    pages.map(Some).chain([None]).try_for_each(|page| channel.send(&page))
}

/// Ends with an error if the sender ends before the last page.
pub(super) fn receive_pages(channel: Channel) -> impl Iterator<Item = Page> {
    let mut open = Some(channel);
    std::iter::from_fn(move || {
        let mut channel = open.take()?;
        let page: Page = channel.receive().unwrap_or_else(|error| Some(Err(super::unavailable(&error))))?;
        open = page.is_ok().then_some(channel);
        Some(page)
    })
}
