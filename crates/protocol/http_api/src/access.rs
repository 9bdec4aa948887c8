//! The routes behind `daybook user`, `daybook role`, `daybook token` and `daybook acl`, and their documents (`docs/reference/security/http.md`).
//!
//! Any member of the cluster accepts them. [`daybook_auth::Identity`] authorizes and audits each change, which is why
//! most handlers here have no check of their own. Lists use `confirmed_state`, which includes the changes that other
//! members have acknowledged.
//!
//! An *ACL* is an access rule in Kafka's form: it allows or denies one operation on the resources with certain names. A
//! *grant* is a privilege that SQL's `GRANT` has given.

use std::collections::BTreeMap;
use std::time::Duration;

use daybook_auth::{AccessRefusal, Acl, Operation, PASSWORD_BYTES_MAX, PutUser, Resource, verifiers_of_password};
use daybook_listen::route::{
    Client, Done, Json, PageAsArray, Paging, Path, Permission, Problem, Route, Routes, blocking,
};
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// The body of `POST /users`, which creates a user, and of `POST /users/alter`. An absent field is not changed.
#[derive(Deserialize, Serialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct UserChange {
    pub name: String,
    pub password: Option<String>,
    pub administrator: Option<bool>,
}

/// An item of `GET /users`.
#[derive(Debug, Deserialize, Serialize, ToSchema)]
pub struct UserDocument {
    pub name: String,
    pub administrator: bool,
    /// The SCRAM mechanisms for which the user has a password.
    pub mechanisms: Vec<String>,
}

/// An item of `GET /roles`, and the body of `POST /roles`. `POST /roles/delete` reads only the name.
#[derive(Debug, Deserialize, Serialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct RoleDocument {
    pub name: String,
    /// The users and roles that are direct members.
    #[serde(default)]
    pub members: Vec<String>,
}

/// The body of `POST /roles/members`.
#[derive(Debug, Deserialize, Serialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct MemberChange {
    pub name: String,
    #[serde(default)]
    pub add: Vec<String>,
    #[serde(default)]
    pub remove: Vec<String>,
}

/// An item of `GET /grants`: a privilege on a SQL object, or with the privilege `OWNER` its owner.
#[derive(Debug, Deserialize, Serialize, ToSchema)]
pub struct GrantDocument {
    /// A user or a role. `*` is every user.
    pub grantee: String,
    pub privilege: String,
    pub kind: String,
    pub name: String,
}

/// The body of `POST /tokens`.
#[derive(Debug, Deserialize, Serialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct TokenRequest {
    pub user: String,
    pub lifetime_seconds: u64,
}

/// An item of `GET /tokens`, or with `token` the response to `POST /tokens`.
#[derive(Deserialize, Serialize, ToSchema)]
pub struct TokenDocument {
    pub id: String,
    pub user: String,
    /// Milliseconds since the Unix epoch.
    pub expires_ms: i64,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub token: Option<String>,
}

/// An [`Acl`] with names in place of codes. `/acls` and `/acls/delete` accept and return lists of them.
#[derive(Clone, Debug, Deserialize, Serialize, ToSchema)]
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

#[derive(Serialize, ToSchema)]
struct ChangedUser {
    name: String,
}

type Answer<T> = Result<Json<T>, Problem>;

pub fn routes() -> Routes {
    let describe = Permission::Cluster(Operation::Describe);
    let alter = Permission::ByHandler("ALTER on the cluster");
    let alter_or_own = Permission::ByHandler("ALTER on the cluster, unless it concerns the client's own user");

    Routes::group("Access", ())
        .add(Route::get("/users", "List users", describe), users)
        .add(Route::post("/users", "Create a user", alter), create_user)
        .add(Route::post("/users/alter", "Change a user", alter_or_own), alter_user)
        .add(Route::post("/users/delete", "Delete a user", alter), delete_user)
        .add(Route::get("/roles", "List roles and their members", describe), roles)
        .add(Route::post("/roles", "Create a role", alter), create_role)
        .add(Route::post("/roles/members", "Add and remove members of a role", alter), alter_members)
        .add(Route::post("/roles/delete", "Delete a role", alter), delete_role)
        .add(Route::get("/grants", "List the owners and privileges of SQL objects", describe), grants)
        .add(Route::get("/tokens", "List the API tokens that the client may see", Permission::SignedIn), tokens)
        .add(Route::post("/tokens", "Create an API token", alter_or_own), create_token)
        .add(Route::delete("/tokens/{id}", "Revoke an API token", alter_or_own), revoke_token)
        .add(Route::get("/acls", "List access rules", describe), acls)
        .add(Route::post("/acls", "Add access rules", alter), create_acls)
        .add(Route::post("/acls/delete", "Delete access rules, and return those that existed", alter), delete_acls)
        .finish()
}

async fn users(client: Client, paging: Paging) -> Result<PageAsArray<UserDocument>, Problem> {
    let state = client.access().confirmed_state().await?;
    Ok(paging.array(state.users().filter(|(name, _)| paging.matches(name)), |(name, user)| UserDocument {
        name: name.clone(),
        administrator: user.administrator,
        mechanisms: user.verifiers.keys().map(ToString::to_string).collect(),
    }))
}

async fn create_user(client: Client, Json(change): Json<UserChange>) -> Answer<ChangedUser> {
    put_user(client, change, false).await
}

async fn alter_user(client: Client, Json(change): Json<UserChange>) -> Answer<ChangedUser> {
    put_user(client, change, true).await
}

async fn put_user(client: Client, change: UserChange, must_exist: bool) -> Answer<ChangedUser> {
    // `Identity::put_user` below makes the real check of the rights. This early one only avoids hashing a password for
    // a client that would be refused.
    if change.name != client.name() {
        client.authorize(Operation::Alter, Resource::CLUSTER)?;
    }

    let name = change.name.clone();
    let hashed = client.access().hash_off_thread(move || change.into_command(must_exist)).await;
    let put = hashed.map_err(|busy| Problem::unavailable(busy.to_string()))?;
    client.put_user(put?).await?;
    Ok(Json(ChangedUser { name }))
}

async fn delete_user(client: Client, Json(UserChange { name, .. }): Json<UserChange>) -> Answer<ChangedUser> {
    client.delete_user(&name).await?;
    Ok(Json(ChangedUser { name }))
}

async fn roles(client: Client, paging: Paging) -> Result<PageAsArray<RoleDocument>, Problem> {
    let state = client.access().confirmed_state().await?;
    let mut members: BTreeMap<&String, Vec<String>> = BTreeMap::new();
    state.memberships().for_each(|(role, member)| members.entry(role).or_default().push(member.clone()));

    Ok(paging.array(state.roles().filter(|name| paging.matches(name)), |name| RoleDocument {
        name: name.clone(),
        members: members.get(name).cloned().unwrap_or_default(),
    }))
}

async fn create_role(client: Client, Json(RoleDocument { name, members }): Json<RoleDocument>) -> Answer<ChangedUser> {
    client.create_role(&name).await?;
    if !members.is_empty() {
        client.alter_members(&name, Vec::new(), members).await?;
    }
    Ok(Json(ChangedUser { name }))
}

async fn alter_members(client: Client, Json(change): Json<MemberChange>) -> Answer<ChangedUser> {
    client.alter_members(&change.name, change.remove, change.add).await?;
    Ok(Json(ChangedUser { name: change.name }))
}

async fn delete_role(client: Client, Json(RoleDocument { name, .. }): Json<RoleDocument>) -> Answer<ChangedUser> {
    client.delete_role(&name).await?;
    Ok(Json(ChangedUser { name }))
}

async fn grants(client: Client, paging: Paging) -> Result<PageAsArray<GrantDocument>, Problem> {
    client.access().confirmed_state().await?;
    let definitions = client.access().definitions();

    let mut all = Vec::new();
    // The grants of a policy say to whom it applies.
    for each in definitions.all_with_public_schema().filter(|each| each.as_policy().is_none()) {
        let document = |grantee: &str, privilege: &str| GrantDocument {
            grantee: grantee.to_owned(),
            privilege: privilege.to_owned(),
            kind: each.kind.to_string(),
            name: each.shown_name().to_owned(),
        };
        all.extend(each.owner.as_deref().map(|owner| document(owner, "OWNER")));
        for (grantee, granted) in &each.grants {
            all.extend(granted.iter().map(|privilege| document(grantee.name().unwrap_or("*"), privilege.name())));
        }
    }

    let found = all.into_iter().filter(|grant| paging.matches(&grant.grantee) || paging.matches(&grant.name));
    Ok(paging.array(found, |grant| grant))
}

async fn tokens(client: Client, paging: Paging) -> Result<PageAsArray<TokenDocument>, Problem> {
    let state = client.access().confirmed_state().await?;
    let sees_all = client.allows(Operation::Describe, Resource::CLUSTER);

    let visible = state.tokens().filter(|(_, token)| sees_all || token.user == client.name());
    Ok(paging.array(visible.filter(|(_, token)| paging.matches(&token.user)), |(id, token)| TokenDocument {
        id: id.clone(),
        user: token.user.clone(),
        expires_ms: token.expires.0,
        token: None,
    }))
}

async fn create_token(client: Client, Json(request): Json<TokenRequest>) -> Answer<TokenDocument> {
    let TokenRequest { user, lifetime_seconds } = request;
    let new = client.create_token(&user, Duration::from_secs(lifetime_seconds)).await?;
    Ok(Json(TokenDocument { id: new.id, user, expires_ms: new.expires.0, token: Some(new.token) }))
}

async fn revoke_token(client: Client, Path(id): Path<String>) -> Answer<Done> {
    client.revoke_token(&id).await?;
    Ok(Json(Done {}))
}

async fn acls(client: Client, paging: Paging) -> Result<PageAsArray<AclDocument>, Problem> {
    let state = client.access().confirmed_state().await?;
    blocking(move || {
        let found = state.acls().filter(|acl| paging.matches(&acl.principal) || paging.matches(&acl.name));
        paging.array(found, AclDocument::from)
    })
    .await
}

async fn create_acls(client: Client, Json(documents): Json<Vec<AclDocument>>) -> Answer<Vec<AclDocument>> {
    let resolved = parse_acls(documents)?.into_iter().map(|acl| client.access().resolve_rule(acl));
    let acls = resolved.collect::<Result<Vec<_>, _>>()?;
    client.create_acls(acls.clone()).await?;
    Ok(Json(acls.iter().map(AclDocument::from).collect()))
}

async fn delete_acls(client: Client, Json(documents): Json<Vec<AclDocument>>) -> Answer<Vec<AclDocument>> {
    let written = parse_acls(documents)?;
    let state = client.access().confirmed_state().await?;
    // A rule for a table is stored with the resolved name, such as `salaries` for `public.salaries`. So look for the
    // rule as it is written, and then with that name.
    let stored = |acl: Acl| {
        let names = [Some(acl.clone()), client.access().resolve_rule(acl).ok()];
        names.into_iter().flatten().find(|acl| state.acl_index().contains(acl))
    };
    let acls: Vec<_> = written.into_iter().filter_map(stored).collect();
    drop(state);
    client.delete_acls(acls.clone()).await?;
    Ok(Json(acls.iter().map(AclDocument::from).collect()))
}

fn parse_acls(documents: Vec<AclDocument>) -> Result<Vec<Acl>, AccessRefusal> {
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
    documents.into_iter().map(acl).collect()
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
