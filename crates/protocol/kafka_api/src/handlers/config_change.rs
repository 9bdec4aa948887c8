//! Changes the configs of topics, brokers, groups and subscriptions to client metrics. The handlers of AlterConfigs and
//! IncrementalAlterConfigs both call this.
//!
//! For each resource, it checks the client's rights, computes the resulting configs, validates them, and proposes a
//! command. The checks and their order are those of Kafka's `ConfigAdminManager` and
//! `ControllerConfigurationValidator`, so that tools get the errors that they expect.
//!
//! `Asked` is the request for one resource, and `plan` turns it into a command for the log. A *mirror* is a topic into
//! which a source copies a topic of another cluster.

use std::collections::{BTreeMap, HashMap, HashSet};

use daybook_auth::Operation;
use daybook_catalog::{Catalog, ConfigKind, topic_config};
use daybook_command::{
    AlterConfigs, AlterGroupConfigs, AlterTopicConfigs, Command, ConfigResource, Outcome, ResourceKind,
};
use daybook_types::GroupId;

use crate::broker::{Broker, Caller};
use crate::config_tables::{broker as broker_configs, client_metrics, find};
use crate::error_code::ErrorCode;
use crate::handlers::config_resource::{self, BROKER, BROKER_LOGGER, CLIENT_METRICS, GROUP, TOPIC};
use crate::handlers::group_configs;
use crate::handlers::topic_change;
use crate::refusal::Refusal;
use crate::wire::StrBytes;

/// Kafka's `AlterConfigOp.OpType`.
const SET: i8 = 0;
const DELETE: i8 = 1;
const APPEND: i8 = 2;
const SUBTRACT: i8 = 3;

/// Longest value that is kept: a list of ten thousand replicas fits.
const VALUE_BYTES_MAX: usize = 128 * 1024;
/// Longest name of a config or a resource that is kept.
const NAME_BYTES_MAX: usize = 4096;

/// The requested changes to one resource.
pub(super) struct Asked {
    pub resource_type: i8,
    pub name: StrBytes,
    pub requested_changes: Vec<RequestedChange>,
}

/// The requested change to one config.
pub(super) struct RequestedChange {
    pub name: StrBytes,
    pub operation: i8,
    pub value: Option<StrBytes>,
}

/// How to treat configs that the request does not name.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Mode {
    /// They return to their defaults, except those that [`daybook_catalog::Topic::keeps_unnamed`].
    Replace,
    /// They stay.
    Change,
}

/// The type, name and result of each resource.
pub(super) type Outcomes = Vec<(i8, StrBytes, Result<(), Refusal>)>;

type Configs = BTreeMap<String, String>;
/// By name: the new value, or none to return to the default.
type Changes = Vec<(String, Option<String>)>;

impl RequestedChange {
    pub fn set(name: StrBytes, value: Option<StrBytes>) -> Self {
        Self { name, operation: SET, value }
    }
}

/// Converts outcomes to the response type of either request.
macro_rules! reported {
    ($response:ident, $outcomes:expr) => {
        $outcomes
            .into_iter()
            .map(|(resource_type, name, outcome)| {
                let (code, message) = crate::refusal::code_and_text(&outcome);
                $response::default()
                    .with_resource_type(resource_type)
                    .with_resource_name(name)
                    .with_error_code(code)
                    .with_error_message(message)
            })
            .collect()
    };
}
pub(super) use reported;

/// Alters what `asked` names; with `validate_only` it only checks.
pub(super) async fn alter(
    broker: &Broker,
    caller: &Caller,
    asked: Vec<Asked>,
    mode: Mode,
    validate_only: bool,
) -> Outcomes {
    let mut times: HashMap<(i8, StrBytes), usize> = HashMap::new();
    for asked in &asked {
        *times.entry((asked.resource_type, asked.name.clone())).or_default() += 1;
    }
    let catalog = broker.shards.catalog();
    let plan = |asked: Asked| {
        let plan = match times.get(&(asked.resource_type, asked.name.clone())) {
            Some(1) => plan(broker, caller, &catalog, &asked, mode),
            _ => Err(Refusal::new(ErrorCode::InvalidRequest, "Each resource must appear at most once.")),
        };
        (asked.resource_type, asked.name, plan)
    };
    let mut plans: Vec<(i8, StrBytes, Result<Command, Refusal>)> = asked.into_iter().map(plan).collect();
    // A change can convert a topic into one of event streams. `check_conversion` then reads its records, and refuses if
    // they have access lists of streams, which Daybook would not enforce.
    let shard = daybook_handle::ShardClient::from(broker.shards.of_metadata().clone());
    for (_, _, plan) in &mut plans {
        let Ok(Command::AlterTopicConfigs(alter)) = &*plan else { continue };
        if let Err(refusal) = shard.check_conversion(alter).await {
            *plan = Err(Refusal::new(ErrorCode::PolicyViolation, refusal.to_string()));
        }
    }

    let commands = plans.iter().filter_map(|(_, _, plan)| plan.as_ref().ok().cloned());
    let commands = if validate_only { Vec::new() } else { commands.collect() };
    let mut results = topic_change::apply(broker, caller, commands).await.into_iter();
    let outcome = |(resource_type, name, plan): (i8, StrBytes, Result<Command, Refusal>)| {
        // `results` has one item for each valid plan, or none with `validate_only`.
        let outcome = plan.and_then(|_| results.next().unwrap_or(Ok(())));
        (resource_type, name, outcome)
    };
    plans.into_iter().map(outcome).collect()
}

/// The result of a command for a resource other than a topic.
pub(super) fn outcome(outcome: Outcome) -> Result<(), Refusal> {
    match outcome {
        Outcome::AlterConfigs(Err(refusal)) => Err(Refusal::new(ErrorCode::PolicyViolation, refusal.to_string())),
        Outcome::AlterGroupConfigs(Err(refusal)) => Err(Refusal::new(ErrorCode::PolicyViolation, refusal.to_string())),
        Outcome::AlterConfigs(Ok(())) | Outcome::AlterGroupConfigs(Ok(())) => Ok(()),
        _ => Err(ErrorCode::UnknownServerError.into()),
    }
}

fn plan(broker: &Broker, caller: &Caller, catalog: &Catalog, asked: &Asked, mode: Mode) -> Result<Command, Refusal> {
    caller.authorize(Operation::AlterConfigs, config_resource::for_access(asked.resource_type, &asked.name))?;
    check_form(asked, mode)?;
    let name = &*asked.name;
    let kept = |kind| catalog.dynamic_configs().of(kind, name).cloned().unwrap_or_default();
    let other = |kind, changes| {
        let resource = ConfigResource { kind, name: name.to_owned() };
        Command::AlterConfigs(AlterConfigs { resource, changes })
    };
    match asked.resource_type {
        TOPIC => {
            let topic = config_resource::topic(catalog, &asked.name)?;
            let of_list = |name: &str| find(topic_config::definitions(), name).map(list_default);
            let (mut changes, _) = change(asked, mode, &topic.configs, of_list)?;
            if mode == Mode::Replace {
                changes.retain(|(name, value)| value.is_some() || !topic.keeps_unnamed(name));
            }

            let after = topic.configs_after(&changes);
            check_topic(broker, &changes, &after)?;
            refuse_validated_mirror(topic, &after)?;
            Ok(Command::AlterTopicConfigs(AlterTopicConfigs { id: topic.id, changes }))
        }
        BROKER => {
            if !name.is_empty() {
                config_resource::this_broker(broker, name)?;
            }
            let of_list = |name: &str| broker_configs::definition(name).map(|definition| list_default(&definition));
            let (mut changes, after) = change(asked, mode, &kept(ResourceKind::Broker), of_list)?;
            broker_configs::check(&after)?;
            // The value of an unknown config can be a password. It is never used or reported, so it is not stored.
            let unknown = changes.iter_mut().filter(|(name, _)| broker_configs::kind(name).is_none());
            unknown.filter_map(|(_, value)| value.as_mut()).for_each(String::clear);
            Ok(other(ResourceKind::Broker, changes))
        }
        BROKER_LOGGER => {
            let message = "log levels are set by log.level in the configuration, not while the server runs";
            Err(Refusal::new(ErrorCode::InvalidRequest, message))
        }
        CLIENT_METRICS => {
            if name.is_empty() {
                return Err(Refusal::new(ErrorCode::InvalidRequest, "Subscription name can't be empty"));
            }
            let of_list = |name: &str| find(client_metrics::DEFINITIONS, name).map(list_default);
            let (changes, after) = change(asked, mode, &kept(ResourceKind::ClientMetrics), of_list)?;
            client_metrics::check(&after)?;
            Ok(other(ResourceKind::ClientMetrics, changes))
        }
        GROUP => {
            if name.is_empty() {
                return Err(Refusal::new(ErrorCode::InvalidRequest, "Default group resources are not allowed."));
            }
            let group = GroupId::new(name);
            // None of a group's configs is a list.
            let (mut changes, after) = change(asked, mode, &group_configs::set_by_clients(broker, &group), |_| None)?;
            group_configs::check(broker, &after)?;
            group_configs::check_dead_letters(broker, caller, &group, &changes, &after)?;
            group_configs::set_owner(caller, &mut changes, &after);
            Ok(Command::AlterGroupConfigs(AlterGroupConfigs { group, changes }))
        }
        other => Err(config_resource::unknown_type(other)),
    }
}

fn check_form(asked: &Asked, mode: Mode) -> Result<(), Refusal> {
    let invalid = |message: String| Err(Refusal::new(ErrorCode::InvalidRequest, message));
    let mut seen = HashSet::new();
    if !asked.requested_changes.iter().all(|requested_change| seen.insert(&*requested_change.name)) {
        return invalid("Error due to duplicate config keys".into());
    }
    let needs_value = |requested_change: &&RequestedChange| {
        requested_change.value.is_none() && (mode == Mode::Replace || requested_change.operation != DELETE)
    };
    let without: Vec<&str> =
        asked.requested_changes.iter().filter(needs_value).map(|requested_change| &*requested_change.name).collect();
    if !without.is_empty() {
        return invalid(format!("Null value not supported for : {}", without.join(", ")));
    }
    let is_long = |requested_change: &RequestedChange| {
        requested_change.name.len() > NAME_BYTES_MAX
            || requested_change.value.as_ref().is_some_and(|value| value.len() > VALUE_BYTES_MAX)
    };
    if asked.name.len() > NAME_BYTES_MAX || asked.requested_changes.iter().any(is_long) {
        return invalid(format!("names may have at most {NAME_BYTES_MAX} bytes and values at most {VALUE_BYTES_MAX}"));
    }
    match asked
        .requested_changes
        .iter()
        .find(|requested_change| !(SET..=SUBTRACT).contains(&requested_change.operation))
    {
        Some(requested_change) => invalid(format!("Unknown operations type {}", requested_change.operation)),
        None => Ok(()),
    }
}

/// The default of a list config; `None` for other types.
fn list_default(definition: &topic_config::Definition) -> Option<&'static str> {
    (definition.kind == ConfigKind::List).then_some(definition.default)
}

/// Returns the changes and the resulting configs. APPEND and SUBTRACT need `of_list`, which returns `None` for an
/// unknown config, `Some(None)` for one that is not a list, and otherwise the default of the list.
fn change(
    asked: &Asked,
    mode: Mode,
    current: &Configs,
    of_list: impl Fn(&str) -> Option<Option<&'static str>>,
) -> Result<(Changes, Configs), Refusal> {
    let mut changes: BTreeMap<String, Option<String>> = match mode {
        Mode::Replace => current.keys().map(|name| (name.clone(), None)).collect(),
        Mode::Change => BTreeMap::new(),
    };
    for requested_change in &asked.requested_changes {
        let name = requested_change.name.to_string();
        let value = requested_change.value.as_deref().unwrap_or_default();
        let value = match requested_change.operation {
            DELETE => None,
            operation @ (APPEND | SUBTRACT) => {
                let Some(Some(default)) = of_list(&name) else {
                    let verb = if operation == APPEND { "APPEND" } else { "SUBTRACT" };
                    let message = format!("Can't {verb} to key {name} because its type is not LIST.");
                    return Err(Refusal::new(ErrorCode::InvalidConfig, message));
                };
                let before = current.get(&name).map_or(default, String::as_str);
                Some(list_changed(before, value, operation == APPEND))
            }
            _ => Some(value.to_owned()),
        };
        changes.insert(name, value);
    }
    let mut after = current.clone();
    for (name, value) in &changes {
        match value {
            Some(value) => after.insert(name.clone(), value.clone()),
            None => after.remove(name),
        };
    }
    Ok((changes.into_iter().collect(), after))
}

fn list_changed(before: &str, named: &str, is_added: bool) -> String {
    fn items(list: &str) -> impl Iterator<Item = &str> {
        list.split(',').map(str::trim).filter(|item| !item.is_empty())
    }
    let named: Vec<&str> = items(named).collect();
    let mut list: Vec<&str> = items(before).filter(|item| is_added || !named.contains(item)).collect();
    if is_added {
        for item in named {
            if !list.contains(&item) {
                list.push(item);
            }
        }
    }
    list.join(",")
}

fn check_topic(broker: &Broker, changes: &Changes, after: &Configs) -> Result<(), Refusal> {
    for (name, value) in changes {
        if let Some(value) = value {
            check_topic_config(broker, name, value)?;
        }
    }
    topic_config::check_together(after).map_err(|refusal| Refusal::new(ErrorCode::InvalidConfig, refusal.to_string()))
}

/// A mirror copies batches as they are.
fn refuse_validated_mirror(topic: &daybook_catalog::Topic, after: &Configs) -> Result<(), Refusal> {
    let validates = daybook_catalog::TopicSettings::of(after, &BTreeMap::new()).validates_constraints;
    if validates && topic.settings.mirror_of.is_some() {
        let message = "a mirrored topic cannot validate constraints; promote its source first";
        return Err(Refusal::new(ErrorCode::InvalidConfig, message));
    }
    Ok(())
}

pub(super) fn check_topic_config(broker: &Broker, name: &str, value: &str) -> Result<(), Refusal> {
    if name == "remote.storage.enable" && value.trim().eq_ignore_ascii_case("true") && !broker.options.has_bucket {
        let message = "remote.storage.enable=true needs a bucket; set tier.url on the server, or omit this config";
        return Err(Refusal::new(ErrorCode::InvalidConfig, message));
    }
    topic_config::check(name, value).map_err(|refusal| Refusal::new(ErrorCode::InvalidConfig, refusal.to_string()))
}

#[cfg(test)]
mod tests;
