//! The options of the services for KurrentDB's gRPC clients, and the constants that limit how much memory and time one
//! call can use.
//!
//! A *batch call* is `BatchAppend`, which carries many independent appends. A *session* is the call `AppendSession` of
//! the newer protocol (`v2`), which sends one request for each stream. A *checkpoint* tells a subscriber how far the
//! server has searched.

use std::time::Duration;

use tokio::sync::watch;

/// Events read from the store at once.
pub(super) const READ_PAGE_EVENTS: usize = 256;
/// Events scanned before yielding to other tasks, however few of them pass a filter.
pub(super) const READ_LOOK_EVENTS: usize = 4096;
/// Maximum responses buffered for a client.
pub(super) const ANSWERS_WAITING_MAX: usize = 32;
/// Maximum pending appends per batch call. At the limit, no more requests are read.
pub(super) const BATCH_APPENDS_IN_FLIGHT_MAX: usize = 1024;
/// Maximum incomplete appends per batch call.
pub(super) const BATCH_APPENDS_OPEN_MAX: usize = 1024;
/// Requests of one session of the second protocol.
pub(super) const SESSION_STREAMS_MAX: usize = 10_000;
/// Bytes counted per event in addition to its type, data and metadata, so that the number of empty events is bounded
/// too.
pub(super) const EVENT_OVERHEAD_BYTES: usize = 64;
/// The backtracking limit for matching one name with a look-around expression, which could otherwise run almost
/// endlessly.
pub(super) const BACKTRACK_STEPS_MAX: usize = 100_000;
/// Events between two checkpoints of a filtered subscription, where the client names no window.
pub(super) const WINDOW_DEFAULT: u32 = 32;

/// Where clients reach a node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Endpoint {
    pub host: String,
    pub port: u16,
}

#[derive(Clone, Debug)]
pub struct Options {
    /// The address returned for cluster discovery. `None`: the address that the client requested.
    pub advertised: Option<Endpoint>,
    /// Bytes of one append: types, data and metadata of its events. The store may allow less.
    pub append_bytes_max: usize,
    /// Bytes of one event.
    pub event_bytes_max: usize,
    /// The longest that an append of a batch call may take. A client may ask for less.
    pub append_timeout: Duration,
    /// Turns true when the server shuts down; then subscriptions end.
    pub shutdown: Option<watch::Receiver<bool>>,
}

impl Default for Options {
    fn default() -> Self {
        Self {
            advertised: None,
            append_bytes_max: 16 * 1024 * 1024,
            event_bytes_max: 16 * 1024 * 1024,
            append_timeout: Duration::from_secs(30),
            shutdown: None,
        }
    }
}

impl Options {
    /// The largest request: an append of the largest size, and what the encoding adds.
    pub(super) fn message_bytes_max(&self) -> usize {
        self.append_bytes_max.saturating_add(self.append_bytes_max / 2)
    }
}
