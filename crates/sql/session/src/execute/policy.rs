//! The statements that change the policies of a relation, or switch its row security. Only its owner may run them.

use std::collections::BTreeSet;
use std::sync::Arc;

use datafusion::sql::sqlparser::ast::{Expr, Value};
use daybook_auth::{Acl, Operation, Permission, Resource, ResourceType};
use daybook_command::{AlterDefinition, CreateDefinition, DefinitionChange, DropDefinition, Grantee, Privilege};
use daybook_query::{CreatePolicy, CreateView, PolicyClauses, RoleName, SqlError, build};
use daybook_shards::{DefinitionKind, policy_name};
use daybook_sql_catalog::{CatalogItem, ROW_SECURITY_KEY, SqlCatalog, has_row_security};
use daybook_text::{PUBLIC, is_temporary, sqlstate, written_name};

use super::done;
use super::pending::Change;
use crate::Answer;
use crate::define_error::refusal;
use crate::internal_relations::is_internal;
use crate::plan::plan;
use crate::row_security::{is_restricted, refuse_stored_result};
use crate::session::Session;
use crate::statement::{PolicyAction, PolicyStatement, QueryStatement};

/// A warning names at most this many rules or definitions.
const LISTED_MAX: usize = 10;

impl Session {
    pub(super) async fn policy(&mut self, statement: &PolicyStatement) -> Result<Answer, SqlError> {
        let PolicyStatement { tag, relation, if_exists, action } = statement;
        let name = self.search_path().resolve(relation.schema.as_deref(), &relation.name);
        let found = self.relation_for_policies(&self.definitions(), &name);

        let changes = match found.and_then(|relation| self.policy_changes(&relation, action)) {
            Err(error)
                if *if_exists && matches!(error.sqlstate, sqlstate::UNDEFINED_TABLE | sqlstate::UNDEFINED_OBJECT) =>
            {
                let notice = Some(format!("{}, skipping", error.message));
                return Ok(Answer::Done { tag: (*tag).to_owned(), notice });
            }
            changes => changes?,
        };
        self.change(Change::Annotate(changes)).await?.map_err(|error| refusal(&error))?;

        if let Some(relation) = self.named_definition(&name) {
            self.warnings_after(action, &relation).into_iter().for_each(|warning| self.at.notices.push(warning));
        }
        Ok(done(tag))
    }

    /// Fails if the policies of `name` restrict the user, who is not its owner. A rule can allow such a user to alter or
    /// rename the relation, which could give it the other rows.
    pub(super) fn refuse_restricted_change(&self, name: &str) -> Result<(), SqlError> {
        let identity = &self.privileges.identity;
        match self.named_definition(name) {
            Some(relation) if is_restricted(identity, &relation) && !identity.owns(&relation) => {
                Err(self.not_owner(name))
            }
            _ => Ok(()),
        }
    }

    /// Fails if `view` would give the user more rows than the policies of the `restricted` relations in its query allow.
    pub(super) fn refuse_way_around_policies(&self, view: &CreateView, restricted: &[String]) -> Result<(), SqlError> {
        self.refuse_restricted_change(&view.name)?;
        if view.materialized {
            return refuse_stored_result(restricted);
        }

        // A replaced view keeps its owner, whose policies then apply.
        let replaced = self.named_definition(&view.name).filter(|_| view.or_replace && !restricted.is_empty());
        match replaced {
            Some(replaced) if !is_temporary(&view.name) && !self.privileges.identity.owns(&replaced) => {
                Err(self.not_owner(&view.name))
            }
            _ => Ok(()),
        }
    }

    fn not_owner(&self, name: &str) -> SqlError {
        // This records the denial.
        self.privileges.identity.deny(Operation::Alter, Resource::view(name));
        SqlError::new(sqlstate::INSUFFICIENT_PRIVILEGE, format!("must be owner of relation \"{name}\""))
            .with_detail("a rule that allows ALTER does not apply to row security")
    }

    /// The relation `name`, if the user may change its policies.
    fn relation_for_policies(&self, definitions: &SqlCatalog, name: &str) -> Result<Arc<CatalogItem>, SqlError> {
        let Some(found) =
            definitions.get(name).filter(|found| !is_internal(found) && self.privileges.sees(found)).cloned()
        else {
            self.privileges.authorize(Operation::Describe, Resource::view(name))?;
            return Err(SqlError::unknown_relation(name));
        };
        if !matches!(found.kind, DefinitionKind::Table | DefinitionKind::MaterializedView) {
            let message = format!("\"{name}\" is a {}, which cannot have row security", found.kind);
            return Err(SqlError::new(sqlstate::WRONG_OBJECT_TYPE, message)
                .with_hint("protect its tables, and create the view WITH (security_invoker)"));
        }

        if is_temporary(name) {
            return Err(SqlError::unsupported("a temporary table cannot have row security")
                .with_detail("only its own session can read it"));
        }

        let identity = &self.privileges.identity;
        if !identity.owns(&found) || identity.denies(Operation::Alter, &[Resource::view(name)]) {
            return Err(self.not_owner(name));
        }
        Ok(found)
    }

    fn policy_changes(
        &mut self,
        relation: &CatalogItem,
        action: &PolicyAction,
    ) -> Result<Vec<DefinitionChange>, SqlError> {
        let kind = DefinitionKind::Policy;
        let definitions = self.definitions();
        let described = |policy: &str| format!("policy \"{policy}\" for table \"{}\"", relation.name);
        let existing = |policy: &str| {
            let unknown = || SqlError::new(sqlstate::UNDEFINED_OBJECT, format!("{} does not exist", described(policy)));
            definitions.get(&policy_name(&relation.name, policy)).filter(|found| found.kind == kind).ok_or_else(unknown)
        };
        let unused = |policy: &str| match existing(policy) {
            Ok(_) => Err(SqlError::new(sqlstate::DUPLICATE_OBJECT, format!("{} already exists", described(policy)))),
            Err(_) => Ok(policy_name(&relation.name, policy)),
        };

        Ok(match action {
            PolicyAction::Create(policy) => {
                let name = unused(&policy.name)?;
                let policy = self.resolved_policy(relation, policy)?;
                let grants = self.grants_of_policy(&name, policy.clauses.roles.as_deref());
                let text = policy.text(&[]);
                let uses = self.check_policy(relation, &policy)?;
                [vec![DefinitionChange::Create(CreateDefinition { kind, name, text, uses })], grants].concat()
            }
            PolicyAction::Alter { name, clauses } => self.altered_policy(relation, existing(name)?, clauses)?,
            PolicyAction::Rename { name, to } => {
                vec![DefinitionChange::Move { name: existing(name)?.name.clone(), to: unused(to)? }]
            }
            PolicyAction::Drop { name } => {
                vec![DefinitionChange::Drop(DropDefinition {
                    kind,
                    name: existing(name)?.name.clone(),
                    cascade: false,
                })]
            }
            PolicyAction::Switch(switches) => {
                let change = |(key, is_set): &(&str, bool)| DefinitionChange::SetProperty {
                    name: relation.name.clone(),
                    key: (*key).to_owned(),
                    value: is_set.then(|| "on".to_owned()),
                    must_exist: Vec::new(),
                };
                switches.iter().map(change).collect()
            }
        })
    }

    /// The clauses that the statement omits remain.
    fn altered_policy(
        &mut self,
        relation: &CatalogItem,
        stored: &CatalogItem,
        clauses: &PolicyClauses,
    ) -> Result<Vec<DefinitionChange>, SqlError> {
        let old = stored.policy()?;
        clauses.check_for(old.command)?;
        let mut new = self.resolved_policy(relation, &CreatePolicy { clauses: clauses.clone(), ..old.clone() })?;
        new.clauses.using = new.clauses.using.take().or_else(|| old.clauses.using.clone());
        new.clauses.check = new.clauses.check.take().or_else(|| old.clauses.check.clone());

        let name = &stored.name;
        let text = new.text(&[]);
        let uses = self.check_policy(relation, &new)?;
        let alter = AlterDefinition { kind: stored.kind, name: name.clone(), text, uses };
        let mut changes = vec![DefinitionChange::Alter(alter)];
        if clauses.roles.is_some() {
            changes.extend(stored.grants.keys().map(|grantee| DefinitionChange::Revoke {
                name: name.clone(),
                grantee: grantee.clone(),
                privileges: vec![Privilege::Usage],
            }));
            changes.extend(self.grants_of_policy(name, clauses.roles.as_deref()));
        }
        Ok(changes)
    }

    /// The policy with conditions that do not depend on the search path.
    fn resolved_policy(&self, relation: &CatalogItem, policy: &CreatePolicy) -> Result<CreatePolicy, SqlError> {
        let scope = policy.clauses.scope_in(&self.search_path());
        policy.with_current_names(self.definitions().split_name(&relation.name), &scope)
    }

    /// Plans the conditions as they will be stored. Returns the definitions that they use, beginning with `relation`.
    fn check_policy(&mut self, relation: &CatalogItem, policy: &CreatePolicy) -> Result<Vec<String>, SqlError> {
        let context = self.context();
        let names = Arc::new(self.names().inspecting().qualified());
        let without_position = |error| SqlError { position: None, ..error };

        for condition in CreatePolicy::parse(&policy.text(&[])).map_err(without_position)?.clauses.conditions() {
            let from = build::table(PUBLIC, &relation.name, &policy.relation.name);
            let list = vec![build::item(Expr::value(Value::Boolean(true)), "passes")];
            let query = QueryStatement::of(build::select(list, vec![from], Some(condition.tree())));
            plan(&context, &names, &query, &[]).map_err(without_position)?;
        }

        let used = names.uses().definitions;
        if let Some(name) = used.iter().find(|name| is_temporary(name)) {
            return Err(SqlError::unsupported(format!("a policy cannot read \"{name}\", which is temporary")));
        }
        let others = used.into_iter().filter(|used| *used != relation.name);
        Ok([relation.name.clone()].into_iter().chain(others).collect())
    }

    /// Without `roles`, the policy applies to everyone.
    fn grants_of_policy(&self, policy: &str, roles: Option<&[RoleName]>) -> Vec<DefinitionChange> {
        let identity = &self.privileges.identity;
        let named = |role: &RoleName| super::grant::objects::grantee(&self.role_named(role));
        let grantees: BTreeSet<_> =
            roles.map_or_else(|| [Grantee::Public].into(), |roles| roles.iter().map(named).collect());

        let grant = |grantee: Grantee| {
            let must_exist = grantee.name().is_some_and(|name| identity.access().state().knows(name));
            if let Some(name) = grantee.name().filter(|_| !must_exist) {
                let message = format!("user or role \"{name}\" does not exist");
                let detail = "the policy applies to a client whose certificate or JWT has this name";
                self.at.notices.push(SqlError::new(sqlstate::WARNING, message).with_detail(detail));
            }
            DefinitionChange::Grant { name: policy.to_owned(), grantee, privileges: vec![Privilege::Usage], must_exist }
        };
        grantees.into_iter().map(grant).collect()
    }

    /// The reasons why `relation` can be less protected than the author of the statement expects.
    fn warnings_after(&self, action: &PolicyAction, relation: &CatalogItem) -> Vec<SqlError> {
        let warning = |message: String| SqlError::new(sqlstate::WARNING, message);
        let name = &relation.name;
        let definitions = self.definitions();
        match action {
            PolicyAction::Switch(switches) if switches.contains(&(ROW_SECURITY_KEY, true)) => {}
            PolicyAction::Create(_) | PolicyAction::Alter { .. } if !has_row_security(relation) => {
                let written = written_name(definitions.split_name(name));
                let warning =
                    warning(format!("the policy has no effect, because \"{name}\" does not have row security"));
                return vec![warning.with_hint(format!("run ALTER TABLE {written} ENABLE ROW LEVEL SECURITY"))];
            }
            _ => return Vec::new(),
        }

        let mut warnings = Vec::new();
        if self.shared.access.is_open() {
            let message =
                "the policies have no effect while this server has no users, because every client is an administrator";
            warnings.push(warning(message.to_owned()).with_hint("run daybook user create NAME --admin"));
        }

        let topic = topic_of(relation);
        if let Some((topic, rules)) = topic.and_then(|topic| Some((topic, listed(self.rules_for_topic(topic))?))) {
            let message =
                format!("the policies of \"{name}\" do not apply to its topic \"{topic}\", to which rules give access");
            let hint =
                "remove these rules for the users that the policies must restrict, and grant them the table instead";
            warnings.push(warning(message).with_detail(rules).with_hint(hint));
        }

        let is_reader = |other: &&Arc<CatalogItem>| match other.kind {
            _ if other.name == *name || is_internal(other) => false,
            DefinitionKind::Table => topic.is_some() && topic_of(other) == topic && !has_row_security(other),
            DefinitionKind::View => {
                other.uses.contains(name) && other.view().is_ok_and(|view| !view.has_invoker_rights)
            }
            DefinitionKind::MaterializedView | DefinitionKind::Sink => {
                definitions.inputs_of(other).any(|input| input.name == *name) && !has_row_security(other)
            }
            _ => false,
        };
        let readers = definitions.all().filter(is_reader);
        let readers =
            readers.map(|other| self.privileges.sees(other).then(|| format!("{} \"{}\"", other.kind, other.name)));
        if let Some(readers) = listed(readers.collect()) {
            let message = format!(
                "other definitions have the rows of \"{name}\", and do not apply its policies to their readers"
            );
            let hint = "give tables and materialized views their own policies, and plain views the option security_invoker; \
                        a materialized view or a sink stops if the policies restrict its owner";
            warnings.push(warning(message).with_detail(readers).with_hint(hint));
        }
        warnings
    }

    /// The rules that allow reading or writing the records of `topic`. One that the user may not list is `None`.
    fn rules_for_topic(&self, topic: &str) -> Vec<Option<String>> {
        let sees_all = self.privileges.identity.allows(Operation::Describe, Resource::CLUSTER);
        let state = self.shared.access.state();
        state.acls().filter(|acl| self.gives_records(acl, topic)).map(|acl| sees_all.then(|| acl.to_string())).collect()
    }

    /// Warns if one of these new rules gives access to the topic of a relation with row security.
    pub(super) fn warn_about_policies(&self, rules: &[Acl]) {
        let definitions = self.definitions();
        let mut protected = definitions.all().filter(|each| has_row_security(each) && self.privileges.sees(each));
        let is_given = |topic: &str| rules.iter().any(|acl| self.gives_records(acl, topic));
        if let Some(relation) = protected.find(|each| topic_of(each).is_some_and(is_given)) {
            let message = format!(
                "the policies of \"{}\" do not apply to its topic, to which this rule gives access",
                relation.name
            );
            let hint = "if the policies must restrict the user, grant it the table instead";
            self.at.notices.push(SqlError::new(sqlstate::WARNING, message).with_hint(hint));
        }
    }

    fn gives_records(&self, acl: &Acl, topic: &str) -> bool {
        let has_streams = || self.shared.shard.catalog().topic(topic).is_some_and(|topic| topic.settings.streams);
        acl.permission == Permission::Allow
            && matches!(acl.operation, Operation::All | Operation::Read | Operation::Write)
            && acl.covers(topic)
            && (acl.resource_type == ResourceType::Topic
                || (acl.resource_type == ResourceType::Category && has_streams()))
    }
}

/// The topic of a table, or the changelog topic of a view.
fn topic_of(relation: &CatalogItem) -> Option<&str> {
    match relation.kind {
        DefinitionKind::Table => relation.table().ok().map(|table| table.topic.as_str()),
        _ => relation.view().ok()?.options.get("topic").map(String::as_str),
    }
}

/// Names the first items, and counts the others and those that are `None`. Returns `None` without items.
fn listed(items: Vec<Option<String>>) -> Option<String> {
    let count = items.len();
    let mut parts = Vec::from_iter(items.into_iter().flatten().take(LISTED_MAX));
    let others = count - parts.len();
    parts.extend((others > 0).then(|| format!("{others} not shown here")));
    (count > 0).then(|| parts.join("; "))
}
