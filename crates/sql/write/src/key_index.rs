//! Finds the last records of a key without a scan.
//!
//! An index is a cache in memory. It is built on first use, and reads the new records of its topic before each lookup.

use std::collections::{HashMap, HashSet, VecDeque};
use std::sync::Arc;

use daybook_record::{DecodedRecords, Record};
use daybook_relation::{Relation, TableDefinition};
use daybook_shards::{Cut, PartitionCut, PickedRecord, ShardClient};
use daybook_text::{SqlError, sqlstate};
use daybook_types::{Lsn, Offset, PartitionId, PartitionIndex, TimestampMs, TopicId};
use parking_lot::Mutex;

use crate::error::{check_interruption, conflict, unreadable};
use crate::key_map::{KeyHash, KeyMap};
use crate::{Destination, Table};

/// Beyond these limits, the least recently used indexes are removed. The one in use always remains.
const INDEXES_MAX: usize = 256;
const KEYS_MAX: usize = 4_000_000;

/// The indexes that all sessions share, the most recently used one first.
#[derive(Debug, Default)]
pub struct KeyIndexes(Mutex<VecDeque<(IndexId, Arc<Mutex<KeyIndex>>)>>);

/// The topic, and the table whose key the records must have.
type IndexId = (TopicId, Lsn, String);

#[derive(Debug, Default)]
struct KeyIndex {
    /// `None` until it is built completely.
    cut: Option<Cut>,
    /// The record that determines the row of each key.
    last: KeyMap<Place>,
    /// For a key in several partitions, its last record in each of the others.
    superseded: HashMap<KeyHash, Vec<Place>>,
    /// Keys whose last record in a partition has a row with another primary key.
    mismatched: HashSet<(KeyHash, PartitionIndex)>,
}

/// The last record of a key in one partition.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Place {
    offset: Offset,
    pub time: TimestampMs,
    pub partition: PartitionIndex,
    /// The low bits of the producer id, if `is_transactional`.
    producer: u16,
    is_transactional: bool,
    pub has_value: bool,
}

impl KeyIndexes {
    /// The last records of those `keys` that have a value at `snapshot`, each with the number of its key. Fails with
    /// SQLSTATE 40001 if one is known to have changed since then. Blocks.
    pub(crate) fn records(
        &self,
        table: &Table,
        topic: TopicId,
        snapshot: &Cut,
        keys: &[(usize, KeyHash)],
    ) -> Result<Vec<(usize, Record)>, SqlError> {
        let index = self.index(table, topic);
        let mut index = index.lock();
        index.advance(table, topic, snapshot)?;
        index.check_keys(&table.definition)?;

        let mut places = Vec::new();
        for (number, key) in keys {
            if let Some((place, _)) = index.places(key, topic, snapshot)?
                && place.has_value
            {
                places.push(((PartitionId { topic, index: place.partition }, place.offset), *number));
            }
        }
        drop(index);

        places.sort_unstable();
        let (places, numbers): (Vec<_>, Vec<_>) = places.into_iter().unzip();
        Ok(numbers.into_iter().zip(read(&table.shard, &places)?).collect())
    }

    /// The destination of each key that has records at `snapshot`. Fails and blocks like [`Self::records`].
    pub(crate) fn destinations(
        &self,
        table: &Table,
        topic: TopicId,
        snapshot: &Cut,
        keys: &[KeyHash],
        now: TimestampMs,
    ) -> Result<Vec<Option<Destination>>, SqlError> {
        let index = self.index(table, topic);
        let mut index = index.lock();
        index.advance(table, topic, snapshot)?;

        let mut destinations = Vec::with_capacity(keys.len());
        for key in keys {
            let places = index.places(key, topic, snapshot)?;
            destinations.push(places.map(|(current, superseded)| Destination::after(current, superseded, now)));
        }
        Ok(destinations)
    }

    fn index(&self, table: &Table, topic: TopicId) -> Arc<Mutex<KeyIndex>> {
        let (id, catalog) = ((topic, table.definition.created, table.definition.name.clone()), table.shard.catalog());
        let mut all = self.0.lock();
        let known = all.iter().position(|(other, _)| *other == id).and_then(|at| all.remove(at));
        let index = known.map(|(_, index)| index).unwrap_or_default();

        let mut keys = 0;
        all.truncate(INDEXES_MAX - 1);
        all.retain(|((topic, ..), other)| {
            keys += other.try_lock().map_or(0, |other| other.last.len());
            keys <= KEYS_MAX && catalog.topic_by_id(*topic).is_some()
        });

        all.push_front((id, Arc::clone(&index)));
        index
    }
}

impl KeyIndex {
    fn advance(&mut self, table: &Table, topic: TopicId, snapshot: &Cut) -> Result<(), SqlError> {
        let shard = &table.shard;
        if self.cut.as_ref().is_some_and(|cut| cut.lsn >= snapshot.lsn) {
            return Ok(());
        }

        // Building it again after a compaction or an erasure also removes the deleted keys.
        let is_complete = snapshot.of_topic(topic).next().is_some();
        let removed = shard.last_removal(topic, true).max(shard.erasures().last_of(topic));
        let (from, to) = match self.cut.take().filter(|cut| is_complete && removed <= cut.lsn) {
            Some(cut) => (cut, snapshot.clone()),
            None => {
                *self = Self::default();
                (Cut::empty(), shard.cut_of(&[topic]))
            }
        };

        for (partition, end) in to.of_topic(topic) {
            for chunk in shard.visible(partition, &from.partition(partition).cloned().unwrap_or_default(), end) {
                check_interruption()?;
                self.add(table, partition, &chunk.map_err(unreadable)?)?;
            }
        }

        self.cut = Some(to);
        Ok(())
    }

    fn add(&mut self, table: &Table, partition: PartitionId, chunk: &DecodedRecords) -> Result<(), SqlError> {
        let mut primary_keys = primary_keys(table, partition, &chunk.records)?.peekable();
        for record in &chunk.records {
            let primary = primary_keys.next_if(|(offset, _)| *offset == record.offset);
            let Some(key) = record.key.as_deref().map(KeyHash::of) else { continue };

            let batches = &chunk.batches[..chunk.batches.partition_point(|(base, _)| *base <= record.offset)];
            let producer = batches.last().and_then(|(_, producer)| *producer);
            let place = Place {
                offset: record.offset,
                time: record.timestamp,
                partition: partition.index,
                producer: producer.map_or(0, |producer| producer.0 as u16),
                is_transactional: producer.is_some(),
                has_value: record.value.is_some(),
            };
            if !self.set(key, place) {
                continue;
            }

            if primary.is_some_and(|(_, primary)| primary != key) {
                self.mismatched.insert((key, partition.index));
            } else if !self.mismatched.is_empty() {
                self.mismatched.remove(&(key, partition.index));
            }
        }
        Ok(())
    }

    /// Makes `new` the last record of `key` in its partition. Returns false if a later one is known, which happens when
    /// a transaction commits.
    fn set(&mut self, key: KeyHash, new: Place) -> bool {
        let current = self.last.get(&key).copied();
        let mut known = current.iter().chain(self.superseded.get(&key).into_iter().flatten());
        if known.any(|old| old.partition == new.partition && old.offset > new.offset) {
            return false;
        }

        let mut places = self.superseded.remove(&key).unwrap_or_default();
        places.retain(|old| old.partition != new.partition);
        places.extend(current.filter(|old| old.partition != new.partition));

        // With an early timestamp, the new record can make that of another partition the row again.
        let mut highest = new;
        for place in &mut places {
            if place.rank() > highest.rank() {
                std::mem::swap(place, &mut highest);
            }
        }

        self.last.insert(key, highest);
        if !places.is_empty() {
            self.superseded.insert(key, places);
        }
        true
    }

    /// The record that determines the row of `key`, and those that it supersedes. Fails if `snapshot` lacks one of them.
    fn places(&self, key: &KeyHash, topic: TopicId, snapshot: &Cut) -> Result<Option<(&Place, &[Place])>, SqlError> {
        let Some(current) = self.last.get(key) else { return Ok(None) };
        let superseded = self.superseded.get(key).map_or(&[][..], Vec::as_slice);
        let is_visible = |place: &Place| {
            snapshot.partition(PartitionId { topic, index: place.partition }).is_some_and(|cut| place.is_visible(cut))
        };
        if is_visible(current) && superseded.iter().all(is_visible) {
            Ok(Some((current, superseded)))
        } else {
            Err(conflict())
        }
    }

    /// A row under another key could be neither found nor replaced.
    fn check_keys(&self, table: &TableDefinition) -> Result<(), SqlError> {
        let mut mismatched = self.mismatched.iter();
        let row = mismatched.find_map(|(key, index)| self.last.get(key).filter(|place| place.partition == *index));
        let Some(place) = row else { return Ok(()) };
        let message = format!(
            "the key of the record at offset {} in partition {} of topic \"{}\" is not the primary key of its row",
            place.offset, place.partition, table.topic
        );
        Err(SqlError::new(sqlstate::OBJECT_NOT_IN_PREREQUISITE_STATE, message)
            .with_detail("a key must be the text of its only column, or a JSON object of its columns without spaces")
            .with_hint("delete that record with a tombstone, and write it with the right key"))
    }
}

impl Place {
    fn is_visible(&self, cut: &PartitionCut) -> bool {
        let is_open =
            cut.open.iter().any(|(producer, first)| producer.0 as u16 == self.producer && *first <= self.offset);
        self.offset < cut.end && !(self.is_transactional && is_open)
    }

    /// Orders the records of different partitions as a scan does (decision 23).
    fn rank(&self) -> (TimestampMs, bool, PartitionIndex) {
        (self.time, self.has_value, self.partition)
    }
}

/// The offset of each record that has a row, with the key that SQL would give it.
fn primary_keys(
    table: &Table,
    partition: PartitionId,
    records: &[Record],
) -> Result<impl Iterator<Item = (Offset, KeyHash)>, SqlError> {
    let columns = table.key.iter().map(|at| table.definition.columns[*at].clone()).collect();
    let narrow = TableDefinition { columns, primary_key: (0..table.key.len()).collect(), ..table.definition.clone() };

    let mut decoder = Relation::table(narrow).decoder(&table.shard).map_err(unreadable)?;
    let decoded = decoder.decode(records, partition).map_err(unreadable)?;
    Ok(decoded.offsets.into_iter().zip(table.keys(decoded.rows.columns())?.hashes))
}

fn read(shard: &ShardClient, places: &[(PartitionId, Offset)]) -> Result<Vec<Record>, SqlError> {
    let mut records = Vec::with_capacity(places.len());
    while records.len() < places.len() {
        check_interruption()?;
        for picked in shard.records(places[records.len()..].to_vec()).map_err(unreadable)? {
            // It was removed after the snapshot.
            let PickedRecord::Found(record) = picked else { return Err(conflict()) };
            records.push(record);
        }
    }
    Ok(records)
}
