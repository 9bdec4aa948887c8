//! Encodes the schema registry as keys and values of the index store, for checkpoints (`docs/formats/index.md`).
//!
//! The first byte of a key says what it is: a schema, a subject with its versions, the first registration of a schema
//! in a subject, or the counters of changes. A checkpoint writes only what has changed. The lookup tables of the
//! registry are not stored, but rebuilt at a start.
//!
//! A *checkpoint* saves the replicated state in the *index store*, an embedded key-value store, so that a restart need
//! not apply the whole log. `Subjects` (`subjects.rs`) is the registry in memory, and a *subject* is a named list of
//! schema versions. Its `revision` counts all changes, and `general_revision` is the last one that can concern every
//! subject. A schema's `guid` is its hash, and its `targets` are the ids of the schemas to which it refers.

use std::mem::take;
use std::sync::Arc;

use bytes::Bytes;
use daybook_types::codec::{DecodeError, Reader, decode, encode};
use daybook_types::{Lsn, Schema, SchemaId};

use crate::subject::subjects::{StoredSchema, Subject, Subjects};

const FORMAT: u8 = 1;

// The first byte of a key.
const REVISIONS: u8 = 1;
const SCHEMA: u8 = 2;
const SUBJECT: u8 = 3;
const REGISTRATION: u8 = 4;

/// A key, and its value unless it is deleted.
type Pair = (Bytes, Option<Bytes>);

impl Subjects {
    /// What has changed since the last call.
    pub fn take_changes(&mut self) -> Vec<Pair> {
        let ids = take(&mut self.new_schemas);
        let names = take(&mut self.changed_subjects);
        let keys = take(&mut self.new_registrations);

        let schemas = ids.iter().map(|id| schema_pair(*id, &self.schemas[id]));
        let subjects = names.iter().map(|name| subject_pair(name, self.subjects.get(&**name).map(AsRef::as_ref)));
        let registrations = keys.iter().map(|key| registration_pair(key, self.registrations[key]));
        schemas.chain(subjects).chain(registrations).chain((!names.is_empty()).then(|| self.revisions_pair())).collect()
    }

    /// All of the current state. The call itself copies only pointers and names.
    pub fn encode_lazily(&self) -> impl Iterator<Item = Pair> + Send + use<> {
        let schemas = self.schemas.clone().into_iter().map(|(id, stored)| schema_pair(id, &stored));
        let subjects = self.subjects.clone().into_iter().map(|(name, subject)| subject_pair(&name, Some(&subject)));
        let registrations = self.registrations.clone().into_iter().map(|(key, lsn)| registration_pair(&key, lsn));
        schemas.chain(subjects).chain(registrations).chain([self.revisions_pair()])
    }

    /// Restores one key and value of a checkpoint. Keys may come in any order.
    pub fn restore(&mut self, key: Bytes, value: Bytes) -> Result<(), DecodeError> {
        let mut key = Reader::new(key);
        match key.u8()? {
            REVISIONS => {
                (self.revision, self.general_revision) = decode(value, FORMAT, Reader::get)?;
            }
            SCHEMA => self.insert_schema(key.get()?, decode(value, FORMAT, read_stored_schema)?),
            SUBJECT => self.put_subject(&key.text()?, decode(value, FORMAT, Reader::get)?),
            REGISTRATION => {
                let lsn = decode(value, FORMAT, Reader::get)?;
                self.registrations.insert(key.get()?, lsn);
            }
            _ => return Err(DecodeError::Malformed),
        }
        key.expect_end()
    }

    fn revisions_pair(&self) -> Pair {
        let value = encode(FORMAT, |out| out.put(&(self.revision, self.general_revision)));
        (Bytes::from_static(&[REVISIONS]), Some(value))
    }
}

fn schema_pair(id: SchemaId, stored: &StoredSchema) -> Pair {
    let value = encode(FORMAT, |out| {
        out.put(&stored.guid);
        out.put(&stored.schema);
        out.put(&stored.lsn);
        stored.targets.iter().for_each(|target| out.put(target));
    });
    (encode(SCHEMA, |out| out.put(&id)), Some(value))
}

fn read_stored_schema(from: &mut Reader) -> Result<StoredSchema, DecodeError> {
    let guid = from.get()?;
    let schema: Arc<Schema> = from.get()?;
    let lsn = from.get()?;
    let targets = schema.references.iter().map(|_| from.get::<SchemaId>()).collect::<Result<_, _>>()?;
    Ok(StoredSchema { schema, guid, lsn, targets })
}

fn registration_pair(key: &(SchemaId, String), lsn: Lsn) -> Pair {
    (encode(REGISTRATION, |out| out.put(key)), Some(encode(FORMAT, |out| out.put(&lsn))))
}

fn subject_pair(name: &str, subject: Option<&Subject>) -> Pair {
    let value = subject.map(|subject| encode(FORMAT, |out| out.put(subject)));
    (encode(SUBJECT, |out| out.text(name)), value)
}
