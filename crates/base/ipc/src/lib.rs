//! Communication between two processes of the same program on one machine.
//!
//! A [`Link`] connects the processes. Either side opens any number of [`Channel`]s over it, so a slow request never
//! delays another. Nothing has a name in the file system, and everything closes when a process ends. Both sides run the
//! same executable, so messages have no version.

mod channel;
mod link;
mod shared_counters;

pub use channel::{Channel, receive_async, send_async};
pub use link::Link;
pub use shared_counters::SharedCounters;

#[cfg(test)]
mod tests;
