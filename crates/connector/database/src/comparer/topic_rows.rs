//! Reads the change records in the topic of a captured table, and passes them on as JSON.
//!
//! A comparison with the database needs them, and so does the index that finds the rows changed by a foreign key's
//! cascade, which MySQL does not log. The reader includes the open transaction of the source, which commits together
//! with whatever is computed from these records. It reports a *doubt* if the records may not give all rows, for example
//! because retention has removed some.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::collections::btree_map::Entry;

use daybook_connector_api::source::CaptureError;
use daybook_format::{Codec, split_prefix};
use daybook_handle::{PartitionCut, ShardClient, ShardHandle};
use daybook_types::{Offset, PartitionId, PartitionIndex, SchemaId, SchemaKey, SchemaType};

use super::rows::{Change, Rows};
use super::{TRIMMED, UNREADABLE};

/// What the changes of a topic are read into.
pub(crate) trait TakesChanges {
    /// Changes arrive in the order of their partition.
    fn take_change(&mut self, change: Change<'_>);

    /// Notes that a partition has lost or unreadable changes.
    fn note_doubt(&mut self, partition: i32, reason: &'static str);

    /// Forgets all changes, because the topic is read again.
    fn clear(&mut self);
}

#[derive(Default)]
pub(crate) struct TopicRows<R = Rows> {
    pub rows: R,
    /// For each partition: the next offset to read, and the offset below which compaction could remove tombstones when
    /// reading began.
    positions: BTreeMap<PartitionId, (Offset, Offset)>,
}

/// Converts the values of a source's records to JSON.
pub(crate) struct ValueDecoder {
    shard: ShardHandle,
    format: Option<SchemaType>,
    codecs: BTreeMap<SchemaId, Codec>,
}

impl TakesChanges for Rows {
    fn take_change(&mut self, change: Change<'_>) {
        self.add(change);
    }

    fn note_doubt(&mut self, partition: i32, reason: &'static str) {
        self.add_doubt(partition, reason);
    }

    fn clear(&mut self) {
        *self = Self::default();
    }
}

impl<R: TakesChanges> TopicRows<R> {
    pub fn new(rows: R) -> Self {
        Self { rows, positions: BTreeMap::new() }
    }

    /// Reads the next records. Returns `false` if it is at the end. Blocks while it reads files.
    pub fn read(&mut self, topic: &str, decoder: &mut ValueDecoder) -> Result<bool, CaptureError> {
        let shard = decoder.shard.clone();
        let Some(topic) = shard.catalog().topic(topic).cloned() else { return Ok(false) };

        for index in 0..topic.partitions {
            let id = PartitionId { topic: topic.id, index: PartitionIndex(index) };
            let (Some(ends), Some(log)) = (shard.partition(id), shard.log(id)) else { continue };
            let expired = log.look(|tail| tail.compaction.tombstones_below);
            let (next, expired_before) = *self.positions.entry(id).or_insert((Offset(0), expired));
            if expired != expired_before {
                // Compaction may have removed the deletion of a row that was read.
                self.rows.clear();
                self.positions.clear();
                return Ok(true);
            }
            if next >= ends.end_offset {
                continue;
            }

            // Only the source writes here, and its open transaction commits together with the difference. A *cut* says
            // where the partition ends and which transactions are open. This one lists none, so nothing is hidden as
            // uncommitted.
            let cut = PartitionCut { end: ends.end_offset, open: Vec::new() };
            let chunk = ShardClient::from(shard.clone()).visible_in(id, next..cut.end, &cut).next().transpose();
            let failed = |error| CaptureError::new(format!("cannot read the topic {}: {error}", topic.name));
            let chunk = chunk.map_err(failed)?.unwrap_or_default();
            if shard.partition(id).is_some_and(|ends| ends.start_offset > next) {
                self.rows.note_doubt(index, TRIMMED);
            }

            for record in &chunk.records {
                match record.value.as_deref().map(|value| decoder.json(value)) {
                    Some(None) => self.rows.note_doubt(index, UNREADABLE),
                    json => {
                        let key = record.key.as_deref();
                        let json = json.flatten();
                        let version = record.schema_version();
                        let omitted = record.omitted();
                        self.rows.take_change(Change {
                            partition: index,
                            key,
                            value: json.as_deref(),
                            version,
                            omitted,
                        });
                    }
                }
            }
            if chunk.invalid.is_some() {
                self.rows.note_doubt(index, UNREADABLE);
            }
            self.positions.insert(id, (chunk.next_offset().unwrap_or(cut.end), expired));
            return Ok(true);
        }
        Ok(false)
    }
}

impl ValueDecoder {
    pub fn new(shard: ShardHandle, format: Option<SchemaType>) -> Self {
        Self { shard, format, codecs: BTreeMap::new() }
    }

    /// Decodes the value of a record to JSON. Returns `None` if the value does not have the format of the source.
    pub fn json<'v>(&mut self, value: &'v [u8]) -> Option<Cow<'v, [u8]>> {
        let Some(format) = self.format else { return Some(value.into()) };
        let (id, body) = split_prefix(value)?;
        let codec = match self.codecs.entry(id) {
            Entry::Occupied(known) => known.into_mut(),
            Entry::Vacant(unknown) => {
                let schema = self.shard.schema(SchemaKey::Id(id));
                let schema = schema.filter(|schema| schema.source.schema.schema_type == format)?;
                unknown.insert(Codec::new(id, &schema.source, None).ok()?)
            }
        };
        Some(codec.payload().to_json(body).ok()??.into_owned().into_bytes().into())
    }
}
