//! The settings of the listener for PostgreSQL clients, with their defaults. They limit the number of connections, and
//! the memory and the time that each can use. The node fills them from its configuration.

use std::time::Duration;

use daybook_listen::Transport;

/// Limits of the SQL listener.
#[derive(Clone, Debug)]
pub struct Options {
    /// Maximum concurrent connections. Further connections receive an error and are closed.
    pub connections_max: usize,
    /// How many of those only administrators may use. Other users can always use one.
    pub reserved_connections: usize,
    /// A user who is not an administrator may use this share of the connections that other users leave.
    pub user_share_percent: usize,
    /// Largest message a client may send.
    pub message_bytes_max: usize,
    /// A client is disconnected if it sends nothing, or reads nothing of a response, for this long.
    pub idle_timeout: Duration,
    /// How long a connection may take to complete startup.
    pub startup_timeout: Duration,
    /// Maximum prepared statements per connection.
    pub statements_max: usize,
    /// Maximum portals per connection.
    pub portals_max: usize,
    /// Maximum concurrent subscriptions over HTTP.
    pub subscribers_max: usize,
    /// An event stream gets a comment this often, so that proxies keep it open.
    pub keep_alive: Duration,
    /// How long to wait for connections to close at shutdown.
    pub shutdown_grace: Duration,
    /// TLS, and the limits before sign-in.
    pub transport: Transport,
}

impl Default for Options {
    fn default() -> Self {
        Self {
            connections_max: 1000,
            reserved_connections: 3,
            user_share_percent: 75,
            message_bytes_max: 16 * 1024 * 1024,
            idle_timeout: Duration::from_secs(86_400),
            startup_timeout: Duration::from_secs(30),
            statements_max: 10_000,
            portals_max: 1000,
            subscribers_max: 20_000,
            keep_alive: Duration::from_secs(15),
            shutdown_grace: Duration::from_secs(2),
            transport: Transport::default(),
        }
    }
}
