//! The headers that say what has caused the change of a row. The history of a table shows them.

use bytes::Bytes;

use crate::{Record, RecordHeader};

/// Who has made the change: the user of a SQL write, or whom an application has named to its database.
pub const USER_HEADER: &str = "daybook-user";
/// A random value that all records of one SQL transaction share.
pub const TRANSACTION_HEADER: &str = "daybook-transaction";
/// Has no value. A source has found the change by comparing the table with its database, so it is not a first copy.
pub const REPAIR_HEADER: &str = "daybook-repair";

/// Whether only the writer of a change may set this header, so that it is never copied from an earlier record.
pub fn is_author_header((name, _): &RecordHeader) -> bool {
    name == USER_HEADER.as_bytes() || name == TRANSACTION_HEADER.as_bytes()
}

pub fn header_of(name: &'static str, value: Option<Bytes>) -> RecordHeader {
    (Bytes::from_static(name.as_bytes()), value)
}

impl Record {
    /// The last header with this name.
    pub fn last_header(&self, name: &str) -> Option<&RecordHeader> {
        self.headers.iter().rfind(|(own, _)| own == name.as_bytes())
    }
}
