//! The routes below `/schemas` of the schema registry. With them, a consumer fetches the schema whose id or GUID it has
//! found in a record.
//!
//! Rights belong to *subjects*, which are named lists of schemas. So a client needs READ on one of the subjects that
//! have the schema.
//!
//! `catch_up_unless_cut_off` waits until this member has applied all acknowledged writes. A member that serves reads
//! after losing the primary region does not wait. `inspect_schemas` reads this member's copy of the registry.
//! `call.lists` says whether the request wants an item, given whether it is marked as deleted.

use std::sync::Arc;

use daybook_auth::{Operation, Resource};
use daybook_registry::{RegistryError, SchemaDocument};
use daybook_types::{SchemaId, SchemaKey, SchemaVersion};

use crate::registry::call::{Call, Reply, SchemaText, reply};
use crate::registry::documents::SchemaUse;
use crate::registry::error_code::{ApiError, TOO_LARGE};

const LIST_BYTES_MAX: usize = 64 * 1024 * 1024;

pub async fn show(call: Call) -> Reply<SchemaDocument> {
    let (id, _) = find(&call).await?;
    reply(call.document(id, None).await?)
}

pub async fn text(call: Call) -> Result<SchemaText, ApiError> {
    let (id, _) = find(&call).await?;
    Ok(SchemaText(call.document(id, None).await?.schema))
}

pub async fn subjects(call: Call) -> Reply<Vec<String>> {
    let mut names: Vec<_> = uses(&call).await?.into_iter().map(|(name, _)| name.to_string()).collect();
    names.dedup();
    reply(call.page(names))
}

pub async fn versions(call: Call) -> Reply<Vec<SchemaUse>> {
    let uses = uses(&call).await?.into_iter();
    reply(call.page(uses.map(|(subject, version)| SchemaUse { subject: subject.to_string(), version: version.0 })))
}

pub async fn list(call: Call) -> Reply<Vec<SchemaDocument>> {
    let subjects = call.readable_subjects().await?;
    let page = call.page(subjects.into_iter().flat_map(|name| {
        let mut versions = call.shard.inspect_schemas(|all| all.versions(&name).to_vec());
        versions.retain(|each| call.lists(each.is_deleted));
        let skipped = if call.flag("latestOnly") { versions.len().saturating_sub(1) } else { 0 };
        versions.into_iter().skip(skipped).map(move |each| (Arc::clone(&name), each))
    }));

    let mut documents = Vec::new();
    let mut bytes = 0;
    for (name, each) in page {
        bytes += name.len() + call.shard.inspect_schemas(|all| all.schema(each.id).map_or(0, |of| of.schema.bytes()));
        if bytes > LIST_BYTES_MAX {
            return Err(ApiError::new(TOO_LARGE, "the list is too large; use subjectPrefix, or offset and limit"));
        }
        documents.push(call.document(each.id, Some((&name, each.version))).await?);
    }
    reply(documents)
}

async fn uses(call: &Call) -> Result<Vec<(Arc<str>, SchemaVersion)>, ApiError> {
    call.shard.catch_up_unless_cut_off().await?;
    let (id, subjects) = find(call).await?;

    let mut uses = Vec::new();
    for name in subjects {
        let versions = call.shard.inspect_schemas(|all| all.versions(&name).to_vec());
        let listed = versions.into_iter().filter(|each| each.id == id && call.lists(each.is_deleted));
        uses.extend(listed.map(|each| (Arc::clone(&name), each.version)));
    }
    Ok(uses)
}

/// The schema in the path, and those of its subjects that the client may read.
async fn find(call: &Call) -> Result<(SchemaId, Vec<Arc<str>>), ApiError> {
    let text = &call.path.schema;
    let key = text.parse().map(|id| SchemaKey::Id(SchemaId(id))).or_else(|_| text.parse().map(SchemaKey::Guid));
    let key = key.map_err(|_| RegistryError::UnknownSchema)?;

    let find_here = || {
        let (id, mut subjects): (_, Vec<_>) =
            call.shard.inspect_schemas(|all| all.id_of(&key).map(|id| (id, all.subjects_of(id).cloned().collect())))?;
        let exists = !subjects.is_empty();
        subjects.retain(|name| call.caller.allows_subject(Operation::Read, name));
        exists.then_some((id, subjects))
    };
    // Consumers ask for schemas often, so the local state answers if it can. Only otherwise, wait for the changes that
    // this member has not applied yet.
    if let Some(found) = find_here().filter(|(_, subjects)| !subjects.is_empty()) {
        return Ok(found);
    }

    call.shard.catch_up_unless_cut_off().await?;
    let (id, subjects) = find_here().ok_or(RegistryError::UnknownSchema)?;
    if subjects.is_empty() {
        return Err(call
            .caller
            .deny(Operation::Read, Resource::subject(&format!("(any with the schema id {id})")))
            .into());
    }
    Ok((id, subjects))
}
