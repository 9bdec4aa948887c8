//! The calls of the Kafka client that read and change the configs of topics and groups.
//!
//! The command line uses them, and so do the connectors that copy or check the configs of another cluster. Each value
//! comes with its origin, which tells a value that was set on the topic from a default of the broker.
//!
//! These are methods of [`Cluster`] (`cluster.rs`), which caches the brokers, leaders and coordinators of a cluster.
//! `call_any` sends a request to whichever broker answers.

use std::collections::BTreeMap;

use crate::connection::messages::describe_configs_request::DescribeConfigsResource;
use crate::connection::messages::incremental_alter_configs_request::{AlterConfigsResource, AlterableConfig};
use crate::connection::messages::{DescribeConfigsRequest, IncrementalAlterConfigsRequest};

use crate::cluster::Cluster;
use crate::connection::protocol::StrBytes;
use crate::error::ClientError;
use crate::groups::group_result;
use crate::topics::{text, topic_result};

/// With Kafka's numbers.
#[derive(Clone, Copy)]
enum Resource {
    Topic = 2,
    Group = 32,
}

impl Resource {
    fn result(self, name: &str, code: i16, message: Option<StrBytes>) -> Result<(), ClientError> {
        match self {
            Self::Topic => topic_result(name, code, message),
            Self::Group => group_result(name, code, message.map(|text| text.to_string())),
        }
    }
}

/// The source of a config's value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ConfigOrigin {
    /// Set on the topic itself.
    Topic,
    /// Set for the broker or for all brokers, at run time or in a file.
    Broker,
    Default,
    Unknown,
}

#[derive(Clone, Debug)]
pub struct ConfigEntry {
    pub name: String,
    /// `None` where it is secret or unset.
    pub value: Option<String>,
    pub origin: ConfigOrigin,
    pub is_read_only: bool,
}

/// A change of one config.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ConfigChange {
    Set {
        name: String,
        value: String,
    },
    /// Back to the default.
    Delete {
        name: String,
    },
}

impl Cluster {
    /// All configs of a topic, by name.
    pub async fn topic_configs(&mut self, topic: &str) -> Result<Vec<ConfigEntry>, ClientError> {
        self.configs(Resource::Topic, topic).await
    }

    pub async fn group_configs(&mut self, group: &str) -> Result<Vec<ConfigEntry>, ClientError> {
        self.configs(Resource::Group, group).await
    }

    async fn configs(&mut self, kind: Resource, name: &str) -> Result<Vec<ConfigEntry>, ClientError> {
        Ok(self.describe_configs(kind, &[name], None).await?.remove(name).unwrap_or_default())
    }

    /// Reads the configs of each topic: those in `names`, or all if that is `None`.
    pub async fn configs_of_topics(
        &mut self,
        topics: &[&str],
        names: Option<&[&str]>,
    ) -> Result<BTreeMap<String, Vec<ConfigEntry>>, ClientError> {
        self.describe_configs(Resource::Topic, topics, names).await
    }

    async fn describe_configs(
        &mut self,
        kind: Resource,
        owners: &[&str],
        names: Option<&[&str]>,
    ) -> Result<BTreeMap<String, Vec<ConfigEntry>>, ClientError> {
        let resource = DescribeConfigsResource::default()
            .with_resource_type(kind as i8)
            .with_configuration_keys(names.map(|names| names.iter().copied().map(text).collect()));
        let resources = owners.iter().map(|owner| resource.clone().with_resource_name(text(owner))).collect();
        let answer = self.call_any(&DescribeConfigsRequest::default().with_resources(resources)).await?;

        let mut described = BTreeMap::new();
        for result in answer.results {
            kind.result(&result.resource_name, result.error_code, result.error_message)?;
            let mut entries = Vec::from_iter(result.configs.into_iter().map(|config| ConfigEntry {
                name: config.name.to_string(),
                value: config.value.map(|value| value.to_string()),
                origin: origin(config.config_source),
                is_read_only: config.read_only,
            }));
            entries.sort_by(|a, b| a.name.cmp(&b.name));
            described.insert(result.resource_name.to_string(), entries);
        }

        match owners.iter().find(|owner| !described.contains_key(**owner)) {
            Some(&owner) => Err(ClientError::Incomplete { api: "DescribeConfigs", what: owner.to_owned() }),
            None => Ok(described),
        }
    }

    /// Makes all the changes or none.
    pub async fn alter_topic_configs(&mut self, topic: &str, changes: &[ConfigChange]) -> Result<(), ClientError> {
        self.alter_configs(Resource::Topic, topic, changes).await
    }

    pub async fn alter_group_configs(&mut self, group: &str, changes: &[ConfigChange]) -> Result<(), ClientError> {
        self.alter_configs(Resource::Group, group, changes).await
    }

    async fn alter_configs(&mut self, kind: Resource, name: &str, changes: &[ConfigChange]) -> Result<(), ClientError> {
        // In Kafka's protocol, the operation 0 is SET, and 1 is DELETE.
        let change = |change: &ConfigChange| match change {
            ConfigChange::Set { name, value } => {
                AlterableConfig::default().with_name(text(name)).with_config_operation(0).with_value(Some(text(value)))
            }
            ConfigChange::Delete { name } => {
                AlterableConfig::default().with_name(text(name)).with_config_operation(1).with_value(None)
            }
        };
        let resource = AlterConfigsResource::default()
            .with_resource_type(kind as i8)
            .with_resource_name(text(name))
            .with_configs(changes.iter().map(change).collect());
        let answer = self.call_any(&IncrementalAlterConfigsRequest::default().with_resources(vec![resource])).await?;
        let Some(result) = answer.responses.into_iter().next() else {
            return Err(ClientError::Incomplete { api: "IncrementalAlterConfigs", what: name.to_owned() });
        };
        kind.result(name, result.error_code, result.error_message)
    }
}

/// Kafka's `ConfigSource`.
fn origin(code: i8) -> ConfigOrigin {
    match code {
        1 => ConfigOrigin::Topic,
        2..=4 => ConfigOrigin::Broker,
        5 => ConfigOrigin::Default,
        _ => ConfigOrigin::Unknown,
    }
}
