//! Turns a MySQL row into a record with the fields of Debezium's MySQL connector.
//!
//! A row comes either from the binlog or from a query of the copy. [`RowBuffer`] reads both into the same values, and
//! [`RowFormat`] writes these with the code that all database sources share. This file adds what is specific to MySQL,
//! such as the position in the binlog and the replacement of zero dates.

use std::fmt::Display;
use std::ops::Range;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use daybook_connector_statements::source::{DatabaseSource, TableName, Treatment};
use daybook_database::{
    ChangeOrigin, ColumnOf, Dialect, Envelope, Operation, Record, RowTemplate, Shape, TableEncoding, Value,
    fingerprint, json_string, json_text, put,
};

use crate::binlog_bytes::{Input, Malformed};
use crate::numbered_columns::NumberedColumns;
use crate::types_and_values::ColumnType;

static DIALECT: Dialect = Dialect {
    connector: "mysql",
    source_fields: &[
        ("string", "version", false),
        ("string", "connector", false),
        ("string", "name", false),
        ("int64", "ts_ms", false),
        ("string", "snapshot", true),
        ("string", "db", false),
        ("string", "sequence", true),
        ("int64", "ts_us", true),
        ("int64", "ts_ns", true),
        ("string", "table", true),
        ("int64", "server_id", false),
        ("string", "gtid", true),
        ("string", "file", false),
        ("int64", "pos", false),
        ("int64", "row", false),
        ("int64", "thread", true),
        ("string", "query", true),
    ],
    write_value,
    decode_bytes: <[u8]>::to_vec,
};

/// Replaces the zero date. As in MySQL, it is less than all dates, and differs from NULL.
const EARLIEST: &[u8] = b"-infinity";

/// How the rows of a table are read and written.
#[derive(Debug)]
pub(crate) struct RowFormat {
    pub table: TableEncoding,
    pub types: Vec<ColumnType>,
    envelope: Envelope,
    has_null_zero_dates: bool,
}

impl RowFormat {
    /// Creates the record format of a table. Each column has its name, whether it is part of the key, and its type.
    /// `numbers` has the permanent number of each column, and must have the names of the same time. `least` is empty,
    /// or says for each column whether it must be masked or omitted even if the options publish it.
    pub fn new(
        source: &DatabaseSource,
        name: TableName,
        columns: impl IntoIterator<Item = (String, bool, ColumnType)>,
        numbers: Option<&NumberedColumns>,
        least: &[Treatment],
    ) -> Self {
        let columns = columns.into_iter().map(|(name, is_key, column_type)| {
            let known = numbers.and_then(|numbers| numbers.named(&name));
            let column = ColumnOf {
                name,
                type_oid: 0,
                shape: column_type.shape(),
                is_key,
                number: known.map_or(0, |known| known.number),
                key_field: known.and_then(|known| known.key_field.clone()),
                missing_value: known.and_then(|known| known.missing_value.clone()).map(String::into_bytes),
            };
            (column, column_type)
        });
        let (columns, types) = columns.unzip();

        let envelope = Envelope::new(&DIALECT, source.first_name(), &name.schema);
        let table = TableEncoding::treated(source, &DIALECT, fingerprint(&name.to_string()), name, columns, least);
        let table = table.with_numbering(numbers.map_or(0, |numbers| numbers.numbering));
        Self { table, types, envelope, has_null_zero_dates: source.has_null_zero_dates }
    }

    pub fn record(
        &self,
        operation: Operation,
        before: Option<&[Value<'_>]>,
        after: Option<&[Value<'_>]>,
        origin: &RowOrigin,
    ) -> Record {
        self.envelope.record(&self.table, operation, before, after, origin)
    }

    pub fn template(&self, origin: &RowOrigin) -> RowTemplate {
        RowTemplate::new(&self.envelope, &self.table, &origin)
    }
}

/// The values of one row. The buffers are reused for the next.
#[derive(Debug, Default)]
pub(crate) struct RowBuffer {
    text: Vec<u8>,
    cells: Vec<Option<Range<usize>>>,
}

impl RowBuffer {
    pub fn read_logged(&mut self, format: &RowFormat, input: &mut Input<'_>) -> Result<Vec<Value<'_>>, Malformed> {
        let types = &format.types;
        let nulls = input.take(types.len().div_ceil(8).max(1))?;

        self.text.clear();
        for (at, column_type) in types.iter().enumerate() {
            let start = self.text.len();
            let is_present = nulls[at / 8] >> (at % 8) & 1 == 0;
            if is_present {
                column_type.write_logged(input, &mut self.text)?;
            }
            self.cells.push(is_present.then_some(start..self.text.len()));
        }
        Ok(self.values(format))
    }

    pub fn read_selected(&mut self, format: &RowFormat, row: &mysql_async::Row) -> Vec<Value<'_>> {
        self.text.clear();
        for (at, column_type) in format.types.iter().enumerate() {
            let start = self.text.len();
            let value = row.as_ref(at).filter(|value| **value != mysql_async::Value::NULL);
            if let Some(value) = value {
                column_type.write_selected(value, &mut self.text);
            }
            self.cells.push(value.map(|_| start..self.text.len()));
        }
        self.values(format)
    }

    fn values(&mut self, format: &RowFormat) -> Vec<Value<'_>> {
        let mut values = Vec::with_capacity(self.cells.len());
        for (at, cell) in self.cells.drain(..).enumerate() {
            values.push(match cell.map(|range| &self.text[range]) {
                Some(text) if !format.types[at].is_zero_date(text) => Value::Text(text),
                // A key cannot be NULL.
                Some(_) if !format.has_null_zero_dates || format.table.columns[at].is_key => Value::Text(EARLIEST),
                _ => Value::Null,
            });
        }
        values
    }
}

/// Where a transaction begins in the binlog, or when rows were copied.
#[derive(Debug, Default)]
pub(crate) struct Provenance {
    pub committed_us: i64,
    pub server_id: u32,
    pub gtid: Option<String>,
    pub file: String,
    pub offset: u32,
}

/// The origin of the rows of one event or chunk. What they have in common is formatted once.
#[derive(Debug)]
pub(crate) struct RowOrigin {
    committed_us: i64,
    gtid: Option<String>,
    fields: Vec<u8>,
    /// The index of the row in its event.
    pub row: u64,
    pub order: u64,
    pub table_order: u64,
}

impl RowOrigin {
    pub fn new(provenance: &Provenance, table: &TableName) -> Self {
        let Provenance { committed_us: us, server_id, gtid, file, offset } = provenance;
        let mut fields = Vec::with_capacity(256);

        put(&mut fields, format_args!(r#","sequence":null,"ts_us":{us},"ts_ns":{},"table":"#, us.saturating_mul(1000)));
        json_string(table.table.as_bytes(), &mut fields);
        match gtid {
            Some(gtid) => put(&mut fields, format_args!(r#","server_id":{server_id},"gtid":"{gtid}","file":"#)),
            None => fields.extend_from_slice(br#","server_id":0,"gtid":null,"file":"#),
        }
        json_string(file.as_bytes(), &mut fields);
        put(&mut fields, format_args!(r#","pos":{offset},"row":"#));

        Self { committed_us: *us, gtid: gtid.clone(), fields, row: 0, order: 0, table_order: 0 }
    }
}

impl ChangeOrigin for &RowOrigin {
    fn committed_us(&self) -> i64 {
        self.committed_us
    }

    fn transaction(&self) -> Option<(impl Display, u64, u64)> {
        Some((self.gtid.as_ref()?, self.order, self.table_order))
    }

    fn write_source(&self, _table: &TableEncoding, out: &mut Vec<u8>) {
        out.extend_from_slice(&self.fields);
        out.extend_from_slice(itoa::Buffer::new().format(self.row).as_bytes());
        out.extend_from_slice(br#","thread":null,"query":null"#);
    }
}

pub(crate) fn is_outbox(source: &DatabaseSource, name: &TableName) -> bool {
    source.outbox.as_ref().is_some_and(|outbox| outbox.table == *name)
}

fn write_value(shape: &Shape, text: &[u8], out: &mut Vec<u8>) {
    // A table can be altered between reading its definition and copying it, so the text is checked.
    let is_number =
        || text.last().is_some_and(u8::is_ascii_digit) && serde_json::from_slice::<serde::de::IgnoredAny>(text).is_ok();
    match shape {
        Shape::Boolean if matches!(text, b"true" | b"false") => out.extend_from_slice(text),
        Shape::Integer(_) | Shape::Float(_) if is_number() => out.extend_from_slice(text),
        Shape::Bytes => put(out, format_args!("\"{}\"", STANDARD.encode(text))),
        _ => json_text(text, out),
    }
}
