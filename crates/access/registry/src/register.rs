//! Registers a schema as the next version of a subject, or finds the version that already has it.
//!
//! The schema is parsed, and compared with the earlier versions as the subject's level of compatibility requires. That
//! happens here and not in apply, because parsers are slow and change between releases. The command that is then
//! proposed names the revision of the subject that was read. If another change came first, apply refuses it, and the
//! registration starts again.
//!
//! A *subject* is a named list of versions of a schema, as in Confluent's registry. The methods extend two types of
//! `lib.rs`. `Registry::change` reads a subject, calls a closure that returns a result and perhaps a change, and
//! proposes that change, with the retries described above. A `SubjectReader` is the subject as it was read. Its
//! `state.visible(false)` lists the versions that are not deleted, and `visible(true)` all of them.
//!
//! The `canonical` text of a parsed schema is the form in which it is stored by default. The `normalized` text is equal
//! for equivalent schemas. *Annotations* are Confluent's metadata and rules.

use std::collections::BTreeSet;
use std::sync::Arc;

use daybook_command::{Compatibility, NewVersion, SubjectChange, SubjectMode, SubjectRefusal};
use daybook_format::schema::ParsedSchema;
use daybook_state::subject::{SubjectVersion, check_name};
use daybook_types::{Schema, SchemaId, SchemaKey, SchemaSource, SchemaType, SchemaVersion};
use md5::{Digest, Md5};
use serde_json::{Map, Value};
use uuid::Uuid;

use crate::{Registry, RegistryError, SubjectReader, WhichVersion};

/// After this many incompatibilities, the earlier versions are not compared.
const PROBLEMS_MAX: usize = 10;

#[derive(Clone, Debug, Default)]
pub struct Registration {
    pub schema: Arc<Schema>,
    /// Whether to store the normalized text, even if the subject's settings do not ask for it.
    pub normalizes: bool,
    /// Whether the registry's default level of compatibility is ignored. A level of the subject itself always applies.
    pub ignores_default_level: bool,
    /// For the mode IMPORT.
    pub id: Option<SchemaId>,
    pub version: Option<SchemaVersion>,
}

#[derive(Clone, Copy, Debug)]
pub struct Registered {
    pub id: SchemaId,
    pub guid: Uuid,
    pub version: SchemaVersion,
    /// False if the subject already had the schema.
    pub is_new: bool,
}

impl Registry {
    /// Adds a version, unless the subject has an equivalent one. Repeating the call is safe.
    pub async fn register(&self, subject: &str, schema: Schema) -> Result<Registered, RegistryError> {
        self.register_with(subject, Registration { schema: schema.into(), ..Registration::default() }).await
    }

    /// Stores a version of another registry unchanged, in any mode and without checks. Repeating the call is safe.
    pub async fn import(
        &self,
        subject: &str,
        version: SchemaVersion,
        id: SchemaId,
        schema: Schema,
    ) -> Result<(), RegistryError> {
        let new = NewVersion { version, id: Some(id), guid: guid_of(&schema), schema: Arc::new(schema) };
        let changed = self.change(subject, move |subject| {
            match subject.state.visible(true).find(|each| (each.version, each.id) == (version, id)) {
                None => Ok(((), Some(SubjectChange::Register(new.clone())))),
                Some(known) if subject.source(&known)?.schema == new.schema => Ok(((), None)),
                Some(_) => Err(SubjectRefusal::IdUnavailable { id }.into()),
            }
        });
        changed.await.map(drop)
    }

    pub async fn register_with(&self, subject: &str, request: Registration) -> Result<Registered, RegistryError> {
        check_name(subject)?;
        let changed = self.change(subject, move |subject| {
            let parsed = subject.parse(&request.schema)?;
            let candidates = subject.state.visible(false).filter(|each| {
                request.id.is_none_or(|id| id == each.id)
                    && request.version.is_none_or(|version| version == each.version)
            });
            if let Some(known) = subject.find(&request.schema, &parsed, candidates.collect())? {
                return Ok(((known.version, Some(known.id)), None));
            }

            let new = subject.new_version(&request, &parsed)?;
            Ok(((new.version, None), Some(SubjectChange::Register(new))))
        });
        let ((version, known), added) = changed.await?;

        let id = known.or(added.map(|added| added.id));
        let stored = id.and_then(|id| self.shard.schema(SchemaKey::Id(id))).ok_or(RegistryError::UnknownSchema)?;
        Ok(Registered { id: stored.id, guid: stored.guid, version, is_new: added.is_some() })
    }
}

/// These block; see [`crate::on_schema_thread`].
impl SubjectReader {
    /// The version that is equivalent to `schema`.
    pub fn look_up(&self, schema: &Arc<Schema>, includes_deleted: bool) -> Result<SubjectVersion, RegistryError> {
        let versions = self.versions(includes_deleted)?;
        self.find(schema, &self.parse(schema)?, versions)?.ok_or(RegistryError::UnknownSchema)
    }

    /// Why `schema` is incompatible with one version, or with those that a registration would compare.
    pub fn check(&self, schema: &Arc<Schema>, with: Option<WhichVersion>) -> Result<Vec<String>, RegistryError> {
        let versions = match with {
            None => self.state.visible(false).collect(),
            Some(WhichVersion::Latest) => self.state.visible(false).rev().take(1).collect(),
            Some(number) => vec![self.version(number, false)?],
        };
        self.problems(&self.parse(schema)?, &versions)
    }

    fn find(
        &self,
        schema: &Schema,
        parsed: &ParsedSchema,
        among: Vec<SubjectVersion>,
    ) -> Result<Option<SubjectVersion>, RegistryError> {
        // The first pass parses nothing. The second one also finds imported texts, and those that another release has printed.
        for parses in [false, true] {
            for version in among.iter().rev() {
                let source = self.source(version)?;
                let stored = &source.schema;
                let is_comparable = stored.schema_type == schema.schema_type
                    && BTreeSet::from_iter(&stored.references) == BTreeSet::from_iter(&schema.references)
                    && annotations_after(stored, schema) == stored.annotations;

                let has_same_text = [&schema.text, &parsed.canonical, &parsed.normalized].contains(&&stored.text);
                let is_equivalent = || ParsedSchema::new(&source).is_ok_and(|old| old.normalized == parsed.normalized);
                if is_comparable && (has_same_text || (parses && is_equivalent())) {
                    return Ok(Some(*version));
                }
            }
        }
        Ok(None)
    }

    fn new_version(&self, request: &Registration, parsed: &ParsedSchema) -> Result<NewVersion, RegistryError> {
        self.check_writable()?;
        let is_import = self.state.settings.mode() == SubjectMode::Import;
        if is_import != request.id.is_some() {
            return Err(RegistryError::IdAndMode);
        }

        let next = SchemaVersion(self.state.versions.last().map_or(1, |last| last.version.0.saturating_add(1)));
        let version = request.version.unwrap_or(next);
        let mut schema = Schema::clone(&request.schema);
        if !is_import {
            if version != next {
                return Err(RegistryError::NotNextVersion { next });
            }
            let is_checked = !request.ignores_default_level || self.state.own_settings.compatibility.is_some();
            self.follow_earlier_versions(&mut schema, parsed, is_checked)?;
        }

        // An import keeps its text, and with it its GUID. The exception is a Protobuf schema that was sent as an
        // encoded descriptor, which is recognized by its lack of `;` and `{`, and is stored as text.
        let is_descriptor = schema.schema_type == SchemaType::Protobuf && !schema.text.contains([';', '{']);
        if request.normalizes || (!is_import && self.state.settings.normalizes == Some(true)) {
            schema.text.clone_from(&parsed.normalized);
            schema.references.sort();
        } else if !is_import || is_descriptor {
            schema.text.clone_from(&parsed.canonical);
        }

        // The text that will be stored is parsed again, because a descriptor can contain what no text can express.
        let schema = Arc::new(schema);
        self.parse(&schema)?;
        Ok(NewVersion { version, id: request.id, guid: guid_of(&schema), schema })
    }

    fn follow_earlier_versions(
        &self,
        schema: &mut Schema,
        parsed: &ParsedSchema,
        is_checked: bool,
    ) -> Result<(), RegistryError> {
        let earlier: Vec<_> = self.state.visible(false).collect();
        let problems = if is_checked { self.problems(parsed, &earlier)? } else { Vec::new() };
        if !problems.is_empty() {
            let level = self.state.settings.compatibility();
            return Err(RegistryError::Incompatible { subject: self.name.clone(), level, problems });
        }

        if let Some(latest) = earlier.last() {
            schema.annotations = annotations_after(&self.source(latest)?.schema, schema);
        }
        Ok(())
    }

    fn problems(&self, new: &ParsedSchema, earlier: &[SubjectVersion]) -> Result<Vec<String>, RegistryError> {
        let (is_backward, is_forward, count) = match self.state.settings.compatibility() {
            Compatibility::None => (false, false, 0),
            Compatibility::Backward => (true, false, 1),
            Compatibility::BackwardTransitive => (true, false, earlier.len()),
            Compatibility::Forward => (false, true, 1),
            Compatibility::ForwardTransitive => (false, true, earlier.len()),
            Compatibility::Full => (true, true, 1),
            Compatibility::FullTransitive => (true, true, earlier.len()),
        };
        let is_lenient = self.state.settings.is_lenient == Some(true);

        let mut problems = Vec::new();
        for each in earlier.iter().rev().take(count) {
            let version = each.version;
            let old = ParsedSchema::new(&self.source(each)?)?;
            if is_backward && let Err(problem) = new.reads(&old, is_lenient) {
                problems.push(format!("the new schema cannot read data of version {version}: {problem}"));
            }
            if is_forward && let Err(problem) = old.reads(new, is_lenient) {
                problems.push(format!("version {version} cannot read data of the new schema: {problem}"));
            }
            if problems.len() >= PROBLEMS_MAX {
                break;
            }
        }
        Ok(problems)
    }

    fn parse(&self, schema: &Arc<Schema>) -> Result<ParsedSchema, RegistryError> {
        Ok(ParsedSchema::new(&self.shard.resolve_schema(Arc::clone(schema))?)?)
    }

    fn source(&self, version: &SubjectVersion) -> Result<SchemaSource, RegistryError> {
        Ok(self.shard.schema(SchemaKey::Id(version.id)).ok_or(RegistryError::UnknownSchema)?.source)
    }
}

/// A version inherits the metadata and the rules that it omits. Otherwise any serializer could remove a rule that encrypts a field.
fn annotations_after(earlier: &Schema, new: &Schema) -> Option<String> {
    let texts = [&earlier.annotations, &new.annotations].into_iter().flatten();
    let merged: Map<_, _> = texts.filter_map(|text| serde_json::from_str::<Map<_, _>>(text).ok()).flatten().collect();
    (!merged.is_empty()).then(|| Value::Object(merged).to_string())
}

/// Without annotations, this is the hash that Confluent's registry uses.
fn guid_of(schema: &Schema) -> Uuid {
    let mut hash = Md5::new();
    hash.update(&schema.text);
    for reference in &schema.references {
        hash.update(&reference.name);
        hash.update(&reference.subject);
        hash.update(reference.version.0.to_be_bytes());
    }

    hash.update(schema.annotations.as_deref().unwrap_or_default());
    Uuid::from_bytes(hash.finalize().into())
}
