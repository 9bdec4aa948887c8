//! Refuses an erasure that selects the record which added a row, but not the record which later removed that row, or
//! the reverse. This check is a part of the plan of an erasure.
//!
//! In a table with the envelope `CHANGES`, both records have the whole row. If only one of them changed, the data would
//! stay in the other one, and a replay of the topic would bring the row back or remove an equal one.
//!
//! An *erasure* removes records from topics, and its *rule* for one topic selects them. `Survey` (`affected.rs`) only
//! supplies the topics (`catalog`) and the definitions here. `has_removals()` is true for a table with that envelope,
//! which has no key. The `key` of its decoded changes therefore stands for the whole row.

use std::collections::{BTreeMap, HashSet};

use daybook_handle::{PartitionCut, ShardClient};
use daybook_query::SqlError;
use daybook_record::erasure_rule::ErasureRule;
use daybook_table::{Relation, RelationError, TableDefinition};
use daybook_text::sqlstate;
use xxhash_rust::xxh3::xxh3_128;

use super::affected::Survey;

/// A refusal names at most this many records.
const NAMED_RECORDS_MAX: usize = 100;

/// A record that adds or removes a row.
struct RowRecord {
    /// The hash of the values.
    row: u128,
    is_removal: bool,
    is_selected: bool,
    position: (i32, i64),
}

impl Survey {
    /// A refusal for each table in which `rule` selects only some records of a removed row. Reads the topic twice for each.
    pub(super) fn separated_removals(&self, rule: &ErasureRule, shard: &ShardClient) -> Result<Vec<String>, SqlError> {
        let Some(topic) = self.catalog.topic_by_id(rule.topic) else { return Ok(Vec::new()) };

        let mut refusals = Vec::new();
        for table in
            self.definitions.tables().filter(|table| table.has_removals() && table.topic == topic.name.as_str())
        {
            let missing = missing_records(table, rule, shard).map_err(|error| {
                let message = format!("the records of table \"{}\" can't be searched: {error}", table.name);
                SqlError::new(sqlstate::IO_ERROR, message)
            })?;
            if missing.is_empty() {
                continue;
            }

            let flags =
                missing.iter().take(NAMED_RECORDS_MAX).map(|(index, offset)| format!("--offset {index}:{offset}"));
            refusals.push(format!(
                "UPDATE or DELETE has removed a selected row from table \"{}\" (ERASE finds all its versions), and other \
                 records have the same row ({} in all); select them too with {}",
                table.name,
                missing.len(),
                Vec::from_iter(flags).join(" ")
            ));
        }
        Ok(refusals)
    }
}

/// The positions of the records that are not selected, although their row has a selected record and a removal.
fn missing_records(
    table: &TableDefinition,
    rule: &ErasureRule,
    shard: &ShardClient,
) -> Result<Vec<(i32, i64)>, RelationError> {
    let mut selected = HashSet::new();
    visit_records(table, rule, shard, |record| selected.extend(record.is_selected.then_some(record.row)))?;

    let mut removed = HashSet::new();
    let mut others = BTreeMap::new();
    visit_records(table, rule, shard, |record| {
        if selected.contains(&record.row) {
            removed.extend(record.is_removal.then_some(record.row));
            others.extend((!record.is_selected).then_some((record.position, record.row)));
        }
    })?;
    Ok(others.into_iter().filter(|(_, row)| removed.contains(row)).map(|(position, _)| position).collect())
}

fn visit_records(
    table: &TableDefinition,
    rule: &ErasureRule,
    shard: &ShardClient,
    mut visit: impl FnMut(RowRecord),
) -> Result<(), RelationError> {
    let mut decoder = Relation::table(table.clone()).decoder(shard)?;
    for (partition, end) in shard.cut_of(&[rule.topic]).partitions() {
        for chunk in shard.visible(partition, &PartitionCut::default(), end) {
            let records = chunk?.records;
            for change in decoder.decode(&records, partition)?.changes.unwrap_or_default() {
                let record = &records[records.partition_point(|record| record.offset < change.offset)];
                visit(RowRecord {
                    row: xxh3_128(&change.key),
                    is_removal: change.row.is_none(),
                    is_selected: !rule.positions_for(partition.index, record).is_empty(),
                    position: (partition.index.0, change.offset.0),
                });
            }
        }
    }
    Ok(())
}
