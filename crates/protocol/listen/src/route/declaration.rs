//! A [`Route`] describes one HTTP endpoint or gRPC method: its method and path, who may call it, and its parameters and
//! responses.
//!
//! Each module builds these next to its handlers. The listener uses them to check a request before the handler runs,
//! and to decide whether the leader must answer it. The OpenAPI document is generated from them too. A route cannot be
//! created without a [`Permission`].

use axum::extract::Query;
use axum::http::{Method, Uri};
use daybook_auth::Operation;
use serde_json::{Value, json};
use utoipa::openapi::path::ParameterIn;
use utoipa::{IntoParams, ToSchema};

use crate::route::Problem;
use crate::route::meter::RouteMeter;
use crate::route::openapi::{Content, inline_schema};

pub const JSON: &str = "application/json";

/// One message of a response of the type `text/event-stream`, with the fields that the WHATWG specification defines.
#[derive(ToSchema)]
#[expect(dead_code, reason = "only the schema is used")]
struct ServerSentEvent {
    /// The kind of the message.
    event: Option<String>,
    /// The value that a client sends in the header `Last-Event-ID` to continue after this message.
    id: Option<String>,
    /// The content of the message, as JSON text.
    data: String,
}

/// Who may call a route. The listener checks this before it reads the body.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Permission {
    /// Credentials are ignored.
    Public,
    /// No sign-in. The handler checks the secret that the text names, and succeeds only with it.
    OwnSecret(&'static str),
    SignedIn,
    /// The client must be signed in. The handler checks the rights that the text names.
    ByHandler(&'static str),
    Cluster(Operation),
    Administrator,
}

pub struct Route {
    pub method: Method,
    /// `{name}` matches one segment.
    pub path: String,
    pub permission: Permission,
    /// The action that the listener records in the audit topic.
    pub action: Option<&'static str>,
    pub needs_leader: bool,
    /// Shows or repairs the cluster, so it is served even by a node that has been without a leader for too long to
    /// serve other reads.
    pub is_for_operators: bool,
    /// Web pages need it, so the listener for *end users*, the customers of an application, serves it too.
    pub is_for_end_users: bool,
    /// Part of Confluent's API, which ignores unknown parameters and has its own error documents.
    pub is_registry: bool,
    pub(crate) description: Description,
    pub(crate) meter: RouteMeter,
}

#[derive(Default)]
pub(crate) struct Description {
    /// `None` leaves the route out of the OpenAPI document.
    pub summary: Option<&'static str>,
    pub tag: &'static str,
    /// OpenAPI's parameter objects.
    pub parameters: Vec<Value>,
    pub body: Option<Content>,
    pub responses: Vec<(u16, Content)>,
}

/// A parameter that a handler reads without the extractor [`crate::route::Query`].
#[derive(Clone, Copy)]
pub struct Parameter {
    name: &'static str,
    location: &'static str,
    description: &'static str,
    schema: fn() -> Value,
}

impl Route {
    pub fn get(path: &str, summary: &'static str, permission: Permission) -> Self {
        Self::new(Method::GET, path, summary, permission)
    }

    pub fn post(path: &str, summary: &'static str, permission: Permission) -> Self {
        Self::new(Method::POST, path, summary, permission)
    }

    pub fn put(path: &str, summary: &'static str, permission: Permission) -> Self {
        Self::new(Method::PUT, path, summary, permission)
    }

    pub fn patch(path: &str, summary: &'static str, permission: Permission) -> Self {
        Self::new(Method::PATCH, path, summary, permission)
    }

    pub fn delete(path: &str, summary: &'static str, permission: Permission) -> Self {
        Self::new(Method::DELETE, path, summary, permission)
    }

    /// A method of a gRPC service. Its `.proto` file describes it.
    pub fn grpc(service: &str, method: &str, permission: Permission) -> Self {
        let route = Self::post(&format!("/{service}/{method}"), "", permission);
        Self { description: Description::default(), ..route }
    }

    /// A file of the console, which is not part of the API.
    pub fn public_file(path: &str) -> Self {
        Self { description: Description::default(), ..Self::get(path, "", Permission::Public) }
    }

    fn new(method: Method, path: &str, summary: &'static str, permission: Permission) -> Self {
        Self {
            method,
            path: path.to_owned(),
            permission,
            action: None,
            needs_leader: false,
            is_for_operators: false,
            is_for_end_users: false,
            is_registry: false,
            description: Description { summary: Some(summary), ..Description::default() },
            meter: RouteMeter::default(),
        }
    }

    pub fn audited(self, action: &'static str) -> Self {
        Self { action: Some(action), ..self }
    }

    /// Marks the route as needing the leader, to which a follower then forwards it. The response must not be a stream.
    pub fn on_leader(self) -> Self {
        Self { needs_leader: true, ..self }
    }

    pub fn for_end_users(self) -> Self {
        Self { is_for_end_users: true, ..self }
    }

    pub fn of_registry(self) -> Self {
        Self { is_registry: true, ..self }
    }

    pub fn parameters(mut self, parameters: &[Parameter]) -> Self {
        self.description.parameters.extend(parameters.iter().map(|each| {
            json!({ "name": each.name, "in": each.location, "description": each.description, "schema": (each.schema)() })
        }));
        self
    }

    pub(crate) fn query<T: IntoParams>(mut self) -> Self {
        let parameters = T::into_params(|| Some(ParameterIn::Query));
        self.description.parameters.extend(parameters.iter().map(|each| json!(each)));
        self
    }

    /// Declares the request body for the OpenAPI document, for a handler that reads the body itself.
    pub fn accepts<T: ToSchema>(mut self, media_type: &'static str) -> Self {
        self.description.body = Some(Content::of::<T>(media_type));
        self
    }

    /// Declares a response for the OpenAPI document, for a handler that writes it itself. For a stream, `T` is one
    /// message.
    pub fn returns<T: ToSchema>(mut self, status: u16, media_type: &'static str) -> Self {
        self.description.responses.push((status, Content::of::<T>(media_type)));
        self
    }

    /// Declares that the handler can answer with a stream of server-sent events.
    pub fn returns_event_stream(self) -> Self {
        self.returns::<ServerSentEvent>(200, "text/event-stream")
    }

    /// Refuses query parameters that are not declared, so that mistakes are not silently ignored.
    pub fn check_parameters(&self, uri: &Uri) -> Result<(), Problem> {
        if uri.query().is_none() || self.is_registry {
            return Ok(());
        }

        let Query(given) =
            Query::<Vec<(String, String)>>::try_from_uri(uri).map_err(|error| Problem::malformed(error.body_text()))?;
        let in_query = self.description.parameters.iter().filter(|each| each["in"] == "query");
        let known = in_query.filter_map(|each| each["name"].as_str());
        let Some((unknown, _)) = given.iter().find(|(name, _)| !known.clone().any(|known| known == name)) else {
            return Ok(());
        };

        let known = known.collect::<Vec<_>>().join(", ");
        let accepted = if known.is_empty() { "no parameters" } else { &known };
        Err(Problem::malformed(format!("unknown parameter {unknown}; this path accepts {accepted}")))
    }
}

impl Parameter {
    pub const fn query<T: ToSchema>(name: &'static str, description: &'static str) -> Self {
        Self { name, location: "query", description, schema: inline_schema::<T> }
    }

    pub const fn header<T: ToSchema>(name: &'static str, description: &'static str) -> Self {
        Self { location: "header", ..Self::query::<T>(name, description) }
    }
}
