//! Event time: which rows are late.
//!
//! A row is late if its time is more than the delay before the latest time seen in its partition. Rows with a null time
//! are never late. Rows are processed in the order in which the partition's records become visible.

use daybook_types::PartitionId;

use crate::decode::Remembered;
use crate::definition::Watermark;

#[derive(Debug)]
pub(crate) struct Late {
    pub column: usize,
    delay_us: i64,
    latest: Remembered,
}

impl Late {
    pub fn new(watermark: Watermark) -> Self {
        Self { column: watermark.column, delay_us: watermark.delay_us, latest: Remembered::new() }
    }

    /// Records a row's time and returns whether the row is late.
    pub fn is_late(&mut self, partition: PartitionId, micros: i64) -> bool {
        let latest = self.latest.entry(partition).or_insert(micros);
        *latest = micros.max(*latest);
        micros < latest.saturating_sub(self.delay_us)
    }

    pub fn remembered(&self) -> Remembered {
        self.latest.clone()
    }

    pub fn remember(&mut self, remembered: Remembered) {
        self.latest = remembered;
    }
}
