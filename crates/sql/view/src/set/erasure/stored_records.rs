//! Searches tables for the records that an erasure is to remove, but that retention has already removed from their
//! topic.
//!
//! An *erasure* removes records, usually those of one person. Before it is proposed, its plan counts and checks the
//! records that its `ErasureRule` selects in a topic. But a table with a key keeps the last record of each key even
//! after that record has expired.
//!
//! For example, the only record of customer 7 had the offset 40, and the partition now begins at offset 100. A search
//! of the log would find nothing, although the table still has the row. `stored_matches` reads the records that the
//! table stores (`LastRecords`), and counts the selected ones below offset 100. It is a method of `Survey`, which lists
//! the tables of this member.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::{Duration, Instant};

use daybook_query::SqlError;
use daybook_record::Record;
use daybook_record::erasure_rule::{ErasureRule, NotJson, Selector, with_null_fields};
use daybook_table::LastRecords;
use daybook_text::sqlstate;
use daybook_types::{Offset, PartitionIndex, TopicId};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

use super::affected::Survey;
use crate::relation::StoredRelation;
use crate::set::views::Views;

/// How long a plan waits for a table that is opening or is being written again.
const OPENING_MAX: Duration = Duration::from_secs(60);
const CHECK_INTERVAL: Duration = Duration::from_millis(50);

/// The records of a rule that only tables have.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct StoredMatches {
    /// Those to remove or change, in the table that has most of them.
    pub records: u64,
    /// The positions in the rule of the selectors that name some record.
    pub used_selectors: BTreeSet<usize>,
    /// The numbers of the fields that have a value in some record.
    pub used_fields: BTreeSet<usize>,
    /// The numbers of the fields that some stored record has, even if it is not selected or the field is null.
    pub present_fields: BTreeSet<usize>,
    pub not_json: Option<(PartitionIndex, Offset)>,
    /// A record with a key that is removed, but not by that key.
    pub part_of_key: Option<(PartitionIndex, Offset)>,
    /// A record whose present row is removed or changed.
    pub current_row: Option<(PartitionIndex, Offset)>,
}

/// Waits until the tables over `topic` have all that is applied. Ignores those that cannot. Blocks.
pub(super) fn advance_tables(views: &Views, survey: &Survey, topic: TopicId) {
    let lsn = views.shard().applied();
    let tables = survey.tables.values().filter(|table| table.topics.contains(&topic));
    for table in tables.filter(|table| !table.shared.is_elsewhere()).filter_map(|table| views.table(&table.definition))
    {
        let reached = async { tokio::time::timeout(OPENING_MAX, table.reach(lsn)).await };
        let _ = tokio::runtime::Handle::current().block_on(reached);
    }
}

impl Survey {
    /// Reads all stored records of the tables over the topic of `rule`, if that topic has lost any.
    pub(super) fn stored_matches(&self, rule: &ErasureRule) -> Result<StoredMatches, SqlError> {
        let mut matches = StoredMatches::default();
        let Some(topic) = self.catalog.topic_by_id(rule.topic) else { return Ok(matches) };

        for table in self.tables.values().filter(|table| table.topics.contains(&topic.id)).map(|table| &table.shared) {
            let start_of = |id| table.shard.partition(id).map_or(Offset(0), |ends| ends.start_offset);
            let starts = Vec::from_iter(topic.partition_ids().map(start_of));
            if starts.iter().all(|start| *start == Offset(0)) {
                break;
            }
            // Records that were trimmed after the table was created now exist only in its copies on other members.
            if table.is_elsewhere() && table.shard.topic_history(topic.id).trimmed > table.links().origin {
                let message = format!(
                    "this member does not keep the rows of table \"{}\"; send the erasure to a voter",
                    table.name()
                );
                return Err(SqlError::new(sqlstate::OBJECT_NOT_IN_PREREQUISITE_STATE, message));
            }
            let Some(stored) = records_of(table)? else { continue };

            let mut keys = stored.lock().keys();
            let mut count = 0;
            loop {
                let part = stored.lock().next_records(&mut keys);
                let Some(part) = part.map_err(|error| unreadable(table, error))? else { break };
                for (index, record, is_current) in part {
                    rule.add_present_fields(&record, &mut matches.present_fields);
                    let start = usize::try_from(index.0).ok().and_then(|index| starts.get(index));
                    if start.is_some_and(|start| record.offset < *start) && matches.examine(rule, index, &record) {
                        count += 1;
                        matches.current_row = matches.current_row.or(is_current.then_some((index, record.offset)));
                    }
                }
            }
            matches.records = matches.records.max(count);
        }
        Ok(matches)
    }
}

impl StoredMatches {
    /// Returns whether the rule removes or changes `record`.
    fn examine(&mut self, rule: &ErasureRule, index: PartitionIndex, record: &Record) -> bool {
        let selectors = rule.positions_for(index, record);
        if selectors.is_empty() {
            return false;
        }
        self.used_selectors.extend(selectors);

        if rule.fields.is_empty() {
            if record.key.clone().is_some_and(|key| rule.position_of(&Selector::Key(key)).is_none()) {
                self.part_of_key = Some((index, record.offset));
            }
            return true;
        }

        let mut is_changed = false;
        for (number, field) in rule.fields_of(record) {
            match with_null_fields(record.value.as_deref().unwrap_or_default(), &[field]) {
                Ok(None) => continue,
                Ok(Some(_)) => _ = self.used_fields.insert(number),
                Err(NotJson) => self.not_json = Some((index, record.offset)),
            }
            is_changed = true;
        }
        is_changed
    }
}

/// `None` if the table is stalled. The erasure then waits for it, and must not be refused because of it.
pub(super) fn records_of(table: &StoredRelation) -> Result<Option<Arc<Mutex<LastRecords>>>, SqlError> {
    let began = Instant::now();
    while !table.is_stopped() {
        let published = table.states.read();
        let current = published.as_deref().filter(|published| !published.awaits_erasure(&table.shard));
        if let Some(stored) = current.and_then(|published| published.table.as_ref()) {
            return Ok(Some(Arc::clone(&stored.records)));
        }
        drop(published);

        if began.elapsed() > OPENING_MAX {
            return Err(unreadable(table, "it is being written again"));
        }
        table.request(table.shard.applied());
        std::thread::sleep(CHECK_INTERVAL);
    }
    Ok(None)
}

fn unreadable(table: &StoredRelation, cause: impl std::fmt::Display) -> SqlError {
    let message = format!("the rows of table \"{}\" can't be searched: {cause}; try again later", table.name());
    SqlError::new(sqlstate::OBJECT_NOT_IN_PREREQUISITE_STATE, message)
}
