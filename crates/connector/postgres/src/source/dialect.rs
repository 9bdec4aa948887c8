//! The parts of Debezium's record format that are specific to PostgreSQL.
//!
//! The code that writes change records is shared with MySQL. This file gives it the conversion of PostgreSQL's values,
//! and the field `source` of a record, which names the transaction and the position in the WAL.

use std::fmt::{self, Display};

use daybook_database::{ChangeOrigin, Dialect, TableEncoding, json_string, put_number};

use crate::source::value_to_json::{decoded_hex, write_value};

pub(crate) static DIALECT: Dialect = Dialect {
    connector: "postgresql",
    source_fields: &SOURCE,
    write_value,
    decode_bytes: |text| decoded_hex(text).unwrap_or_else(|| text.to_vec()),
};

/// For each field of `source`: its type in Kafka Connect, its name, and whether it is optional.
const SOURCE: [(&str, &str, bool); 14] = [
    ("string", "version", false),
    ("string", "connector", false),
    ("string", "name", false),
    ("int64", "ts_ms", false),
    ("string", "snapshot", true),
    ("string", "db", false),
    ("string", "sequence", true),
    ("int64", "ts_us", true),
    ("int64", "ts_ns", true),
    ("string", "schema", false),
    ("string", "table", false),
    ("int64", "txId", true),
    ("int64", "lsn", true),
    ("int64", "xmin", true),
];

/// The position of a change in the upstream WAL.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct ChangePosition {
    /// The commit LSN of the transaction.
    pub commit_lsn: u64,
    pub lsn: u64,
    /// Microseconds since 1970.
    pub committed_us: i64,
    /// `None` for a row that was read by a copy of the table, and not from the change stream.
    pub transaction: Option<TransactionPosition>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct TransactionPosition {
    pub xid: u32,
    /// The position among all changes of the transaction, and among those of the table, starting at 1.
    pub order: u64,
    pub table_order: u64,
}

impl ChangeOrigin for ChangePosition {
    fn committed_us(&self) -> i64 {
        self.committed_us
    }

    fn transaction(&self) -> Option<(impl Display, u64, u64)> {
        let TransactionPosition { xid, order, table_order } = self.transaction?;
        Some((fmt::from_fn(move |f| write!(f, "{xid}:{}", self.commit_lsn)), order, table_order))
    }

    fn write_source(&self, table: &TableEncoding, out: &mut Vec<u8>) {
        put_number(out, r#","sequence":"[\""#, self.commit_lsn);
        put_number(out, r#"\",\""#, self.lsn);
        put_number(out, r#"\"]","ts_us":"#, self.committed_us);
        put_number(out, ",\"ts_ns\":", self.committed_us.saturating_mul(1000));

        out.extend_from_slice(b",\"schema\":");
        json_string(table.name.schema.as_bytes(), out);
        out.extend_from_slice(b",\"table\":");
        json_string(table.name.table.as_bytes(), out);
        match self.transaction {
            Some(transaction) => put_number(out, ",\"txId\":", transaction.xid),
            None => out.extend_from_slice(b",\"txId\":null"),
        }
        put_number(out, ",\"lsn\":", self.lsn);
        out.extend_from_slice(b",\"xmin\":null");
    }
}

/// An LSN as PostgreSQL writes it.
pub(crate) fn lsn_text(lsn: u64) -> String {
    format!("{:X}/{:X}", lsn >> 32, lsn as u32)
}
