//! How *scheduled views* are stored. These are materialized views with the option `refresh`, whose whole query runs at
//! an interval instead of being maintained incrementally.
//!
//! The log has such a view as a table with its own topic, so everything that reads a stored table can read it. Its statement
//! is still `CREATE MATERIALIZED VIEW`, and it depends on the inputs of that query. An attribute describes the table.
//!
//! A *definition* is the stored form of a SQL object. Its *attributes* are facts that are stored in a comment before
//! its statement. One of them is the `Scope`, which records what the names in the statement meant when it was written.

use daybook_command::{DefinitionChange, SequenceValue};
use daybook_handle::{Definition, DefinitionKind, ShardClient};
use daybook_table::CreateTable;
use daybook_text::{Scope, SqlError, quote_identifier};
use daybook_types::{Lsn, TimestampMs};
use serde::{Deserialize, Serialize};

use crate::attributes::Attributes;

/// The option of `CREATE MATERIALIZED VIEW` that has the interval.
pub const REFRESH_OPTION: &str = "refresh";

// The names of the counters are part of the disk format.
const TIME_COUNTER: &str = "refresh.time";
const LSN_COUNTER: &str = "refresh.lsn";
const FAILURE_COUNTER: &str = "refresh.failure";
/// A SQLSTATE consists of digits and capital letters, so it is a number in this base.
const SQLSTATE_BASE: u32 = 36;
const SQLSTATE_LENGTH: u32 = 5;

/// The table that has the rows of a scheduled view. The fields are part of the disk format.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ResultTable {
    pub topic: String,
    pub columns: Vec<ResultColumn>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ResultColumn {
    pub name: String,
    /// The type of the column, as `CREATE TABLE` declares it.
    pub sql_type: String,
    /// How its texts are compared, in the form that the metadata of a field has.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub comparison: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub collation: Option<String>,
}

/// What the log knows about the refreshes of a view.
///
/// It is stored in the *counters* of the definition, which are the named numbers that also serve identity columns. A
/// property would be a change of the definition, and so each refresh would conflict with the transactions that alter
/// the view, its inputs or its readers.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RefreshStatus {
    /// The position and the time at which the present rows were computed. `None` before the first refresh.
    pub refreshed: Option<(Lsn, TimestampMs)>,
    /// The SQLSTATE, if a later refresh has failed. Its message is not stored, because an erasure could not reach the
    /// values that it quotes.
    pub failure: Option<String>,
}

/// The kind of a definition as statements and catalogs name it.
pub fn shown_kind(definition: &Definition) -> DefinitionKind {
    let is_scheduled =
        definition.kind == DefinitionKind::Table && Attributes::split(&definition.text).0.result.is_some();
    if is_scheduled { DefinitionKind::MaterializedView } else { definition.kind }
}

impl ResultTable {
    /// The text to store for the view with this `statement`.
    pub fn text(&self, statement: &str, scope: &Scope) -> String {
        Attributes { scope: scope.clone(), result: Some(self.clone()) }.text(statement)
    }

    /// The statement of the table. `name` is a schema and a name in it.
    pub fn create_table(&self, name: (&str, &str)) -> Result<CreateTable, SqlError> {
        let declared_type = |column: &ResultColumn| match &column.collation {
            Some(collation) => format!("{} COLLATE {}", column.sql_type, quote_identifier(collation)),
            None => column.sql_type.clone(),
        };
        let columns = Vec::from_iter(self.columns.iter().map(|column| (column.name.clone(), declared_type(column))));
        let comparisons = self.columns.iter().map(|column| column.comparison.as_deref());
        CreateTable::of_scheduled_view(name, &self.topic, &columns, comparisons)
    }
}

impl RefreshStatus {
    pub fn of(view: &Definition, shard: &ShardClient) -> Self {
        let counters = shard.sequences(view.id);
        let value = |name: &str| counters.get(name).map(|counter| counter.value);
        let lsn = value(LSN_COUNTER).map(|lsn| Lsn(lsn.unsigned_abs()));
        Self {
            refreshed: lsn.zip(value(TIME_COUNTER).map(TimestampMs)),
            failure: value(FAILURE_COUNTER).map(sqlstate_of),
        }
    }

    /// The changes that accompany the rows which `view` has at `lsn` and `time`.
    pub fn success_changes(view: &str, lsn: Lsn, time: TimestampMs) -> Vec<DefinitionChange> {
        let lsn = i64::try_from(lsn.0).ok();
        vec![set(view, LSN_COUNTER, lsn), set(view, TIME_COUNTER, Some(time.0)), set(view, FAILURE_COUNTER, None)]
    }

    pub fn failure_change(view: &str, sqlstate: &str) -> DefinitionChange {
        set(view, FAILURE_COUNTER, i64::from_str_radix(sqlstate, SQLSTATE_BASE).ok())
    }

    /// Whether a counter with this name belongs to a refresh, and not to an identity column.
    pub fn has_counter(name: &str) -> bool {
        [TIME_COUNTER, LSN_COUNTER, FAILURE_COUNTER].contains(&name)
    }
}

fn set(view: &str, counter: &str, value: Option<i64>) -> DefinitionChange {
    let value = value.map(|value| SequenceValue { value, is_called: true });
    DefinitionChange::SetSequence { name: view.to_owned(), column: counter.to_owned(), value }
}

fn sqlstate_of(number: i64) -> String {
    let base = i64::from(SQLSTATE_BASE);
    let digit = |place: u32| char::from_digit((number / base.pow(place) % base) as u32, SQLSTATE_BASE);
    (0..SQLSTATE_LENGTH).rev().filter_map(digit).map(|digit| digit.to_ascii_uppercase()).collect()
}
