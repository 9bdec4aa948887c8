//! Supports records that name their schema in a header instead of in their first bytes.
//!
//! Most serializers begin a value with the id of its schema. Confluent's can instead put that into the header
//! `__value_schema_id`: either a 0 and the id, or a 1 and the schema's GUID. For Protobuf, the indexes of the message follow.
//! This module converts such a record to the usual form, so that no other code has to know both.

use std::borrow::Cow;
use std::collections::BTreeMap;

use bytes::Bytes;
use daybook_format::Format;
use daybook_handle::ShardClient;
use daybook_record::Record;
use daybook_types::{SchemaId, SchemaKey};
use uuid::Uuid;

use crate::definition::TableDefinition;

const KEY_HEADER: &[u8] = b"__key_schema_id";
const VALUE_HEADER: &[u8] = b"__value_schema_id";
/// In place of the id, if the header is malformed or its GUID is not registered.
pub(crate) const UNKNOWN_SCHEMA: SchemaId = SchemaId(-1);

/// Converts the records of one table.
#[derive(Debug)]
pub(crate) struct SchemaHeaders {
    shard: ShardClient,
    /// The headers of the parts whose format uses the registry.
    names: Vec<&'static [u8]>,
    ids: BTreeMap<Uuid, SchemaId>,
}

impl SchemaHeaders {
    pub fn of(table: &TableDefinition, shard: &ShardClient) -> Self {
        let formats = [(KEY_HEADER, table.key_format.as_deref()), (VALUE_HEADER, Some(&table.format))];
        let registered = formats.into_iter().filter(|(_, format)| matches!(format, Some(Format::Registry(_))));
        Self { shard: shard.clone(), names: registered.map(|(name, _)| name).collect(), ids: BTreeMap::new() }
    }

    /// Moves each schema id from its header to the beginning of the key or the value.
    pub fn with_prefixes<'r>(&mut self, records: &'r [Record]) -> Cow<'r, [Record]> {
        let has_header = |record: &Record| record.headers.iter().any(|(name, _)| self.is_read(name));
        if self.names.is_empty() || !records.iter().any(has_header) {
            return Cow::Borrowed(records);
        }

        // These can have been registered since the last call.
        self.ids.retain(|_, id| *id != UNKNOWN_SCHEMA);
        Cow::Owned(records.iter().map(|record| self.converted(record)).collect())
    }

    fn converted(&mut self, record: &Record) -> Record {
        let key = self.with_prefix(record, KEY_HEADER, record.key.as_ref());
        let value = self.with_prefix(record, VALUE_HEADER, record.value.as_ref());
        let headers = record.headers.iter().filter(|(name, _)| !self.is_read(name)).cloned().collect();
        Record { key, value, headers, ..*record }
    }

    fn with_prefix(&mut self, record: &Record, name: &[u8], part: Option<&Bytes>) -> Option<Bytes> {
        let part = part?;
        let header = record.headers.iter().rfind(|(other, _)| other == name).filter(|_| self.is_read(name));
        let Some((_, Some(header))) = header else { return Some(part.clone()) };

        let (id, indexes) = self.parse(header).unwrap_or((UNKNOWN_SCHEMA, &[]));
        Some([&[0][..], &id.0.to_be_bytes(), indexes, &part[..]].concat().into())
    }

    /// The id, and the bytes after it.
    fn parse<'h>(&mut self, header: &'h [u8]) -> Option<(SchemaId, &'h [u8])> {
        let Some(rest) = header.strip_prefix(&[1]) else { return daybook_format::split_prefix(header) };
        let (guid, indexes) = rest.split_first_chunk()?;
        let guid = Uuid::from_bytes(*guid);
        let look_up = || self.shard.schema(SchemaKey::Guid(guid)).map_or(UNKNOWN_SCHEMA, |schema| schema.id);
        Some((*self.ids.entry(guid).or_insert_with(look_up), indexes))
    }

    fn is_read(&self, name: &[u8]) -> bool {
        self.names.contains(&name)
    }
}
