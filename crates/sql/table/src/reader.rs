//! Finds the schema with which the key or the value of a record must be decoded.
//!
//! A table either has one fixed format, or uses the schema registry. In the second case, each record begins with the id
//! of its schema, and [`Reader`] loads and caches that schema.
//!
//! All servers of a cluster must get the same rows, whenever they read a record. So a schema counts only if it was
//! registered in the table's subject before the record was written, before the table was created, or no later than the
//! table's own schema. Any other record is invalid. `REFRESH SCHEMA` gives the table a later schema, and so repairs the
//! records that came before their schemas.
//!
//! A schema of another subject is never used. The author of the table needs the right to read only its own subject, and
//! the rows would reveal the fields of the other schema.

use std::borrow::Cow;
use std::collections::BTreeMap;

use daybook_format::{Codec, Format, Mismatch, Payload, RegistryFormat, SchemaError, split_prefix};
use daybook_handle::ShardClient;
use daybook_record::Record;
use daybook_text::SqlError;
use daybook_types::{Lsn, Offset, PartitionId, SchemaId};

use crate::schema_headers::UNKNOWN_SCHEMA;
use crate::subject::{codec_of, reader_of, schema_of};

/// The parsed schemas that one reader keeps.
const CODECS_MAX: usize = 256;

/// Reads the keys or the values of one table.
#[derive(Debug)]
pub(crate) enum Reader {
    /// One schema, and the id in the prefix if there is one.
    Fixed(Payload, Option<SchemaId>),
    Registry(Box<Writers>),
}

/// The schemas with which producers have written the records, as far as they are loaded.
#[derive(Debug)]
pub(crate) struct Writers {
    shard: ShardClient,
    format: RegistryFormat,
    subject: String,
    /// The schemas up to this LSN count for all records. 0 if the table is not in the log yet.
    accepted_up_to: Lsn,
    /// The table's own schema. As in Avro, it is the *reader's* schema, to which each *writer's* schema is converted.
    reader: Option<Codec>,
    known: BTreeMap<SchemaId, WriterCodec>,
}

#[derive(Debug)]
struct WriterCodec {
    codec: Result<Codec, Mismatch>,
    /// The LSN of the registration, if the table is older.
    registered: Option<Lsn>,
    /// For each partition, the first offset that was written after the registration.
    first: BTreeMap<PartitionId, Offset>,
}

impl Reader {
    /// `subject` matters only for a format that uses the registry.
    pub fn new(format: &Format, subject: String, created: Lsn, shard: &ShardClient) -> Result<Self, SqlError> {
        let id = match format {
            Format::Registry(format) => {
                let reader = reader_of(format, shard)?;
                let pinned = format.reader.and_then(|id| shard.first_registration(id, subject.clone()));
                let accepted_up_to = if created == Lsn(0) { created } else { created.max(pinned.unwrap_or_default()) };
                let known = BTreeMap::new();
                return Ok(Self::Registry(Box::new(Writers {
                    shard: shard.clone(),
                    format: format.clone(),
                    subject,
                    accepted_up_to,
                    reader,
                    known,
                })));
            }
            Format::Avro { id, .. } | Format::Protobuf { id, .. } => *id,
            Format::Json | Format::Text | Format::Bytes => None,
        };
        Ok(Self::Fixed(payload_of(format)?, id))
    }

    /// The decoder for `bytes` of the record at this position, and the bytes after the prefix.
    #[inline]
    pub fn open<'r>(
        &mut self,
        bytes: &'r [u8],
        partition: PartitionId,
        offset: Offset,
    ) -> Result<(&Payload, &'r [u8]), Mismatch> {
        let split = || split_prefix(bytes).ok_or("the value does not begin with a schema id");
        match self {
            Self::Fixed(Payload::Json, _) if split().is_ok() => {
                Err("the value is not valid JSON; if it has a schema id, declare FORMAT … USING REGISTRY".to_owned())
            }
            Self::Fixed(payload, None) => Ok((payload, bytes)),
            Self::Fixed(payload, Some(declared)) => match split()? {
                (id, rest) if id == *declared => Ok((payload, rest)),
                (id, _) => Err(format!("the value has the schema id {id}, but the table declares PREFIX {declared}")),
            },
            Self::Registry(writers) => {
                let (id, rest) = split()?;
                Ok((writers.codec(id, partition, offset)?.payload(), rest))
            }
        }
    }

    /// The value of a record. `None` if it is invalid.
    pub fn json_of<'r>(&mut self, record: &'r Record, partition: PartitionId) -> Option<Cow<'r, str>> {
        let (payload, bytes) = self.open(record.value.as_deref()?, partition, record.offset).ok()?;
        payload.to_json(bytes).ok()?
    }
}

impl Writers {
    fn codec(&mut self, id: SchemaId, partition: PartitionId, offset: Offset) -> Result<&Codec, Mismatch> {
        if !self.known.contains_key(&id)
            && let Some(lsn) = self.shard.first_registration(id, self.subject.clone())
        {
            self.load(id, lsn);
        }

        let subject = &self.subject;
        let unknown = || {
            let schema =
                if id == UNKNOWN_SCHEMA { "the schema in the header".to_owned() } else { format!("schema {id}") };
            format!("{schema} was not registered in the subject \"{subject}\" when the record was written")
        };
        let writer = self.known.get_mut(&id).ok_or_else(unknown)?;
        // A record below the end that its partition had at the registration is older than its schema.
        if let Some(lsn) = writer.registered
            && offset < *writer.first.entry(partition).or_insert_with(|| self.shard.end_at_registration(partition, lsn))
        {
            return Err(unknown());
        }
        writer.codec.as_ref().map_err(Clone::clone)
    }

    fn load(&mut self, id: SchemaId, lsn: Lsn) {
        if self.known.len() == CODECS_MAX {
            self.known.pop_first();
        }

        let codec = schema_of(id, &self.shard).and_then(|schema| codec_of(&schema, &self.format, self.reader.as_ref()));
        let registered = (self.accepted_up_to != Lsn(0) && lsn > self.accepted_up_to).then_some(lsn);
        self.known.insert(
            id,
            WriterCodec { codec: codec.map_err(|error| error.message), registered, first: BTreeMap::new() },
        );
    }
}

/// Fails if the format has an invalid schema text. Without the registry, a value with a schema id is only bytes.
pub(crate) fn payload_of(format: &Format) -> Result<Payload, SqlError> {
    match format {
        Format::Json => Ok(Payload::Json),
        Format::Text | Format::Bytes | Format::Registry(_) => Ok(Payload::Whole),
        Format::Avro { schema, .. } => Payload::avro(schema).map_err(invalid_schema),
        Format::Protobuf { schema, message, id } => {
            Payload::protobuf(schema, message, id.is_some()).map_err(invalid_schema)
        }
    }
}

pub(crate) fn invalid_schema(cause: SchemaError) -> SqlError {
    let error = SqlError::syntax(cause.to_string());
    match cause {
        SchemaError::UnknownMessage { defined, .. } => {
            error.with_hint(format!("The schema defines {}.", defined.join(", ")))
        }
        SchemaError::Avro(_) | SchemaError::Protobuf(_) | SchemaError::Json => error,
    }
}
