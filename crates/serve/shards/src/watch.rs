//! Waiting for records.

use std::sync::Arc;

use daybook_partition::{Appearance, PartitionLog};

/// Waits for a change of any of several partitions.
#[derive(Debug, Default)]
pub struct Watch {
    appearance: Appearance,
}

impl Watch {
    pub(crate) fn new(logs: impl Iterator<Item = Arc<PartitionLog>>) -> Self {
        let watch = Self::default();
        logs.for_each(|log| log.watch(&watch.appearance));
        watch
    }

    /// Resolves once records were appended or a partition was deleted after the watch was created. Create a new watch
    /// for the next change.
    pub async fn changed(&mut self) {
        self.appearance.appeared().await;
    }
}
