//! Limits how many records a member of a share group gets together with one that has failed before.
//!
//! Suppose that a batch has 40 jobs, and job 3 crashes each member that receives it. If the batch were always delivered
//! whole, all 40 jobs would reach the delivery count limit. So the deliveries of a record become smaller as it nears the
//! limit. With the default limit of 5, its last three deliveries have at most 256 records, 16 records and 1 record.
//!
//! Invariant: a record that is delivered for the last time is the only record of its response, in all partitions.

/// Each earlier delivery of a record can be this many times as large as the next one.
const GROWTH: u64 = 16;

/// The records of one response.
#[derive(Clone, Copy, Debug)]
pub struct DeliverySize {
    records: u64,
    /// The smallest limit among these records.
    records_max: u64,
}

impl Default for DeliverySize {
    fn default() -> Self {
        Self { records: 0, records_max: u64::MAX }
    }
}

impl DeliverySize {
    /// Adds up to `wanted` records that were delivered `deliveries` times before. Returns how many were added.
    pub(super) fn add(&mut self, wanted: u64, deliveries: u32, delivery_count_limit: u32) -> u64 {
        let later_deliveries = delivery_count_limit.saturating_sub(deliveries).saturating_sub(1);
        let own_max = if deliveries == 0 { u64::MAX } else { GROWTH.saturating_pow(later_deliveries) };
        let records_max = self.records_max.min(own_max);

        let added = wanted.min(records_max.saturating_sub(self.records));
        if added > 0 {
            *self = Self { records: self.records + added, records_max };
        }
        assert!(self.records <= self.records_max, "a response stays within the limit of each of its records");
        added
    }
}
