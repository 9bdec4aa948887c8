//! `CREATE TOPIC` and `ALTER TOPIC`, with which a dump restores the topics of its definitions.
//!
//! A *dump* is the SQL text that creates the tables, views and other objects of a server again. Each statement here
//! writes directly to the log, so it cannot be part of a transaction. `session.saw` makes the session's later
//! statements see that write. A *mirrored* topic is one that a source copies from another cluster.

use std::collections::BTreeMap;
use std::sync::Arc;

use daybook_auth::Resource;
use daybook_catalog::{Topic, TopicSettings, topic_config};
use daybook_command::{AlterTopicConfigs, CreatePartitions, CreateTopic, DefinitionKind, TopicRefusal};
use daybook_query::SqlError;
use daybook_statement::{AlterTopic, NewTopic, TopicTarget};
use daybook_text::sqlstate;
use daybook_types::{TopicId, TopicName};

use crate::context::define_error::propose;
use crate::execute::answer::{Answer, done};
use crate::execute::session_state::SessionState;

const TAG: &str = "CREATE TOPIC";
const ALTER_TAG: &str = "ALTER TOPIC";
/// The same as for a request of Kafka.
const PARTITIONS_MAX: i32 = 10_000;

pub(crate) async fn create_topic(session: &mut SessionState, topic: &NewTopic) -> Result<Answer, SqlError> {
    session
        .transaction
        .refuse_in_transaction(TAG)
        .map_err(|error| error.with_detail("ROLLBACK would not delete the topic"))?;
    let name = TopicName::new(&topic.name).map_err(|error| SqlError::invalid_parameter(error.to_string()))?;
    if session.shared.shard.catalog().is_reserved(&topic.name) {
        let message = format!("only the server can create the topic \"{name}\"");
        return Err(SqlError::new(sqlstate::RESERVED_NAME, message));
    }

    let mut configs = topic.options.clone();
    let partitions = configs.remove("partitions").map_or(Ok(1), |count| partition_count(&count))?;
    check_configs(&configs, |_| true)?;

    let create = CreateTopic { id: TopicId(uuid::Uuid::new_v4()), name, partitions, configs: Vec::from_iter(configs) };
    let applied = session.writing_shard().propose(create).await.map_err(|error| propose(&error))?;
    session.saw(applied.lsn).await;

    match applied.answer {
        Ok(()) => {
            session.privileges.identity.audit_change("create_topic", Resource::topic(&topic.name), None);
            session.shared.access.flush_audit().await.map_err(|error| propose(&error))?;
            Ok(done(TAG))
        }
        Err(error @ TopicRefusal::Exists { .. }) if topic.if_not_exists => {
            Ok(Answer::Done { tag: TAG.to_owned(), notice: Some(format!("{error}, skipping")) })
        }
        Err(error @ TopicRefusal::Exists { .. }) => Err(SqlError::new(sqlstate::DUPLICATE_OBJECT, error.to_string())),
        Err(error) => Err(SqlError::invalid_parameter(error.to_string())),
    }
}

/// Changes the configs first, and then adds partitions.
pub(crate) async fn alter_topic(session: &mut SessionState, alter: &AlterTopic) -> Result<Answer, SqlError> {
    session
        .transaction
        .refuse_in_transaction(ALTER_TAG)
        .map_err(|error| error.with_detail("ROLLBACK would not undo the change"))?;
    session.shared.shard.catch_up_for_read().await.map_err(|error| propose(&error))?;
    let topic = find_topic(session, &alter.target)?;

    let mut changes = alter.options.clone();
    let total = changes.remove("partitions").map(|count| partition_count(&count.unwrap_or_default())).transpose()?;
    if let Some(asked) = total.filter(|total| *total < topic.partitions) {
        return Err(refused(TopicRefusal::NotMorePartitions { current: topic.partitions, asked }));
    }

    let changes = Vec::from_iter(changes);
    let after = topic.configs_after(&changes);
    check_configs(&after, |name| alter.options.get(name).is_some_and(Option::is_some))?;
    if topic.settings.mirror_of.is_some() && TopicSettings::of(&after, &BTreeMap::new()).validates_constraints {
        return Err(SqlError::invalid_parameter("a mirrored topic cannot validate constraints")
            .with_hint("promote its source first"));
    }

    let id = topic.id;
    let resource = || Resource::topic(topic.name.as_str());
    if !changes.is_empty() {
        let command = AlterTopicConfigs { id, changes };
        let checked = session.shared.shard.check_conversion(&command).await;
        checked.map_err(|error| SqlError::new(sqlstate::OBJECT_NOT_IN_PREREQUISITE_STATE, error.to_string()))?;

        let applied = session.writing_shard().propose(command).await;
        let applied = applied.map_err(|error| propose(&error))?;
        applied.answer.map_err(refused)?;
        session.privileges.identity.audit_change("alter_configs", resource(), None);
        session.saw(applied.lsn).await;
        session.shared.access.flush_audit().await.map_err(|error| propose(&error))?;
    }
    if let Some(total) = total.filter(|total| *total > topic.partitions) {
        let applied = session.writing_shard().propose(CreatePartitions { id, total }).await;
        let applied = applied.map_err(|error| propose(&error))?;
        applied.answer.map_err(refused)?;
        session.privileges.identity.audit_change("create_partitions", resource(), None);
        session.saw(applied.lsn).await;
        session.shared.access.flush_audit().await.map_err(|error| propose(&error))?;
    }
    Ok(done(ALTER_TAG))
}

fn find_topic(session: &SessionState, target: &TopicTarget) -> Result<Arc<Topic>, SqlError> {
    let name = match target {
        TopicTarget::Name(name) => name.clone(),
        TopicTarget::OfTable(name) => {
            let definitions = session.shared.definitions();
            let name = name.stored();
            let table = definitions.get(&name).filter(|item| item.kind == DefinitionKind::Table);
            let missing = || SqlError::new(sqlstate::UNDEFINED_TABLE, format!("table \"{name}\" does not exist"));
            table.ok_or_else(missing)?.table()?.topic.clone()
        }
    };

    let topic = session.shared.shard.catalog().topic(&name).cloned();
    topic.ok_or_else(|| SqlError::new(sqlstate::UNDEFINED_OBJECT, format!("topic \"{name}\" does not exist")))
}

fn partition_count(text: &str) -> Result<i32, SqlError> {
    match text.parse() {
        Ok(count @ 1..=PARTITIONS_MAX) => Ok(count),
        _ => Err(SqlError::invalid_parameter(format!("partitions must be a number from 1 to {PARTITIONS_MAX}"))),
    }
}

/// Checks the values that the statement sets, and the combination of all `configs`.
fn check_configs(configs: &BTreeMap<String, String>, is_set: impl Fn(&str) -> bool) -> Result<(), SqlError> {
    let mut set = configs.iter().filter(|(name, _)| is_set(name));
    let checked = set.try_for_each(|(name, value)| topic_config::check(name, value));
    checked.and_then(|()| topic_config::check_together(configs)).map_err(|error| {
        SqlError::invalid_parameter(error.to_string())
            .with_hint("the options are partitions, and the configs of a topic")
    })
}

fn refused(refusal: TopicRefusal) -> SqlError {
    SqlError::invalid_parameter(refusal.to_string())
}
