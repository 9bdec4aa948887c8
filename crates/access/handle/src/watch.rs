//! Lets a reader wait until one of its partitions gets new records, as for a Kafka Fetch that finds none.
//!
//! Create the watch before reading, and wait on it afterwards. A record that arrives between the two is then not
//! missed.

use std::sync::Arc;
use std::time::Duration;

use daybook_state::partition::{Appearance, PartitionLog};

const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// Waits for a change of any of several partitions.
#[derive(Debug, Default)]
pub struct Watch {
    /// The signal that each watched partition sets when it changes.
    appearance: Appearance,
    polls: bool,
}

impl Watch {
    pub(crate) fn new(logs: impl Iterator<Item = Arc<PartitionLog>>) -> Self {
        let watch = Self::default();
        logs.for_each(|log| log.watch(&watch.appearance));
        watch
    }

    /// For a partition that a replica has not opened yet, and that therefore cannot wake the watch.
    pub(crate) fn polling(self) -> Self {
        Self { polls: true, ..self }
    }

    /// Resolves once records were appended or a partition was deleted after the watch was created. Create a new watch
    /// for the next change.
    pub async fn changed(&mut self) {
        if self.polls {
            let _ = tokio::time::timeout(POLL_INTERVAL, self.appearance.appeared()).await;
        } else {
            self.appearance.appeared().await;
        }
    }
}
