//! Builds the records with which a source corrects a topic after it has compared it with the database.
//!
//! At that point the rows exist only as JSON, and not as values of the database. So the source prepares a
//! [`RowTemplate`], which has everything of a change record except the row: the topic, the schemas, and the position in
//! the database's log.
//!
//! A change record has Debezium's format, with the fields `before`, `after`, `source` and `op`. A *masked* column is
//! one whose values the source replaces by the text `MASK`, so a correction must not write an earlier, unmasked value
//! again.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;
use daybook_format::NamedShape;
use daybook_types::{TableVersion, UpstreamColumns};
use serde_json::value::RawValue;

use crate::row_conversion::{Fields, json_object};
use crate::table::MASK;
use crate::{ChangeOrigin, Destination, Envelope, Operation, Record, TableEncoding, json_string};

/// What the records of one table at one position have in common.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RowTemplate {
    topic: Arc<str>,
    fields: Arc<[NamedShape]>,
    pub(crate) columns: Arc<UpstreamColumns>,
    /// The schema version of `columns`, which the writer sets.
    pub(crate) version: TableVersion,
    time_ms: i64,
    key_schema: Option<Vec<u8>>,
    value_schema: Option<Vec<u8>>,
    /// What follows the field `after` in a read, a deletion and a truncation.
    endings: [Vec<u8>; 3],
    key: Vec<String>,
    /// The columns whose values are captured as they are.
    unmasked: BTreeSet<String>,
}

impl RowTemplate {
    pub fn new(envelope: &Envelope, table: &TableEncoding, origin: &impl ChangeOrigin) -> Self {
        let ending = |operation| {
            let mut ending = Vec::new();
            envelope.ending(table, operation, origin, &mut ending);
            ending
        };
        let unmasked = table.columns.iter().filter(|column| column.is_taken && !column.is_masked);
        Self {
            topic: Arc::clone(&table.topic),
            fields: Arc::clone(&table.event_fields),
            columns: Arc::clone(&table.upstream),
            version: TableVersion::default(),
            time_ms: origin.committed_us().div_euclid(1000),
            key_schema: table.key_schema.clone(),
            value_schema: table.value_schema.clone(),
            endings: [Operation::Read, Operation::Delete, Operation::Truncate].map(ending),
            key: table.upstream.columns.iter().filter_map(|column| column.key_field.clone()).collect(),
            unmasked: unmasked.map(|column| column.name.clone()).collect(),
        }
    }

    /// Builds the change record for a row that is given as JSON. A deletion with a key does not contain the row,
    /// because its other values can be masked by now.
    pub fn record(&self, operation: Operation, key: Option<&[u8]>, row: &[u8]) -> Record {
        let null = b"null".as_slice();
        let of_key = key.filter(|_| operation == Operation::Delete).map(|key| self.row_of_key(key));
        let (before, after, ending) = match operation {
            Operation::Delete => (of_key.as_deref().unwrap_or(row), null, &self.endings[1]),
            Operation::Truncate => (null, null, &self.endings[2]),
            Operation::Read | Operation::Create | Operation::Update => (null, row, &self.endings[0]),
        };
        let schema = self.value_schema.as_deref().unwrap_or_default();
        Record {
            topic: Arc::clone(&self.topic),
            key: key.map(Bytes::copy_from_slice),
            value: Some([schema, b"{\"before\":", before, b",\"after\":", after, ending].concat().into()),
            fields: Some(Arc::clone(&self.fields)),
            columns: None,
            version: self.version,
            omitted: None,
            time_ms: self.time_ms,
            link: None,
            cause: Some(daybook_record::header_of(daybook_record::REPAIR_HEADER, None)),
            is_for_all: operation == Operation::Truncate,
            is_beginning: false,
            is_keyed: self.has_key(),
            destination: Destination::Topic,
        }
    }

    pub(crate) fn topic(&self) -> &str {
        &self.topic
    }

    pub(crate) fn fields(&self) -> &Arc<[NamedShape]> {
        &self.fields
    }

    pub(crate) fn has_key(&self) -> bool {
        !self.key.is_empty()
    }

    /// Whether a key has the form that the table gives to its keys now.
    pub(crate) fn is_key(&self, key: &[u8]) -> bool {
        let Ok(fields) = serde_json::from_slice::<BTreeMap<String, &RawValue>>(Self::without_schema(key)) else {
            return false;
        };

        let mut expected = self.key_schema.clone().unwrap_or_default();
        for (at, name) in self.key.iter().enumerate() {
            expected.push(if at == 0 { b'{' } else { b',' });
            json_string(name.as_bytes(), &mut expected);
            expected.push(b':');
            expected.extend(fields.get(name).iter().flat_map(|value| value.get().bytes()));
        }
        expected.extend_from_slice(if self.key_schema.is_some() { b"}}" } else { b"}" });
        expected == key
    }

    /// Whether the table has no key, and the row has only values that it could capture now.
    pub(crate) fn is_row(&self, row: &[u8]) -> bool {
        let is_hidden = |value: &RawValue| value.get() == "null" || value.get().trim_matches('"').as_bytes() == MASK;
        let fields = serde_json::from_slice::<BTreeMap<String, &RawValue>>(row);
        !self.has_key()
            && fields
                .is_ok_and(|fields| fields.iter().all(|(name, value)| self.unmasked.contains(name) || is_hidden(value)))
    }

    /// The values of a key under the present names of their columns.
    fn row_of_key(&self, key: &[u8]) -> Vec<u8> {
        let fields: Fields<'_> = serde_json::from_slice(Self::without_schema(key)).unwrap_or_default();
        let columns = self.columns.columns.iter();
        json_object(columns.filter_map(|column| Some((&*column.name, fields.get(column.key_field.as_ref()?)?.get()))))
    }

    /// Removes the wrapper that a key has with the option `schemas`.
    pub(crate) fn without_schema(key: &[u8]) -> &[u8] {
        if !key.starts_with(b"{\"schema\":{") {
            return key;
        }
        let wrapper = serde_json::from_slice::<BTreeMap<String, &RawValue>>(key).ok();
        wrapper.and_then(|mut wrapper| wrapper.remove("payload")).map_or(key, |payload| payload.get().as_bytes())
    }
}
