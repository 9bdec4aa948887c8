//! Decides what a user may do with a table, a view or another definition, according to its owner and its grants.
//!
//! Rights have two origins. *Access rules* are Kafka's ACLs, which allow or deny an operation for a name or a prefix.
//! Owners and `GRANT` work as in PostgreSQL, and are stored with the definition. This file combines both. A table's
//! *own topic* is the one that `CREATE TABLE` has created for it.
//!
//! Invariants: a rule that denies overrides ownership and grants. Neither of these gives a right on a topic. Through a
//! table over a topic that is not its own, they give at most the rights that the owner of the table has on that topic.
//!
//! This file extends `Privileges` (in `privileges.rs`), which checks the rights of one user. Its `identity` evaluates
//! the rules: `allows` needs a rule that allows and none that denies, `denies` looks only for a denial, and `deny`
//! records a refusal for the audit. `shared` is the `EngineContext`, the state of the node, with the committed
//! definitions. `basis` is the [`Basis`] of the checks. A `Draft` is a transaction's private copy of the catalog, and
//! its `base` is the catalog from which it was copied.
//!
//! The rules call every table, view, function and schema a "view". The name of a schema ends in `.`, and that of a
//! function in `()`. A definition `is_internal` if it belongs to a sink or to another view. A table `is_keyed` if it
//! keeps the last row of each key. `UNCOMMITTED` is the LSN of a change that is not in the log yet.

use std::sync::Arc;

use daybook_auth::{Identity, Operation, Privilege, Resource, ResourceType};
use daybook_connector_statements::sink::unknown_connection;
use daybook_handle::OWN_TOPIC_KEY;
use daybook_handle::{Definition, DefinitionKind, connection_name};
use daybook_query::SqlError;
use daybook_sql_catalog::{CatalogItem, SqlCatalog, UNCOMMITTED};
use daybook_text::{PUBLIC, is_temporary, quoted};
use daybook_view::Draft;
use parking_lot::Mutex;

use super::readable::Readable;
use super::{INSUFFICIENT_PRIVILEGE, Privileges, resource_of};
use crate::context::define_error::permission_denied;
use crate::context::engine_context::EngineContext;
use crate::context::internal_relations::is_internal;

impl EngineContext {
    /// Whether the topic of `table` was created with it. A later topic with the same name can belong to someone else.
    pub fn has_own_topic(&self, table: &CatalogItem) -> bool {
        let Some(name) = table.own_topic() else { return false };
        // Only a stored id that differs from that of an existing topic shows that the topic has been replaced.
        let id = table.properties.get(OWN_TOPIC_KEY).filter(|_| table.created != UNCOMMITTED);
        id.is_none_or(|id| self.shard.catalog().topic(name).is_none_or(|topic| topic.id.0.to_string() == *id))
    }
}

/// The version of the catalog whose owners and grants are used for a check.
#[derive(Clone, Debug, Default)]
pub(crate) enum Basis {
    #[default]
    Committed,
    /// Those of an open transaction. Its changes count, unless another session has changed the same definition since, so
    /// that no transaction keeps a revoked privilege.
    Draft(Draft),
    /// These, for the owner of one of them. Its names were resolved when it was created, so as in PostgreSQL it does not
    /// need USAGE on their schemas.
    Stored(Arc<SqlCatalog>),
}

impl Privileges {
    /// The privileges of `identity`, according to the owners and grants of the committed definitions.
    pub fn new(identity: Identity, shared: Arc<EngineContext>) -> Self {
        Self { identity, shared, basis: Arc::default() }
    }

    /// The same definitions, for another user.
    pub fn of(&self, identity: Identity) -> Self {
        Self { identity, ..self.clone() }
    }

    /// A copy that ignores the open transaction. Use it for names that mean the committed definitions, because the
    /// transaction can have given these names to others.
    pub fn committed(&self) -> Self {
        self.with_basis(Basis::Committed)
    }

    /// A transaction that has changed a definition plans with its own copy of all of them. This returns the definitions from
    /// which that copy was made. They lack the restrictions that other sessions have added since.
    pub fn base_of_draft(&self) -> Option<Arc<SqlCatalog>> {
        match &*self.basis.lock() {
            Basis::Draft(draft) => Some(Arc::clone(draft.base())),
            Basis::Committed | Basis::Stored(_) => None,
        }
    }

    pub fn with_basis(&self, basis: Basis) -> Self {
        Self { basis: Arc::new(Mutex::new(basis)), ..self.clone() }
    }

    /// The privileges of the signed-in user, ignoring `SET ROLE`. They are used to check the earlier statements of a
    /// transaction again, which can have run with any role of the user.
    pub fn of_session_user(&self) -> Self {
        let is_acting = self.identity.current_user() != self.identity.name();
        if is_acting { self.of(self.identity.as_session_user()) } else { self.clone() }
    }

    /// Like [`Identity::allows`]. For a view or a sink, its definition counts too.
    pub fn permits(&self, operation: Operation, resource: Resource<'_>) -> bool {
        // Only this session has the objects with such names.
        let is_own = resource.resource_type == ResourceType::View && is_temporary(resource.name);
        if is_own || self.identity.allows(operation, resource) {
            return true;
        }
        if !matches!(resource.resource_type, ResourceType::View | ResourceType::Sink) {
            return false;
        }

        let is_granted = match self.definition(resource.name).filter(|_| operation != Operation::Create) {
            Some(found) => resource_of(&found) == resource && self.grants(operation, &found),
            // A user who may create the name can find out anyway that it is unused.
            None => {
                resource.resource_type == ResourceType::View
                    && operation != Operation::Read
                    && self.creates_in_schema(resource.name)
            }
        };
        is_granted && !self.identity.denies(operation, &[resource])
    }

    /// Like [`Self::permits`], for exactly this definition. What belongs to a view or a sink has the rights of that one.
    pub fn permits_on(&self, operation: Operation, definition: &CatalogItem) -> bool {
        let resource = resource_of(definition);
        if is_internal(definition) {
            return self.committed().permits(operation, resource);
        }
        // A rule for a prefix also covers the names of policies, but it must not allow dropping them.
        let has_rules = definition.kind != DefinitionKind::Policy;
        is_temporary(&definition.name)
            || self.identity.is_administrator()
            || (has_rules && self.identity.allows(operation, resource))
            || (self.grants(operation, definition) && !self.identity.denies(operation, &[resource]))
    }

    /// Whether `CREATE ON SCHEMA`, or owning the schema, allows a table, view or function with this name.
    pub fn creates_in_schema(&self, name: &str) -> bool {
        !name.ends_with('.')
            && self.schema_of(name).is_some_and(|schema| self.identity.has_privilege(&schema, Privilege::Create))
    }

    /// Whether the user may use the grants on the objects of a schema. Every user may in `public`.
    pub fn uses_schema(&self, schema: &Definition) -> bool {
        let is_stored = matches!(*self.basis.lock(), Basis::Stored(_));
        is_stored || schema.shown_name() == PUBLIC || self.identity.has_privilege(schema, Privilege::Usage)
    }

    /// Whether the user may change the rows of `table` as `privilege` says: INSERT, UPDATE, DELETE or TRUNCATE.
    pub fn allows_write(&self, privilege: Privilege, table: &CatalogItem) -> bool {
        let Ok(definition) = table.table() else { return false };
        let needed: &[Operation] = match privilege {
            // As for Kafka's DeleteRecords.
            Privilege::Truncate if !definition.is_keyed() => &[Operation::Write, Operation::Delete],
            // The table would stop being append-only.
            Privilege::Update | Privilege::Delete if !definition.is_keyed() && definition.own_topic.is_some() => {
                &[Operation::Write, Operation::Delete]
            }
            _ => &[Operation::Write],
        };
        let topic = Resource::topic(&definition.topic);
        let names = [Resource::view(&table.name)];

        // There are two ways to the right: rules for the topic, or a grant on the table. A grant only passes on what
        // the owner of the table may do with the topic, and no rule may deny it.
        let by_rules = needed.iter().all(|operation| self.identity.allows(*operation, topic));
        let is_passed_on = |operation: &Operation| {
            !self.identity.denies(*operation, &names)
                && !self.identity.denies(*operation, &[topic])
                && self.owner_may(table, |owner| owner.identity.allows(*operation, topic))
        };
        by_rules || (self.holds(privilege, table) && needed.iter().all(is_passed_on))
    }

    /// Like [`Self::allows_write`] for the table that now has this name. Records a denial.
    pub fn authorize_write(&self, privilege: Privilege, name: &str) -> Result<(), SqlError> {
        if self.identity.is_administrator()
            || is_temporary(name)
            || self.definition(name).is_some_and(|table| self.allows_write(privilege, &table))
        {
            return Ok(());
        }

        let _ = self.identity.deny(Operation::Write, Resource::view(name));
        let user = self.identity.current_user();
        let message = format!("permission denied: user {user:?} does not have {privilege} on table {name:?}");
        let hint = format!("ask its owner to GRANT {privilege}; a table outside public also needs USAGE on its schema");
        Err(SqlError::new(INSUFFICIENT_PRIVILEGE, message).with_hint(hint))
    }

    /// Whether the user may delete the own topic of `table` together with it, without a rule for that topic.
    pub fn drops_topic(&self, table: &CatalogItem, topic: &str) -> bool {
        self.grants(Operation::Delete, table) && !self.identity.denies(Operation::Delete, &[Resource::topic(topic)])
    }

    /// Whether the user may grant and revoke privileges on the definition.
    pub fn may_grant(&self, definition: &Definition) -> bool {
        if let Some((table, _)) = definition.as_policy() {
            return self.definition(table).is_some_and(|table| self.identity.owns(&table));
        }
        self.identity.allows(Operation::Alter, Resource::CLUSTER)
            || (self.identity.owns(definition)
                && !self.identity.denies(Operation::Alter, &[Resource::view(&definition.name)]))
    }

    /// The definition whose owner and grants apply to `name`.
    pub fn definition(&self, name: &str) -> Option<Arc<CatalogItem>> {
        let committed = self.shared.definitions();
        let basis = self.basis.lock();
        let draft = match &*basis {
            Basis::Committed => return committed.get(name).cloned(),
            Basis::Stored(all) => return all.get(name).cloned(),
            Basis::Draft(draft) => draft,
        };
        // An earlier statement of the transaction can have used a definition that it has dropped or renamed since.
        let Some(own) = draft.definitions().get(name) else { return committed.get(name).cloned() };

        // The transaction's version counts unless another session has changed the definition since the draft began.
        let current = committed.by_id(own.id);
        if own.created == UNCOMMITTED || draft.base().by_id(own.id) == current {
            return Some(Arc::clone(own));
        }
        committed.get(&current?.name).cloned()
    }

    /// Whether the owner or the grants of the table `name` allow an operation on its rows in `topic`.
    pub(super) fn grants_rows(&self, operation: Operation, name: &str, topic: &str) -> bool {
        self.definition(name).is_some_and(|table| {
            table.table().is_ok_and(|table| table.topic == topic)
                && self.grants(operation, &table)
                && (operation != Operation::Read
                    || self.owner_may(&table, |owner| owner.allows_topic(operation, topic)))
        })
    }

    /// Records a denial. The rules call every table, schema and function a view, so the error uses the words of SQL instead.
    /// It does not depend on whether the name exists.
    pub fn denial(&self, operation: Operation, resource: Resource<'_>) -> SqlError {
        let denied = permission_denied(&self.identity.deny(operation, resource));
        if resource.resource_type != ResourceType::View || self.identity.check().is_err() {
            return denied;
        }

        let (class, name) = match (resource.name.strip_suffix('.'), resource.name.strip_suffix("()")) {
            (Some(schema), _) => ("schema", schema),
            (_, Some(function)) => ("function", function),
            _ => ("table or view", resource.name),
        };
        let (verb, hint) = match (operation, class) {
            (Operation::Read, "function") => ("call", "check the name, or ask its owner to GRANT EXECUTE"),
            (Operation::Read, _) => ("read", "check the name, or ask its owner to GRANT SELECT"),
            (Operation::Create, "schema") => ("create", "ask an administrator to create it with AUTHORIZATION"),
            (Operation::Create, _) => ("create", "use another schema, or ask its owner to GRANT CREATE ON SCHEMA"),
            (Operation::Alter, _) => ("alter", "check the name, or ask its owner or an administrator"),
            (Operation::Delete, _) => ("drop or rename", "check the name, or ask its owner or an administrator"),
            _ => return denied,
        };

        let user = self.identity.current_user();
        SqlError::new(INSUFFICIENT_PRIVILEGE, format!("permission denied: {user:?} may not {verb} {class} {name:?}"))
            .with_hint(hint)
    }

    /// The error for a denied read. Its hint names a missing USAGE.
    pub(super) fn denied_read(&self, readable: &Readable, resource: Resource<'_>) -> SqlError {
        let error = self.denial(Operation::Read, resource);
        let (Readable::Table { name, .. } | Readable::View(name)) = readable else { return error };

        let is_granted = self.definition(name).is_some_and(|found| self.identity.has_any_privilege(&found));
        match self.schema_of(name).filter(|schema| is_granted && !self.uses_schema(schema)) {
            Some(schema) => {
                error.with_hint(format!("a grant also needs USAGE ON SCHEMA {}", quoted(schema.shown_name())))
            }
            None => error,
        }
    }

    /// Whether ownership or a grant allows `operation`. It ignores the access rules.
    pub(super) fn grants(&self, operation: Operation, definition: &CatalogItem) -> bool {
        let owns_schema = || {
            (definition.kind.is_relation() || definition.kind == DefinitionKind::Function)
                && self.schema_of(&definition.name).is_some_and(|schema| self.identity.owns(&schema))
        };
        match (operation, definition.kind) {
            (_, DefinitionKind::Source) => false,
            // A policy belongs to its table. Its grants say to whom it applies.
            (_, DefinitionKind::Policy) => {
                let table = definition.as_policy().and_then(|(table, _)| self.definition(table));
                table.is_some_and(|table| self.identity.owns(&table))
            }
            (Operation::Read, DefinitionKind::Function) => self.holds(Privilege::Execute, definition),
            (Operation::Read, _) => self.holds(Privilege::Select, definition),
            (Operation::Describe, _) => self.identity.has_any_privilege(definition) || owns_schema(),
            (Operation::Delete, _) => self.identity.owns(definition) || owns_schema(),
            (Operation::Alter, _) => self.identity.owns(definition),
            _ => false,
        }
    }

    fn holds(&self, privilege: Privilege, definition: &Definition) -> bool {
        self.identity.owns(definition)
            || (self.identity.is_granted(definition, privilege)
                && self.schema_of(&definition.name).is_some_and(|schema| self.uses_schema(&schema)))
    }

    /// True for a table with its own topic. Otherwise asks `question` about the owner.
    fn owner_may(&self, table: &CatalogItem, question: impl Fn(&Self) -> bool) -> bool {
        // The client can have rights that the stored owner lacks, such as those of the groups in its JWT.
        self.shared.has_own_topic(table) || question(self) || question(&self.of(self.shared.access.owner_of(table)))
    }

    /// The definition of the schema that has, or would have, the object `name`.
    fn schema_of(&self, name: &str) -> Option<Arc<Definition>> {
        let committed = self.shared.definitions();
        let basis = self.basis.lock();
        let draft = match &*basis {
            Basis::Committed => return schema_in(&committed, name).cloned(),
            Basis::Stored(all) => return schema_in(all, name).cloned(),
            Basis::Draft(draft) => draft,
        };

        let own = schema_in(draft.definitions(), name)?;
        let current = by_identity(&committed, own);
        let is_unchanged = own.created == UNCOMMITTED || by_identity(draft.base(), own) == current;
        if is_unchanged { Some(Arc::clone(own)) } else { current.cloned() }
    }
}

fn schema_in<'c>(definitions: &'c SqlCatalog, name: &str) -> Option<&'c Arc<Definition>> {
    definitions.schema(definitions.split_name(name).0)
}

/// The version of `schema` in `definitions`.
fn by_identity<'c>(definitions: &'c SqlCatalog, schema: &Definition) -> Option<&'c Arc<Definition>> {
    if schema.shown_name() == PUBLIC { Some(definitions.public_schema()) } else { definitions.by_id(schema.id) }
}

impl Privileges {
    /// Fails unless the user has USAGE on the connection.
    pub(crate) fn usable_connection(&self, definitions: &SqlCatalog, name: &str) -> Result<Arc<CatalogItem>, SqlError> {
        let identity = &self.identity;
        match definitions.connection(name) {
            Ok(found) if identity.has_privilege(found, Privilege::Usage) => Ok(Arc::clone(found)),
            Err(_) if identity.is_administrator() => Err(unknown_connection(name)),
            // The error does not reveal whether the connection exists.
            _ => {
                let denied = identity.deny(Operation::Read, Resource::view(&connection_name(name)));
                let message = format!("permission denied for connection \"{name}\"");
                Err(SqlError { message, ..permission_denied(&denied) }
                    .with_hint("an administrator can GRANT USAGE ON CONNECTION"))
            }
        }
    }
}
