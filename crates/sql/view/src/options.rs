//! How views are to be kept.

use std::sync::Arc;
use std::time::Duration;

use daybook_world::{Clock, RealClock};

use crate::Retain;

/// Bounds of every view.
#[derive(Clone, Debug)]
pub struct ViewOptions {
    /// Memory that a view's operators take before what is also on disk is dropped from it; its result may take as much again.
    pub memory_bytes_max: usize,
    /// A view's state is made durable this often if it changed.
    pub checkpoint_interval: Duration,
    /// Changed state that waits in memory; above it a checkpoint is taken at once.
    pub dirty_bytes_max: usize,
    /// The same for a view that is up to date: it stands still while it writes a checkpoint, so that must be small.
    pub live_dirty_bytes_max: usize,
    /// LSNs with changes a view may be behind and still take each as a step of its own. Further behind it leaps to the end.
    pub steps_behind_max: usize,
    /// Records that are read before the operators take them.
    pub chunk_records: usize,
    /// What is kept of past changes where a view's own `retain` doesn't say.
    pub retain: Retain,
    /// The latest rejected records that are kept for each view.
    pub rejected_max: usize,
    /// Pause before a view tries again what failed for a reason that may pass; ten times as long if somebody must help.
    pub retry_pause: Duration,
    pub clock: Arc<dyn Clock>,
}

impl Default for ViewOptions {
    fn default() -> Self {
        Self {
            memory_bytes_max: 256 * 1024 * 1024,
            checkpoint_interval: Duration::from_secs(10),
            dirty_bytes_max: 64 * 1024 * 1024,
            live_dirty_bytes_max: 1024 * 1024,
            steps_behind_max: 1000,
            chunk_records: 16 * 1024,
            retain: Retain::default(),
            rejected_max: 1000,
            retry_pause: Duration::from_secs(1),
            clock: Arc::new(RealClock),
        }
    }
}
