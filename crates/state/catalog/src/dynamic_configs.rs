//! Stores the configs that Kafka's admin tools set for brokers, for subscriptions to client metrics and for client
//! quotas. Each of these is a *resource* with a kind and a name. The values are only stored here, except for the broker
//! configs that are defaults for topics.
//!
//! Invariant: a resource is here exactly as long as it has a config.

use std::collections::BTreeMap;

use bytes::Bytes;
use daybook_command::{AlterConfigs, ConfigResource, ConfigsRefusal, ResourceKind};
use daybook_types::codec::{DecodeError, Reader};
use serde::{Deserialize, Serialize};

const FORMAT_VERSION: u8 = 1;
/// Keeps a faulty script from filling memory with quotas.
const RESOURCES_MAX: usize = 100_000;
const CONFIGS_PER_RESOURCE_MAX: usize = 1_000;

/// Configs by resource and name.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct DynamicConfigs {
    resources: BTreeMap<ConfigResource, BTreeMap<String, String>>,
}

impl DynamicConfigs {
    /// What was set for this resource; none if nothing was.
    pub fn of(&self, kind: ResourceKind, name: &str) -> Option<&BTreeMap<String, String>> {
        self.resources.get(&ConfigResource { kind, name: name.to_owned() })
    }

    /// All resources of a kind, by name.
    pub fn of_kind(&self, kind: ResourceKind) -> impl Iterator<Item = (&str, &BTreeMap<String, String>)> {
        self.resources
            .range(ConfigResource { kind, name: String::new() }..)
            .take_while(move |(resource, _)| resource.kind == kind)
            .map(|(resource, configs)| (resource.name.as_str(), configs))
    }

    /// Every resource with its configs.
    pub fn all(&self) -> impl Iterator<Item = (&ConfigResource, &BTreeMap<String, String>)> {
        self.resources.iter()
    }

    pub(crate) fn alter(&mut self, command: &AlterConfigs) -> Result<(), ConfigsRefusal> {
        let is_known = self.resources.contains_key(&command.resource);
        if !is_known && self.resources.len() >= RESOURCES_MAX {
            return Err(ConfigsRefusal::TooManyResources { max: RESOURCES_MAX });
        }
        let mut configs = self.resources.get(&command.resource).cloned().unwrap_or_default();
        for (name, value) in &command.changes {
            match value {
                Some(value) => configs.insert(name.clone(), value.clone()),
                None => configs.remove(name),
            };
        }
        if configs.len() > CONFIGS_PER_RESOURCE_MAX {
            return Err(ConfigsRefusal::TooManyConfigs { max: CONFIGS_PER_RESOURCE_MAX });
        }
        if configs.is_empty() {
            self.resources.remove(&command.resource);
        } else {
            self.resources.insert(command.resource.clone(), configs);
        }
        Ok(())
    }

    /// The merged broker configs; per-broker values override cluster-wide ones. State must be identical on every
    /// member, so it cannot depend on the local broker. If brokers have different values, the last by name wins.
    pub(crate) fn of_all_brokers(&self) -> BTreeMap<String, String> {
        // The empty name, which stands for all brokers, sorts before every other.
        self.of_kind(ResourceKind::Broker)
            .flat_map(|(_, configs)| configs.iter())
            .map(|(name, value)| (name.clone(), value.clone()))
            .collect()
    }

    /// Encodes the configs for a checkpoint; `None` if the resource has none.
    pub fn encode(&self, resource: &ConfigResource) -> Option<Bytes> {
        let configs = self.resources.get(resource)?;
        Some(daybook_types::codec::encode(FORMAT_VERSION, |out| out.put(configs)))
    }

    /// Restores the output of [`Self::encode`].
    pub fn restore(&mut self, resource: ConfigResource, bytes: Bytes) -> Result<(), DecodeError> {
        let configs: BTreeMap<String, String> = daybook_types::codec::decode(bytes, FORMAT_VERSION, Reader::get)?;
        if configs.is_empty() {
            return Err(DecodeError::Malformed);
        }
        self.resources.insert(resource, configs);
        Ok(())
    }
}
