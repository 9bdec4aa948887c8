//! What the Kafka handlers share that create, change or delete topics.
//!
//! After a handler has validated its request, this file proposes the commands, writes the audit records, and returns a
//! result for each topic. A very large request is split over several entries of the log, so that other writers need not
//! wait for all of it. The automatic creation of topics is here too.
//!
//! To *propose* a command is to submit it to the replicated log, and *apply* is the step that executes it. An *event
//! topic* (`settings.streams`) is one whose records are events of the event store.

use std::collections::{BTreeMap, HashMap};

use daybook_auth::Resource;
use daybook_catalog::{AUTOMATIC_CONFIG, Catalog, OFFSETS_TOPIC, SPREAD_CONFIG, TopicSettings};
use daybook_command::{Command, CreateTopic, Outcome, ResourceKind, TopicRefusal};
use daybook_types::{TopicId, TopicName};
use daybook_upkeep::{NotOnVoters, Removal};
use uuid::Uuid;

use crate::broker::{Broker, Caller};
use crate::error_code::{self, ErrorCode};
use crate::handlers::config_change;
use crate::handlers::entry_parts::{ENTRY_WORK_MAX, EntryParts};
use crate::refusal::Refusal;

/// Maximum topics that one request may create automatically.
const TOPICS_PER_REQUEST_MAX: usize = 1_000;

/// Applies `commands` in order, in one entry unless they are much work. Audits and returns the result of each.
pub(super) async fn apply(broker: &Broker, caller: &Caller, commands: Vec<Command>) -> Vec<Result<(), Refusal>> {
    // Taken first, because it has the names of the topics that are deleted.
    let catalog = broker.shards.catalog();
    let removed = Vec::from_iter(commands.iter().filter_map(|command| removed_input(&catalog, command)));
    let refused = broker.removals.refused(broker.shards.of_metadata(), Removal::Deletion, &removed).await;
    let is_refused = |command: &Command| removed_input(&catalog, command).is_some_and(|id| refused.contains(&id));

    let allowed = Vec::from_iter(commands.iter().filter(|command| !is_refused(command)));
    let mut proposed = propose(broker, &catalog, &allowed).await.into_iter();
    let mut results = Vec::from_iter(commands.iter().filter_map(|command| match is_refused(command) {
        true => Some(Err(Refusal::new(ErrorCode::PolicyViolation, NotOnVoters.to_string()))),
        false => proposed.next(),
    }));

    for (command, result) in commands.iter().zip(&results) {
        let (action, resource) = audited_as(&catalog, command);
        // Only the code, because a message may quote the value of a config.
        caller.audit(action, resource, &result.as_ref().map_err(|refusal| refusal.error));
    }
    if results.iter().any(Result::is_ok)
        && let Err(error) = caller.identity.access().flush_audit().await
    {
        for result in results.iter_mut().filter(|result| result.is_ok()) {
            *result = Err(Refusal::new(error_code::of_propose_to_controller(&error), error.to_string()));
        }
    }
    results
}

/// The topic that would no longer be an input of views after `command`, because it is deleted or stops being an event
/// topic. That is refused while the voting members lack such a view, because it could not be built again.
fn removed_input(catalog: &Catalog, command: &Command) -> Option<TopicId> {
    match command {
        Command::DeleteTopic(delete) => Some(delete.id),
        Command::AlterTopicConfigs(alter) => {
            let mut configs = catalog.topic_by_id(alter.id).filter(|topic| topic.settings.streams)?.configs.clone();
            for (name, value) in &alter.changes {
                match value {
                    Some(value) => configs.insert(name.clone(), value.clone()),
                    None => configs.remove(name),
                };
            }
            (!catalog.settings_of(&configs).streams).then_some(alter.id)
        }
        _ => None,
    }
}

async fn propose(broker: &Broker, catalog: &Catalog, commands: &[&Command]) -> Vec<Result<(), Refusal>> {
    let count = commands.len();
    if count == 0 {
        return Vec::new();
    }

    let mut parts = EntryParts::default();
    commands.iter().for_each(|command| parts.add(work(catalog, command)));
    let mut results = Vec::with_capacity(count);
    for length in parts.earlier.into_iter().chain([parts.last]) {
        let part = Vec::from_iter(commands[results.len()..][..length].iter().copied().cloned());
        match broker.shards.of_metadata().propose_all(part).await {
            Ok(outcomes) => results.extend(outcomes.into_iter().map(outcome)),
            Err(error) => {
                results
                    .resize(count, Err(Refusal::new(error_code::of_propose_to_controller(&error), error.to_string())));
                break;
            }
        }
    }
    results
}

/// Estimates how long apply needs for `command`, roughly in partitions. [`EntryParts`] begins a new entry when the sum
/// is too high.
fn work(catalog: &Catalog, command: &Command) -> usize {
    /// Parsing the configs of a topic.
    const COMMAND: usize = 16;
    let partitions = |id| catalog.topic_by_id(id).map_or(0, |topic| topic.partitions as usize);
    match command {
        Command::CreateTopic(create) => COMMAND + create.partitions as usize,
        Command::CreatePartitions(create) => COMMAND + create.total as usize,
        Command::AlterTopicConfigs(alter) => COMMAND + partitions(alter.id),
        // Each deletion also looks for the topic in every group.
        Command::DeleteTopic(delete) => ENTRY_WORK_MAX / 16 + partitions(delete.id),
        // A default applies to every topic.
        Command::AlterConfigs(alter) if alter.resource.kind == ResourceKind::Broker => ENTRY_WORK_MAX / 4,
        _ => COMMAND,
    }
}

fn audited_as<'a>(catalog: &'a Catalog, command: &'a Command) -> (&'static str, Resource<'a>) {
    let topic = |id| Resource::topic(catalog.topic_by_id(id).map_or("", |topic| topic.name.as_str()));
    match command {
        Command::CreateTopic(change) => ("create_topic", Resource::topic(change.name.as_str())),
        Command::DeleteTopic(change) => ("delete_topic", topic(change.id)),
        Command::CreatePartitions(change) => ("create_partitions", topic(change.id)),
        Command::AlterTopicConfigs(change) => ("alter_configs", topic(change.id)),
        Command::AlterGroupConfigs(change) => ("alter_configs", Resource::group(change.group.as_str())),
        Command::AlterConfigs(change) if change.resource.kind == ResourceKind::ClientQuota => {
            ("alter_quotas", Resource::CLUSTER)
        }
        _ => ("alter_configs", Resource::CLUSTER),
    }
}

fn outcome(outcome: Outcome) -> Result<(), Refusal> {
    match outcome {
        Outcome::CreateTopic(result)
        | Outcome::DeleteTopic(result)
        | Outcome::AlterTopicConfigs(result)
        | Outcome::CreatePartitions(result) => result.map_err(|refusal| of_topic(&refusal)),
        other => config_change::outcome(other),
    }
}

fn of_topic(refusal: &TopicRefusal) -> Refusal {
    Refusal::new(error_code::of_topic(refusal), refusal.to_string())
}

/// Creates topics automatically, with default settings. A topic that another request created meanwhile counts as
/// success.
pub(super) async fn create_with_defaults(
    broker: &Broker,
    caller: &Caller,
    names: &[TopicName],
) -> Result<(), ErrorCode> {
    let mut collisions = Collisions::among(&broker.shards.catalog());
    let mut commands = Vec::new();
    for name in names.iter().take(TOPICS_PER_REQUEST_MAX) {
        if collisions.with(name.as_str()).is_none() {
            collisions.add(name.as_str());
            let partitions = if name.as_str() == OFFSETS_TOPIC { 1 } else { broker.options.default_partitions };
            let configs = vec![(AUTOMATIC_CONFIG.to_owned(), "true".to_owned())];
            commands.push(creation(broker, CreateTopic { id: new_id(), name: name.clone(), partitions, configs }));
        }
    }
    for result in apply(broker, caller, commands).await {
        match result {
            Ok(()) | Err(Refusal { error: ErrorCode::TopicAlreadyExists, .. }) => {}
            // The client asks again, as for a topic whose leader isn't known yet.
            Err(_) => return Err(ErrorCode::LeaderNotAvailable),
        }
    }
    Ok(())
}

/// Makes the command that creates `topic`. If the cluster has *data shards*, which are Raft groups on three members
/// each, an ordinary topic is *spread* over them unless the client decides otherwise.
pub(super) fn creation(broker: &Broker, mut topic: CreateTopic) -> Command {
    let main = broker.shards.of_metadata();
    if main.has_data_shards() && !main.catalog().is_reserved(topic.name.as_str()) {
        let configs: BTreeMap<_, _> = topic.configs.iter().cloned().collect();
        if !configs.contains_key(SPREAD_CONFIG) && !TopicSettings::of(&configs, &BTreeMap::new()).streams {
            topic.configs.push((SPREAD_CONFIG.to_owned(), "true".to_owned()));
        }
    }
    topic.into()
}

pub(super) fn new_id() -> TopicId {
    TopicId(Uuid::new_v4())
}

/// Names that would give the same metric names, since they differ in `.` and `_` only (Apache Kafka, `Topic.hasCollision`).
#[derive(Debug, Default)]
pub(super) struct Collisions {
    by_form: HashMap<String, String>,
}

impl Collisions {
    pub fn among(catalog: &Catalog) -> Self {
        let mut collisions = Self::default();
        catalog.topics().for_each(|topic| collisions.add(topic.name.as_str()));
        collisions
    }

    pub fn add(&mut self, name: &str) {
        // Others can only collide with themselves.
        if name.contains(['.', '_']) {
            self.by_form.insert(form(name), name.to_owned());
        }
    }

    /// Another name that `name` collides with.
    pub fn with(&self, name: &str) -> Option<&str> {
        self.by_form.get(&form(name)).map(String::as_str).filter(|other| *other != name)
    }
}

fn form(name: &str) -> String {
    name.replace('.', "_")
}

#[cfg(test)]
mod tests;
