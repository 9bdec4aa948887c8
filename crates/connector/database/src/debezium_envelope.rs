//! Turns a changed or copied row of a database into a Kafka record in Debezium's format, so that existing consumers can
//! read it.
//!
//! The key has the key columns as JSON. The value is the *envelope*, with the row before and after the change:
//!
//! ```text
//! {"before":null,"after":{"id":7,"status":"new"},"source":{…},"op":"c",…}
//! ```
//!
//! The sources for PostgreSQL and MySQL call this for every row, so it writes the JSON directly as bytes.
//!
//! A `TableEncoding` (`table.rs`) writes the key and the columns of one table. If it has a `value_schema`, that is the
//! beginning of Kafka Connect's wrapper `{"schema":…,"payload":`, which is closed after the envelope.

use std::fmt::Display;
use std::io::Write;
use std::sync::Arc;

use bytes::Bytes;
use daybook_types::TableVersion;

use crate::step::{Destination, Record};
use crate::table::{TableEncoding, Value};
use crate::{Dialect, json_string};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Operation {
    /// A row that was there when the table was copied.
    Read,
    Create,
    Update,
    Delete,
    Truncate,
}

/// Where a change is in the log of its database.
pub trait ChangeOrigin {
    /// Microseconds since 1970.
    fn committed_us(&self) -> i64;

    /// The id of the transaction, which must need no escapes in JSON. Then the position among all its changes and among
    /// those of the table, starting at 1. `None` for a copied row.
    fn transaction(&self) -> Option<(impl Display, u64, u64)>;

    /// Writes the fields of `source` that follow `db`, each after a comma.
    fn write_source(&self, table: &TableEncoding, out: &mut Vec<u8>);
}

/// Converts changes to records.
#[derive(Debug)]
pub struct Envelope {
    /// The first fields of `source`.
    head: Vec<u8>,
    /// Its field `db`.
    database: Vec<u8>,
}

impl Envelope {
    pub fn new(dialect: &Dialect, source: &str, database: &str) -> Self {
        let mut head = Vec::new();
        head.extend_from_slice(b"\"source\":{\"version\":");
        json_string(env!("CARGO_PKG_VERSION").as_bytes(), &mut head);
        put(&mut head, format_args!(",\"connector\":\"{}\",\"name\":", dialect.connector));
        json_string(source.as_bytes(), &mut head);
        let mut quoted = Vec::new();
        json_string(database.as_bytes(), &mut quoted);
        Self { head, database: quoted }
    }

    /// The key is that of `after`, or of `before` if there is none.
    pub fn record(
        &self,
        table: &TableEncoding,
        operation: Operation,
        before: Option<&[Value<'_>]>,
        after: Option<&[Value<'_>]>,
        origin: impl ChangeOrigin,
    ) -> Record {
        let ending = |out: &mut Vec<u8>| self.ending(table, operation, &origin, out);
        Self::record_with(table, operation, before, after, origin.committed_us(), ending)
    }

    /// Returns a function that makes the record of a copied row. All rows of one read have the same position, so most of
    /// their envelope is formatted only once.
    pub fn copied_rows<'t, O: ChangeOrigin>(
        &self,
        table: &'t TableEncoding,
        origin: O,
    ) -> impl Fn(&[Value<'_>]) -> Record + use<'t, O> {
        let mut ending = Vec::new();
        self.ending(table, Operation::Read, &origin, &mut ending);

        move |row| {
            let ending = |out: &mut Vec<u8>| out.extend_from_slice(&ending);
            Self::record_with(table, Operation::Read, None, Some(row), origin.committed_us(), ending)
        }
    }

    fn record_with(
        table: &TableEncoding,
        operation: Operation,
        before: Option<&[Value<'_>]>,
        after: Option<&[Value<'_>]>,
        committed_us: i64,
        ending: impl FnOnce(&mut Vec<u8>),
    ) -> Record {
        let mut out = Vec::with_capacity(1024);
        let has_key = after.or(before).is_some_and(|row| table.key(row, &mut out));
        let key_end = out.len();
        Self::rows(table, before, after, &mut out);
        ending(&mut out);

        let mut value = Bytes::from(out);
        let key = value.split_to(key_end);
        Record {
            topic: Arc::clone(&table.topic),
            key: has_key.then_some(key),
            value: Some(value),
            columns: after.or(before).map(|_| Arc::clone(&table.upstream)),
            // The writer later derives the schema version from `columns`.
            version: TableVersion::default(),
            omitted: after.and_then(|row| table.omitted(row)),
            fields: Some(Arc::clone(&table.event_fields)),
            link: None,
            cause: None,
            time_ms: committed_us.div_euclid(1000),
            is_for_all: operation == Operation::Truncate,
            is_beginning: false,
            is_keyed: table.has_key,
            destination: Destination::Topic,
        }
    }

    /// The value up to the end of the field `after`.
    fn rows(table: &TableEncoding, before: Option<&[Value<'_>]>, after: Option<&[Value<'_>]>, out: &mut Vec<u8>) {
        out.extend_from_slice(table.value_schema.as_deref().unwrap_or_default());
        for (label, row, is_after) in [(&b"{\"before\":"[..], before, false), (b",\"after\":", after, true)] {
            out.extend_from_slice(label);
            match row {
                Some(row) => table.row(row, is_after, out),
                None => out.extend_from_slice(b"null"),
            }
        }
    }

    /// What follows the field `after`.
    pub(crate) fn ending(
        &self,
        table: &TableEncoding,
        operation: Operation,
        origin: &impl ChangeOrigin,
        out: &mut Vec<u8>,
    ) {
        out.push(b',');
        self.source(table, operation == Operation::Read, origin, out);
        let us = origin.committed_us();
        let ms = us.div_euclid(1000);
        let ns = us.saturating_mul(1000);
        match origin.transaction() {
            Some((id, order, table_order)) => {
                put(out, format_args!(",\"transaction\":{{\"id\":\"{id}\""));
                put_number(out, ",\"total_order\":", order);
                put_number(out, ",\"data_collection_order\":", table_order);
                out.push(b'}');
            }
            None => out.extend_from_slice(b",\"transaction\":null"),
        }
        let op = match operation {
            Operation::Read => b'r',
            Operation::Create => b'c',
            Operation::Update => b'u',
            Operation::Delete => b'd',
            Operation::Truncate => b't',
        };
        out.extend_from_slice(b",\"op\":");
        out.extend_from_slice(&[b'"', op, b'"']);
        put_number(out, ",\"ts_ms\":", ms);
        put_number(out, ",\"ts_us\":", us);
        put_number(out, ",\"ts_ns\":", ns);
        out.push(b'}');
        if table.value_schema.is_some() {
            out.push(b'}');
        }
    }

    /// The field `source`.
    fn source(&self, table: &TableEncoding, is_copy: bool, origin: &impl ChangeOrigin, out: &mut Vec<u8>) {
        let ms = origin.committed_us().div_euclid(1000);
        out.extend_from_slice(&self.head);
        put_number(out, ",\"ts_ms\":", ms);
        let snapshot = if is_copy { r#","snapshot":"true","db":"# } else { r#","snapshot":"false","db":"# };
        out.extend_from_slice(snapshot.as_bytes());
        out.extend_from_slice(&self.database);
        origin.write_source(table, out);
        out.push(b'}');
    }
}

/// Appends formatted text.
pub fn put(out: &mut Vec<u8>, text: std::fmt::Arguments<'_>) {
    out.write_fmt(text).expect("writing to a Vec cannot fail");
}

/// Appends `label` and a number. An envelope has a dozen numbers, for which this is faster than [`put`].
pub fn put_number(out: &mut Vec<u8>, label: &str, number: impl itoa::Integer) {
    out.extend_from_slice(label.as_bytes());
    out.extend_from_slice(itoa::Buffer::new().format(number).as_bytes());
}

/// Returns the record without a value that follows a delete, so that compaction can remove the key.
pub fn tombstone(of: &Record) -> Record {
    Record { value: None, link: None, cause: None, ..of.clone() }
}
