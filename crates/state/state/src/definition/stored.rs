//! `Definition`, which is what the log stores about one SQL object such as a table, a view or a sink, and its encoding
//! in a checkpoint.
//!
//! It has the text of the `CREATE` statement, an id that survives renames, the dependencies, the owner and the grants.
//! All kinds share one map of names. Connections and policies therefore get a suffix in their names, which the
//! functions here add and remove.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use daybook_command::{DefinitionChange, DefinitionId, DefinitionKind, Grantee, Privilege};
use daybook_types::codec::{Codec, DecodeError};
use daybook_types::{Lsn, TimestampMs};
use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::xxh3_64;

const FORMAT_VERSION: u8 = 2;

/// The name by which changes set the owner, the grants and the properties of the schema `public`.
pub const PUBLIC_SCHEMA: &str = "public.";
/// The property of a table with the name of its topic, if only SQL may write there.
pub const SQL_ONLY_TOPIC_KEY: &str = "sql_only_topic";
/// The property of a table with the id of the topic that was created with it.
pub const OWN_TOPIC_KEY: &str = "own_topic_id";
/// The property of a table with the name of the topic that it reads, if its owner was allowed to alter that topic. It
/// stays if the owner loses that right, so that a `REVOKE` deletes no rows.
pub const KEPT_TOPIC_KEY: &str = "kept_topic";
/// The property of a table that keeps all versions of its rows. It protects the topic that one of the two properties
/// above names.
pub const HISTORY_KEY: &str = "history";
/// The property of a table with the offsets before which it skips invalid records. It is empty for a new table. A table
/// from before [`daybook_types::RulesVersion::COMPLETE_READS`] lacks it, and skips all of them until it gets one.
pub const SKIPPED_RECORDS_KEY: &str = "skipped_records";
/// The property of a source or a sink that the server has paused. Its value names the [`ServerPause`].
const SERVER_PAUSE_KEY: &str = "paused_by_promotion";
const PAUSED_IN_COPY: &str = "copy";
const CONNECTION_SUFFIX: &str = " (connection)";
/// The name of a user or a role has no control characters.
const KEY_SEPARATOR: &str = "\u{1f}";

/// Why the server has paused a source or a sink. A statement must resume it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ServerPause {
    /// A standby has taken over, and the former cluster may still be running it.
    Promotion,
    /// This server is a copy of another one, which owns the objects in the other system.
    Copy,
}

/// A table, view or other object as it was defined.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Definition {
    pub id: DefinitionId,
    pub kind: DefinitionKind,
    pub name: String,
    /// The name with which it was created.
    pub first_name: String,
    /// The entry that created the definition. Distinguishes it from a later one with the same name.
    pub created: Lsn,
    pub created_at: TimestampMs,
    /// The entry that last changed its text; `created` if none did.
    pub altered: Lsn,
    /// The statement that made it.
    pub text: String,
    /// The current names of the definitions it depends on.
    pub uses: Vec<String>,
    /// One for each of `uses`.
    pub dependencies: Vec<Dependency>,
    /// A user or a role. `None` is the server.
    pub owner: Option<String>,
    /// No set is empty.
    pub grants: BTreeMap<Grantee, BTreeSet<Privilege>>,
    /// Only the SQL engine interprets them, except [`SQL_ONLY_TOPIC_KEY`], [`OWN_TOPIC_KEY`], [`KEPT_TOPIC_KEY`] and
    /// [`HISTORY_KEY`].
    pub properties: BTreeMap<String, String>,
}

/// What a name meant when the text of a definition was last stored.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, Codec)]
pub struct Dependency {
    pub id: DefinitionId,
    pub bound_name: String,
}

/// The name of the definition of a connection.
pub fn connection_name(connection: &str) -> String {
    format!("{connection}{CONNECTION_SUFFIX}")
}

/// The name of the definition of a policy. `table` is the name of a definition too.
pub fn policy_name(table: &str, policy: &str) -> String {
    format!("{table} (policy {policy})")
}

/// The key of a property that refers to users or roles. Deleting one of them removes the property.
pub fn property_key(prefix: &str, roles: &[&str]) -> String {
    [&[prefix], roles].concat().join(KEY_SEPARATOR)
}

impl Definition {
    /// A definition of the server, without dependencies.
    pub fn new(kind: DefinitionKind, name: String, text: String, created: Lsn) -> Self {
        Self {
            id: DefinitionId { created, number: xxh3_64(name.as_bytes()) },
            kind,
            first_name: name.clone(),
            name,
            created,
            created_at: TimestampMs(0),
            altered: created,
            text,
            uses: Vec::new(),
            dependencies: Vec::new(),
            owner: None,
            grants: BTreeMap::new(),
            properties: BTreeMap::new(),
        }
    }

    /// The inputs that were renamed since the text was stored, each with its name then and its name now.
    pub fn renamed_inputs(&self) -> impl Iterator<Item = (&str, &str)> {
        let names = self.dependencies.iter().zip(&self.uses);
        names.map(|(bound, name)| (bound.bound_name.as_str(), name.as_str())).filter(|(bound, name)| bound != name)
    }

    /// For a policy, the name of its table or view, and its own name there.
    pub fn as_policy(&self) -> Option<(&str, &str)> {
        let table = self.uses.first().filter(|_| self.kind == DefinitionKind::Policy)?;
        let policy = self.name.strip_prefix(table.as_str())?.strip_prefix(" (policy ")?.strip_suffix(')')?;
        Some((table, policy))
    }

    /// For a connection, the name that users know.
    pub fn as_connection(&self) -> Option<&str> {
        self.name.strip_suffix(CONNECTION_SUFFIX).filter(|_| self.kind == DefinitionKind::Connection)
    }

    /// Pauses a source or a sink, whatever its text says. A promotion does not make a copy the original.
    pub fn pause(&mut self, cause: ServerPause) {
        let value = self.properties.entry(SERVER_PAUSE_KEY.to_owned()).or_default();
        if cause == ServerPause::Copy {
            PAUSED_IN_COPY.clone_into(value);
        }
    }

    pub fn is_paused_by_server(&self) -> bool {
        self.properties.contains_key(SERVER_PAUSE_KEY)
    }

    /// Whether it is paused because this server is a copy. Nothing may then connect to its database or its target.
    pub fn belongs_to_original(&self) -> bool {
        self.properties.get(SERVER_PAUSE_KEY).is_some_and(|cause| cause == PAUSED_IN_COPY)
    }

    /// The change that undoes [`Self::pause`], if one is needed.
    pub fn end_of_server_pause(&self) -> Option<DefinitionChange> {
        self.is_paused_by_server().then(|| DefinitionChange::SetProperty {
            name: self.name.clone(),
            key: SERVER_PAUSE_KEY.to_owned(),
            value: None,
            must_exist: Vec::new(),
        })
    }

    /// The name for messages, without the suffix of a schema or a connection.
    pub fn shown_name(&self) -> &str {
        let schema = self.name.strip_suffix('.').filter(|_| self.kind == DefinitionKind::Schema);
        schema.or(self.as_connection()).unwrap_or(&self.name)
    }

    /// The properties whose keys [`property_key`] has made from `prefix`, each with its roles.
    pub fn properties_of_roles<'a>(&'a self, prefix: &'a str) -> impl Iterator<Item = (Vec<&'a str>, &'a str)> {
        self.properties.iter().filter_map(move |(key, value)| {
            let mut parts = key.split(KEY_SEPARATOR);
            (parts.next() == Some(prefix)).then(|| (parts.collect(), value.as_str()))
        })
    }

    pub fn encode(&self) -> Bytes {
        daybook_types::codec::encode(FORMAT_VERSION, |out| {
            out.put(&self.kind);
            out.put(&self.created);
            out.put(&self.created_at);
            out.put(&self.altered);
            out.put(&self.text);
            out.put(&self.uses);
            out.put(&self.id);
            out.put(&self.first_name);
            out.put(&self.dependencies);
            out.put(&self.owner);
            out.put(&self.grants);
            out.put(&self.properties);
        })
    }

    pub fn decode(name: String, bytes: Bytes) -> Result<Self, DecodeError> {
        daybook_types::codec::decode(bytes, FORMAT_VERSION, |from| {
            let mut stored = Self::new(from.get()?, name, String::new(), from.get()?);
            stored.created_at = from.get()?;
            stored.altered = from.get()?;
            stored.text = from.get()?;
            stored.uses = from.get()?;
            stored.id = from.get()?;
            stored.first_name = from.get()?;
            stored.dependencies = from.get()?;
            stored.owner = from.get()?;
            stored.grants = from.get()?;
            stored.properties = from.get()?;
            Ok(stored)
        })
    }
}

/// Whether [`property_key`] has made `key` with this role.
pub(crate) fn key_has_role(key: &str, role: &str) -> bool {
    key.split(KEY_SEPARATOR).skip(1).any(|part| part == role)
}
