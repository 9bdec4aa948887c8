//! Finds the other spellings of the keys that an erasure names (decision 254).
//!
//! An erasure compares the bytes of keys. If it removed only `{"id":7}`, an older record with the key `{"id": 7}` would
//! stay in the log, and become the row again. So all spellings that a table takes for one key become selectors.
//!
//! Each reader of a topic can create a table whose primary key is only a part of the key, such as a region. Such a table
//! must not extend an erasure to other people, so a spelling must also have all values of the given key.

use std::collections::{BTreeSet, HashMap};

use bytes::Bytes;
use daybook_handle::PartitionCut;
use daybook_query::SqlError;
use daybook_record::Record;
use daybook_table::KeyDecoder;
use daybook_types::{Offset, PartitionId, PartitionIndex};

use super::stored_records::records_of;
use crate::Views;

/// A request has fewer selectors than this, so the search need not continue.
const SPELLINGS_MAX: usize = 100_000;

/// Each spelling, with the index of the given key.
pub type KeySpellings = BTreeSet<(usize, Bytes)>;

impl Views {
    /// The spellings of `keys` that the records of `topic` or its tables have. Reads the topic, and blocks.
    pub fn key_spellings(&self, topic: &str, keys: &[Bytes]) -> Result<KeySpellings, SqlError> {
        let survey = self.survey().ok_or_else(|| SqlError::internal("the server is stopping; try again"))?;
        let mut spellings = KeySpellings::new();
        let Some(id) = survey.catalog.topic(topic).map(|topic| topic.id) else { return Ok(spellings) };
        let first = PartitionId { topic: id, index: PartitionIndex(0) };

        let mut searches = Vec::new();
        for mut decoder in KeyDecoder::all_of_topic(topic, survey.definitions.tables(), self.shard())? {
            let mut wanted = HashMap::<Bytes, Vec<usize>>::new();
            for (at, identity) in decoder.identities_of_keys(keys, first).map_err(failed)?.into_iter().enumerate() {
                wanted.entry(identity).or_default().push(at);
            }
            searches.push((decoder, wanted));
        }
        if searches.is_empty() {
            return Ok(spellings);
        }

        let mut search = |records: &[Record], partition: PartitionId| -> Result<(), SqlError> {
            for (decoder, wanted) in &mut searches {
                for (identity, record) in
                    decoder.identities(records.iter(), partition).map_err(failed)?.iter().zip(records)
                {
                    let Some((given, key)) = wanted.get(identity).zip(record.key.as_ref()) else { continue };
                    let matching = given
                        .iter()
                        .filter(|at| keys[**at] != *key && decoder.is_spelling_of(&keys[**at], record, partition));
                    spellings.extend(matching.map(|at| (*at, Bytes::copy_from_slice(key))));
                }
            }
            if spellings.len() > SPELLINGS_MAX { Err(failed("there are too many; divide the request")) } else { Ok(()) }
        };

        for (partition, cut) in self.shard().cut_of(&[id]).of_topic(id) {
            // The records of open transactions can still commit. A compaction meanwhile must not fail the search.
            let all = PartitionCut { end: Offset(i64::MAX), open: Vec::new() };
            for chunk in self.shard().visible_in(partition, Offset(0)..cut.end, &all) {
                search(&chunk.map_err(failed)?.records, partition)?;
            }
        }

        // A table also has the rows whose records have expired.
        let has_expired = self.shard().last_removal(id, true).0 > 0;
        for table in survey.tables.values().filter(|table| has_expired && table.topics.contains(&id)) {
            let Some(stored) = records_of(&table.shared)? else { continue };
            let found = stored.lock().record_keys_of(keys).map_err(failed)?;
            search(&Vec::from_iter(found.iter().map(KeyDecoder::new_record)), first)?;
        }
        Ok(spellings)
    }
}

fn failed(cause: impl std::fmt::Display) -> SqlError {
    SqlError::internal(format!("cannot find the other spellings of the keys: {cause}"))
}
