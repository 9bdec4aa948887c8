//! Writes changes in Debezium's format, for compatibility with existing consumers.

use std::io::Write;
use std::sync::Arc;

use bytes::Bytes;

use crate::step::Record;
use crate::table::{Table, Value};
use crate::value_to_json::string;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Operation {
    /// A row that was there when the table was copied.
    Read,
    Create,
    Update,
    Delete,
    Truncate,
}

/// The position of a change in the upstream WAL.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct ChangePosition {
    /// The commit LSN of the transaction.
    pub commit_lsn: u64,
    pub lsn: u64,
    /// Microseconds since 1970.
    pub committed_us: i64,
    /// `None` for a copied row.
    pub transaction: Option<TransactionPosition>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct TransactionPosition {
    pub xid: u32,
    /// The position among all changes of the transaction, and among those of the table, starting at 1.
    pub order: u64,
    pub table_order: u64,
}

/// Converts changes to records.
#[derive(Debug)]
pub(crate) struct Envelope {
    /// The first fields of `source`.
    head: Vec<u8>,
    /// Its field `db`.
    database: Vec<u8>,
}

impl Envelope {
    pub fn new(source: &str, database: &str) -> Self {
        let mut head = Vec::new();
        head.extend_from_slice(b"\"source\":{\"version\":");
        string(env!("CARGO_PKG_VERSION").as_bytes(), &mut head);
        head.extend_from_slice(b",\"connector\":\"postgresql\",\"name\":");
        string(source.as_bytes(), &mut head);
        let mut quoted = Vec::new();
        string(database.as_bytes(), &mut quoted);
        Self { head, database: quoted }
    }

    /// The key is that of `after`, or of `before` if there is none.
    pub fn record(
        &self,
        table: &Table,
        operation: Operation,
        before: Option<&[Value<'_>]>,
        after: Option<&[Value<'_>]>,
        place: ChangePosition,
    ) -> Record {
        let mut out = Vec::with_capacity(1024);
        let has_key = after.or(before).is_some_and(|row| table.key(row, &mut out));
        let key_end = out.len();
        self.value(table, operation, before, after, place, &mut out);
        let mut value = Bytes::from(out);
        let key = value.split_to(key_end);
        Record {
            topic: Arc::clone(&table.topic),
            key: has_key.then_some(key),
            value: Some(value),
            fields: Some(Arc::clone(&table.event_fields)),
            time_ms: place.committed_us.div_euclid(1000),
            is_for_all: operation == Operation::Truncate,
            is_beginning: false,
        }
    }

    fn value(
        &self,
        table: &Table,
        operation: Operation,
        before: Option<&[Value<'_>]>,
        after: Option<&[Value<'_>]>,
        place: ChangePosition,
        out: &mut Vec<u8>,
    ) {
        out.extend(table.value_schema.iter().flatten());
        for (label, row, is_after) in [(&b"{\"before\":"[..], before, false), (b",\"after\":", after, true)] {
            out.extend_from_slice(label);
            match row {
                Some(row) => table.row(row, is_after, out),
                None => out.extend_from_slice(b"null"),
            }
        }
        out.push(b',');
        self.source(table, operation == Operation::Read, place, out);
        let us = place.committed_us;
        let (ms, ns) = (us.div_euclid(1000), us.saturating_mul(1000));
        match place.transaction {
            Some(TransactionPosition { xid, order, table_order }) => put(
                out,
                format_args!(
                    ",\"transaction\":{{\"id\":\"{xid}:{}\",\"total_order\":{order},\"data_collection_order\":{table_order}}}",
                    place.commit_lsn
                ),
            ),
            None => out.extend_from_slice(b",\"transaction\":null"),
        }
        let op = match operation {
            Operation::Read => 'r',
            Operation::Create => 'c',
            Operation::Update => 'u',
            Operation::Delete => 'd',
            Operation::Truncate => 't',
        };
        put(out, format_args!(",\"op\":\"{op}\",\"ts_ms\":{ms},\"ts_us\":{us},\"ts_ns\":{ns}}}"));
        if table.value_schema.is_some() {
            out.push(b'}');
        }
    }

    /// The field `source`.
    fn source(&self, table: &Table, is_copy: bool, place: ChangePosition, out: &mut Vec<u8>) {
        let us = place.committed_us;
        let (ms, ns) = (us.div_euclid(1000), us.saturating_mul(1000));
        out.extend_from_slice(&self.head);
        put(out, format_args!(",\"ts_ms\":{ms},\"snapshot\":\"{is_copy}\",\"db\":"));
        out.extend_from_slice(&self.database);
        let ChangePosition { commit_lsn, lsn, .. } = place;
        put(
            out,
            format_args!(
                ",\"sequence\":\"[\\\"{commit_lsn}\\\",\\\"{lsn}\\\"]\",\"ts_us\":{us},\"ts_ns\":{ns},\"schema\":"
            ),
        );
        string(table.name.schema.as_bytes(), out);
        out.extend_from_slice(b",\"table\":");
        string(table.name.table.as_bytes(), out);
        match place.transaction {
            Some(transaction) => put(out, format_args!(",\"txId\":{}", transaction.xid)),
            None => out.extend_from_slice(b",\"txId\":null"),
        }
        put(out, format_args!(",\"lsn\":{lsn},\"xmin\":null}}"));
    }
}

fn put(out: &mut Vec<u8>, text: std::fmt::Arguments<'_>) {
    out.write_fmt(text).expect("writing to a Vec cannot fail");
}

/// After a delete: lets compaction forget the key.
pub(crate) fn tombstone(of: &Record) -> Record {
    Record { value: None, ..of.clone() }
}
