//! Builds the OpenAPI 3.1 document that describes the server's HTTP API, from the declarations of its routes. utoipa
//! derives the schemas and parameters from the Rust types.

use std::sync::Arc;

use axum::http::StatusCode;
use serde_json::{Map, Value, json};
use utoipa::ToSchema;
use utoipa::openapi::{RefOr, Schema};

use crate::route::{Permission, Problem, ProblemDocument, Route};

type NamedSchemas = Vec<(String, RefOr<Schema>)>;

/// The type of a body. Its schema is built only if the document is requested.
pub(crate) struct Content {
    media_type: &'static str,
    schema: fn(&mut NamedSchemas) -> Value,
}

impl Content {
    pub fn of<T: ToSchema>(media_type: &'static str) -> Self {
        Self { media_type, schema: collect_schema::<T> }
    }

    fn add_to(&self, message: &mut Value, named: &mut NamedSchemas) {
        message["content"][self.media_type]["schema"] = (self.schema)(named);
    }
}

pub(crate) fn document(routes: &[Arc<Route>]) -> Value {
    let mut paths = json!({});
    let mut named = Vec::new();
    for route in routes.iter().filter(|route| route.description.summary.is_some()) {
        paths[&route.path][route.method.as_str().to_lowercase()] = operation(route, &mut named);
    }

    let mut schemas = Map::new();
    for (name, schema) in named {
        let known = schemas.entry(&name).or_insert_with(|| json!(schema));
        debug_assert!(*known == json!(schema), "two types of the HTTP API are named {name}");
    }

    json!({
        "openapi": "3.1.0",
        "info": { "title": "Daybook", "version": env!("CARGO_PKG_VERSION") },
        // Relative to this document, so that it is also correct below a path prefix.
        "servers": [{ "url": "." }],
        "security": [{ "password": [] }, { "token": [] }, { "certificate": [] }, {}],
        "paths": paths,
        "components": {
            "schemas": schemas,
            "securitySchemes": {
                "password": { "type": "http", "scheme": "basic" },
                "token": { "type": "http", "scheme": "bearer" },
                "certificate": { "type": "mutualTLS" },
            },
        },
    })
}

fn operation(route: &Route, named: &mut NamedSchemas) -> Value {
    let description = &route.description;
    let in_path = route.path.split('/').filter_map(|segment| segment.strip_prefix('{')?.strip_suffix('}'));
    let in_path =
        in_path.map(|name| json!({ "name": name, "in": "path", "required": true, "schema": { "type": "string" } }));
    let words = route.path.replace('{', "by_").replace('}', "").replace(['/', '-', '.'], "_");
    let mut operation = json!({
        "operationId": route.method.as_str().to_lowercase() + &words,
        "tags": [description.tag],
        "summary": description.summary,
        "description": requirement(route.permission),
        "parameters": in_path.chain(description.parameters.iter().cloned()).collect::<Value>(),
        "responses": { "default": { "description": "An error" } },
    });

    if matches!(route.permission, Permission::Public | Permission::OwnSecret(_)) {
        operation["security"] = json!([]);
    }
    if let Some(body) = &description.body {
        operation["requestBody"]["required"] = true.into();
        body.add_to(&mut operation["requestBody"], named);
    }

    let responses = &mut operation["responses"];
    for (status, content) in &description.responses {
        let response = &mut responses[status.to_string()];
        response["description"] = StatusCode::from_u16(*status).ok().and_then(|code| code.canonical_reason()).into();
        content.add_to(response, named);
    }
    if !route.is_registry {
        Content::of::<ProblemDocument>(Problem::MEDIA_TYPE).add_to(&mut responses["default"], named);
    }
    operation
}

fn requirement(permission: Permission) -> String {
    match permission {
        Permission::Public => "Needs no sign-in.".to_owned(),
        Permission::OwnSecret(secret) => format!("Needs no sign-in, but {secret}."),
        Permission::SignedIn => "Needs a sign-in.".to_owned(),
        Permission::ByHandler(rights) => format!("Needs {rights}."),
        Permission::Cluster(operation) => format!("Needs {operation} on the cluster."),
        Permission::Administrator => "Needs an administrator.".to_owned(),
    }
}

pub(crate) fn inline_schema<T: ToSchema>() -> Value {
    json!(T::schema())
}

/// Returns a reference for a struct, so that generated clients can name its type.
fn collect_schema<T: ToSchema>(named: &mut NamedSchemas) -> Value {
    T::schemas(named);
    let schema = inline_schema::<T>();
    if schema.get("properties").or(schema.get("allOf")).is_none() {
        return schema;
    }

    named.push((T::name().into_owned(), T::schema()));
    json!({ "$ref": format!("#/components/schemas/{}", T::name()) })
}
