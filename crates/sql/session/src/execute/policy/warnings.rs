//! Warns if the rows that a row policy hides can still be read in another way.
//!
//! Policies apply only to SQL. A user who may read the topic of the table with a Kafka consumer gets all its records.
//! So a statement that protects a table, or that grants access to its topic, returns a warning with the rules and
//! definitions that expose the rows.

use std::sync::Arc;

use daybook_auth::{Acl, Operation, Permission, Resource, ResourceType};
use daybook_handle::DefinitionKind;
use daybook_query::SqlError;
use daybook_sql_catalog::{CatalogItem, ROW_SECURITY_KEY, SqlCatalog, has_row_security};
use daybook_statement::PolicyAction;
use daybook_text::{sqlstate, written_name};

use crate::authorize::privileges::Privileges;
use crate::context::engine_context::EngineContext;
use crate::context::internal_relations::is_internal;
use crate::execute::session_state::SessionState;

/// A warning names at most this many rules or definitions.
const LISTED_MAX: usize = 10;

/// The reasons why `relation` can be less protected than the author of the statement expects.
pub(super) fn warnings_after(
    privileges: &Privileges,
    definitions: &SqlCatalog,
    action: &PolicyAction,
    relation: &CatalogItem,
) -> Vec<SqlError> {
    let warning = |message: String| SqlError::new(sqlstate::WARNING, message);
    let name = &relation.name;
    match action {
        PolicyAction::Switch(switches) if switches.contains(&(ROW_SECURITY_KEY, true)) => {}
        PolicyAction::Create(_) | PolicyAction::Alter { .. } if !has_row_security(relation) => {
            let written = written_name(definitions.split_name(name));
            let warning = warning(format!("the policy has no effect, because \"{name}\" does not have row security"));
            return vec![warning.with_hint(format!("run ALTER TABLE {written} ENABLE ROW LEVEL SECURITY"))];
        }
        _ => return Vec::new(),
    }

    let mut warnings = Vec::new();
    if privileges.shared.access.is_open() {
        let message =
            "the policies have no effect while this server has no users, because every client is an administrator";
        warnings.push(warning(message.to_owned()).with_hint("run daybook user create NAME --admin"));
    }

    let topic = topic_of(relation);
    if let Some((topic, rules)) = topic.and_then(|topic| Some((topic, listed(rules_for_topic(privileges, topic))?))) {
        let message =
            format!("the policies of \"{name}\" do not apply to its topic \"{topic}\", to which rules give access");
        let hint = "remove these rules for the users that the policies must restrict, and grant them the table instead";
        warnings.push(warning(message).with_detail(rules).with_hint(hint));
    }

    let is_reader = |other: &&Arc<CatalogItem>| match other.shown_kind() {
        _ if other.name == *name || is_internal(other) => false,
        DefinitionKind::Table => topic.is_some() && topic_of(other) == topic && !has_row_security(other),
        DefinitionKind::View => other.uses.contains(name) && other.view().is_ok_and(|view| !view.has_invoker_rights),
        DefinitionKind::MaterializedView | DefinitionKind::Sink => {
            definitions.inputs_of(other).any(|input| input.name == *name) && !has_row_security(other)
        }
        _ => false,
    };
    let readers = definitions.all().filter(is_reader);
    let readers =
        readers.map(|other| privileges.sees(other).then(|| format!("{} \"{}\"", other.shown_kind(), other.name)));
    if let Some(readers) = listed(readers.collect()) {
        let message =
            format!("other definitions have the rows of \"{name}\", and do not apply its policies to their readers");
        let hint = "give tables and materialized views their own policies, and plain views the option security_invoker; \
                    a materialized view or a sink stops if the policies restrict its owner";
        warnings.push(warning(message).with_detail(readers).with_hint(hint));
    }
    warnings
}

/// The rules that allow reading or writing the records of `topic`. One that the user may not list is `None`.
fn rules_for_topic(privileges: &Privileges, topic: &str) -> Vec<Option<String>> {
    let sees_all = privileges.identity.allows(Operation::Describe, Resource::CLUSTER);
    let state = privileges.shared.access.state();
    state
        .acls()
        .filter(|acl| gives_records(&privileges.shared, acl, topic))
        .map(|acl| sees_all.then(|| acl.to_string()))
        .collect()
}

/// Warns if one of these new rules gives access to the topic of a relation with row security.
pub(crate) fn warn_about_policies(session: &SessionState, rules: &[Acl]) {
    let definitions = session.definitions();
    let mut protected = definitions.all().filter(|each| has_row_security(each) && session.privileges.sees(each));
    let is_given = |topic: &str| rules.iter().any(|acl| gives_records(&session.shared, acl, topic));
    if let Some(relation) = protected.find(|each| topic_of(each).is_some_and(is_given)) {
        let message =
            format!("the policies of \"{}\" do not apply to its topic, to which this rule gives access", relation.name);
        let hint = "if the policies must restrict the user, grant it the table instead";
        session.at.notices.push(SqlError::new(sqlstate::WARNING, message).with_hint(hint));
    }
}

fn gives_records(shared: &EngineContext, acl: &Acl, topic: &str) -> bool {
    let has_streams = || shared.shard.catalog().topic(topic).is_some_and(|topic| topic.settings.streams);
    acl.permission == Permission::Allow
        && matches!(acl.operation, Operation::All | Operation::Read | Operation::Write)
        && acl.covers(topic)
        && (acl.resource_type == ResourceType::Topic || (acl.resource_type == ResourceType::Category && has_streams()))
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
