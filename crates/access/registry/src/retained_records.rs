//! Keeps a schema from being deleted permanently while stored records still need it.
//!
//! A record names its schema by an id in its first bytes, and consumers cannot decode it without that schema. So the
//! topics that can use the subject are searched for the id. Records that cannot be searched, as in a very large topic,
//! are assumed to need it.

use std::collections::HashSet;

use daybook_catalog::Topic;
use daybook_handle::ShardClient;
use daybook_record::{batches, decode};
use daybook_state::subject::SubjectVersion;
use daybook_types::{PartitionId, SchemaKey};

use crate::{RegistryError, SubjectReader};

/// The search gives up after this many decompressed bytes, because the client waits for it.
const SEARCHED_BYTES_MAX: usize = 512 * 1024 * 1024;
/// The byte 0 and an id, or the byte 1 and a GUID.
const PREFIX_BYTES: [usize; 2] = [5, 17];

/// Fails if a record may need a schema of the `deleted` versions, which must be in ascending order. A schema that
/// another version of the subject still has is not lost, and is not searched for.
pub(crate) fn check_unused(subject: &SubjectReader, deleted: &[SubjectVersion]) -> Result<(), RegistryError> {
    let SubjectReader { shard, name, state } = subject;
    let kept =
        state.visible(true).filter(|each| deleted.binary_search_by_key(&each.version, |other| other.version).is_err());
    let kept: HashSet<_> = kept.map(|each| each.id).collect();

    let lost =
        deleted.iter().filter(|each| !kept.contains(&each.id)).filter_map(|each| shard.schema(SchemaKey::Id(each.id)));
    let prefixes = lost
        .flat_map(|lost| [[&[0], &lost.id.0.to_be_bytes()[..]].concat(), [&[1], &lost.guid.as_bytes()[..]].concat()]);
    let mut search = RecordSearch { shard, prefixes: prefixes.collect(), bytes_left: SEARCHED_BYTES_MAX };

    let catalog = shard.catalog();
    for topic in catalog.topics().filter(|topic| may_use(topic, name)) {
        if !search.prefixes.is_empty() && !topic.partition_ids().all(|id| search.finds_in(id) == Some(false)) {
            return Err(RegistryError::InUse { topic: Some(topic.name.to_string()) });
        }
    }
    Ok(())
}

/// Whether records of `topic` may have a schema of `subject`. A subject `NAME-key` or `NAME-value` belongs to the topic
/// `NAME`, and to the topics whose configs name it. Any other subject is named after a record type, and can be used in
/// any topic that is not internal.
fn may_use(topic: &Topic, subject: &str) -> bool {
    let Some(named) = subject.strip_suffix("-value").or_else(|| subject.strip_suffix("-key")) else {
        return !topic.settings.internal;
    };

    let name = topic.name.as_str();
    let settings = &topic.settings;
    named == name || settings.key_schema.matches(name, subject) || settings.value_schema.matches(name, subject)
}

struct RecordSearch<'s> {
    shard: &'s ShardClient,
    prefixes: HashSet<Vec<u8>>,
    bytes_left: usize,
}

impl RecordSearch<'_> {
    /// `None` if the partition is too large or cannot be read.
    fn finds_in(&mut self, partition: PartitionId) -> Option<bool> {
        let ends = self.shard.partition(partition)?;
        let mut offset = ends.start_offset;

        while offset < ends.end_offset {
            let range = self.shard.batches(partition, offset..ends.end_offset).ok()?;
            if range.next_offset <= offset {
                break;
            }

            for batch in batches(range.batches) {
                let (header, batch) = batch.ok()?;
                let decoded = decode(&batch).ok().filter(|decoded| decoded.invalid.is_none())?;
                self.bytes_left = self.bytes_left.checked_sub(decoded.expanded_bytes)?;

                let records = decoded.records.iter().filter(|record| record.offset >= offset && !header.is_control());
                let parts = records.flat_map(|record| {
                    record.headers.iter().map(|(_, value)| value).chain([&record.key, &record.value])
                });
                if parts.flatten().any(|part| self.has_prefix(part)) {
                    return Some(true);
                }
            }
            offset = range.next_offset;
        }
        Some(false)
    }

    fn has_prefix(&self, part: &[u8]) -> bool {
        let prefix = part.first().and_then(|first| part.get(..*PREFIX_BYTES.get(usize::from(*first))?));
        prefix.is_some_and(|prefix| self.prefixes.contains(prefix))
    }
}
