//! The REST API of Confluent's schema registry (`docs/schema-registry.md`).
//!
//! Every member serves it. A read sees all confirmed changes. A known id is answered without a leader, because its schema never
//! changes.

mod call;
mod documents;
mod error_code;
mod schemas;
mod settings;
mod subjects;

use axum::Router;
use axum::routing::{get, post};
use daybook_shards::ShardHandle;
use daybook_types::SchemaType;

pub use documents::SchemaDocument;

use crate::call::reply;
use crate::error_code::ApiError;

/// Requests must have the client's `Identity` as an extension.
pub fn routes(shard: ShardHandle) -> Router {
    let config = get(settings::config).put(settings::set_config).delete(settings::delete_config);
    let mode = get(settings::mode).put(settings::set_mode).delete(settings::delete_mode);

    Router::new()
        .route("/schemas", get(schemas::list))
        .route("/schemas/types", get(async || reply(SchemaType::ALL.map(SchemaType::name))))
        .route("/schemas/ids/{schema}", get(schemas::show))
        .route("/schemas/ids/{schema}/schema", get(schemas::text))
        .route("/schemas/ids/{schema}/subjects", get(schemas::subjects))
        .route("/schemas/ids/{schema}/versions", get(schemas::versions))
        .route("/schemas/guids/{schema}", get(schemas::show))
        .route("/subjects", get(subjects::list))
        .route("/subjects/{subject}", post(subjects::look_up).delete(subjects::delete))
        .route("/subjects/{subject}/metadata", get(subjects::with_metadata))
        .route("/subjects/{subject}/versions", get(subjects::versions).post(subjects::register))
        .route("/subjects/{subject}/versions/{version}", get(subjects::show).delete(subjects::delete))
        .route("/subjects/{subject}/versions/{version}/schema", get(subjects::text))
        .route("/subjects/{subject}/versions/{version}/referencedby", get(subjects::referrers))
        .route("/compatibility/subjects/{subject}/versions", post(subjects::check))
        .route("/compatibility/subjects/{subject}/versions/{version}", post(subjects::check))
        .route("/config", config.clone())
        .route("/config/{subject}", config)
        .route("/mode", mode.clone())
        .route("/mode/{subject}", mode)
        .route("/contexts", get(async || reply(["."])))
        // Serializers ask this first. If there are no associations, they name the subject after the topic.
        .route("/associations/resources/{namespace}/{topic}", get(async || reply([(); 0])))
        .method_not_allowed_fallback(async || ApiError::new(405, "the method is not allowed for this path"))
        .with_state(call::ApiState::new(shard))
}

#[cfg(test)]
mod tests;
