//! Describes how the rows of one captured table are written as JSON.
//!
//! The options of a source can omit or mask columns. A [`TableEncoding`] has the result for one definition of a table:
//! its topic, which columns are published, their types, and the key. The sources for PostgreSQL and MySQL build one for
//! each description of a table, and use it to write the key and the row of every record.
//!
//! The *treatment* of a column is to publish, mask or omit it, in ascending order of strictness. It follows from the
//! options and from the source's *lineage*, which records to which columns each option applies after renames. A table
//! is *captured* if a source copies it. A `Shape` is the type of a column, and the `Dialect` converts the values of one
//! kind of database to JSON.

use std::sync::Arc;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use daybook_connector_api::source::CaptureError;
use daybook_connector_statements::source::{DatabaseSource, TableName, Treatment};
use daybook_format::NamedShape;
use daybook_types::{SchemaType, UpstreamColumn, UpstreamColumns};

use crate::schema::{self, Field};
use crate::{Dialect, Shape, json_string};

/// The replacement for masked text.
pub(crate) const MASK: &[u8] = b"****";
/// Debezium's placeholder for a large value that an update did not change.
const UNAVAILABLE: &[u8] = b"__debezium_unavailable_value";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Value<'a> {
    Null,
    /// The value was not sent, because it is an unchanged TOAST value or not part of the key.
    Absent,
    /// In the form that the [`Dialect`] reads.
    Text(&'a [u8]),
}

/// A column, as the catalogue or the stream of changes describes it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ColumnOf {
    pub name: String,
    /// The database's number for the type.
    pub type_oid: u32,
    pub shape: Shape,
    pub is_key: bool,
    /// See [`UpstreamColumn::number`].
    pub number: u32,
    /// Its name in the keys of records, if that differs from `name`.
    pub key_field: Option<String>,
    /// The value that rows from before the column have, as in [`Value::Text`].
    pub missing_value: Option<Vec<u8>>,
}

#[derive(Debug)]
pub struct TableEncoding {
    pub oid: u32,
    pub name: TableName,
    pub topic: Arc<str>,
    pub columns: Vec<Column>,
    /// The captured columns, for the schema version of the records.
    pub upstream: Arc<UpstreamColumns>,
    /// The wrappers of the key and the value if schemas are included.
    pub key_schema: Option<Vec<u8>>,
    pub value_schema: Option<Vec<u8>>,
    pub event_fields: Arc<[NamedShape]>,
    /// Its changes must not be published: the user must first name it in an option, or a column that it needs is
    /// withheld.
    pub is_withheld: bool,
    pub(crate) dialect: &'static Dialect,
    pub(crate) has_key: bool,
    /// Whether the format cannot omit a field.
    uses_placeholders: bool,
}

#[derive(Debug)]
pub struct Column {
    pub name: String,
    pub is_key: bool,
    pub type_oid: u32,
    pub number: u32,
    pub key_field: Option<String>,
    pub missing_value: Option<Vec<u8>>,
    /// The name and a colon, as JSON.
    label: Vec<u8>,
    /// The name in the keys of records and a colon, as JSON.
    key_label: Vec<u8>,
    pub shape: Shape,
    /// Whether the records have this column, with its real or its masked value. A column of the key is always taken.
    pub is_taken: bool,
    pub is_masked: bool,
}

impl TableEncoding {
    pub fn new(
        source: &DatabaseSource,
        dialect: &'static Dialect,
        oid: u32,
        name: TableName,
        columns: Vec<ColumnOf>,
    ) -> Self {
        Self::treated(source, dialect, oid, name, columns, &[])
    }

    /// Describes a captured table, and decides which columns are masked or omitted. `least` is empty, or has for each
    /// column what the database requires in addition to the options and the lineage.
    pub fn treated(
        source: &DatabaseSource,
        dialect: &'static Dialect,
        oid: u32,
        name: TableName,
        columns: Vec<ColumnOf>,
        least: &[Treatment],
    ) -> Self {
        assert!(least.is_empty() || least.len() == columns.len(), "each column has a treatment");
        let outline = Vec::from_iter(columns.iter().map(|column| (column.name.as_str(), column.is_key)));
        let numbers = Vec::from_iter(columns.iter().map(|column| column.number));
        let mut treatments = source.treatments_with_numbers(oid, &name, &outline, &numbers);
        treatments.iter_mut().zip(least).for_each(|(treatment, least)| *treatment = (*least).max(*treatment));

        // The whole table is withheld if its records would reveal a key column that must not be published, or if an
        // outbox table needs such a column for its events. The same applies if the database allows no column, or if the
        // lineage waits for the user to say which options apply to the table.
        let withholds_key =
            outline.iter().zip(&treatments).any(|((_, is_key), how)| *is_key && *how != Treatment::Publish);
        let mut required = outline.iter().zip(least).filter(|((column, _), _)| source.has_event_field(&name, column));
        let is_withheld = withholds_key
            || required.any(|(_, how)| *how != Treatment::Publish)
            || (!least.is_empty() && least.iter().all(|how| *how == Treatment::Omit))
            || source.lineage.waits(oid, &name);

        let columns = Vec::from_iter(columns.into_iter().zip(treatments).map(|(column, how)| Column::new(column, how)));
        let taken = columns.iter().filter(|column| column.is_taken).map(|column| column.upstream(dialect));
        let upstream = Arc::new(UpstreamColumns { numbering: oid.into(), columns: taken.collect() });

        let topic = source.topic_of(&name);
        let has_key = columns.iter().any(|column| column.is_key);
        let field = |column: &Column| Field { name: column.name.clone(), shape: column.shape.clone() };
        let key_field = |column: &Column| Field { name: column.name_in_key().to_owned(), ..field(column) };
        let (key_schema, value_schema) = match source.schemas {
            true => (
                has_key.then(|| schema::key(&topic, columns.iter().filter(|column| column.is_key).map(key_field))),
                Some(schema::value(
                    dialect,
                    &topic,
                    columns.iter().filter(|column| column.is_taken).map(field).collect(),
                )),
            ),
            false => (None, None),
        };

        let event_fields =
            schema::event_fields(dialect, columns.iter().filter(|column| column.is_taken).map(field)).into();
        let uses_placeholders = source.format.is_some_and(|format| format != SchemaType::Json);
        Self {
            oid,
            name,
            topic: topic.into(),
            columns,
            upstream,
            key_schema,
            value_schema,
            event_fields,
            is_withheld,
            dialect,
            has_key,
            uses_placeholders,
        }
    }

    /// See [`UpstreamColumns::numbering`]. The default is the oid.
    #[must_use]
    pub fn with_numbering(mut self, numbering: u64) -> Self {
        Arc::make_mut(&mut self.upstream).numbering = numbering;
        self
    }

    /// Why a change of a table that [`is_withheld`](Self::is_withheld) is not published.
    pub fn withheld_error(&self) -> CaptureError {
        let needed = self.columns.iter().filter(|column| column.is_masked && column.is_key);
        let what = match Vec::from_iter(needed.map(|column| column.name.as_str())).join(", ") {
            key if key.is_empty() => format!("a change of {} has columns that must not be published", self.name),
            key => format!("the key of a change of {} has columns that must not be published: {key}", self.name),
        };
        CaptureError::new(what).remedy(
            "Grant SELECT on these columns to the user of the source, or change the option mask or tables, or add the table to \
             the option exclude_tables.",
        )
    }

    /// The record's key. Rows without one, and truncations, have none.
    pub fn key(&self, row: &[Value<'_>], out: &mut Vec<u8>) -> bool {
        if !self.has_key {
            return false;
        }
        out.extend(self.key_schema.iter().flatten());
        self.object(row, |column| column.is_key.then_some(&column.key_label[..]), false, out);
        if self.key_schema.is_some() {
            out.push(b'}');
        }
        true
    }

    pub fn row(&self, row: &[Value<'_>], is_after: bool, out: &mut Vec<u8>) {
        self.object(
            row,
            |column| column.is_taken.then_some(&column.label[..]),
            is_after && self.uses_placeholders,
            out,
        );
    }

    /// The names of the captured columns that `row` omits, as a JSON array.
    pub(crate) fn omitted(&self, row: &[Value<'_>]) -> Option<bytes::Bytes> {
        let absent =
            self.columns.iter().zip(row).filter(|(column, value)| matches!(value, Value::Absent) && column.is_taken);
        let names = Vec::from_iter(absent.map(|(column, _)| column.name.as_str()));
        (!names.is_empty()).then(|| serde_json::Value::from(names).to_string().into())
    }

    /// Writes the columns for which `label` returns one.
    fn object(
        &self,
        row: &[Value<'_>],
        label: impl Fn(&Column) -> Option<&[u8]>,
        marks_absent: bool,
        out: &mut Vec<u8>,
    ) {
        let before = out.len();
        for (column, value) in self.columns.iter().zip(row) {
            let Some(label) = label(column).filter(|_| *value != Value::Absent || marks_absent) else { continue };
            out.push(b',');
            out.extend_from_slice(label);
            column.write(*value, self.dialect, out);
        }
        // Each field was written after a comma, so the first comma becomes the opening brace.
        if out.len() == before {
            out.push(b'{');
        } else {
            out[before] = b'{';
        }
        out.push(b'}');
    }

    /// Changes with the table's name, its columns' names and types, and its key.
    pub fn fingerprint(&self) -> u32 {
        let mut text = self.name.to_string();
        for column in &self.columns {
            text.push_str(&format!("|{}|{}|{}", column.name, column.type_oid, column.is_key));
        }
        fingerprint(&text)
    }
}

impl Column {
    fn new(column: ColumnOf, treatment: Treatment) -> Self {
        let ColumnOf { name, type_oid, shape, is_key, number, key_field, missing_value } = column;
        let label = |name: &str| {
            let mut label = Vec::new();
            json_string(name.as_bytes(), &mut label);
            label.push(b':');
            label
        };
        Self {
            label: label(&name),
            key_label: label(key_field.as_ref().unwrap_or(&name)),
            is_taken: is_key || treatment != Treatment::Omit,
            is_masked: treatment != Treatment::Publish,
            name,
            is_key,
            type_oid,
            number,
            key_field,
            missing_value,
            shape,
        }
    }

    fn name_in_key(&self) -> &str {
        self.key_field.as_ref().unwrap_or(&self.name)
    }

    fn upstream(&self, dialect: &Dialect) -> UpstreamColumn {
        let mut missing = Vec::new();
        self.write(self.missing_value.as_deref().map_or(Value::Null, Value::Text), dialect, &mut missing);
        UpstreamColumn {
            number: self.number,
            name: self.name.clone(),
            key_field: self.is_key.then(|| self.name_in_key().to_owned()),
            missing_value: (missing != b"null").then(|| String::from_utf8_lossy(&missing).into_owned()),
        }
    }

    fn write(&self, value: Value<'_>, dialect: &Dialect, out: &mut Vec<u8>) {
        match value {
            Value::Text(_) if self.is_masked && self.shape == Shape::Text => json_string(MASK, out),
            Value::Text(text) if !self.is_masked => (dialect.write_value)(&self.shape, text, out),
            Value::Absent if self.shape == Shape::Bytes => json_string(STANDARD.encode(UNAVAILABLE).as_bytes(), out),
            Value::Absent => json_string(UNAVAILABLE, out),
            _ => out.extend_from_slice(b"null"),
        }
    }
}

/// The FNV-1a hash of a text, except that 0 is reserved for an unknown fingerprint.
pub fn fingerprint(text: &str) -> u32 {
    text.bytes().fold(0x811c_9dc5_u32, |hash, byte| (hash ^ u32::from(byte)).wrapping_mul(0x0100_0193)).max(1)
}
