//! Lets `daybook consume` print Avro and Protobuf records as JSON.
//!
//! Such a key or value begins with the id of its schema. If the schema registry has a subject for the topic, each
//! schema is fetched once and used to decode them. Otherwise the bytes are printed as they are, because other data can
//! begin in the same way.

use std::collections::HashMap;

use anyhow::Context;
use bytes::Bytes;
use clap::Args;
use daybook_client::http::Client;
use daybook_client::session::Session;
use daybook_format::{Codec, split_prefix};
use daybook_record::Record;
use daybook_types::{RegisteredSchema, SchemaId, SchemaKey};

const CODECS_MAX: usize = 1024;

#[derive(Debug, Args)]
pub struct DecodeArguments {
    /// Print the stored bytes. By default, keys and values are printed as JSON if the schema registry has the subject
    /// TOPIC-key or TOPIC-value.
    #[arg(long)]
    raw: bool,
    /// Decode values even without that subject, and stop at one that cannot be decoded.
    #[arg(long, conflicts_with = "raw")]
    decode: bool,
}

pub(super) struct RecordDecoder {
    /// The registry is found only when a record needs it, because other brokers have none.
    session: Session,
    topic: String,
    /// Whether keys and values have schemas. The registry is asked when the first one could.
    have_schemas: [Option<bool>; 2],
    is_strict: bool,
    has_warned: bool,
    /// `None` for an unknown id.
    codecs: HashMap<SchemaId, Option<Codec>>,
}

impl RecordDecoder {
    pub fn new(session: &Session, topic: &str, arguments: &DecodeArguments) -> Self {
        let raw = arguments.raw.then_some(false);
        Self {
            session: session.clone(),
            topic: topic.to_owned(),
            have_schemas: [raw, raw.or(arguments.decode.then_some(true))],
            is_strict: arguments.decode,
            has_warned: false,
            codecs: HashMap::new(),
        }
    }

    pub fn decode(&mut self, record: &mut Record) -> anyhow::Result<()> {
        for (part, (name, bytes)) in [("key", &mut record.key), ("value", &mut record.value)].into_iter().enumerate() {
            let Some(bytes) = bytes else { continue };

            let context = || format!("cannot decode the {name} at offset {}", record.offset);
            match self.replace(part, name, bytes).with_context(context) {
                Err(error) if self.is_strict => return Err(error),
                Err(error) if !self.has_warned => {
                    self.has_warned = true;
                    crate::standard_error::write(format!(
                        "warning: {error:#}; such records are printed as with --raw\n"
                    ));
                }
                _ => {}
            }
        }
        Ok(())
    }

    fn replace(&mut self, part: usize, name: &str, bytes: &mut Bytes) -> anyhow::Result<()> {
        let prefixed = split_prefix(bytes);
        if self.have_schemas[part].is_none() && prefixed.is_some() {
            let latest = self.schema(&SchemaKey::Latest(format!("{}-{name}", self.topic)));
            self.have_schemas[part] = Some(matches!(latest, Ok(Some(_))));
            latest.context("the schema registry (--http) did not answer")?;
        }
        if self.have_schemas[part] != Some(true) {
            return Ok(());
        }

        let (id, rest) = prefixed.context("it does not begin with a schema id")?;
        let json = self.codec(id)?.payload().to_json(rest).map_err(anyhow::Error::msg)?;
        *bytes = json.unwrap_or_default().into_owned().into();
        Ok(())
    }

    fn schema(&self, key: &SchemaKey) -> anyhow::Result<Option<RegisteredSchema>> {
        let client = Client::new(&self.session)?;
        Ok(client.wait(client.registry.schema(key))?)
    }

    fn codec(&mut self, id: SchemaId) -> anyhow::Result<&Codec> {
        if !self.codecs.contains_key(&id) {
            if self.codecs.len() == CODECS_MAX {
                self.codecs.clear();
            }

            let schema = self.schema(&SchemaKey::Id(id))?;
            self.codecs.insert(id, schema.map(|schema| Codec::new(id, &schema.source, None)).transpose()?);
        }
        self.codecs[&id].as_ref().with_context(|| format!("schema {id} is not registered"))
    }
}
