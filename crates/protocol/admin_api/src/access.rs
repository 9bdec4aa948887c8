//! The routes behind `daybook user`, `daybook token` and `daybook acl`, and their documents (`docs/security.md`).
//!
//! Any member accepts them. [`Identity`] authorizes and audits each change.

use std::time::Duration;

use axum::body::Bytes;
use axum::extract::Path;
use axum::http::{StatusCode, header};
use axum::response::{IntoResponse, Response};
use axum::routing::{delete, get, post};
use axum::{Extension, Json, Router};
use daybook_auth::{AccessRefusal, Acl, ChangeError, Identity, Operation, PutUser, Resource, verifiers_of_password};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

const PASSWORD_BYTES_MAX: usize = 1024;

/// The body of `POST /users`, which creates a user, and of `POST /users/alter`. An absent field is not changed.
#[derive(Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
pub struct UserChange {
    pub name: String,
    pub password: Option<String>,
    pub administrator: Option<bool>,
}

/// An item of `GET /users`.
#[derive(Debug, Deserialize, Serialize)]
pub struct UserDocument {
    pub name: String,
    pub administrator: bool,
    /// The SCRAM mechanisms for which the user has a password.
    pub mechanisms: Vec<String>,
}

/// The body of `POST /tokens`.
#[derive(Debug, Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
pub struct TokenRequest {
    pub user: String,
    pub lifetime_seconds: u64,
}

/// An item of `GET /tokens`, or with `token` the response to `POST /tokens`.
#[derive(Deserialize, Serialize)]
pub struct TokenDocument {
    pub id: String,
    pub user: String,
    /// Milliseconds since the Unix epoch.
    pub expires_ms: i64,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub token: Option<String>,
}

/// An [`Acl`] with names in place of codes. `/acls` and `/acls/delete` accept and return lists of them.
#[derive(Clone, Debug, Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
pub struct AclDocument {
    pub principal: String,
    pub permission: String,
    pub operation: String,
    pub resource_type: String,
    pub pattern: String,
    pub name: String,
    pub host: String,
}

type Client = Extension<Identity>;
type Answer<T> = Result<Json<T>, Refusal>;

struct Refusal {
    status: StatusCode,
    kind: &'static str,
    detail: String,
}

/// Requests must have an [`Identity`] as an extension.
pub fn routes() -> Router {
    Router::new()
        .route("/users", get(users).post(|client: Client, body: Bytes| put_user(client, body, false)))
        .route("/users/alter", post(|client: Client, body: Bytes| put_user(client, body, true)))
        .route("/users/delete", post(delete_user))
        .route("/tokens", get(tokens).post(create_token))
        .route("/tokens/{id}", delete(revoke_token))
        .route("/acls", get(acls).post(create_acls))
        .route("/acls/delete", post(delete_acls))
}

async fn users(client: Client) -> Answer<Vec<UserDocument>> {
    client.authorize(Operation::Describe, Resource::CLUSTER)?;
    let state = client.access().confirmed_state().await?;
    let users = state.users().map(|(name, user)| UserDocument {
        name: name.clone(),
        administrator: user.administrator,
        mechanisms: user.verifiers.keys().map(ToString::to_string).collect(),
    });
    Ok(Json(users.collect()))
}

async fn put_user(client: Client, body: Bytes, must_exist: bool) -> Answer<Value> {
    let change: UserChange = parse(&body)?;
    // `put_user` decides. This only saves the work of hashing.
    if change.name != client.name() {
        client.authorize(Operation::Alter, Resource::CLUSTER)?;
    }
    let answer = json!({ "name": change.name });
    let hashed = client.access().hash_off_thread(move || change.into_command(must_exist)).await;
    let put = hashed.map_err(|busy| Refusal {
        status: StatusCode::SERVICE_UNAVAILABLE,
        kind: "unavailable",
        detail: busy.to_string(),
    })?;
    client.put_user(put?).await?;
    Ok(Json(answer))
}

async fn delete_user(client: Client, body: Bytes) -> Answer<Value> {
    let UserChange { name, .. } = parse(&body)?;
    client.delete_user(&name).await?;
    Ok(Json(json!({ "name": name })))
}

async fn tokens(client: Client) -> Answer<Vec<TokenDocument>> {
    let (state, sees_all) =
        (client.access().confirmed_state().await?, client.allows(Operation::Describe, Resource::CLUSTER));
    let visible = state.tokens().filter(|(_, token)| sees_all || token.user == client.name());
    let tokens = visible.map(|(id, token)| TokenDocument {
        id: id.clone(),
        user: token.user.clone(),
        expires_ms: token.expires.0,
        token: None,
    });
    Ok(Json(tokens.collect()))
}

async fn create_token(client: Client, body: Bytes) -> Answer<TokenDocument> {
    let TokenRequest { user, lifetime_seconds } = parse(&body)?;
    let new = client.create_token(&user, Duration::from_secs(lifetime_seconds)).await?;
    Ok(Json(TokenDocument { id: new.id, user, expires_ms: new.expires.0, token: Some(new.token) }))
}

async fn revoke_token(client: Client, Path(id): Path<String>) -> Answer<Value> {
    client.revoke_token(&id).await?;
    Ok(Json(json!({})))
}

async fn acls(client: Client) -> Answer<Vec<AclDocument>> {
    client.authorize(Operation::Describe, Resource::CLUSTER)?;
    Ok(Json(client.access().confirmed_state().await?.acls().map(AclDocument::from).collect()))
}

async fn create_acls(client: Client, body: Bytes) -> Answer<Vec<AclDocument>> {
    let acls = parse_acls(&body)?;
    client.create_acls(acls.clone()).await?;
    Ok(Json(acls.iter().map(AclDocument::from).collect()))
}

/// Returns those of the rules that existed.
async fn delete_acls(client: Client, body: Bytes) -> Answer<Vec<AclDocument>> {
    let (mut acls, state) = (parse_acls(&body)?, client.access().confirmed_state().await?);
    acls.retain(|acl| state.acl_index().contains(acl));
    drop(state);
    client.delete_acls(acls.clone()).await?;
    Ok(Json(acls.iter().map(AclDocument::from).collect()))
}

fn parse<T: DeserializeOwned>(body: &[u8]) -> Result<T, AccessRefusal> {
    serde_json::from_slice(body)
        .map_err(|error| AccessRefusal::Invalid { reason: format!("the body is not valid: {error}") })
}

fn parse_acls(body: &[u8]) -> Result<Vec<Acl>, AccessRefusal> {
    let acl = |document: AclDocument| {
        Ok(Acl {
            resource_type: document.resource_type.parse()?,
            pattern: document.pattern.parse()?,
            name: document.name,
            principal: document.principal,
            host: document.host,
            operation: document.operation.parse()?,
            permission: document.permission.parse()?,
        })
    };
    parse::<Vec<AclDocument>>(body)?.into_iter().map(acl).collect()
}

impl UserChange {
    /// Hashes the password, which takes a few milliseconds. Fails if it is empty or too long.
    pub fn into_command(self, must_exist: bool) -> Result<PutUser, AccessRefusal> {
        if self.password.as_ref().is_some_and(|password| !(1..=PASSWORD_BYTES_MAX).contains(&password.len())) {
            return Err(AccessRefusal::Invalid {
                reason: format!("a password must have 1 to {PASSWORD_BYTES_MAX} bytes"),
            });
        }
        let verifiers = self.password.as_deref().map(verifiers_of_password).unwrap_or_default();
        Ok(PutUser { name: self.name, must_exist: Some(must_exist), administrator: self.administrator, verifiers })
    }
}

impl From<&Acl> for AclDocument {
    fn from(acl: &Acl) -> Self {
        Self {
            principal: acl.principal.clone(),
            permission: acl.permission.to_string(),
            operation: acl.operation.to_string(),
            resource_type: acl.resource_type.to_string(),
            pattern: acl.pattern.to_string(),
            name: acl.name.clone(),
            host: acl.host.clone(),
        }
    }
}

impl<E: Into<ChangeError>> From<E> for Refusal {
    fn from(error: E) -> Self {
        let error: ChangeError = error.into();
        let (status, kind) = match &error {
            ChangeError::Denied(_) => (StatusCode::FORBIDDEN, "access-denied"),
            ChangeError::Refused(AccessRefusal::UnknownUser { .. }) => (StatusCode::NOT_FOUND, "unknown-user"),
            ChangeError::Refused(AccessRefusal::UnknownToken { .. }) => (StatusCode::NOT_FOUND, "unknown-token"),
            ChangeError::Refused(AccessRefusal::Invalid { .. }) => (StatusCode::BAD_REQUEST, "invalid-change"),
            ChangeError::Refused(_) | ChangeError::FirstUser => (StatusCode::CONFLICT, "change-refused"),
            ChangeError::Propose(_) => (StatusCode::SERVICE_UNAVAILABLE, "unavailable"),
        };
        Self { status, kind, detail: error.to_string() }
    }
}

impl IntoResponse for Refusal {
    fn into_response(self) -> Response {
        let Self { status, kind, detail } = self;
        let document =
            json!({ "type": format!("urn:daybook:problem:{kind}"), "title": detail, "status": status.as_u16() });
        (status, [(header::CONTENT_TYPE, "application/problem+json")], document.to_string()).into_response()
    }
}
