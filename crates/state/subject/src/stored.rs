//! The keys and values of the registry in the index store (`docs/formats/index.md`).

use std::mem::take;

use bytes::Bytes;
use daybook_codec::{DecodeError, Reader, decode, encode};
use daybook_command::{RegistryRevision, SubjectSettings, read_schema, write_schema};
use daybook_types::{Lsn, SchemaId, SchemaVersion, TimestampMs};

use crate::subjects::{StoredSchema, Subject, SubjectVersion, Subjects};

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
        let (ids, names) = (take(&mut self.new_schemas), take(&mut self.changed_subjects));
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

    /// Keys may come in any order.
    pub fn restore(&mut self, key: Bytes, value: Bytes) -> Result<(), DecodeError> {
        let mut key = Reader::new(key);
        match key.u8()? {
            REVISIONS => {
                let revisions = decode(value, FORMAT, |from| Ok([from.u64()?, from.u64()?]))?;
                [self.revision, self.general_revision] = revisions.map(RegistryRevision);
            }
            SCHEMA => self.insert_schema(SchemaId(key.i32()?), decode(value, FORMAT, read_stored_schema)?),
            SUBJECT => self.put_subject(&key.text()?, decode(value, FORMAT, read_subject)?),
            REGISTRATION => {
                let lsn = decode(value, FORMAT, |from| Ok(Lsn(from.u64()?)))?;
                self.registrations.insert((SchemaId(key.i32()?), key.text()?), lsn);
            }
            _ => return Err(DecodeError::Malformed),
        }
        key.expect_end()
    }

    fn revisions_pair(&self) -> Pair {
        let value = encode(FORMAT, |out| {
            out.u64(self.revision.0);
            out.u64(self.general_revision.0);
        });
        (Bytes::from_static(&[REVISIONS]), Some(value))
    }
}

fn schema_pair(id: SchemaId, stored: &StoredSchema) -> Pair {
    let value = encode(FORMAT, |out| {
        write_schema(out, stored.guid, &stored.schema);
        out.u64(stored.lsn.0);
        stored.targets.iter().for_each(|target| out.i32(target.0));
    });
    (encode(SCHEMA, |out| out.i32(id.0)), Some(value))
}

fn read_stored_schema(from: &mut Reader) -> Result<StoredSchema, DecodeError> {
    let ((guid, schema), lsn) = (read_schema(from)?, Lsn(from.u64()?));
    let targets = schema.references.iter().map(|_| from.i32().map(SchemaId)).collect::<Result<_, _>>()?;
    Ok(StoredSchema { schema, guid, lsn, targets })
}

fn registration_pair((id, subject): &(SchemaId, String), lsn: Lsn) -> Pair {
    let key = encode(REGISTRATION, |out| {
        out.i32(id.0);
        out.text(subject);
    });
    (key, Some(encode(FORMAT, |out| out.u64(lsn.0))))
}

fn subject_pair(name: &str, subject: Option<&Subject>) -> Pair {
    let value = subject.map(|subject| {
        encode(FORMAT, |out| {
            out.u64(subject.revision.0);
            subject.settings.write(out);

            out.count(subject.versions.len());
            for each in &subject.versions {
                out.i32(each.version.0);
                out.i32(each.id.0);
                out.bool(each.is_deleted);
                out.u64(each.lsn.0);
                out.i64(each.time.0);
            }
        })
    });
    (encode(SUBJECT, |out| out.text(name)), value)
}

fn read_subject(from: &mut Reader) -> Result<Subject, DecodeError> {
    Ok(Subject {
        revision: RegistryRevision(from.u64()?),
        settings: SubjectSettings::read(from)?,
        versions: from.list(|from| {
            Ok(SubjectVersion {
                version: SchemaVersion(from.i32()?),
                id: SchemaId(from.i32()?),
                is_deleted: from.bool()?,
                lsn: Lsn(from.u64()?),
                time: TimestampMs(from.i64()?),
            })
        })?,
    })
}
