//! Copies the subjects of the upstream schema registry with their ids and versions.
//!
//! A table rejects a record that is older than the version of its schema in the table's subject (decisions 91 and 139).
//! So the versions of a schema are copied before its first record in each topic.

use std::collections::BTreeSet;
use std::convert::Infallible;
use std::time::Duration;

use daybook_capture::{CaptureError, SourceContext};
use daybook_command::{Compatibility, MirrorAppend, SubjectRefusal, SubjectSettings};
use daybook_format::split_prefix;
use daybook_record::{batches, records};
use daybook_registry::{Deletion, Registry, RegistryError, WhichVersion};
use daybook_sink_target::{TargetOptions, exchange};
use daybook_types::{Schema, SchemaId, SchemaReference, SchemaType, SchemaVersion, TopicId};
use futures::future::try_join_all;
use parking_lot::Mutex;
use reqwest::{StatusCode, Url};
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::{Map, Value};

use crate::failure::failed;

const INTERVAL: Duration = Duration::from_secs(60);
const ANSWER_BYTES_MAX: usize = 32 << 20;
const CONCURRENT_SUBJECTS_MAX: usize = 8;
const REFERENCE_DEPTH_MAX: usize = 100;
/// Any binary key or value can look as if it had a schema id. Ids further above the known ones are not looked up.
const ID_DISTANCE_MAX: i32 = 200_000;
/// Beyond this number of unknown ids in one step, all subjects are copied instead.
const LOOKUPS_MAX: usize = 100;
/// Subjects of other contexts have ids of their own.
const CONTEXT_PREFIX: &str = ":.";

pub(crate) struct SchemaMirror<'a> {
    context: &'a SourceContext,
    local: Registry,
    http: reqwest::Client,
    url: Url,
    options: TargetOptions,
    seen: Mutex<Seen>,
}

/// What this run has compared with the upstream registry.
#[derive(Default)]
struct Seen {
    versions: BTreeSet<Version>,
    ids: BTreeSet<SchemaId>,
    uses: BTreeSet<SchemaUse>,
    /// Ids in records that it did not have, since the last copy of all subjects.
    absent: BTreeSet<SchemaId>,
}

/// A schema id in the keys or values of a topic. An id that is known from another subject can be new in theirs.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct SchemaUse {
    topic: TopicId,
    is_key: bool,
    id: SchemaId,
}

#[derive(Clone, Deserialize, PartialEq, Eq, PartialOrd, Ord)]
struct Version {
    subject: String,
    version: SchemaVersion,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Document {
    id: SchemaId,
    schema: String,
    schema_type: Option<String>,
    references: Option<Vec<SchemaReference>>,
    metadata: Option<Value>,
    rule_set: Option<Value>,
}

impl<'a> SchemaMirror<'a> {
    pub fn of(context: &'a SourceContext, options: &TargetOptions) -> Result<Option<Self>, CaptureError> {
        let Some(url) = options.parsed("registry_url").map_err(failed)? else { return Ok(None) };
        let (local, http) = (Registry::new(context.shard().clone().into()), options.http_client().map_err(failed)?);
        Ok(Some(Self { context, local, http, url, options: options.clone(), seen: Mutex::default() }))
    }

    pub async fn follow(&self) -> Result<Infallible, CaptureError> {
        loop {
            tokio::time::sleep(INTERVAL).await;
            self.copy_all().await?;
        }
    }

    pub async fn subjects(&self) -> Result<Vec<String>, CaptureError> {
        let found: Option<Vec<String>> = self.get(&["subjects"], true).await?;
        let all = found.ok_or_else(|| failed("registry_url is not the URL of a schema registry"))?;
        Ok(all.into_iter().filter(|subject| !subject.starts_with(CONTEXT_PREFIX)).collect())
    }

    pub async fn copy_all(&self) -> Result<(), CaptureError> {
        self.seen.lock().absent.clear();
        let (subjects, default) = (self.subjects().await?, self.compatibility(&["config"]).await?);

        let mut deleted = Vec::new();
        for part in subjects.chunks(CONCURRENT_SUBJECTS_MAX) {
            let copies: Vec<_> = part.iter().map(|subject| self.copy_subject(subject, default)).collect();
            deleted.extend(try_join_all(copies).await?.concat());
        }

        // Last, so that all references to these versions are known.
        for Version { subject, version } in deleted {
            let deletion =
                Deletion { version: Some(WhichVersion::Number(version)), is_permanent: false, is_forced: false };
            match self.local.delete(&subject, deletion).await {
                Err(error) if error.is_temporary() => return Err(failed(error)),
                // The version stays while another one refers to it.
                _ => {}
            }
        }
        Ok(())
    }

    /// Copies the schemas that the keys and values of `appends` name.
    pub async fn copy_used(&self, appends: &[MirrorAppend]) -> Result<(), CaptureError> {
        let uses = self.new_uses(appends);
        let ids: BTreeSet<SchemaId> = uses.iter().map(|used| used.id).collect();
        if ids.len() > LOOKUPS_MAX {
            self.copy_all().await?;
        } else {
            for id in ids {
                let found: Option<Vec<Version>> =
                    self.get(&["schemas", "ids", &id.to_string(), "versions"], true).await?;
                for version in found.unwrap_or_default() {
                    if !self.seen.lock().versions.contains(&version) {
                        self.copy_version(version).await?;
                    }
                }
            }
        }

        let mut seen = self.seen.lock();
        for used in uses {
            if seen.ids.contains(&used.id) {
                seen.uses.insert(used);
            } else {
                seen.absent.insert(used.id);
            }
        }
        Ok(())
    }

    fn new_uses(&self, appends: &[MirrorAppend]) -> BTreeSet<SchemaUse> {
        let seen = self.seen.lock();
        let id_max = seen.ids.last().map_or(0, |id| id.0).saturating_add(ID_DISTANCE_MAX);
        let is_new = |used: &SchemaUse| {
            (1..=id_max).contains(&used.id.0) && !seen.uses.contains(used) && !seen.absent.contains(&used.id)
        };

        let mut uses = BTreeSet::new();
        for append in appends {
            let topic = append.partition.topic;
            let decoded = batches(append.batches.clone()).flatten().filter_map(|(_, batch)| records(&batch).ok());
            for record in decoded.flat_map(|all| all.map_while(Result::ok)) {
                let parts = [(true, record.key), (false, record.value)].into_iter();
                let named =
                    parts.filter_map(|(is_key, part)| Some(SchemaUse { topic, is_key, id: split_prefix(&part?)?.0 }));
                uses.extend(named.filter(is_new));
            }
        }
        uses
    }

    /// Returns the versions that are soft deleted only upstream.
    async fn copy_subject(&self, subject: &str, default: Option<Compatibility>) -> Result<Vec<Version>, CaptureError> {
        let path = ["subjects", subject, "versions"];
        let all: Vec<SchemaVersion> = self.get(&path, true).await?.unwrap_or_default();
        let visible: Vec<SchemaVersion> = self.get(&path, false).await?.unwrap_or_default();
        let named = |version| Version { subject: subject.to_owned(), version };
        for version in &all {
            if !self.seen.lock().versions.contains(&named(*version)) {
                self.copy_version(named(*version)).await?;
            }
        }

        let compatibility = self.compatibility(&["config", subject]).await?.or(default);
        let local = self.context.shard().inspect_schemas(|subjects| subjects.state(subject));
        if compatibility.is_some_and(|level| level != local.settings.compatibility()) {
            let configured = self
                .local
                .configure(subject, move |now| Ok(SubjectSettings { compatibility, ..now.state.own_settings }));
            configured.await.map_err(failed)?;
        }

        let versions = local.visible(false).map(|each| each.version);
        Ok(versions.filter(|version| all.contains(version) && !visible.contains(version)).map(named).collect())
    }

    /// Copies its references first.
    async fn copy_version(&self, version: Version) -> Result<(), CaptureError> {
        let mut waiting = Vec::from_iter((!version.subject.starts_with(CONTEXT_PREFIX)).then_some(version));
        while let Some(next) = waiting.pop() {
            let (id, schema) = self.schema(&next).await?;
            let missing = (schema.references.iter())
                .map(|reference| Version { subject: reference.subject.clone(), version: reference.version })
                .find(|reference| !self.seen.lock().versions.contains(reference));
            if let Some(missing) = missing.filter(|_| waiting.len() < REFERENCE_DEPTH_MAX) {
                waiting.extend([next, missing]);
                continue;
            }

            self.local.import(&next.subject, next.version, id, schema).await.map_err(|error| refused(&next, &error))?;
            let mut seen = self.seen.lock();
            seen.ids.insert(id);
            seen.versions.insert(next);
        }
        Ok(())
    }

    async fn schema(&self, Version { subject, version }: &Version) -> Result<(SchemaId, Schema), CaptureError> {
        let invalid = |cause| failed(format!("version {version} of upstream subject {subject} {cause}"));
        let found: Option<Document> = self.get(&["subjects", subject, "versions", &version.to_string()], true).await?;
        let document = found.ok_or_else(|| invalid("does not exist"))?;

        let schema_type = SchemaType::from_name(document.schema_type.as_deref().unwrap_or("AVRO"));
        let parts = [("metadata", document.metadata), ("ruleSet", document.rule_set)].into_iter();
        let parts: Map<_, _> = parts.filter_map(|(name, part)| Some((name.to_owned(), part?))).collect();
        let schema = Schema {
            schema_type: schema_type.ok_or_else(|| invalid("is not in Avro, Protobuf or JSON Schema"))?,
            text: document.schema,
            references: document.references.unwrap_or_default(),
            annotations: (!parts.is_empty()).then(|| Value::Object(parts).to_string()),
        };
        Ok((document.id, schema))
    }

    async fn compatibility(&self, path: &[&str]) -> Result<Option<Compatibility>, CaptureError> {
        let config: Value = self.get(path, false).await?.unwrap_or_default();
        Ok(config["compatibilityLevel"].as_str().and_then(|name| name.parse().ok()))
    }

    /// `None` if the resource does not exist.
    async fn get<T: DeserializeOwned>(&self, path: &[&str], with_deleted: bool) -> Result<Option<T>, CaptureError> {
        let mut url = self.url.clone();
        url.path_segments_mut()
            .map_err(|()| failed("registry_url must begin with http:// or https://"))?
            .pop_if_empty()
            .extend(path);
        url.set_query(with_deleted.then_some("deleted=true"));
        let mut request = self.http.get(url);
        if let Some(user) = self.options.get("registry_user") {
            request = request.basic_auth(user, self.options.get("registry_password"));
        }

        let error =
            |cause: String| failed(format!("cannot read /{} from the schema registry: {cause}", path.join("/")));
        match exchange(request, ANSWER_BYTES_MAX).await.map_err(|cause| error(cause.to_string()))? {
            (StatusCode::NOT_FOUND, _) => Ok(None),
            (StatusCode::OK, body) => serde_json::from_slice(&body).map_err(|cause| error(cause.to_string())),
            (status, _) => {
                Err(error(status.to_string()).remedy("Check registry_url, registry_user and the user's rights."))
            }
        }
    }
}

fn refused(Version { subject, version }: &Version, error: &RegistryError) -> CaptureError {
    let what = format!("version {version} of upstream subject {subject} cannot be copied: {error}");
    match error {
        RegistryError::Refused(SubjectRefusal::VersionUnavailable { .. }) => {
            CaptureError::lost(what, "Delete that version permanently here, and resume the source.")
        }
        RegistryError::Refused(SubjectRefusal::IdUnavailable { .. }) => CaptureError::lost(
            what,
            "Mirror into a cluster that has not used this id, or reset registry_url and keep clients on the upstream registry.",
        ),
        _ => CaptureError::new(what),
    }
}
