//! The interface through which the node process reaches its tables and views.
//!
//! They usually run in the SQL process, which is a child of the node. But replication, retention, backups and erasures
//! run in the node, and need their reports, their stored state and their plans for an erasure. This trait hides whether
//! such a call crosses the boundary between the processes.

use crate::read::state_transfer::DumpPages;
use crate::set::erasure::{ErasurePlan, ErasureRequest, SelectedRecords};

/// The views of a node, for its parts that run in another process.
#[async_trait::async_trait]
pub trait ViewStates: std::fmt::Debug + Send + Sync {
    /// See [`crate::Locator::reports`]. Does not block.
    fn reports(&self) -> Vec<(String, daybook_handle::ViewReport)>;
    /// Those of [`crate::Locator::copies`] that have a label.
    async fn labeled_copies(&self) -> Result<Vec<crate::set::placement::PlacedCopy>, String>;
    /// What retention waits for.
    fn holds(&self) -> &crate::set::input_retention::RetentionHolds;
    /// See [`crate::Views::dump`].
    async fn dump(&self, only: Option<&str>) -> Result<DumpPages, String>;
    /// See [`crate::Views::search_keys`].
    async fn search_keys(&self, topic: String, keys: Vec<bytes::Bytes>) -> Result<SelectedRecords, String>;
    /// See [`crate::Views::plan_erasure`].
    async fn plan_erasure(&self, request: ErasureRequest) -> Result<ErasurePlan, String>;
}
