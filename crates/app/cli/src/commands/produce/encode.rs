//! Implements `daybook produce --encode`. Each line is JSON, and is converted with the latest schema that the registry
//! has for the topic, such as one in Avro or Protobuf. The result begins with the id of that schema, as consumers with
//! a registry expect.

use std::borrow::Cow;

use anyhow::{Context, anyhow};
use clap::Args;
use daybook_client::http::Client;
use daybook_client::session::Session;
use daybook_format::Codec;
use daybook_types::SchemaKey;

#[derive(Debug, Args)]
pub struct EncodeArguments {
    /// Convert each value from JSON with the latest schema of the subject TOPIC-value, and each key if TOPIC-key exists.
    #[arg(long)]
    encode: bool,
    /// The subject of values, instead of TOPIC-value.
    #[arg(long, requires = "encode")]
    subject: Option<String>,
    /// The Protobuf message of values, instead of the first one in the schema.
    #[arg(long, requires = "encode", value_name = "NAME")]
    message: Option<String>,
}

/// The default changes nothing.
#[derive(Default)]
pub(super) struct LineEncoder {
    key: Option<Codec>,
    value: Option<Codec>,
    lines: u64,
}

impl LineEncoder {
    pub fn new(session: &Session, topic: &str, arguments: &EncodeArguments) -> anyhow::Result<Self> {
        if !arguments.encode {
            return Ok(Self::default());
        }

        let client = Client::new(session)?;
        let latest = |subject: &str, message| -> anyhow::Result<_> {
            let schema = client.wait(client.registry.schema(&SchemaKey::Latest(subject.to_owned())))?;
            Ok(schema.map(|schema| Codec::new(schema.id, &schema.source, message)).transpose()?)
        };

        let subject = arguments.subject.clone().unwrap_or_else(|| format!("{topic}-value"));
        let value = latest(&subject, arguments.message.as_deref())?
            .with_context(|| format!("the subject {subject} has no schema; add one with: daybook schema register"))?;
        Ok(Self { key: latest(&format!("{topic}-key"), None)?, value: Some(value), lines: 0 })
    }

    /// The key and the value of the next line.
    pub fn encode<'l>(
        &mut self,
        key: Option<&'l [u8]>,
        value: Option<&'l [u8]>,
    ) -> anyhow::Result<[Option<Cow<'l, [u8]>>; 2]> {
        self.lines += 1;

        let encode = |codec: &Option<Codec>, name: &str, json: Option<&'l [u8]>| match (codec, json) {
            (Some(codec), Some(json)) => codec
                .encode(json)
                .map(|bytes| Some(Cow::Owned(bytes)))
                .map_err(|cause| anyhow!("the {name} in line {} does not fit its schema: {cause}", self.lines)),
            _ => Ok(json.map(Cow::Borrowed)),
        };
        Ok([encode(&self.key, "key", key)?, encode(&self.value, "value", value)?])
    }
}
