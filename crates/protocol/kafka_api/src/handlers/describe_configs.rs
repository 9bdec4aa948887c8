//! DescribeConfigs: the configs of a topic, a group or a client metrics subscription, and this node's settings as Kafka
//! broker configs.
//!
//! In Kafka's terms, a *source* is the level at which a value is set, and the *synonyms* of a config are its values at
//! all levels, the most specific first. For example, a topic's `retention.ms` overrides the broker's
//! `log.retention.ms`, which is the `synonym` in its `Definition`. The empty broker name means all brokers. A topic is
//! *spread* if further Raft groups, the *data shards*, store its records.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet, HashSet};

use daybook_auth::Operation;
use daybook_catalog::{Catalog, ConfigKind, Definition, SPREAD_CONFIG, Topic, topic_config};
use daybook_command::{REPLICAS, ResourceKind};

use crate::broker::{Broker, Caller};
use crate::brokers_and_leaders::Cluster;
use crate::config_tables::{broker as broker_configs, client_metrics};
use crate::error_code::ErrorCode;
use crate::handlers::config_resource::{
    self, BROKER, BROKER_LOGGER, CLIENT_METRICS, GROUP, SOURCE_ALL_BROKERS, SOURCE_BROKER, SOURCE_CLIENT_METRICS,
    SOURCE_DEFAULT, SOURCE_GROUP, SOURCE_NODE_FILE, SOURCE_TOPIC, TOPIC,
};
use crate::handlers::group_configs;
use crate::refusal::{Refusal, code_and_text};
use crate::wire::messages::describe_configs_request::DescribeConfigsResource;
use crate::wire::messages::describe_configs_response::{
    DescribeConfigsResourceResult, DescribeConfigsResult, DescribeConfigsSynonym,
};
use crate::wire::messages::{DescribeConfigsRequest, DescribeConfigsResponse};
use crate::wire::text;

/// Version 1 and 2 know no type and no documentation.
const TYPE_FROM: i16 = 3;

#[derive(Clone, Copy)]
struct With {
    synonyms: bool,
    documentation: bool,
    types: bool,
}

/// A config with all its details, before the request's options are applied.
struct Entry {
    name: String,
    /// `None` for an unknown config, because it might be a secret.
    value: Option<String>,
    source: i8,
    read_only: bool,
    kind: Option<ConfigKind>,
    documentation: String,
    /// Where the value would come from, most specific first.
    synonyms: Vec<(String, String, i8)>,
}

pub(super) async fn handle(
    broker: &Broker,
    caller: &Caller,
    request: DescribeConfigsRequest,
) -> DescribeConfigsResponse {
    let types = caller.version >= TYPE_FROM;
    let with =
        With { synonyms: request.include_synonyms, documentation: request.include_documentation && types, types };
    // Each resource is reported once, so that repeating a name cannot inflate the response.
    let mut seen = HashSet::new();
    let mut resources = request.resources;
    resources.retain(|resource| seen.insert((resource.resource_type, resource.resource_name.clone())));
    let results = resources.into_iter().map(|resource| describe(broker, caller, with, resource)).collect();
    DescribeConfigsResponse::default().with_results(results)
}

fn describe(broker: &Broker, caller: &Caller, with: With, resource: DescribeConfigsResource) -> DescribeConfigsResult {
    let catalog = broker.shards.catalog();
    let name = &*resource.resource_name;
    let invalid = |message: &str| Err(Refusal::new(ErrorCode::InvalidRequest, message));
    let allowed =
        caller.authorize(Operation::DescribeConfigs, config_resource::for_access(resource.resource_type, name));
    let outcome = allowed.and_then(|()| match resource.resource_type {
        TOPIC => {
            config_resource::topic(&catalog, &resource.resource_name).map(|topic| of_topic(broker, &catalog, topic))
        }
        BROKER => of_broker(broker, caller, &catalog, name),
        BROKER_LOGGER => invalid("log levels are set by log.level in the configuration, not while the server runs"),
        CLIENT_METRICS if name.is_empty() => invalid("Client metrics subscription name must not be empty"),
        CLIENT_METRICS => {
            let set = catalog.dynamic_configs().of(ResourceKind::ClientMetrics, name).cloned().unwrap_or_default();
            let definitions = if set.is_empty() { &[] } else { client_metrics::DEFINITIONS };
            Ok(of_table(definitions, &set, SOURCE_CLIENT_METRICS))
        }
        GROUP => of_group(broker, name),
        other => Err(config_resource::unknown_type(other)),
    });
    let (code, message) = code_and_text(&outcome);
    // As in Kafka an empty list of keys asks for all.
    let keys = resource.configuration_keys.filter(|keys| !keys.is_empty());
    let is_asked = |entry: &Entry| keys.as_ref().is_none_or(|keys| keys.iter().any(|key| **key == *entry.name));
    let configs = outcome.unwrap_or_default().into_iter().filter(is_asked).map(|entry| entry.reported(with)).collect();
    DescribeConfigsResult::default()
        .with_error_code(code)
        .with_error_message(message)
        .with_resource_type(resource.resource_type)
        .with_resource_name(resource.resource_name)
        .with_configs(configs)
}

fn of_topic(broker: &Broker, catalog: &Catalog, topic: &Topic) -> Vec<Entry> {
    let reported = ConfigValues::of(broker, catalog);
    let is_spread = topic.partition(0).is_some_and(|first| broker.shards.of_topic(topic.id).placement(first).is_some());
    let entry = |definition: &Definition| {
        // Report that the topic is spread as a default, not as its own config. Tools copy a topic's own configs to
        // other clusters, or try to remove those that they did not set.
        if is_spread && definition.name == SPREAD_CONFIG {
            return Entry::of(definition, vec![(SPREAD_CONFIG.to_owned(), "true".to_owned(), SOURCE_DEFAULT)]);
        }

        let mut synonyms = reported.synonyms(definition.synonym, definition.default);
        if let Some((name, value)) = topic.settings.own_defaults.iter().find(|(name, _)| *name == definition.name) {
            synonyms = vec![((*name).to_owned(), (*value).to_owned(), SOURCE_DEFAULT)];
        }
        if let Some(own) = topic.configs.get(definition.name) {
            synonyms.insert(0, (definition.name.to_owned(), own.clone(), SOURCE_TOPIC));
        }
        Entry::of(definition, synonyms)
    };
    topic_config::definitions().iter().map(entry).collect()
}

/// The configs of a resource that inherits from no other: its own values, or else the defaults.
fn of_table(definitions: &[Definition], set: &BTreeMap<String, String>, source: i8) -> Vec<Entry> {
    let entry = |definition: &Definition| {
        let synonym = if definition.synonym.is_empty() { definition.name } else { definition.synonym };
        let mut synonyms = vec![(synonym.to_owned(), definition.default.to_owned(), SOURCE_DEFAULT)];
        if let Some(own) = set.get(definition.name) {
            synonyms.insert(0, (definition.name.to_owned(), own.clone(), source));
        }
        Entry::of(definition, synonyms)
    };
    definitions.iter().map(entry).collect()
}

/// The dynamic configs of this broker and of all brokers.
struct ConfigValues<'a> {
    this: Option<&'a BTreeMap<String, String>>,
    all: Option<&'a BTreeMap<String, String>>,
}

impl<'a> ConfigValues<'a> {
    fn of(broker: &Broker, catalog: &'a Catalog) -> Self {
        let configs = catalog.dynamic_configs();
        let this = configs.of(ResourceKind::Broker, &broker.options.node_id.to_string());
        Self { this, all: configs.of(ResourceKind::Broker, "") }
    }

    fn set(&self, name: &str) -> Vec<(String, String, i8)> {
        let levels = [(self.this, SOURCE_BROKER), (self.all, SOURCE_ALL_BROKERS)];
        let value = |(configs, source): (Option<&BTreeMap<String, String>>, i8)| {
            Some((name.to_owned(), configs?.get(name)?.clone(), source))
        };
        levels.into_iter().filter_map(value).collect()
    }

    fn synonyms(&self, name: &str, default: &str) -> Vec<(String, String, i8)> {
        let mut synonyms = self.set(name);
        synonyms.push((name.to_owned(), default.to_owned(), SOURCE_DEFAULT));
        synonyms
    }

    /// Configs unknown to Kafka. They are reported without their values, which might be secrets.
    fn unknown_configs(&self) -> Vec<Entry> {
        let names: BTreeSet<&String> = [self.this, self.all].into_iter().flatten().flat_map(BTreeMap::keys).collect();
        let unknown = names.into_iter().filter(|name| broker_configs::kind(name).is_none());
        unknown.map(|name| Entry::unknown(name, &self.set(name))).collect()
    }
}

fn of_group(broker: &Broker, name: &str) -> Result<Vec<Entry>, Refusal> {
    let entry = |reported: group_configs::ConfigValues| {
        let definition = reported.definition;
        let synonym = definition.synonym.unwrap_or(definition.name).to_owned();
        let mut synonyms = vec![(synonym, reported.default.clone(), SOURCE_DEFAULT)];
        if let Some(own) = &reported.own {
            synonyms.insert(0, (definition.name.to_owned(), own.clone(), SOURCE_GROUP));
        }
        Entry {
            name: definition.name.to_owned(),
            source: if reported.own.is_some() { SOURCE_GROUP } else { SOURCE_DEFAULT },
            value: Some(reported.own.unwrap_or(reported.default)),
            read_only: false,
            kind: Some(reported.kind),
            documentation: definition.documentation.to_owned(),
            synonyms,
        }
    };
    Ok(group_configs::describe(broker, name)?.into_iter().map(entry).collect())
}

fn documentation(definition: &Definition) -> String {
    let effect = if definition.has_effect { "" } else { " Stored and reported; it has no effect here." };
    format!("{}{effect}", definition.documentation)
}

fn of_broker(broker: &Broker, caller: &Caller, catalog: &Catalog, name: &str) -> Result<Vec<Entry>, Refusal> {
    if name.is_empty() {
        return Ok(of_all_brokers(catalog));
    }
    config_resource::this_broker(broker, name)?;
    let options = &broker.options;
    let endpoint = caller.arrival.own_endpoint(broker);
    let listener = format!("{}://{}:{}", broker.security_protocol(), &*endpoint.host, endpoint.port);
    let own = |name: &str, kind, value: String, documentation: &str| Entry {
        synonyms: vec![(name.to_owned(), value.clone(), SOURCE_NODE_FILE)],
        name: name.to_owned(),
        value: Some(value),
        source: SOURCE_NODE_FILE,
        read_only: true,
        kind: Some(kind),
        documentation: documentation.to_owned(),
    };
    let own_entries = [
        own("node.id", ConfigKind::Int, options.node_id.to_string(), "The id of this node."),
        own("broker.id", ConfigKind::Int, options.node_id.to_string(), "The id of this node."),
        own("advertised.listeners", ConfigKind::String, listener, "The address that clients are given to connect to."),
        own(
            "auto.create.topics.enable",
            ConfigKind::Boolean,
            options.auto_create_topics.to_string(),
            "Whether a topic is created when a client requests its metadata.",
        ),
        own(
            "num.partitions",
            ConfigKind::Int,
            options.default_partitions.to_string(),
            "The default number of partitions of a new topic.",
        ),
        own(
            "default.replication.factor",
            ConfigKind::Int,
            default_replicas(broker).to_string(),
            "The number of replicas of a new partition. The cluster decides it, whatever factor a client requests.",
        ),
        own(
            "connections.max.idle.ms",
            ConfigKind::Long,
            options.idle_timeout.as_millis().to_string(),
            "How long a connection may be idle before it is closed.",
        ),
        own(
            "connections.max.reauth.ms",
            ConfigKind::Long,
            broker.access.session_max().unwrap_or_default().as_millis().to_string(),
            "The time after which a client must sign in again; 0 for no limit.",
        ),
        own(
            "socket.request.max.bytes",
            ConfigKind::Int,
            options.request_bytes_max.to_string(),
            "The maximum size of a request, in bytes.",
        ),
        own(
            "fetch.max.bytes",
            ConfigKind::Int,
            options.fetch_bytes_max.to_string(),
            "The maximum size of the records in a fetch response, in bytes.",
        ),
        own(
            "max.incremental.fetch.session.cache.slots",
            ConfigKind::Int,
            options.fetch_sessions_max.to_string(),
            "The maximum number of fetch sessions.",
        ),
        own(
            "group.max.size",
            ConfigKind::Int,
            options.groups.group_size_max.to_string(),
            "The maximum number of members of a classic group.",
        ),
        own(
            "offsets.retention.minutes",
            ConfigKind::Int,
            (options.groups.offsets_retention_ms / 60_000).to_string(),
            "How long offsets are kept after their group stops using them.",
        ),
        own(
            "offsets.retention.check.interval.ms",
            ConfigKind::Long,
            options.groups.offsets_retention_check_interval_ms.to_string(),
            "The time between checks for expired offsets.",
        ),
        own(
            "offset.metadata.max.bytes",
            ConfigKind::Int,
            options.offset_metadata_bytes_max.to_string(),
            "The maximum size of the metadata of a committed offset.",
        ),
        own(
            "transaction.max.timeout.ms",
            ConfigKind::Int,
            options.transaction_timeout_max_ms.to_string(),
            "The maximum transaction timeout that a producer may request.",
        ),
        own(
            "transactional.id.expiration.ms",
            ConfigKind::Int,
            options.transactional_id_expiration_ms.to_string(),
            "How long a transactional id may be unused before it expires.",
        ),
    ];
    let reported = ConfigValues::of(broker, catalog);
    let entry = |definition: Cow<'static, Definition>| {
        let mut synonyms = reported.set(definition.name);
        if definition.name == "max.connections" {
            synonyms.push((definition.name.to_owned(), options.connections_max.to_string(), SOURCE_NODE_FILE));
        }
        synonyms.push((definition.name.to_owned(), definition.default.to_owned(), SOURCE_DEFAULT));
        Entry::of(&definition, synonyms)
    };
    let changeable = broker_configs::definitions().map(entry);
    Ok(own_entries.into_iter().chain(changeable).chain(reported.unknown_configs()).collect())
}

/// Every voter stores a new topic, unless there are data shards, each of which has at most [`REPLICAS`] replicas.
fn default_replicas(broker: &Broker) -> usize {
    let voters = Cluster::of(broker).replicas.len().max(1);
    if broker.shards.of_whole_request().has_data_shards() { voters.min(REPLICAS) } else { voters }
}

/// Only the dynamic configs that are set for all brokers.
fn of_all_brokers(catalog: &Catalog) -> Vec<Entry> {
    let Some(all) = catalog.dynamic_configs().of(ResourceKind::Broker, "") else { return Vec::new() };
    let entry = |(name, value): (&String, &String)| {
        let synonyms = vec![(name.clone(), value.clone(), SOURCE_ALL_BROKERS)];
        match broker_configs::definition(name) {
            Some(definition) => Entry::of(&definition, synonyms),
            None => Entry::unknown(name, &synonyms),
        }
    };
    all.iter().map(entry).collect()
}

impl Entry {
    /// The value is the first of the synonyms'.
    fn of(definition: &Definition, synonyms: Vec<(String, String, i8)>) -> Self {
        let first = synonyms.first();
        Self {
            name: definition.name.to_owned(),
            value: Some(first.map_or_else(|| definition.default.to_owned(), |(_, value, _)| value.clone())),
            source: first.map_or(SOURCE_DEFAULT, |(_, _, source)| *source),
            read_only: false,
            kind: Some(definition.kind),
            documentation: documentation(definition),
            synonyms,
        }
    }

    fn unknown(name: &str, set: &[(String, String, i8)]) -> Self {
        let source = set.first().map_or(SOURCE_DEFAULT, |(_, _, source)| *source);
        let documentation = "The server does not know this config, and stores only its name.".to_owned();
        Self {
            name: name.to_owned(),
            value: None,
            source,
            read_only: true,
            kind: None,
            documentation,
            synonyms: Vec::new(),
        }
    }

    fn reported(self, with: With) -> DescribeConfigsResourceResult {
        let synonym = |(name, value, source): (String, String, i8)| {
            DescribeConfigsSynonym::default().with_name(text(name)).with_value(Some(text(value))).with_source(source)
        };
        let synonyms = if with.synonyms { self.synonyms.into_iter().map(synonym).collect() } else { Vec::new() };
        DescribeConfigsResourceResult::default()
            .with_name(text(self.name))
            .with_is_sensitive(self.value.is_none())
            .with_value(self.value.map(text))
            .with_read_only(self.read_only)
            .with_config_source(self.source)
            .with_synonyms(synonyms)
            .with_config_type(if with.types { self.kind.map_or(0, wire_type) } else { 0 })
            .with_documentation(with.documentation.then(|| text(self.documentation)))
    }
}

/// Kafka's `ConfigEntry.ConfigType`.
fn wire_type(kind: ConfigKind) -> i8 {
    match kind {
        ConfigKind::Boolean => 1,
        ConfigKind::String => 2,
        ConfigKind::Int => 3,
        ConfigKind::Long => 5,
        ConfigKind::Double => 6,
        ConfigKind::List => 7,
    }
}

pub(super) const LAYOUT: crate::layout::Layout = {
    use crate::layout::*;
    &[
        always(
            "resources",
            List(&Struct(&[
                always("resource_type", Fixed(1)),
                always("resource_name", Text),
                always("configuration_keys", List(&Text)),
            ])),
        ),
        always("include_synonyms", Fixed(1)),
        since(3, "include_documentation", Fixed(1)),
    ]
};
