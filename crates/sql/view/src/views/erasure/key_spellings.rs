//! Finds the other spellings of the keys that an erasure names, before that erasure is proposed.
//!
//! An *erasure* removes chosen records from a topic, and compares the bytes of their keys. If it removed only
//! `{"id":7}`, an older record with the key `{"id": 7}` would stay in the log, and become the row again. So the erasure
//! must name all spellings that a table takes for one key. [`KeySearch`] has the rules.
//!
//! In the example, `key_spellings` gets `{"id":7}`, reads all records of the topic, and finds `{"id": 7}`. If retention
//! has removed records, it also searches the tables over that topic, which still store the last record of each key.

use bytes::Bytes;
use daybook_handle::PartitionCut;
use daybook_query::SqlError;
use daybook_record::Record;
pub use daybook_table::KeySpellings;
use daybook_table::{KeyDecoder, KeySearch};
use daybook_types::{Offset, PartitionId, PartitionIndex};

use super::stored_records::records_of;
use crate::Views;

/// A request has fewer selectors than this, so the search need not continue.
const SPELLINGS_MAX: usize = 100_000;

impl Views {
    /// The spellings of `keys` that the records of `topic` or its tables have. Reads the topic, and blocks.
    pub fn key_spellings(&self, topic: &str, keys: &[Bytes]) -> Result<KeySpellings, SqlError> {
        let survey = self.survey().ok_or_else(|| SqlError::internal("the server is stopping; try again"))?;
        let Some(id) = survey.catalog.topic(topic).map(|topic| topic.id) else { return Ok(KeySpellings::new()) };
        let first = PartitionId { topic: id, index: PartitionIndex(0) };

        let mut searches = KeySearch::all_of_topic(topic, first, survey.definitions.tables(), keys, self.shard())?;
        if searches.is_empty() {
            return Ok(KeySpellings::new());
        }

        let lookup_keys = Vec::from_iter(searches.iter().flat_map(KeySearch::lookup_keys));
        let mut search = |records: &[Record], partition: PartitionId| -> Result<(), SqlError> {
            for of_table in &mut searches {
                if of_table.add(records, partition).map_err(failed)? > SPELLINGS_MAX {
                    return Err(failed("there are too many; divide the request, or name the fields of the keys"));
                }
            }
            Ok(())
        };

        for (partition, cut) in self.shard().cut_of(&[id]).of_topic(id) {
            // The records of open transactions can still commit. So this cut, which lists no open transaction and has
            // no end, makes them visible. A compaction meanwhile must not fail the search.
            let all = PartitionCut { end: Offset(i64::MAX), open: Vec::new() };
            for chunk in self.shard().visible_in(partition, Offset(0)..cut.end, &all) {
                search(&chunk.map_err(failed)?.records, partition)?;
            }
        }

        // A table also has the rows whose records have expired.
        let has_expired = self.shard().last_removal(id, true).0 > 0;
        for table in survey.tables.values().filter(|table| has_expired && table.topics.contains(&id)) {
            let Some(stored) = records_of(&table.shared)? else { continue };
            let found = stored.lock().record_keys_of(&lookup_keys).map_err(failed)?;
            search(&Vec::from_iter(found.iter().map(KeyDecoder::new_record)), first)?;
        }
        Ok(KeySearch::finish(searches))
    }
}

fn failed(cause: impl std::fmt::Display) -> SqlError {
    SqlError::internal(format!("cannot find the other spellings of the keys: {cause}"))
}
