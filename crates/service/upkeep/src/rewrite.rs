//! Shared parts of scavenging and compaction: rate limiting, stopping on request, and waiting for the checkpoint that
//! installs rewritten segments.

mod pace;
mod takeover;

pub use pace::{Pace, Stop, Stopped};
pub use takeover::{CHECKPOINT_WAIT_MAX, Takeover, TakeoverError};
