//! Finds the registered schemas with which one HTTP request decodes or encodes records, and parses each only once.
//!
//! Decoding reveals the field names of a schema, and any producer can write any schema id. So, as in the registry
//! itself, the client needs READ on a subject that has the schema.
//!
//! A *subject* is a named list of versions of a schema. A *codec* is a parsed schema, which converts between its binary
//! format and JSON.

use std::collections::HashMap;

use daybook_auth::{Identity, Operation};
use daybook_format::Codec;
use daybook_handle::ShardHandle;
use daybook_listen::route::Problem;
use daybook_types::{SchemaId, SchemaKey};

const CODECS_MAX: usize = 64;

pub struct Codecs {
    shard: ShardHandle,
    client: Identity,
    parsed: HashMap<SchemaId, Result<Codec, String>>,
}

impl Codecs {
    pub fn new(shard: ShardHandle, client: Identity) -> Self {
        Self { shard, client, parsed: HashMap::new() }
    }

    /// The codec for the schema `id`, or the reason why it cannot be used. `None` if the id is not registered. Parses
    /// the schema when it is first used.
    pub fn get(&mut self, id: SchemaId) -> Option<Result<&Codec, String>> {
        if !self.parsed.contains_key(&id) {
            let codec = self.parse(id)?;
            if self.parsed.len() == CODECS_MAX {
                self.parsed.clear();
            }
            self.parsed.insert(id, codec);
        }
        Some(self.parsed.get(&id)?.as_ref().map_err(String::clone))
    }

    pub fn latest_of(&self, subject: &str) -> Result<SchemaId, Problem> {
        self.client.authorize_subject(Operation::Read, subject)?;

        let latest =
            self.shard.inspect_schemas(|all| Some(all.versions(subject).iter().rfind(|each| !each.is_deleted)?.id));
        latest
            .ok_or_else(|| Problem::unprocessable(format!("subject {subject} does not exist; register a schema first")))
    }

    fn parse(&self, id: SchemaId) -> Option<Result<Codec, String>> {
        let schema = self.shard.schema(SchemaKey::Id(id))?;
        let subjects: Vec<_> = self.shard.inspect_schemas(|all| all.subjects_of(id).cloned().collect());

        Some(match subjects.iter().any(|subject| self.client.allows_subject(Operation::Read, subject)) {
            true => Codec::new(id, &schema.source, None).map_err(|error| error.to_string()),
            false => Err(format!("this user does not have READ on a subject with the schema id {id}")),
        })
    }
}
