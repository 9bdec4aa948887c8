//! Applies `ChangeSubject`, which registers a schema, deletes versions or changes settings in the schema registry. A
//! *subject* is a named list of schema versions, such as `orders-value`.
//!
//! The proposer has already parsed the schema and checked its compatibility, which would take too long here. Apply
//! refuses the command if the subject has changed since then, and assigns the id of a new schema. A refused command
//! changes nothing. All members must refuse the same commands, so the limits can change only with a new version of the
//! rules of apply.
//!
//! `Subjects` (`subjects.rs`) is the whole registry in memory. `schemas` has them by id, and `by_guid` finds an id by
//! the hash of its schema. `registrations` has the LSN at which a subject first had a schema, and is never shortened.
//! `WHOLE_REGISTRY` is the name under which the global settings are stored. `new_schemas`, `new_registrations` and
//! `changed_subjects` list what the next checkpoint must write to disk. `command.read_at` is the revision at which the
//! proposer has made its checks.

use std::collections::BTreeSet;
use std::sync::Arc;

use daybook_command::{ChangeSubject, NewVersion, SubjectChange, SubjectRefusal, SubjectSettings, VersionAdded};
use daybook_types::{Lsn, SchemaId, SchemaVersion, TimestampMs};
use uuid::Uuid;

use crate::subject::subjects::{StoredSchema, Subject, SubjectVersion, Subjects, WHOLE_REGISTRY};

/// Confluent's registry has about the same limit, because it stores a schema in one Kafka record.
pub const SCHEMA_BYTES_MAX: usize = 1024 * 1024;
/// All of the registry is in memory.
const ALL_SCHEMA_BYTES_MAX: usize = 512 * 1024 * 1024;
const SCHEMAS_MAX: usize = 1_000_000;
/// Pairs of a schema and a subject that has ever had it.
const REGISTRATIONS_MAX: usize = 2 * SCHEMAS_MAX;
const SUBJECTS_MAX: usize = 100_000;
const VERSIONS_MAX: usize = 10_000;
const NAME_BYTES_MAX: usize = 1024;

impl Subjects {
    pub fn change(
        &mut self,
        command: &ChangeSubject,
        lsn: Lsn,
        time: TimestampMs,
    ) -> Result<Option<VersionAdded>, SubjectRefusal> {
        let name = command.subject.as_str();
        let mut subject = self.subjects.get(name).map(|subject| Subject::clone(subject)).unwrap_or_default();
        // The *revision* counts the changes of the registry. `general_revision` is the last change that can concern any
        // subject, such as a global setting or a permanent deletion.
        if subject.revision.max(self.general_revision) > command.read_at {
            return Err(SubjectRefusal::Outdated);
        }

        let mut is_general = name == WHOLE_REGISTRY && matches!(command.change, SubjectChange::Configure(_));
        if subject.is_empty() && !is_general {
            check_name(name)?;
            limit(self.subjects.len() + 1, SUBJECTS_MAX, "subjects")?;
        }

        let mut added = None;
        match &command.change {
            SubjectChange::Register(new) => {
                check_name(name)?;
                added = Some(self.register(name, &mut subject, new, lsn, time)?);
            }
            SubjectChange::Delete { versions, is_permanent } => {
                self.delete(name, &mut subject, versions, *is_permanent)?;
                is_general = *is_permanent;
            }
            SubjectChange::Configure(settings) => subject.settings = *settings,
        }

        self.revision.0 += 1;
        subject.revision = self.revision;
        if is_general || subject.is_empty() {
            self.general_revision = self.revision;
        }
        self.put_subject(name, subject);
        self.changed_subjects.insert(name.to_owned());
        Ok(added)
    }

    fn register(
        &mut self,
        name: &str,
        subject: &mut Subject,
        new: &NewVersion,
        lsn: Lsn,
        time: TimestampMs,
    ) -> Result<VersionAdded, SubjectRefusal> {
        let version = new.version;
        let index = subject.versions.binary_search_by_key(&version, |each| each.version).err();
        let index = index.filter(|_| version.0 > 0).ok_or(SubjectRefusal::VersionUnavailable { version })?;
        limit(subject.versions.len() + 1, VERSIONS_MAX, "versions in a subject")?;
        limit(self.registrations.len() + 1, REGISTRATIONS_MAX, "registrations")?;

        let id = self.store(new, lsn)?;
        subject.versions.insert(index, SubjectVersion { version, id, is_deleted: false, lsn, time });

        let key = (id, name.to_owned());
        let is_new_in_subject = !self.registrations.contains_key(&key);
        if is_new_in_subject {
            self.registrations.insert(key.clone(), lsn);
            self.new_registrations.push(key);
        }
        Ok(VersionAdded { id, is_new_in_subject })
    }

    fn store(&mut self, new: &NewVersion, lsn: Lsn) -> Result<SchemaId, SubjectRefusal> {
        // `targets` are the ids of the schemas that it refers to. The `guid` is a hash of the schema, so that an equal
        // schema gets the same id again.
        let targets = self.targets(&new.schema)?;
        // This only checks the limits on the number and the size of the indirect references.
        self.source(&new.schema, &targets)?;
        let differs =
            |id: &SchemaId| self.schema(*id).is_some_and(|old| old.schema != new.schema || old.targets != targets);

        // Different schemas have the same hash if, for example, a version that they refer to was deleted and registered again.
        let mut guid = new.guid;
        while self.by_guid.get(&guid).is_some_and(differs) {
            guid = Uuid::from_u128(guid.as_u128().wrapping_add(1));
        }

        let id = new.id.or_else(|| self.by_guid.get(&guid).copied()).unwrap_or_else(|| self.unused_id());
        if id.0 < 0 || differs(&id) {
            return Err(SubjectRefusal::IdUnavailable { id });
        }

        if !self.schemas.contains_key(&id) {
            limit(self.schemas.len() + 1, SCHEMAS_MAX, "schemas")?;
            limit(self.schema_bytes + new.schema.bytes(), ALL_SCHEMA_BYTES_MAX, "bytes in all schemas")?;
            self.insert_schema(id, StoredSchema { schema: Arc::clone(&new.schema), guid, lsn, targets });
            self.new_schemas.push(id);
        }
        Ok(id)
    }

    /// The id after the highest one. If an import has used the highest possible id, the lowest unused one.
    fn unused_id(&self) -> SchemaId {
        let mut id = self.schemas.last_key_value().and_then(|(last, _)| last.0.checked_add(1)).unwrap_or(1);
        while self.schemas.contains_key(&SchemaId(id)) {
            id += 1;
        }
        SchemaId(id)
    }

    fn delete(
        &self,
        name: &str,
        subject: &mut Subject,
        versions: &[SchemaVersion],
        is_permanent: bool,
    ) -> Result<(), SubjectRefusal> {
        limit(versions.len(), VERSIONS_MAX, "versions in a subject")?;
        let versions: BTreeSet<_> = versions.iter().copied().collect();

        // Clients can still fetch a schema after its soft deletion, and then need its references.
        let remains = |holder: &str, other: &SubjectVersion| {
            (is_permanent || !other.is_deleted) && !(holder == name && versions.contains(&other.version))
        };
        for version in versions.iter().copied() {
            if let Some(by) = self.referrers(name, version, remains).next() {
                return Err(SubjectRefusal::Referenced { version, by });
            }
        }

        subject.versions.retain_mut(|each| {
            let is_chosen = versions.contains(&each.version);
            each.is_deleted |= is_chosen;
            !(is_chosen && is_permanent)
        });
        if subject.versions.is_empty() {
            subject.settings = SubjectSettings::default();
        }
        Ok(())
    }
}

pub fn check_name(subject: &str) -> Result<(), SubjectRefusal> {
    let is_valid =
        (1..=NAME_BYTES_MAX).contains(&subject.len()) && !subject.bytes().any(|byte| byte.is_ascii_control());
    if is_valid { Ok(()) } else { Err(SubjectRefusal::InvalidName { max: NAME_BYTES_MAX }) }
}

pub(crate) fn limit(count: usize, max: usize, what: &'static str) -> Result<(), SubjectRefusal> {
    if count <= max { Ok(()) } else { Err(SubjectRefusal::Limit { what, max }) }
}
