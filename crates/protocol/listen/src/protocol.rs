//! The trait that a server, such as that for Kafka or HTTP, implements in order to use the shared accept loop. The loop
//! handles the sockets, the limits and the shutdown. The protocol says how to serve one connection, and how to tell a
//! client that there are too many.

use std::pin::Pin;

use crate::connection::Connection;

/// All work for one connection. It runs as a separate task, so a panic in it does not affect other connections.
pub type Task = Pin<Box<dyn Future<Output = ()> + Send>>;

/// Handles the connections of a listener. The methods run in the accept loop and must not block.
pub trait Protocol: Sync {
    /// The value of the `protocol` field in log lines, such as `kafka`.
    fn name(&self) -> &'static str;

    /// Returns the task that serves a connection. The connection counts as open until the task ends.
    fn serve(&self, connection: Connection) -> Task;

    /// Called instead of [`serve`](Self::serve) for every connection above [`Limits::connections_max`](crate::Limits),
    /// and when the process has no file descriptor for it.
    ///
    /// Returns a task that sends an error to the client, or `None` to close the connection immediately. The task counts as an
    /// open connection. If too many such tasks are running, it is dropped without running.
    fn refuse(&self, connection: Connection) -> Option<Task>;

    /// Reports the number of open connections whenever it may have changed, until the listener stops accepting.
    fn report_open(&self, _connections: usize) {}
}
