//! `Subjects`, the content of the schema registry in memory, and the lookups in it.
//!
//! A *schema* has an id, by which records name it. A *subject*, such as `orders-value`, is a list of versions that each
//! point to a schema. The registry's API, the validation of produced records and SQL tables all read from here.
//! `change.rs` has the changes.
//!
//! A schema can *refer* to versions of other subjects, and its `targets` are the ids that these had when it was stored.
//! Its `guid` is its hash. `holders` has the subjects of each schema, and `referrers` the schemas that refer to each
//! version. The `revision` counts the changes of the registry, so that a command can be refused if its checks are
//! outdated.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use daybook_command::{RegistryRevision, SubjectRefusal, SubjectSettings};
use daybook_types::codec::Codec;
use daybook_types::{Lsn, RegisteredSchema, Schema, SchemaId, SchemaKey, SchemaSource, SchemaVersion, TimestampMs};
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use crate::subject::change::{SCHEMA_BYTES_MAX, limit};

/// The name under which the settings of the whole registry are stored.
pub const WHOLE_REGISTRY: &str = "";
/// The direct and indirect references of one schema, and their total size.
const DEPENDENCIES_MAX: usize = 256;
const DEPENDENCY_BYTES_MAX: usize = 4 * SCHEMA_BYTES_MAX;

#[derive(Debug, Default, PartialEq)]
pub struct Subjects {
    pub(crate) schemas: BTreeMap<SchemaId, Arc<StoredSchema>>,
    pub(crate) subjects: BTreeMap<Arc<str>, Arc<Subject>>,
    /// The entry that first registered a schema in a subject. No deletion removes it, because tables must continue to
    /// decode the same records.
    pub(crate) registrations: BTreeMap<(SchemaId, String), Lsn>,
    pub(crate) revision: RegistryRevision,
    /// The last change that can affect decisions about other subjects, or that left no subject to record it.
    pub(crate) general_revision: RegistryRevision,

    // Derived from the fields above.
    pub(crate) by_guid: BTreeMap<Uuid, SchemaId>,
    pub(crate) holders: BTreeMap<SchemaId, BTreeSet<Arc<str>>>,
    pub(crate) referrers: BTreeMap<(String, SchemaVersion), BTreeSet<SchemaId>>,
    pub(crate) schema_bytes: usize,

    // Since the last checkpoint.
    pub(crate) new_schemas: Vec<SchemaId>,
    pub(crate) new_registrations: Vec<(SchemaId, String)>,
    pub(crate) changed_subjects: BTreeSet<String>,
}

#[derive(Debug, PartialEq, Eq)]
pub struct StoredSchema {
    pub schema: Arc<Schema>,
    pub guid: Uuid,
    /// The entry that stored it.
    pub lsn: Lsn,
    /// One for each reference.
    pub(crate) targets: Vec<SchemaId>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Codec)]
pub(crate) struct Subject {
    pub revision: RegistryRevision,
    pub settings: SubjectSettings,
    /// Ascending.
    pub versions: Vec<SubjectVersion>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, Codec)]
pub struct SubjectVersion {
    pub version: SchemaVersion,
    pub id: SchemaId,
    /// Deleted, but not permanently.
    pub is_deleted: bool,
    pub lsn: Lsn,
    pub time: TimestampMs,
}

/// All that a decision about one subject depends on.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct SubjectState {
    /// Ascending.
    pub versions: Vec<SubjectVersion>,
    pub own_settings: SubjectSettings,
    /// With those of the whole registry as defaults.
    pub settings: SubjectSettings,
    pub read_at: RegistryRevision,
}

impl Subjects {
    pub fn id_of(&self, key: &SchemaKey) -> Option<SchemaId> {
        match key {
            SchemaKey::Id(id) => self.schemas.contains_key(id).then_some(*id),
            SchemaKey::Guid(guid) => self.by_guid.get(guid).copied(),
            SchemaKey::Latest(subject) => Some(self.versions(subject).iter().rfind(|each| !each.is_deleted)?.id),
            SchemaKey::Version(subject, version) => Some(self.version(subject, *version)?.id),
        }
    }

    pub fn schema(&self, id: SchemaId) -> Option<&Arc<StoredSchema>> {
        self.schemas.get(&id)
    }

    pub fn registered(&self, id: SchemaId) -> Option<RegisteredSchema> {
        let stored = self.schema(id)?;
        Some(RegisteredSchema { id, guid: stored.guid, source: self.source(&stored.schema, &stored.targets).ok()? })
    }

    /// Adds the schemas that the references of `schema` mean now.
    pub fn resolve(&self, schema: Arc<Schema>) -> Result<SchemaSource, SubjectRefusal> {
        self.source(&schema, &self.targets(&schema)?)
    }

    /// Every subject with its versions, by name.
    pub fn all(&self) -> impl Iterator<Item = (&Arc<str>, &[SubjectVersion])> {
        self.subjects.iter().map(|(name, subject)| (name, &subject.versions[..]))
    }

    pub fn versions(&self, subject: &str) -> &[SubjectVersion] {
        self.subjects.get(subject).map_or(&[], |subject| &subject.versions)
    }

    pub fn state(&self, subject: &str) -> SubjectState {
        let settings_of = |name: &str| self.subjects.get(name).map(|subject| subject.settings).unwrap_or_default();
        SubjectState {
            versions: self.versions(subject).to_vec(),
            own_settings: settings_of(subject),
            settings: settings_of(subject).or(settings_of(WHOLE_REGISTRY)),
            read_at: self.revision,
        }
    }

    /// The subjects with a version of this schema that is not permanently deleted.
    pub fn subjects_of(&self, id: SchemaId) -> impl Iterator<Item = &Arc<str>> {
        self.holders.get(&id).into_iter().flatten()
    }

    /// The entry that first registered the schema in a subject, even if that version has been deleted. If `pattern` ends
    /// in `*`, it stands for all subjects with that prefix.
    pub fn first_registration(&self, id: SchemaId, pattern: &str) -> Option<Lsn> {
        let Some(prefix) = pattern.strip_suffix('*') else {
            return self.registrations.get(&(id, pattern.to_owned())).copied();
        };
        let later = self.registrations.range((id, prefix.to_owned())..);
        later.take_while(|((other, name), _)| *other == id && name.starts_with(prefix)).map(|(_, lsn)| *lsn).min()
    }

    /// Whether `subject` is one of [`Self::subjects_of`].
    pub fn subject_has(&self, subject: &str, id: SchemaId) -> bool {
        self.holders.get(&id).is_some_and(|subjects| subjects.contains(subject))
    }

    /// The schemas that refer to a version, and that are themselves a version for which `counts` is true.
    pub fn referrers(
        &self,
        subject: &str,
        version: SchemaVersion,
        counts: impl Fn(&str, &SubjectVersion) -> bool,
    ) -> impl Iterator<Item = SchemaId> {
        let all = self.referrers.get(&(subject.to_owned(), version)).into_iter().flatten().copied();
        all.filter(move |id| {
            self.subjects_of(*id)
                .any(|name| self.versions(name).iter().any(|each| each.id == *id && counts(name, each)))
        })
    }

    pub(crate) fn version(&self, subject: &str, version: SchemaVersion) -> Option<&SubjectVersion> {
        let versions = self.versions(subject);
        versions.get(versions.binary_search_by_key(&version, |each| each.version).ok()?)
    }

    pub(crate) fn targets(&self, schema: &Schema) -> Result<Vec<SchemaId>, SubjectRefusal> {
        limit(schema.bytes(), SCHEMA_BYTES_MAX, "bytes in a schema")?;
        limit(schema.references.len(), DEPENDENCIES_MAX, "references")?;

        let targets = schema.references.iter().map(|reference| {
            let subject = &reference.subject;
            let version = reference.version;
            let found = self.version(subject, version).map(|found| found.id);
            found.ok_or_else(|| SubjectRefusal::UnknownReference { subject: subject.clone(), version })
        });
        targets.collect()
    }

    pub(crate) fn source(&self, schema: &Arc<Schema>, targets: &[SchemaId]) -> Result<SchemaSource, SubjectRefusal> {
        let mut dependencies = Vec::new();
        self.add_dependencies(schema, targets, &mut BTreeSet::new(), &mut dependencies)?;

        let bytes = dependencies.iter().map(|(_, schema)| schema.bytes()).sum();
        limit(bytes, DEPENDENCY_BYTES_MAX, "bytes in the references of a schema")?;
        Ok(SchemaSource { schema: Arc::clone(schema), dependencies })
    }

    /// If several references have the same name, the first one applies.
    fn add_dependencies<'s>(
        &'s self,
        schema: &'s Schema,
        targets: &[SchemaId],
        names: &mut BTreeSet<&'s str>,
        out: &mut Vec<(String, Arc<Schema>)>,
    ) -> Result<(), SubjectRefusal> {
        for (reference, id) in schema.references.iter().zip(targets) {
            if let Some(target) = self.schema(*id)
                && names.insert(&reference.name)
            {
                limit(names.len(), DEPENDENCIES_MAX, "references")?;
                self.add_dependencies(&target.schema, &target.targets, names, out)?;
                out.push((reference.name.clone(), Arc::clone(&target.schema)));
            }
        }
        Ok(())
    }

    pub(crate) fn insert_schema(&mut self, id: SchemaId, stored: StoredSchema) {
        // Imports can give one schema several ids. The choice must not depend on the order of a restore.
        let first = self.by_guid.entry(stored.guid).or_insert(id);
        if self.schemas.get(first).is_some_and(|other| (stored.lsn, id) < (other.lsn, *first)) {
            *first = id;
        }

        for reference in &stored.schema.references {
            self.referrers.entry((reference.subject.clone(), reference.version)).or_default().insert(id);
        }
        self.schema_bytes += stored.schema.bytes();
        self.schemas.insert(id, Arc::new(stored));
    }

    /// Replaces a subject. One without versions and settings is removed.
    pub(crate) fn put_subject(&mut self, name: &str, subject: Subject) {
        for old in self.subjects.remove(name).iter().flat_map(|old| &old.versions) {
            if self.holders.get_mut(&old.id).is_some_and(|names| names.remove(name) && names.is_empty()) {
                self.holders.remove(&old.id);
            }
        }

        let name: Arc<str> = name.into();
        for version in &subject.versions {
            self.holders.entry(version.id).or_default().insert(Arc::clone(&name));
        }
        if !subject.is_empty() {
            self.subjects.insert(name, Arc::new(subject));
        }
    }
}

impl Subject {
    pub fn is_empty(&self) -> bool {
        self.versions.is_empty() && self.settings == SubjectSettings::default()
    }
}

impl SubjectState {
    /// The versions that are not deleted, or with `includes_deleted` all.
    pub fn visible(&self, includes_deleted: bool) -> impl DoubleEndedIterator<Item = SubjectVersion> {
        self.versions.iter().copied().filter(move |each| includes_deleted || !each.is_deleted)
    }
}
