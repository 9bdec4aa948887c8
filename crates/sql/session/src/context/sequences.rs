//! Gives out the values of identity and serial columns.
//!
//! Each such column has a counter in the log. An insert proposes a command that advances the counter by the number of
//! its rows, and uses the values after apply has answered. So no value is given out twice, even after a crash or on
//! another member. A transaction that takes many single values reserves them in ranges that double. The rest of its last
//! range is skipped.
//!
//! The session keeps a counter itself only while no other session can use it: for a temporary table, and until the
//! commit of the transaction that has created the table or restarted the counter.
//!
//! *Apply* is the step in which each member executes a committed entry of the log. `earlier` is the number of changes
//! of definitions that a transaction had made before, which a rollback to a savepoint compares. As in PostgreSQL's
//! `setval`, a value `is_called` if it has already been given out.

use std::collections::BTreeMap;
use std::sync::Arc;

use daybook_command::{DefinitionChange, DefinitionId, ReserveValues, SequenceRefusal, SequenceValue};
use daybook_handle::{DefinitionKind, ShardClient};
use daybook_query::SqlError;
use daybook_sql_catalog::{CatalogItem, SqlCatalog};
use daybook_table::ColumnIdentity;
use daybook_text::{is_temporary, sqlstate};
use daybook_types::ColumnId;
use parking_lot::Mutex;

use crate::context::define_error::{propose, refusal};

/// A transaction reserves this many single values one by one, so that a short one leaves no gap.
const EXACT_RESERVATIONS_MAX: u32 = 16;
const RANGE_VALUES_MAX: u32 = 4096;

/// The counter of one column.
#[derive(Clone, Debug)]
pub(crate) struct Sequence {
    pub table: Arc<CatalogItem>,
    pub column: String,
    pub column_id: ColumnId,
    pub identity: ColumnIdentity,
}

/// What one session knows about counters.
#[derive(Debug, Default)]
pub(crate) struct SessionSequences {
    /// The counters that the open transaction has begun or restarted, each with the number of its earlier changes. Of
    /// several for one column, the last one counts.
    uncommitted: Vec<(usize, Counter)>,
    /// The counters of the committed temporary tables.
    temporary: Vec<Counter>,
    ranges: Vec<ReservedRange>,
    /// The last value that the session has taken from each counter, for `currval`. The key is the topic and the column,
    /// because the id of a new table changes at its commit.
    current: BTreeMap<(String, ColumnId), i64>,
    /// The last value that the session has taken from any counter, for `lastval`.
    pub last: Option<i64>,
}

#[derive(Clone, Debug)]
pub(crate) struct Counter {
    key: CounterKey,
    /// `None` before the first value.
    value: Option<SequenceValue>,
}

/// What the open transaction has reserved from one counter in the log.
#[derive(Debug)]
struct ReservedRange {
    key: CounterKey,
    identity: ColumnIdentity,
    /// The number of single values that it has taken.
    taken: u32,
    unused: std::vec::IntoIter<i64>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
struct CounterKey {
    /// `None` for a temporary table, whose id is not unique.
    id: Option<DefinitionId>,
    topic: String,
    column: ColumnId,
}

impl Sequence {
    /// The sequences of the identity and serial columns of `table`. Empty if it is not a table.
    pub fn all_of(table: &Arc<CatalogItem>) -> Vec<Self> {
        let Some(Ok(definition)) = (table.kind == DefinitionKind::Table).then(|| table.table()) else {
            return Vec::new();
        };
        let sequences = definition.columns.iter().filter_map(|column| {
            Some(Self {
                identity: column.identity?,
                table: Arc::clone(table),
                column: column.name.clone(),
                column_id: column.id,
            })
        });
        sequences.collect()
    }

    pub fn of(table: &Arc<CatalogItem>, column: &str) -> Option<Self> {
        Self::all_of(table).into_iter().find(|sequence| sequence.column == column)
    }

    /// The stored name that PostgreSQL would give it.
    pub fn name(&self) -> String {
        format!("{}_{}_seq", self.table.name, self.column)
    }

    /// The name of its counter in the log. It is the id of the column, so that a rename does not change it.
    pub fn counter_name(&self) -> String {
        self.column_id.to_string()
    }

    /// Takes the next `count` values.
    pub async fn next(
        &self,
        shard: &ShardClient,
        session: &Mutex<SessionSequences>,
        count: usize,
    ) -> Result<Vec<i64>, SqlError> {
        let ColumnIdentity { start, increment, min, max, .. } = self.identity;
        let key = self.key();
        let limit = if increment > 0 { max } else { min };
        let (mut values, range_size) = session.lock().take_reserved(&key, self.identity, count);

        // Near the limit, a reservation has fewer values. The next one is then refused.
        while values.len() < count {
            let count = u32::try_from(count - values.len()).unwrap_or(u32::MAX).max(range_size);
            let reserve = ReserveValues {
                definition: self.table.id,
                column: self.counter_name(),
                start,
                increment,
                limit,
                count,
            };

            let of_session = session.lock().counter(&key).map(|counter| {
                let (reserved, last) = reserve.after(counter.value)?;
                counter.value = Some(last);
                Ok(reserved)
            });
            let reserved = match of_session {
                Some(reserved) => reserved,
                None => shard.propose(reserve).await.map_err(|error| propose(&error))?.answer,
            };

            let reserved = reserved.map_err(|cause| self.refused(&cause))?;
            let all = std::iter::successors(Some(reserved.first), |value| value.checked_add(increment));
            values.extend(all.take(reserved.count as usize));
        }

        let mut session = session.lock();
        if values.len() > count {
            session.range(&key, self.identity).unused = values.split_off(count).into_iter();
        }
        if let Some(last) = values.last() {
            session.current.insert((key.topic, key.column), *last);
            session.last = Some(*last);
        }
        Ok(values)
    }

    /// The value that the session has taken or set last.
    pub fn current(&self, session: &SessionSequences) -> Option<i64> {
        let CounterKey { topic, column, .. } = self.key();
        session.current.get(&(topic, column)).copied()
    }

    /// Sets the counter if the session has it. Otherwise returns false, and the caller must change the log.
    pub fn set_in(&self, session: &mut SessionSequences, value: SequenceValue) -> bool {
        let key = self.key();
        session.ranges.retain(|range| range.key != key);
        if value.is_called {
            session.current.insert((key.topic.clone(), key.column), value.value);
        }
        session.counter(&key).map(|counter| counter.value = Some(value)).is_some()
    }

    /// Fails unless the counter can have `value`.
    pub fn check_range(&self, value: i64) -> Result<(), SqlError> {
        let ColumnIdentity { min, max, .. } = self.identity;
        if (min..=max).contains(&value) {
            return Ok(());
        }
        let message = format!("value {value} is out of bounds for sequence \"{}\" ({min}..{max})", self.name());
        Err(SqlError::new(sqlstate::NUMERIC_VALUE_OUT_OF_RANGE, message))
    }

    /// The change that sets the counter of this sequence to `value`. `None` restarts it.
    pub fn change(&self, value: Option<SequenceValue>) -> DefinitionChange {
        DefinitionChange::SetSequence { name: self.table.name.clone(), column: self.counter_name(), value }
    }

    fn key(&self) -> CounterKey {
        CounterKey {
            id: (!is_temporary(&self.table.name)).then_some(self.table.id),
            topic: self.table.table().map(|table| table.topic.clone()).unwrap_or_default(),
            column: self.column_id,
        }
    }

    fn refused(&self, cause: &SequenceRefusal) -> SqlError {
        match cause {
            SequenceRefusal::Exhausted { limit } => {
                let end = if self.identity.increment > 0 { "maximum" } else { "minimum" };
                let message = format!("nextval: reached {end} value of sequence \"{}\" ({limit})", self.name());
                SqlError::new(sqlstate::SEQUENCE_GENERATOR_LIMIT_EXCEEDED, message)
            }
            SequenceRefusal::UnknownDefinition => SqlError::unknown_relation(&self.table.name),
            SequenceRefusal::Definition(cause) => refusal(cause),
            SequenceRefusal::Zero => SqlError::internal(cause.to_string()),
        }
    }
}

impl SessionSequences {
    /// Begins the counters of a table that the transaction has created after `earlier` other changes.
    pub fn begin_table(&mut self, table: &Arc<CatalogItem>, earlier: usize) {
        for key in Sequence::all_of(table).iter().map(Sequence::key) {
            self.current.remove(&(key.topic.clone(), key.column));
            self.uncommitted.push((earlier, Counter { key, value: None }));
        }
    }

    /// Takes over a counter if `change` restarts it.
    pub fn follow(&mut self, change: &DefinitionChange, definitions: &SqlCatalog, earlier: usize) {
        if let DefinitionChange::SetSequence { name, column, value } = change
            && let Some(table) = definitions.get(name)
            && let Some(sequence) = Sequence::all_of(table).iter().find(|each| each.counter_name() == *column)
        {
            self.uncommitted.push((earlier, Counter { key: sequence.key(), value: *value }));
        }
    }

    /// Forgets the counters that did not exist after the first `kept` changes of the transaction.
    pub fn roll_back(&mut self, kept: usize) {
        self.uncommitted.retain(|(earlier, _)| *earlier < kept);
    }

    /// For a transaction that ends with `definitions`: the changes for the log, and all counters of temporary tables.
    pub fn at_commit(&mut self, definitions: &SqlCatalog) -> Option<(Vec<DefinitionChange>, Vec<Counter>)> {
        if self.uncommitted.is_empty() {
            return None;
        }

        let mut changes = Vec::new();
        let mut temporary = Vec::new();
        for sequence in definitions.all().flat_map(Sequence::all_of) {
            match self.counter(&sequence.key()) {
                Some(counter) if counter.key.id.is_none() => temporary.push(counter.clone()),
                Some(Counter { value: Some(value), .. }) => changes.push(sequence.change(Some(*value))),
                _ => {}
            }
        }
        Some((changes, temporary))
    }

    /// Keeps the counters of temporary tables for later transactions. Call it after the commit has succeeded.
    pub fn keep_temporary(&mut self, counters: Vec<Counter>) {
        self.temporary = counters;
    }

    /// Gives up the values that the transaction has reserved and not used.
    pub fn release_ranges(&mut self) {
        self.ranges.clear();
    }

    /// Up to `count` values that the transaction has reserved earlier, and the least number that it reserves next.
    fn take_reserved(&mut self, key: &CounterKey, identity: ColumnIdentity, count: usize) -> (Vec<i64>, u32) {
        if self.counter(key).is_some() {
            return (Vec::new(), 0);
        }

        let range = self.range(key, identity);
        let has_many = count == 1 && range.taken >= EXACT_RESERVATIONS_MAX;
        let range_size = if has_many { range.taken.min(RANGE_VALUES_MAX) } else { 0 };
        range.taken = range.taken.saturating_add((count == 1).into());
        (range.unused.by_ref().take(count).collect(), range_size)
    }

    fn range(&mut self, key: &CounterKey, identity: ColumnIdentity) -> &mut ReservedRange {
        let known = self.ranges.iter().position(|range| range.key == *key && range.identity == identity);
        let at = known.unwrap_or_else(|| {
            self.ranges.push(ReservedRange { key: key.clone(), identity, taken: 0, unused: Default::default() });
            self.ranges.len() - 1
        });
        &mut self.ranges[at]
    }

    fn counter(&mut self, key: &CounterKey) -> Option<&mut Counter> {
        let uncommitted = self.uncommitted.iter_mut().rev().map(|(_, counter)| counter);
        uncommitted.chain(&mut self.temporary).find(|counter| counter.key == *key)
    }
}
