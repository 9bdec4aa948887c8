//! Encodes the record keys that SQL writes to a table with a `KEY FORMAT`, and finds conflicts with keys that producers
//! spell differently.
//!
//! Conflicts between two SQL transactions are found by the bytes of their keys. So SQL always writes the keys of one
//! table with one schema: that of its definition, or else the first version of its subject.
//!
//! A producer can use another spelling for the same row, such as `{"id":7}` for `7`, or a later schema. So before a
//! commit, [`WrittenIdentities`] decodes the keys of concurrent records, and compares the *identities* that they stand
//! for (`table/identity.rs`).
//!
//! An identity is the decoded form of a key, usually the encoded primary key; `KeyDecoder` computes it. `WritableTable`
//! (`table.rs`) turns the rows of a statement into records. Its field `key` has the columns in the key of a record,
//! whose order can differ from that of the primary key.

use std::sync::Arc;

use bytes::Bytes;
use datafusion::arrow::array::ArrayRef;
use daybook_format::{Codec, Format, Shape};
use daybook_handle::ShardClient;
use daybook_record::Record;
use daybook_text::{SqlError, sqlstate};
use daybook_types::PartitionId;

use crate::reader::payload_of;
use crate::subject::{Part, codec_of, schema_of};
use crate::write::error::{conflict, internal};
use crate::write::key_map::KeyMap;
use crate::write::{KeyHash, WritableTable};
use crate::{Column, ColumnOrigin, KeyDecoder, PrimaryKeyFormat, Relation, TableDefinition};

/// Converts the JSON of a key into its format.
#[derive(Debug)]
pub(super) struct KeyEncoder {
    /// `None` for plain JSON.
    codec: Option<Codec>,
    /// Whether the key is an object with one field for each column. Otherwise it is the value of its only column.
    pub is_object: bool,
}

/// The identities of the rows that a transaction has written, for each table whose keys producers can spell differently.
#[derive(Debug, Default)]
pub(crate) struct WrittenIdentities {
    by_table: Vec<(TableDefinition, KeyMap<()>)>,
    /// The table that owns the topic, if it has no `KEY FORMAT`. Producers rarely write there, so its identities are not
    /// computed. The keys of concurrent records are converted to the spelling of SQL instead.
    owner: Option<Arc<Relation>>,
}

impl KeyEncoder {
    pub fn new(table: &WritableTable, format: &Format) -> Result<Self, SqlError> {
        let WritableTable { definition, shard, key, .. } = table;
        let codec = match format {
            Format::Registry(format) => {
                let subject = definition.subject_of(Part::Key);
                let first = || Some(shard.subject(subject.clone()).versions.first()?.id);
                let id = format.reader.or_else(first).ok_or_else(|| {
                    SqlError::new(sqlstate::UNDEFINED_OBJECT, format!("the subject \"{subject}\" has no schema"))
                        .with_hint("register one with: daybook schema register")
                })?;
                Some(codec_of(&schema_of(id, shard)?, format, None)?)
            }
            Format::Avro { id, .. } | Format::Protobuf { id, .. } => Some(Codec::of_payload(*id, payload_of(format)?)),
            Format::Json | Format::Text | Format::Bytes => None,
        };

        let has_fields = codec.as_ref().is_none_or(|codec| matches!(codec.shape(), Shape::Record(_) | Shape::Json));
        let is_whole = key.iter().any(|at| definition.columns[*at].origin == ColumnOrigin::Key(None));
        Ok(Self { codec, is_object: key.len() > 1 || (has_fields && !is_whole) })
    }

    pub fn encode(&self, json: &[u8]) -> Result<Vec<u8>, SqlError> {
        let Some(codec) = &self.codec else { return Ok(json.to_vec()) };
        codec.encode(json).map_err(|cause| {
            SqlError::new(sqlstate::DATA_EXCEPTION, format!("the key does not fit its schema: {cause}"))
        })
    }
}

impl WritableTable {
    /// Fails if one of `keys` would change another row than that with these `values`. A schema can round a value, and the
    /// text `{"id":"a"}` is a spelling of the key `a`.
    pub(super) fn verify_keys(&self, keys: &[Bytes], values: &[ArrayRef]) -> Result<(), SqlError> {
        let definition = &self.definition;
        let of_column = |at: &usize| Some(Arc::clone(&values[self.key.iter().position(|column| column == at)?]));
        let values = Vec::from_iter(definition.primary_key.iter().filter_map(of_column));
        let expected =
            PrimaryKeyFormat::of_table(definition).and_then(|format| format.encode(&values)).map_err(internal)?;

        let found =
            KeyDecoder::new(definition, &self.shard)?.identities_of_keys(keys, self.partition()).map_err(internal)?;
        if expected.iter().zip(&found).all(|(expected, found)| expected.data() == &found[..]) {
            return Ok(());
        }
        let message =
            format!("table \"{}\" would read another primary key from the key of the record", definition.name);
        Err(SqlError::new(sqlstate::DATA_EXCEPTION, message)
            .with_hint("declare a KEY FORMAT whose fields have the names and the types of the primary key"))
    }
}

impl WrittenIdentities {
    pub fn add(&mut self, table: &WritableTable, keys: impl Iterator<Item = Bytes>) -> Result<(), SqlError> {
        let definition = &table.definition;
        // A verbatim key is the text of the primary key itself, so it has no other spelling.
        if !definition.replaces_by_key() || definition.has_verbatim_keys() {
            return Ok(());
        }
        if definition.own_topic.is_some() && definition.key_format.is_none() {
            self.owner = Some(Arc::clone(&table.relation));
            return Ok(());
        }

        let at = self.by_table.iter().position(|(known, _)| known == definition).unwrap_or(self.by_table.len());
        if at == self.by_table.len() {
            self.by_table.push((definition.clone(), KeyMap::default()));
        }
        let mut decoder = KeyDecoder::new(definition, &table.shard)?;
        for identity in decoder.identities_of_keys(&Vec::from_iter(keys), table.partition()).map_err(internal)? {
            self.by_table[at].1.insert(KeyHash::of(&identity), ());
        }
        Ok(())
    }

    /// Fails with SQLSTATE 40001 if one of `records` changes a written row. `is_written` knows the keys of the transaction.
    pub fn check(
        &self,
        records: &[Record],
        partition: PartitionId,
        shard: &ShardClient,
        is_written: impl Fn(&KeyHash) -> bool,
    ) -> Result<(), SqlError> {
        if let Some(Relation::Table { definition, .. }) = self.owner.as_deref()
            && respelled_keys(definition, records, partition, shard)?.iter().any(is_written)
        {
            return Err(conflict());
        }

        for (table, written) in &self.by_table {
            let keyed = records.iter().filter(|record| record.key.is_some());
            let identities = KeyDecoder::new(table, shard)?.identities(keyed, partition).map_err(internal)?;
            if identities.iter().any(|identity| written.get(&KeyHash::of(identity)).is_some()) {
                return Err(conflict());
            }
        }
        Ok(())
    }
}

/// The hashes of the keys that SQL gives to the rows that `records` change. It can omit the keys that have this spelling already.
fn respelled_keys(
    definition: &TableDefinition,
    records: &[Record],
    partition: PartitionId,
    shard: &ShardClient,
) -> Result<Vec<KeyHash>, SqlError> {
    let primary_key = &definition.primary_key;
    let is_integer = |column: &Column| column.data_type.is_integer() && matches!(column.origin, ColumnOrigin::Value(_));
    let has_integer_key = matches!(primary_key[..], [only] if is_integer(&definition.columns[only]));
    let is_plain_number = |key: &[u8]| !key.starts_with(b"0") && key.iter().all(u8::is_ascii_digit);
    if has_integer_key && records.iter().filter_map(|record| record.key.as_deref()).all(is_plain_number) {
        return Ok(Vec::new());
    }

    let table = WritableTable::new(definition, shard)?;
    let values = KeyDecoder::new(definition, shard)?.primary_keys(records, partition).map_err(internal)?;
    let of_column = |column: &usize| values.get(primary_key.iter().position(|at| at == column)?).cloned();
    Ok(table.keys(&Vec::from_iter(table.key.iter().filter_map(of_column)))?.hashes)
}
