//! The parsed form of `CREATE TABLE … FROM TOPIC`.

use std::collections::BTreeMap;
use std::sync::Arc;

use datafusion::arrow::datatypes::{DataType, Field, Metadata, Schema, SchemaRef};
pub use daybook_format::Format;
use daybook_format::{JsonPath, Step};
use daybook_text::Scope;
use daybook_types::Lsn;
pub use daybook_value::PG_TYPE_KEY;
use daybook_value::{COMPARISON_KEY, Comparison};

use crate::time_unit::TimeUnit;

/// A table over a topic.
#[derive(Clone, Debug, PartialEq)]
pub struct TableDefinition {
    pub name: String,
    pub topic: String,
    /// Set for a table without `FROM TOPIC`, whose topic is created and deleted with it.
    pub own_topic: Option<Box<OwnTopic>>,
    pub columns: Vec<Column>,
    /// The primary key, if declared, as indexes into `columns`.
    pub primary_key: Vec<usize>,
    pub checks: Vec<Check>,
    /// The fields of the columns that were dropped. Old records still have them, so no new column reads one by default.
    pub dropped_fields: Vec<String>,
    pub format: Format,
    /// Without it, a key is text or bytes, and JSON for the columns that have a path.
    pub key_format: Option<Box<Format>>,
    pub envelope: Envelope,
    pub watermark: Option<Watermark>,
    /// The entry that created the table; 0 if it is not in the log.
    pub created: Lsn,
    /// For a table that was created append-only and is now stored, the entry that changed it. Otherwise 0.
    pub converted: Lsn,
    /// If set, the relation has a row for each late record of the table.
    pub is_late_rows: bool,
    /// `IF NOT EXISTS`.
    pub if_not_exists: bool,
    /// If set, the relation has a row for each change of the table.
    pub versions: Option<Box<VersionRows>>,
    /// The schemas of the functions that the defaults call.
    pub scope: Scope,
}

#[derive(Clone, Debug, PartialEq)]
pub struct Column {
    pub name: String,
    pub data_type: DataType,
    /// The PostgreSQL type, if the Arrow type does not determine it.
    pub pg_type: Option<&'static str>,
    pub comparison: Option<Comparison>,
    pub nullable: bool,
    pub place: ColumnOrigin,
    /// The expression after `DEFAULT`. Only writes with SQL use it.
    pub default: Option<String>,
    /// The length of a `varchar`, or the decimal places of a time. Only writes with SQL use it.
    pub modifier: Option<u32>,
    /// The unit of a date or time that a record has as a plain number.
    pub unit: Option<TimeUnit>,
    pub identity: Option<ColumnIdentity>,
}

/// A `CHECK` constraint. Only writes use it, so it never changes the rows of a table.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Check {
    pub name: String,
    pub expression: String,
    /// False for `NOT VALID`.
    pub is_validated: bool,
}

/// How an identity or serial column gets its values. `start` is between `min` and `max`, and `increment` is not zero.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ColumnIdentity {
    pub generation: Generation,
    pub start: i64,
    pub increment: i64,
    pub min: i64,
    pub max: i64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Generation {
    Always,
    ByDefault,
    /// Like `ByDefault`, but the catalogs show it as a default.
    Serial,
}

/// The `WITH` clause of a table without `FROM TOPIC`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OwnTopic {
    /// Whether the statement names the topic. A stored statement always does.
    pub is_named: bool,
    pub partitions: i32,
    pub configs: BTreeMap<String, String>,
}

/// The part of a record that a column is read from.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ColumnOrigin {
    /// In the value, at the path. A whole value that isn't structured (`TEXT`, `BYTES`) is at the empty path.
    Value(JsonPath),
    /// In the value, at whichever of the paths occurs last. For a field that was renamed.
    AnyValue(Vec<JsonPath>),
    /// In the key: the whole of it, or at the path if it has fields.
    Key(Option<JsonPath>),
    Header(String),
    Timestamp,
    Partition,
    Offset,
    /// A part of the record as text, whatever its bytes are.
    Printed(RecordPart),
}

/// How a record changes the table.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Envelope {
    /// Each record adds a row.
    Append,
    /// Each record replaces the row of its key. A record without a value deletes it.
    Upsert,
    /// Each record is a Debezium change event for the row of its key.
    Debezium,
    /// Each record adds a row, unless it has the header [`crate::REMOVAL_HEADER`] and removes one equal row (decision 190).
    Changes,
}

/// The `WATERMARK` clause.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Watermark {
    /// Index of the column.
    pub column: usize,
    pub delay_us: i64,
    /// The time without records after which a partition is idle, if declared.
    pub idle_us: Option<i64>,
}

/// A part of a record that `records('topic')` shows as text.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RecordPart {
    Key,
    Value,
    /// A JSON object. Of several headers with one name, it has the last.
    Headers,
}

/// The columns of the relation that has one row for each change of a keyed table. `versions` builds these rows.
#[derive(Clone, Debug, PartialEq)]
pub struct VersionRows {
    /// The column with the time of a version. If there is none, or it is NULL, the record's timestamp is used.
    pub(crate) time_column: Option<usize>,
    pub(crate) time_type: DataType,
    pub(crate) schema: SchemaRef,
}

impl TableDefinition {
    pub fn schema(&self) -> SchemaRef {
        Arc::new(Schema::new(self.columns.iter().map(Column::field).collect::<Vec<_>>()))
    }

    /// The columns that identify a row, if known.
    pub fn key_columns(&self) -> Option<&[usize]> {
        (!self.primary_key.is_empty()).then_some(&self.primary_key[..])
    }

    pub fn column(&self, name: &str) -> Option<&Column> {
        self.columns.iter().find(|column| column.name == name)
    }

    /// The field of the value to which an insert writes the column with this index. It has the name of the column, unless
    /// a dropped column has used that name.
    pub fn field_of(&self, at: usize) -> Option<&str> {
        let column = &self.columns[at];
        let ColumnOrigin::Value(JsonPath { steps }) = &column.place else { return None };
        let [Step::Field(field)] = &steps[..] else { return None };

        let may_differ = !self.dropped_fields.is_empty() && !self.primary_key.contains(&at);
        (*field == column.name || may_differ).then_some(field)
    }

    /// Whether a member with the initial rules cannot read or enforce the definition.
    pub fn needs_upgrade(&self) -> bool {
        !self.checks.is_empty()
            || self.has_removals()
            || !self.dropped_fields.is_empty()
            || self.columns.iter().any(|column| column.identity.is_some())
            || self.own_topic.as_ref().is_some_and(|topic| topic.configs.contains_key("daybook.constraint.validation"))
    }

    /// Whether `later`, a later version of the table, can refuse a row that this version accepts.
    pub fn is_less_strict_than(&self, later: &Self) -> bool {
        let is_known = |new: &Check| self.checks.iter().any(|old| old.expression == new.expression);
        let was_required = |new: &Column| self.column(&new.name).is_some_and(|old| !old.nullable);
        !later.checks.iter().all(is_known) || !later.columns.iter().filter(|new| !new.nullable).all(was_required)
    }

    /// The same columns, of which those that `later` has dropped are always NULL. `None` if it has dropped none.
    pub fn without_values_dropped_in(&self, later: &Self) -> Option<Self> {
        let is_dropped = |old: &Column| later.column(&old.name).is_none_or(|new| new.place != old.place);
        let mut table = self.columns.iter().any(is_dropped).then(|| self.clone())?;
        for column in table.columns.iter_mut().filter(|column| is_dropped(column)) {
            column.nullable = true;
            column.place = ColumnOrigin::AnyValue(Vec::new());
        }
        Some(table)
    }

    /// A NOT NULL column that is read from the path `steps` of the value, or from below it. Case is ignored.
    pub fn column_requiring(&self, steps: &[String]) -> Option<&Column> {
        let steps = match self.envelope {
            Envelope::Debezium => steps.splitn(2, |step| step.eq_ignore_ascii_case("after")).nth(1)?,
            _ => steps,
        };
        let is_within = |path: &JsonPath| {
            let mut steps = steps.iter().map(|step| step.to_lowercase()).peekable();
            let has_prefix = path.steps.iter().all(|own| match own {
                Step::Field(name) => steps.next().is_none_or(|step| step == name.to_lowercase()),
                // A name applies to all elements.
                Step::Element(index) => {
                    steps.next_if(|step| step.parse::<usize>().is_ok()).is_none_or(|step| step == index.to_string())
                }
            });
            has_prefix && steps.next().is_none()
        };

        self.columns.iter().filter(|column| !column.nullable).find(|column| column.value_paths().iter().any(is_within))
    }

    /// Whether a column has its JSON values as strings. That keeps the spelling of `json`, and distinguishes NULL from
    /// `null` in an array.
    pub fn stores_json_as_text(&self, column: usize) -> bool {
        fn has_json(data_type: &DataType) -> bool {
            let DataType::List(item) = data_type else { return false };
            item.metadata().get(PG_TYPE_KEY).is_some_and(|name| name.starts_with("json")) || has_json(item.data_type())
        }

        let column = &self.columns[column];
        self.has_own_json() && (column.pg_type == Some("json") || has_json(&column.data_type))
    }

    /// Whether the table owns a topic of plain JSON. If so, `null` is a value of `jsonb`, and NULL is a missing field.
    pub(crate) fn has_own_json(&self) -> bool {
        self.own_topic.is_some() && self.format == Format::Json
    }

    /// Whether `other` makes the same rows from the same records. Its name and its rules for writes can differ.
    pub fn decodes_like(&self, other: &Self) -> bool {
        let is_same = |(own, other): (&Column, &Column)| {
            let for_writes = Column { default: own.default.clone(), modifier: own.modifier, ..other.clone() };
            *own == Column { identity: own.identity, comparison: own.comparison.clone(), ..for_writes }
        };
        self.columns.len() == other.columns.len()
            && self.columns.iter().zip(&other.columns).all(is_same)
            && (&self.topic, &self.primary_key, self.envelope) == (&other.topic, &other.primary_key, other.envelope)
            && (&self.format, &self.key_format, self.watermark) == (&other.format, &other.key_format, other.watermark)
            && self.has_own_json() == other.has_own_json()
    }

    /// Whether the table is the last row of each key. Without a declared key, a whole row and its number are the key.
    pub fn is_keyed(&self) -> bool {
        self.envelope != Envelope::Append && self.versions.is_none() && !self.is_late_rows
    }

    /// Whether a record replaces the earlier ones with its key, so that the topic can be compacted.
    pub fn replaces_by_key(&self) -> bool {
        self.is_keyed() && !self.has_removals()
    }

    /// Whether it has the envelope `CHANGES`.
    pub fn has_removals(&self) -> bool {
        self.envelope == Envelope::Changes
    }

    /// A table with keys has the rows of the records that its topic has lost after this LSN.
    pub fn stored_since(&self) -> Lsn {
        self.created.max(self.converted)
    }
}

impl Column {
    /// The places in the value from which the column is read. Empty if it comes from another part of the record.
    pub fn value_paths(&self) -> &[JsonPath] {
        match &self.place {
            ColumnOrigin::Value(path) => std::slice::from_ref(path),
            ColumnOrigin::AnyValue(paths) => paths,
            _ => &[],
        }
    }

    pub fn field(&self) -> Field {
        let pg_type = self.pg_type.map(|pg_type| (PG_TYPE_KEY.to_owned(), pg_type.to_owned()));
        let comparison = self.comparison.as_ref().map(|comparison| (COMPARISON_KEY.to_owned(), comparison.encode()));
        Field::new(&self.name, self.data_type.clone(), self.nullable)
            .with_metadata(Metadata::from_iter(pg_type.into_iter().chain(comparison)))
    }
}
