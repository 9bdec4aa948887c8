//! The messages between the node and its SQL process that are not requests: the configuration that the child gets at
//! its start, and the *pages* in which the state of a view is copied.
//!
//! The link is the child's standard input. The node first sends three descriptors: the link to the shard, the
//! supervisor's counters, and the SQL port. [`Start`] follows.
//!
//! The *SQL process* is the node's child process that runs queries, views and sinks.

use std::collections::BTreeMap;
use std::io;
use std::time::SystemTime;

use bytes::Bytes;
use daybook_auth::AccessOptions;
use daybook_net::ipc::Stream;
use daybook_settings::{Layers, Settings, SettingsError};
use serde::{Deserialize, Serialize};

/// The configuration of a child. It does not read the configuration file, which can have changed since the node started.
#[derive(Serialize, Deserialize)]
pub(super) struct Start {
    settings: Vec<(String, String)>,
    pub access: AccessOptions,
    pub memory_bytes_max: u64,
    /// The bucket and the prefix of the tier. The child gets no other setting of it.
    pub own_bucket: Option<String>,
    /// The views that must not run because they have ended earlier processes, by id, each with the cause.
    pub suspended_views: BTreeMap<u64, String>,
    /// The users whose statement has ended a process, by the hash of their name, each with the end of its suspension.
    pub suspended_users: BTreeMap<u64, SystemTime>,
}

/// A part of the state of views. In a stream, `None` follows the last one.
pub(super) type Page = Result<Bytes, String>;

impl Start {
    pub fn new(settings: &Settings, access: AccessOptions) -> Self {
        Self {
            settings: settings
                .entries_for_sql_process()
                .map(|entry| (entry.key.to_owned(), entry.value.clone()))
                .collect(),
            access,
            memory_bytes_max: super::memory_limit::configured(settings),
            own_bucket: settings.tier.url.as_ref().map(ToString::to_string),
            suspended_views: BTreeMap::new(),
            suspended_users: BTreeMap::new(),
        }
    }

    /// Builds the settings of the SQL process from the values that the node has sent. All other settings have their
    /// defaults.
    pub fn settings(&self) -> Result<Settings, SettingsError> {
        let mut layers = Layers::default();
        self.settings.iter().for_each(|(key, value)| layers.set_flag(key, value, key));
        layers.resolve_settings()
    }
}

pub(super) fn send_pages(mut stream: Stream<Option<Page>, ()>, pages: impl Iterator<Item = Page>) -> io::Result<()> {
    pages.map(Some).chain([None]).try_for_each(|page| stream.send(&page))
}

/// Ends with an error if the sender ends before the last page.
pub(super) fn receive_pages(stream: Stream<(), Option<Page>>) -> impl Iterator<Item = Page> {
    let mut open = Some(stream);
    std::iter::from_fn(move || {
        let mut stream = open.take()?;
        let page: Page = stream.receive().unwrap_or_else(|error| Some(Err(super::unavailable(&error))))?;
        open = page.is_ok().then_some(stream);
        Some(page)
    })
}
