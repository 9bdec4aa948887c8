//! What an operator can set about this door, and its limits.

use std::time::Duration;

/// Limits of the SQL door.
#[derive(Clone, Debug)]
pub struct Options {
    /// Connections served at once; a further one is told so and closed.
    pub connections_max: usize,
    /// Largest message a client may send.
    pub message_bytes_max: usize,
    /// A client that sends nothing, or takes nothing of an answer, for so long is cut off.
    pub idle_timeout: Duration,
    /// How long a connection may take to say who it is.
    pub startup_timeout: Duration,
    /// Prepared statements of one connection.
    pub statements_max: usize,
    /// Portals of one connection.
    pub portals_max: usize,
    /// Streams of server-sent events at once.
    pub subscribers_max: usize,
    /// Silence after which such a stream gets a comment, so that proxies keep it.
    pub keep_alive: Duration,
    /// How long connections may take to hear that the server stops.
    pub shutdown_grace: Duration,
}

impl Default for Options {
    fn default() -> Self {
        Self {
            connections_max: 1000,
            message_bytes_max: 16 * 1024 * 1024,
            idle_timeout: Duration::from_secs(86_400),
            startup_timeout: Duration::from_secs(30),
            statements_max: 10_000,
            portals_max: 1000,
            subscribers_max: 1000,
            keep_alive: Duration::from_secs(15),
            shutdown_grace: Duration::from_secs(2),
        }
    }
}
