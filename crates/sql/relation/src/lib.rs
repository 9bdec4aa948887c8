//! Records of the log as typed rows: tables over topics, events, and what does not fit.
//!
//! A [`Relation`] says what its rows are; a [`Decoder`] makes them from records; [`RelationTable`] scans one as of a cut, for queries
//! that are run once. Both ways give the same rows, because both decode by the same code, in the order of the log.
//!
//! A record that doesn't fit is rejected with its reason and stops nothing. Whether it fits never depends on which columns are asked for.

mod avro;
mod columns;
mod debezium;
mod decode;
mod definition;
mod events;
mod json;
mod parse;
mod path;
mod payload;
mod protobuf;
mod relation;
mod scan;
mod table;
mod upsert;
mod value;
mod watermark;

pub use decode::{Change, Decoded, Decoder, Rejected};
pub use definition::{Column, Envelope, Format, PG_TYPE_KEY, Place, TableDefinition, Watermark};
pub use path::{JsonPath, Step};
pub use relation::{Relation, RelationError, RelationId};
pub use scan::RelationTable;

#[cfg(test)]
mod tests;
