//! The configs of groups, for the handlers that describe and change configs.
//!
//! One of them needs special care. A share group can have a dead-letter topic, to which the server copies the records
//! that its members cannot process. A user could misuse that to copy records without the right to read them. So this
//! file checks the rights of the user who sets that config, and records that user for later checks.

use std::collections::BTreeMap;

use daybook_auth::{Operation, Resource};
use daybook_catalog::ConfigKind;
use daybook_queues::share_group::ShareError;
use daybook_queues::share_group::config::{self, Definition, Kind};
use daybook_types::GroupId;

use crate::broker::{Broker, Caller};
use crate::error_code::ErrorCode;
use crate::refusal::Refusal;

const DEAD_LETTER_PREFIX: &str = "errors.deadletterqueue.";

/// A group config as it is reported.
pub(super) struct ConfigValues {
    pub definition: &'static Definition,
    /// `None` if the default applies.
    pub own: Option<String>,
    pub default: String,
    pub kind: ConfigKind,
}

/// Every config of a group; the group need not exist.
pub(super) fn describe(broker: &Broker, name: &str) -> Result<Vec<ConfigValues>, Refusal> {
    if name.is_empty() {
        return Err(Refusal::new(ErrorCode::InvalidRequest, "a group needs a name"));
    }
    let group = GroupId::new(name);
    let mut own = broker.shards.of_group(&group).group_configs(&group);
    let reported = |definition: &'static Definition| ConfigValues {
        definition,
        own: own.remove(definition.name),
        default: definition.default(&broker.options.share),
        kind: match definition.kind {
            Kind::Flag => ConfigKind::Boolean,
            Kind::Int => ConfigKind::Int,
            Kind::Text => ConfigKind::String,
        },
    };
    Ok(config::TABLE.iter().map(reported).collect())
}

/// The stored configs of a group, without those that only the server sets.
pub(super) fn set_by_clients(broker: &Broker, group: &GroupId) -> BTreeMap<String, String> {
    let mut configs = broker.shards.of_group(group).group_configs(group);
    configs.remove(config::DEAD_LETTER_OWNER);
    configs
}

/// Whether a group may have all of these.
pub(super) fn check(broker: &Broker, configs: &BTreeMap<String, String>) -> Result<(), Refusal> {
    configs.iter().try_for_each(|(name, value)| {
        config::check(name, value, &broker.options.share)
            .map_err(|refusal| Refusal::new(ErrorCode::InvalidConfig, refusal.to_string()))
    })
}

/// The server writes the *dead letters*, which are those copies, so the user who configures them must have the rights
/// to copy the records. `configs` are those after the changes.
pub(super) fn check_dead_letters(
    broker: &Broker,
    caller: &Caller,
    group: &GroupId,
    changes: &[(String, Option<String>)],
    configs: &BTreeMap<String, String>,
) -> Result<(), Refusal> {
    if !sets_dead_letters(changes) {
        return Ok(());
    }

    let catalog = broker.shards.catalog();
    let partitions = broker.shards.of_group(group).share_group(group).into_iter().flatten();
    for topic in partitions.filter_map(|(id, _)| catalog.topic_by_id(id.topic)) {
        caller
            .check(Operation::Read, Resource::topic(topic.name.as_str()))
            .map_err(|error| Refusal::new(error, "the group uses a topic on which this user does not have READ"))?;
    }

    let Some(name) = config::dead_letter_topic(configs) else { return Ok(()) };
    caller.authorize(Operation::Write, Resource::topic(name))?;

    // A topic is *captured* if a source copies a database table into it. No other writer is allowed there.
    let is_captured = broker.shards.of_metadata().capturing_source(name).is_some();
    if is_captured || !catalog.topic(name).is_some_and(|topic| topic.settings.takes_dead_letters()) {
        let error = ShareError::DeadLetterTopic { topic: name.to_owned() };
        return Err(Refusal::new(ErrorCode::InvalidConfig, error.to_string()));
    }
    Ok(())
}

/// Records who has configured the dead letters, because the group can read other topics later, and rights can be revoked.
/// `configs` are those after the changes.
pub(super) fn set_owner(
    caller: &Caller,
    changes: &mut Vec<(String, Option<String>)>,
    configs: &BTreeMap<String, String>,
) {
    // A client can ask to delete any name.
    changes.retain(|(name, _)| name != config::DEAD_LETTER_OWNER);

    let has_letters = config::dead_letter_topic(configs).is_some();
    if has_letters && !sets_dead_letters(changes) {
        return;
    }

    let user = &caller.identity;
    let owner = (has_letters && !user.is_administrator()).then(|| format!("{} {}", user.origin().address, user.name()));
    changes.push((config::DEAD_LETTER_OWNER.to_owned(), owner));
}

fn sets_dead_letters(changes: &[(String, Option<String>)]) -> bool {
    changes.iter().any(|(name, value)| name.starts_with(DEAD_LETTER_PREFIX) && value.is_some())
}
