//! A shard for another process on the same machine.
//!
//! [`ShardServer`] runs beside the shard, and [`connect`] returns a [`daybook_handle::ShardClient`] for it. The client
//! keeps copies of the metadata, and checks them against counters in shared memory before each use. So most calls need
//! no message, and none returns state that is older than an acknowledged write.
//!
//! Files:
//! - `server.rs`: the side of the shard.
//! - `connection.rs`: the side of the other process.
//! - `feed.rs`: the recent changes, which the shard sends without a request.
//! - `node_clock.rs`: the time of the shard, which usually needs no request.
//! - `catalog_update.rs`: the changes of its copy of the topics.
//! - `call_limit.rs`: how many of its calls run at once.
//! - `shared_barriers.rs`: one call for the read barriers of many sessions.

mod call_limit;
mod catalog_update;
mod connection;
mod feed;
mod node_clock;
mod server;
mod shared_barriers;

pub use connection::connect;
pub use server::ShardServer;

#[cfg(test)]
mod tests;
