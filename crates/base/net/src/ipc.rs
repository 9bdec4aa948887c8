//! Requests between processes: the table that declares them, and their transport on one machine.
//!
//! [`requests!`] declares the requests to the SQL process, to its node, and to other members.
//!
//! A [`Link`] connects two processes of the same program. Each concurrent request has its own [`Channel`], so a slow one
//! never delays another. Nothing has a name in the file system, and everything closes when a process ends. Both sides run
//! the same executable, so messages have no version.
//!
//! Files:
//! - `table.rs`: the macro that declares requests.
//! - `link.rs`, `channel.rs`: the socket, and the messages of one request.
//! - `shared_counters.rs`: counters in shared memory.

mod channel;
mod link;
mod shared_counters;
mod table;

pub use crate::requests;
pub use channel::{AsyncStream, Channel, Stream};
pub use link::Link;
pub use shared_counters::SharedCounters;
pub use table::{Call, Once};

#[cfg(test)]
mod tests;
