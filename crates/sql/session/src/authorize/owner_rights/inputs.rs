//! Lists the rights that the owner of a view, a sink or a function needs for its inputs, and which of them are missing.
//!
//! A definition reads with the rights of its owner, and stops when one of them is revoked. The rights are identified by
//! the ids of the inputs, so that lists from before and after a rename can be compared.

use std::collections::BTreeSet;
use std::sync::Arc;

use daybook_handle::{DefinitionId, DefinitionKind};
use daybook_query::{DirectInputs, FindFunction};
use daybook_sql_catalog::{CatalogItem, SqlCatalog};

use super::described;
use super::missing::{for_input, for_topic};
use crate::authorize::privileges::Privileges;
use crate::authorize::privileges::readable::is_restricted;

/// A right on an input. A rename does not change it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum InputRight {
    /// To read a relation, or to call a function.
    Use(DefinitionId),
    /// To read a topic, or without a name all event topics.
    Topic(Option<String>),
    /// To get all rows of `input` in the query of `reader`.
    AllRows { reader: DefinitionId, input: DefinitionId },
}

/// Each right with its description if the owner lacks it.
pub(super) type InputRights = Vec<(InputRight, Option<String>)>;

/// All rights for the query of `definition`, or for its body if it is a function.
pub(super) fn of_definition(owner: &Privileges, definition: &CatalogItem, all: &Arc<SqlCatalog>) -> InputRights {
    let mut rights = of_stored_result(owner, definition, all);
    rights.extend(of_named(owner, definition, &named_by(definition, all), all));

    if let Ok(table) = definition.table() {
        let missing = for_topic(owner, Some(&table.topic)).filter(|_| !owner.shared.has_own_topic(definition));
        rights.push((InputRight::Topic(Some(table.topic.clone())), missing));
    }
    rights
}

/// The rights for what the text of `definition` names.
pub(super) fn of_named(
    owner: &Privileges,
    definition: &CatalogItem,
    named: &DirectInputs,
    all: &SqlCatalog,
) -> InputRights {
    let direct = definition.uses.iter().filter(|used| named.definitions.contains(*used));
    let definitions =
        direct.filter_map(|used| all.get(used)).map(|input| (InputRight::Use(input.id), for_input(owner, input)));
    let topics =
        named.topics.iter().map(|topic| (InputRight::Topic(topic.clone()), for_topic(owner, topic.as_deref())));
    definitions.chain(topics).collect()
}

/// A materialized view or a sink does not apply row policies, so none may apply to what it reads, also through plain views.
pub(super) fn of_stored_result(owner: &Privileges, definition: &CatalogItem, all: &Arc<SqlCatalog>) -> InputRights {
    let mut rights = Vec::new();
    let mut ahead = Vec::from_iter(has_stored_result(definition).then_some(definition));
    let mut seen = BTreeSet::new();

    while let Some(reader) = ahead.pop() {
        let has_invoker_rights = reader.view().is_ok_and(|view| view.has_invoker_rights);
        let is_direct = reader.name == definition.name;
        let identity =
            if has_invoker_rights || is_direct { owner.identity.clone() } else { owner.shared.access.owner_of(reader) };

        let named = named_by(reader, all);
        let direct = reader.uses.iter().filter(|used| named.definitions.contains(*used));
        for input in direct.filter_map(|used| all.get(used)) {
            let missing = if is_restricted(&identity, input) {
                let what = if is_direct { described(input) } else { "the inputs of its views".to_owned() };
                Some(format!("all rows of {what}, because row policies apply"))
            } else if has_invoker_rights && for_input(owner, input).is_some() {
                Some("SELECT on the inputs of a view with security_invoker".to_owned())
            } else {
                None
            };
            rights.push((InputRight::AllRows { reader: reader.id, input: input.id }, missing));
            ahead.extend((input.kind == DefinitionKind::View && seen.insert(&input.name)).then_some(&**input));
        }
    }
    rights
}

pub(super) fn has_stored_result(definition: &CatalogItem) -> bool {
    matches!(definition.shown_kind(), DefinitionKind::MaterializedView | DefinitionKind::Sink)
}

pub(super) fn functions_in(all: &Arc<SqlCatalog>) -> FindFunction {
    let catalog = Arc::clone(all);
    Arc::new(move |name: &str| catalog.get(name)?.function().ok().cloned())
}

/// If the text cannot be read, each input counts as a direct one.
fn named_by(definition: &CatalogItem, all: &Arc<SqlCatalog>) -> DirectInputs {
    let functions = functions_in(all);
    let named = match definition.function() {
        Ok(function) => DirectInputs::of_function(function, &functions).ok(),
        Err(_) => definition.query().ok().flatten().and_then(|query| DirectInputs::of_query(&query, &functions).ok()),
    };
    named.unwrap_or_else(|| DirectInputs {
        definitions: definition.uses.iter().cloned().collect(),
        topics: Default::default(),
    })
}
