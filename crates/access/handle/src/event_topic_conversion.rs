//! Checks the records of a topic before it becomes an event topic.
//!
//! An ordinary topic accepts any record. After the conversion, a record with the key `$$file-1` is the metadata of the
//! stream `file-1`. If it has an `$acl`, the stream would look protected, although nothing enforces that list.
//!
//! The methods extend `ShardClient` (`client.rs`), which reads the replicated log. `cut_of` gives the present ends of a
//! topic's partitions, and `visible_in` the committed records below them. `settings.streams` marks an event topic. A
//! *spread* topic is stored in further Raft groups, and cannot be converted.

use std::collections::BTreeMap;

use daybook_command::AlterTopicConfigs;
use daybook_record::event::{StreamSettings, UnenforcedAccessList};
use daybook_types::{Offset, PartitionId, TopicId};
use thiserror::Error;

use crate::ShardClient;

/// Each pass reads the records that were written during the previous one.
const PASSES_MAX: usize = 8;
/// If the keys with an `$acl` are larger, the check does not look for later metadata without one.
const KEYS_BYTES_MAX: usize = 16 * 1024 * 1024;

/// Why a topic cannot become an event topic. It quotes no key, because the client may not be allowed to read the topic.
#[derive(Debug, Error)]
pub enum ConversionRefusal {
    #[error(
        "the topic cannot become an event topic, because the record at offset {offset} of partition {} is the latest \
         metadata of a stream; write that metadata again. {cause}", .partition.index
    )]
    AccessList { partition: PartitionId, offset: Offset, cause: UnenforcedAccessList },
    #[error(
        "the records must be read before the topic becomes an event topic, but that has failed: {cause}; try again"
    )]
    Unreadable { cause: String },
}

impl ShardClient {
    /// If `alter` makes a topic an event topic, reads all its records, and fails if a stream would have an `$acl`.
    pub async fn check_conversion(&self, alter: &AlterTopicConfigs) -> Result<(), ConversionRefusal> {
        let catalog = self.catalog();
        // Apply refuses to convert a spread topic.
        let is_converted = catalog.topic_by_id(alter.id).is_some_and(|topic| {
            let after = catalog.settings_of(&topic.configs_after(&alter.changes));
            after.streams && !topic.settings.streams && !topic.settings.spread
        });
        if !is_converted {
            return Ok(());
        }

        self.catch_up().await.map_err(unreadable)?;
        let shard = self.clone();
        let topic = alter.id;
        tokio::task::spawn_blocking(move || shard.refuse_access_lists(topic)).await.map_err(unreadable)?
    }

    /// Fails if the last record of some key is metadata with an `$acl`. `read` has the offset that each partition is
    /// read to, and `refusals` the keys whose last record so far has one. Producers continue meanwhile, so further
    /// passes read what has arrived. Their number is limited, because a busy topic would never be read to its end.
    fn refuse_access_lists(&self, topic: TopicId) -> Result<(), ConversionRefusal> {
        let mut read = BTreeMap::new();
        let mut refusals = BTreeMap::new();
        let mut keys_bytes = 0;

        for _ in 0..PASSES_MAX {
            for (partition, cut) in self.cut_of(&[topic]).partitions() {
                let from = read.insert(partition, cut.end).unwrap_or(Offset(0));
                for chunk in self.visible_in(partition, from..cut.end, cut) {
                    for record in chunk.map_err(unreadable)?.records {
                        let Some(key) = record.key else { continue };
                        let Err(cause) = StreamSettings::refuse_access_list(&key, &record.value.unwrap_or_default())
                        else {
                            refusals.remove(&(partition, key));
                            continue;
                        };

                        let refusal = ConversionRefusal::AccessList { partition, offset: record.offset, cause };
                        keys_bytes += key.len() + size_of::<ConversionRefusal>();
                        if keys_bytes > KEYS_BYTES_MAX {
                            return Err(refusal);
                        }
                        // A copy: the key is a slice of a whole batch.
                        refusals.insert((partition, bytes::Bytes::copy_from_slice(&key)), refusal);
                    }
                }
            }
        }
        refusals.into_values().next().map_or(Ok(()), Err)
    }
}

fn unreadable(error: impl ToString) -> ConversionRefusal {
    ConversionRefusal::Unreadable { cause: error.to_string() }
}
