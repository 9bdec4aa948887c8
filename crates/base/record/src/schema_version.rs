//! The header with which a captured record says which columns its table had when it was written. A *captured* record is
//! a change that a source has read from a table of PostgreSQL or MySQL.
//!
//! A migration can rename a column, or give its name to another one. So a source numbers each set of columns as a
//! *schema version*, and readers look that up to find a column in a record of any age. A record without the header has
//! the first version.

use bytes::Bytes;
use daybook_types::TableVersion;

use crate::{Record, RecordHeader};

/// The name of the header. Its value is the version as a decimal number.
const SCHEMA_VERSION_HEADER: &str = "daybook-schema-version";

/// Returns `None` for the first version, so that the records of a table without migrations need no header.
pub fn schema_version_header(version: TableVersion) -> Option<RecordHeader> {
    let name = Bytes::from_static(SCHEMA_VERSION_HEADER.as_bytes());
    (version != TableVersion::FIRST).then(|| (name, Some(version.to_string().into())))
}

impl Record {
    pub fn schema_version(&self) -> TableVersion {
        let header = self.headers.iter().find(|(name, _)| name == SCHEMA_VERSION_HEADER.as_bytes());
        let number = header.and_then(|(_, value)| str::from_utf8(value.as_deref()?).ok()?.parse().ok());
        number.map_or(TableVersion::FIRST, TableVersion)
    }
}
