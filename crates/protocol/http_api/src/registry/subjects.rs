//! The routes below `/subjects` and `/compatibility` of the schema registry.
//!
//! A *subject* is a named list of versions of a schema, such as `orders-value`. These handlers list, show, register and
//! delete versions, and test whether a new schema would be compatible. They check the rights and convert the JSON, and
//! `daybook_registry` does the work.
//!
//! A deleted version is only marked, until it is deleted permanently. `call.lists(is_deleted)` says whether the request
//! wants such an item. `call.read_subject` checks READ and loads the subject of the path. `call.audited` makes a change
//! and records it in the audit topic.

use std::sync::Arc;

use axum::body::Body;
use daybook_auth::Operation;
use daybook_registry::{
    Deletion, Registered, Registration, Registry, RegistryError, SchemaDocument, WhichVersion, on_schema_thread,
};
use daybook_state::subject::SubjectVersion;
use daybook_types::SchemaVersion;

use crate::registry::call::{Call, Reply, SchemaText, reply};
use crate::registry::documents::CompatibilityResult;
use crate::registry::error_code::{ApiError, INVALID_SCHEMA};

pub async fn list(call: Call) -> Reply<Vec<String>> {
    let mut names = call.readable_subjects().await?;
    names.retain(|name| {
        // A subject counts as deleted if all its versions are, because `false` is less than `true`.
        let is_deleted = call.shard.inspect_schemas(|all| all.versions(name).iter().map(|each| each.is_deleted).min());
        is_deleted.is_some_and(|is_deleted| call.lists(is_deleted))
    });
    reply(call.page(names.iter().map(ToString::to_string)))
}

pub async fn versions(call: Call) -> Reply<Vec<i32>> {
    let versions = call.read_subject().await?.versions(call.lists(true))?;
    reply(call.page(versions.iter().filter(|each| call.lists(each.is_deleted)).map(|each| each.version.0)))
}

pub async fn show(call: Call) -> Reply<SchemaDocument> {
    reply(document(&call, named_version(&call).await?).await?)
}

pub async fn text(call: Call) -> Result<SchemaText, ApiError> {
    Ok(SchemaText(document(&call, named_version(&call).await?).await?.schema))
}

pub async fn referrers(call: Call) -> Reply<Vec<i32>> {
    let version = named_version(&call).await?.version;
    let ids =
        call.shard.inspect_schemas(|all| call.page(all.referrers(&call.path.subject, version, |_, by| !by.is_deleted)));
    reply(ids.iter().map(|id| id.0).collect())
}

/// The latest version whose metadata has the given properties.
pub async fn with_metadata(call: Call) -> Reply<SchemaDocument> {
    let versions = call.read_subject().await?.versions(call.flag("deleted"))?;
    for version in versions.into_iter().rev() {
        let document = document(&call, version).await?;
        let property = |key: &str| document.metadata.as_ref()?.get("properties")?.get(key)?.as_str();
        if call.parameters("key").zip(call.parameters("value")).all(|(key, value)| property(key) == Some(value)) {
            return reply(document);
        }
    }
    Err(RegistryError::UnknownSchema.into())
}

pub async fn register(mut call: Call, body: Body) -> Reply<SchemaDocument> {
    call.authorize(Operation::Write)?;
    let request = read_registration(&mut call, body).await?;

    let register = |registry: Registry, name: String| async move { registry.register_with(&name, request).await };
    let (call, done) = call.audited("register_schema", |done: &Registered| done.is_new, register).await?;
    reply(call.document(done.id, Some((&call.path.subject, done.version))).await?)
}

pub async fn look_up(mut call: Call, body: Body) -> Reply<SchemaDocument> {
    let subject = call.read_subject().await?;
    let includes_deleted = call.flag("deleted");
    let schema = read_registration(&mut call, body).await?.schema;

    let found = on_schema_thread(move || subject.look_up(&schema, includes_deleted)).await?;
    reply(document(&call, found).await?)
}

pub async fn check(mut call: Call, body: Body) -> Reply<CompatibilityResult> {
    let subject = call.read_subject().await?;
    let version = call.version()?;
    let schema = read_registration(&mut call, body).await?.schema;

    let problems = on_schema_thread(move || subject.check(&schema, version)).await?;
    reply(CompatibilityResult {
        is_compatible: problems.is_empty(),
        messages: call.flag("verbose").then_some(problems),
    })
}

pub async fn delete(call: Call) -> Reply<Vec<i32>> {
    reply(delete_versions(call).await?)
}

pub async fn delete_version(call: Call) -> Reply<Option<i32>> {
    reply(delete_versions(call).await?.first().copied())
}

async fn delete_versions(call: Call) -> Result<Vec<i32>, ApiError> {
    call.authorize(Operation::Delete)?;
    let deletion =
        Deletion { version: call.version()?, is_permanent: call.flag("permanent"), is_forced: call.flag("force") };

    let action = if deletion.is_permanent { "delete_schema_permanently" } else { "delete_schema" };
    let deleted =
        call.audited(action, |_| true, |registry, name| async move { registry.delete(&name, deletion).await });
    let (_, versions) = deleted.await?;
    Ok(versions.iter().map(|version| version.0).collect())
}

async fn named_version(call: &Call) -> Result<SubjectVersion, ApiError> {
    let subject = call.read_subject().await?;
    let which = call.version()?.unwrap_or(WhichVersion::Latest);
    Ok(subject.version(which, call.flag("deleted") && which != WhichVersion::Latest)?)
}

async fn document(call: &Call, version: SubjectVersion) -> Result<SchemaDocument, ApiError> {
    call.document(version.id, Some((&call.path.subject, version.version))).await
}

async fn read_registration(call: &mut Call, body: Body) -> Result<Registration, ApiError> {
    let document: SchemaDocument = call.body(body).await?;
    // Clients send 0 or -1 for "none".
    let id = document.id.filter(|id| id.0 > 0);
    let version = document.version.filter(|version| version.0 > 0);
    let mut schema = document.into_schema().map_err(|reason| ApiError::new(INVALID_SCHEMA, reason))?;

    for reference in &mut schema.references {
        // Answers and error messages can reveal the content of a reference.
        call.caller.authorize_subject(Operation::Read, &reference.subject)?;
        if reference.version == SchemaVersion(-1) {
            let subject = call.registry.subject(&reference.subject).await?;
            reference.version = subject.version(WhichVersion::Latest, false)?.version;
        }
    }
    Ok(Registration {
        schema: Arc::new(schema),
        normalizes: call.flag("normalize"),
        ignores_default_level: false,
        id,
        version,
    })
}
