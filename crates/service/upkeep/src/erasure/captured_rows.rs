//! Finds out whether the database of a source still has the data that an erasure selects in its topic.
//!
//! Suppose that row 7 is erased here, but not deleted in PostgreSQL. When the source next compares its topic with the
//! database, it finds the row missing, and writes it again. So the change events of the selected rows must end with one
//! that no longer has the erased data: a deletion, a truncation, or for an erasure of fields, a row in which these are
//! null.
//!
//! The change events have Debezium's form, with the rows `before` and `after`. An `ErasureRule` selects records, and
//! either removes them or, if it has `fields`, sets those JSON paths to null.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;

use bytes::Bytes;
use daybook_format::{Codec, split_prefix};
use daybook_handle::ShardHandle;
use daybook_record::Record;
use daybook_record::erasure_rule::{ErasureRule, Selector, with_null_fields};
use daybook_types::{Offset, PartitionIndex, SchemaId, SchemaKey, TimestampMs};
use serde_json::Value;

/// Follows the selected rows through the change events of one topic.
pub(crate) struct CapturedRows {
    shard: ShardHandle,
    codecs: BTreeMap<SchemaId, Codec>,
    with_key: BTreeMap<Bytes, LastChange>,
    /// For a table without a key: how many more selected rows were added than removed, and the last record that added one.
    without_key: BTreeMap<PartitionIndex, (i64, Offset)>,
}

struct LastChange {
    partition: PartitionIndex,
    offset: Offset,
    time: TimestampMs,
    has_data: bool,
}

impl CapturedRows {
    pub fn new(shard: &ShardHandle) -> Self {
        Self { shard: shard.clone(), codecs: BTreeMap::new(), with_key: BTreeMap::new(), without_key: BTreeMap::new() }
    }

    /// Call it for all records, in the order of their partition. `is_selected` says whether `rule` names the record.
    pub fn add(&mut self, rule: &ErasureRule, partition: PartitionIndex, record: &Record, is_selected: bool) {
        let Some(key) = &record.key else { return self.add_without_key(rule, partition, record, is_selected) };
        let is_tombstone = || record.value.is_none() && rule.position_of(&Selector::Key(key.clone())).is_some();
        let known = self.with_key.get(key);
        if !is_selected && known.is_none() && !is_tombstone() {
            return;
        }
        // A key moves when its topic gets more partitions.
        if known.is_some_and(|known| known.partition != partition && known.time > record.timestamp) {
            return;
        }

        let has_data = is_selected && self.event(record).is_some_and(|event| has_data(rule, record, &event, "after"));
        let change = LastChange { partition, offset: record.offset, time: record.timestamp, has_data };
        self.with_key.insert(Bytes::copy_from_slice(key), change);
    }

    /// A selected record whose data the database still has, after all records were added.
    pub fn remaining(&self) -> Option<(PartitionIndex, Offset)> {
        let with_key = self.with_key.values().find(|last| last.has_data).map(|last| (last.partition, last.offset));
        let without_key = self.without_key.iter().find(|(_, (count, _))| *count > 0);
        with_key.or(without_key.map(|(partition, (_, offset))| (*partition, *offset)))
    }

    /// A truncation has no key either.
    fn add_without_key(&mut self, rule: &ErasureRule, partition: PartitionIndex, record: &Record, is_selected: bool) {
        let is_relevant = is_selected || !self.with_key.is_empty() || !self.without_key.is_empty();
        let Some(event) = is_relevant.then(|| self.event(record)).flatten() else { return };

        if event["op"] == "t" {
            self.with_key.retain(|_, last| last.partition != partition);
            self.without_key.remove(&partition);
        } else if is_selected {
            let [before, after] = ["before", "after"].map(|row| has_data(rule, record, &event, row));
            let (count, offset) = self.without_key.entry(partition).or_default();
            *count += i64::from(after) - i64::from(before);
            if after {
                *offset = record.offset;
            }
        }
    }

    /// The change event without the wrapper of Kafka Connect. `None` for a tombstone, or if it cannot be decoded.
    fn event(&mut self, record: &Record) -> Option<Value> {
        let value = record.value.as_deref()?;
        let mut event: Value = match split_prefix(value) {
            Some((id, body)) => serde_json::from_str(&self.codec(id)?.payload().to_json(body).ok()??).ok()?,
            None => serde_json::from_slice(value).ok()?,
        };
        Some(event.get_mut("payload").map(Value::take).unwrap_or(event))
    }

    fn codec(&mut self, id: SchemaId) -> Option<&Codec> {
        Some(match self.codecs.entry(id) {
            Entry::Occupied(known) => known.into_mut(),
            Entry::Vacant(unknown) => {
                let schema = self.shard.schema(SchemaKey::Id(id))?;
                unknown.insert(Codec::new(id, &schema.source, None).ok()?)
            }
        })
    }
}

/// Whether `rule` erases something of the `row` of an event, which is `before` or `after`.
fn has_data(rule: &ErasureRule, record: &Record, event: &Value, row: &str) -> bool {
    if rule.fields.is_empty() {
        return event[row].is_object();
    }

    let is_in_row = |steps: &&[String]| steps.iter().take(2).any(|step| step.eq_ignore_ascii_case(row));
    let paths = Vec::from_iter(rule.fields_of(record).into_iter().map(|(_, steps)| steps).filter(is_in_row));
    matches!(with_null_fields(record.value.as_deref().unwrap_or_default(), &paths), Ok(Some(_)))
}
