//! What all handlers of the schema registry's REST API share.
//!
//! Each handler gets a [`Call`], which is one request: its client, the subject and version in its path, and its query
//! parameters. Its methods read the body, check the client's rights, and record a change in the audit topic.
//!
//! A *subject* is a named list of versions of a schema, such as `orders-value`. A deleted version is only marked, until
//! it is deleted permanently.
//!
//! `catch_up_unless_cut_off` waits until this member has applied all acknowledged writes. A member that serves reads
//! after losing the primary region does not wait. `inspect_schemas` then reads this member's copy of the registry.
//! `on_schema_thread` runs the parsing of schemas away from the threads of connections.

use std::fmt::Display;
use std::sync::Arc;
use std::time::Duration;

use axum::body::{Body, HttpBody, to_bytes};
use axum::extract::{FromRequestParts, Path, Query};
use axum::http::header::CONTENT_TYPE;
use axum::http::request::Parts;
use axum::response::{IntoResponse, Response};
use axum::{Extension, Json, RequestPartsExt};
use daybook_auth::{Identity, Operation, Resource};
use daybook_command::ProposeError;
use daybook_handle::ShardHandle;
use daybook_listen::route::{Input, Output, Route};
use daybook_listen::{Upload, UploadBudget, run_sized};
use daybook_registry::{Registry, RegistryError, SchemaDocument, SubjectReader, WhichVersion, on_schema_thread};
use daybook_state::subject::{SCHEMA_BYTES_MAX, WHOLE_REGISTRY};
use daybook_types::{SchemaId, SchemaKey, SchemaType, SchemaVersion};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::registry::error_code::{ApiError, BAD_REQUEST, INVALID_VERSION_NUMBER, TOO_LARGE};

pub const MEDIA_TYPE: &str = "application/vnd.schemaregistry.v1+json";
/// Leaves room for the escapes of JSON.
const BODY_BYTES_MAX: usize = 2 * SCHEMA_BYTES_MAX;
const BODY_TIMEOUT: Duration = Duration::from_secs(60);

pub type Reply<T> = Result<RegistryJson<T>, ApiError>;

/// JSON with the media type of the registry.
pub struct RegistryJson<T>(T);

/// The text of a schema, which need not be JSON.
pub struct SchemaText(pub String);

#[derive(Clone)]
pub struct ApiState {
    shard: ShardHandle,
    uploads: UploadBudget,
}

pub struct Call {
    pub caller: Identity,
    pub shard: ShardHandle,
    pub registry: Registry,
    pub path: PathParameters,
    query: Vec<(String, String)>,
    upload: Upload,
}

#[derive(Default, Deserialize)]
#[serde(default)]
pub struct PathParameters {
    /// Without one, the request concerns the whole registry.
    pub subject: String,
    /// An id or a GUID.
    pub schema: String,
    version: Option<String>,
}

impl ApiState {
    pub fn new(shard: ShardHandle) -> Self {
        Self { shard, uploads: UploadBudget::new(UploadBudget::USER_BYTES) }
    }
}

impl Input for Call {}

impl FromRequestParts<ApiState> for Call {
    type Rejection = ApiError;

    async fn from_request_parts(parts: &mut Parts, state: &ApiState) -> Result<Self, ApiError> {
        let Extension(caller) = parts.extract::<Extension<Identity>>().await.map_err(bad_request)?;
        let Path(path) = parts.extract::<Path<_>>().await.map_err(bad_request)?;
        let Query(query) = Query::try_from_uri(&parts.uri).map_err(bad_request)?;

        let shard = state.shard.clone();
        let upload = state.uploads.begin(caller.name());
        Ok(Self { caller, registry: Registry::new(shard.clone().into()), shard, path, query, upload })
    }
}

impl Call {
    pub fn parameters(&self, name: &'static str) -> impl Iterator<Item = &str> {
        self.query.iter().filter(move |(key, _)| key == name).map(|(_, value)| value.as_str())
    }

    /// Whether the query parameter `name` is `true`. Case is ignored, because Python's client writes `True`.
    pub fn flag(&self, name: &'static str) -> bool {
        self.parameters(name).any(|value| value.eq_ignore_ascii_case("true"))
    }

    /// Applies `offset` and `limit`. A negative limit means all.
    pub fn page<T>(&self, items: impl IntoIterator<Item = T>) -> Vec<T> {
        let number = |name| self.parameters(name).find_map(|value| value.parse().ok());
        items.into_iter().skip(number("offset").unwrap_or(0)).take(number("limit").unwrap_or(usize::MAX)).collect()
    }

    pub fn version(&self) -> Result<Option<WhichVersion>, ApiError> {
        let Some(text) = &self.path.version else { return Ok(None) };
        match text.parse() {
            Ok(number @ 1..) => Ok(Some(WhichVersion::Number(SchemaVersion(number)))),
            _ if text == "-1" || text.eq_ignore_ascii_case("latest") => Ok(Some(WhichVersion::Latest)),
            _ => Err(ApiError::new(
                INVALID_VERSION_NUMBER,
                format!("the version {text:?} is neither a positive number nor \"latest\""),
            )),
        }
    }

    pub async fn body<T: DeserializeOwned>(&mut self, body: Body) -> Result<T, ApiError> {
        let announced = body.size_hint().upper().map_or(usize::MAX, |bytes| bytes as usize);
        self.upload.resize(announced.min(BODY_BYTES_MAX)).map_err(|full| ApiError::new(429, full))?;

        let Ok(Ok(bytes)) = tokio::time::timeout(BODY_TIMEOUT, to_bytes(body, BODY_BYTES_MAX)).await else {
            return Err(ApiError::new(
                TOO_LARGE,
                format!("the body is incomplete or has more than {BODY_BYTES_MAX} bytes"),
            ));
        };
        run_sized(bytes.len(), || serde_json::from_slice(&bytes)).map_err(bad_request)
    }

    /// Checks `operation` on the subject in the path. Every client may read the settings of the whole registry. Only
    /// rules for the cluster allow changing them.
    pub fn authorize(&self, operation: Operation) -> Result<(), ApiError> {
        match self.path.subject.as_str() {
            WHOLE_REGISTRY if operation == Operation::Read => Ok(()),
            WHOLE_REGISTRY => Ok(self.caller.authorize(operation, Resource::CLUSTER)?),
            subject => Ok(self.caller.authorize_subject(operation, subject)?),
        }
    }

    pub async fn read_subject(&self) -> Result<SubjectReader, ApiError> {
        self.authorize(Operation::Read)?;
        Ok(self.registry.subject(&self.path.subject).await?)
    }

    /// The subjects that the client may read, and that match `subjectPrefix`.
    pub async fn readable_subjects(&self) -> Result<Vec<Arc<str>>, ApiError> {
        self.shard.catch_up_unless_cut_off().await?;
        let mut names: Vec<_> = self.shard.inspect_schemas(|all| all.all().map(|(name, _)| Arc::clone(name)).collect());

        // `:*:` means all contexts, and `:.:` the default one.
        let prefix = self.parameters("subjectPrefix").next().unwrap_or_default();
        let prefix = prefix.trim_start_matches(":*:").trim_start_matches(":.:");
        names.retain(|name| name.starts_with(prefix) && self.caller.allows_subject(Operation::Read, name));
        Ok(names)
    }

    /// Whether a list includes an item, given whether it is marked as deleted. The parameters `deleted` and
    /// `deletedOnly` decide.
    pub fn lists(&self, is_deleted: bool) -> bool {
        if self.flag("deletedOnly") { is_deleted } else { !is_deleted || self.flag("deleted") }
    }

    /// Returns a schema in the format that the parameter `format` asks for. `at` is the subject and version to name in
    /// the response.
    pub async fn document(&self, id: SchemaId, at: Option<(&str, SchemaVersion)>) -> Result<SchemaDocument, ApiError> {
        let found = self.shard.schema(SchemaKey::Id(id)).ok_or(RegistryError::UnknownSchema)?;
        let (subject, version) = at.map(|(subject, version)| (subject.to_owned(), version)).unzip();
        let id = Some(id);
        let guid = Some(found.guid.to_string());
        let mut document = SchemaDocument { subject, version, id, guid, ..found.source.schema.as_ref().into() };

        let format = self.parameters("format").next();
        let convert = match (found.source.schema.schema_type, format) {
            (SchemaType::Protobuf, Some("serialized")) => daybook_format::schema::serialized_protobuf,
            (SchemaType::Avro, Some("resolved")) => daybook_format::schema::avro_text,
            _ => return Ok(document),
        };
        document.schema = on_schema_thread(move || Ok(convert(&found.source)?)).await?;
        Ok(document)
    }

    /// Runs `change` in its own task, so that a client cannot avoid the audit record by disconnecting. A success is recorded if
    /// `has_effect` is true for it.
    pub async fn audited<T: Send + 'static, F: Future<Output = Result<T, RegistryError>> + Send + 'static>(
        self,
        action: &'static str,
        has_effect: fn(&T) -> bool,
        change: impl FnOnce(Registry, String) -> F,
    ) -> Result<(Self, T), ApiError> {
        let change = change(self.registry.clone(), self.path.subject.clone());
        let task = tokio::spawn(async move {
            let mut result = change.await;
            if result.as_ref().map_or(true, has_effect) {
                let subject = self.path.subject.as_str();
                let resource = if subject == WHOLE_REGISTRY { Resource::CLUSTER } else { Resource::subject(subject) };
                self.caller.audit_change(action, resource, result.as_ref().err().map(|error| error as &dyn Display));
                if result.is_ok() {
                    self.caller.access().flush_audit().await?;
                }
            }

            // The error must not name a topic that the client may not describe.
            if let Err(RegistryError::InUse { topic }) = &mut result {
                topic.take_if(|name| !self.caller.allows(Operation::Describe, Resource::topic(name)));
            }
            Ok((self, result?))
        });
        task.await.map_err(|_| ProposeError::Unknown)?
    }
}

pub fn reply<T>(document: T) -> Reply<T> {
    Ok(RegistryJson(document))
}

impl<T: Serialize> IntoResponse for RegistryJson<T> {
    fn into_response(self) -> Response {
        ([(CONTENT_TYPE, MEDIA_TYPE)], Json(self.0)).into_response()
    }
}

impl<T: ToSchema> Output for RegistryJson<T> {
    fn describe(route: Route) -> Route {
        route.of_registry().returns::<T>(200, MEDIA_TYPE)
    }
}

impl IntoResponse for SchemaText {
    fn into_response(self) -> Response {
        ([(CONTENT_TYPE, MEDIA_TYPE)], self.0).into_response()
    }
}

impl Output for SchemaText {
    fn describe(route: Route) -> Route {
        RegistryJson::<serde_json::Value>::describe(route)
    }
}

fn bad_request(error: impl Display) -> ApiError {
    ApiError::new(BAD_REQUEST, format!("the request is invalid: {error}"))
}
