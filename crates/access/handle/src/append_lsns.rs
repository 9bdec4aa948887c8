//! Finds the LSN at which records were appended.
//!
//! If one key has records in two partitions, a table must know which of them came last. Offsets of different partitions
//! cannot be compared, but LSNs can. The shard keeps a *mark* for each append, with its first offset and its LSN. This
//! file fetches the marks, and looks up the offsets in them.

use daybook_state::apply::APPEND_LSNS_MAX;
use daybook_types::{Lsn, Offset, PartitionId};

use crate::client::{QueryError, ShardClient};

impl ShardClient {
    /// The LSN at which each of the ascending `offsets` was appended. Blocks.
    ///
    /// It is 0 for a record from the time when the topic had one partition. It is also 0 for a mirrored record, because a
    /// mirror copies partitions independently of each other.
    pub fn lsns_of(&self, partition: PartitionId, offsets: &[Offset]) -> Result<Vec<Lsn>, QueryError> {
        let has_others = self.catalog().topic_by_id(partition.topic).is_some_and(|topic| topic.partitions > 1);
        let Some(last) = offsets.last().filter(|_| has_others) else { return Ok(vec![Lsn(0); offsets.len()]) };

        let mut marks: Vec<(Offset, Lsn)> = Vec::new();
        let mut lsns = Vec::with_capacity(offsets.len());
        for offset in offsets {
            // One call returns at most `APPEND_LSNS_MAX` marks. If that list was full and `offset` is beyond its last
            // mark, fetch the next ones.
            if lsns.is_empty() || marks.get(APPEND_LSNS_MAX - 1).is_some_and(|(first, _)| first < offset) {
                marks = self.append_lsns(partition, *offset..last.next())?;
            }
            let earlier = &marks[..marks.partition_point(|(first, _)| first <= offset)];
            lsns.push(earlier.last().map_or(Lsn(0), |(_, lsn)| *lsn));
        }
        Ok(lsns)
    }
}
