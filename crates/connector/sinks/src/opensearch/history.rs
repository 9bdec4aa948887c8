//! Notices that an OpenSearch index has lost documents whose writes it had confirmed to the sink.
//!
//! The sink stores its position in another index, so that remains when the documents disappear. That happens if their
//! index is deleted or restored from a snapshot. With `index.translog.durability = async`, it also happens in a crash.
//! So the position is stored with a *history*: ids of the index and its shards that change in each of these cases. If
//! the history has changed, the sink sends its rows again.

use std::collections::BTreeMap;

use daybook_connector_api::sink::TargetError;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::client::Client;

const SETTINGS: &str = "index.uuid,index.history.uuid,index.translog.durability";
/// Begins the names of the indexes of a data stream. They end with an increasing number.
const DATA_STREAM_PREFIX: &str = ".ds-";

/// Identifies the contents of an index. For a data stream or an alias, that is the index with the highest name.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct History {
    pub index: String,
    id: String,
}

/// The ids of all indexes that a name has now.
pub(super) struct Histories {
    name: String,
    ids: BTreeMap<String, String>,
}

impl Histories {
    pub async fn read(client: &Client, name: &str) -> Result<Self, TargetError> {
        let path = format!("{name}/_settings/{SETTINGS}?flat_settings=true");
        let found: BTreeMap<String, Value> = client.get(&path).await?.json()?;
        let id_of = |index: &Value| setting(index, "index.uuid").to_owned() + setting(index, "index.history.uuid");
        let mut ids = BTreeMap::from_iter(found.iter().map(|(name, index)| (name.clone(), id_of(index))));

        let is_async = |index: &Value| setting(index, "index.translog.durability").eq_ignore_ascii_case("async");
        if found.values().next_back().is_some_and(is_async) {
            // Sending all rows again after each restart would also bring back those of expired indexes.
            let id = ids.get_mut(name).ok_or_else(|| {
                TargetError::Invalid(format!(
                    "{name} is a data stream or an alias with index.translog.durability = async, so a crash could lose \
                     confirmed rows; set it to request, also in the index template"
                ))
            })?;
            id.push_str(&shard_starts(client, name).await?);
        }
        Ok(Self { name: name.to_owned(), ids })
    }

    pub fn latest(&self) -> Option<History> {
        self.ids.last_key_value().map(|(index, id)| History { index: index.clone(), id: id.clone() })
    }

    /// The history of the index to which a data stream or an alias sends its writes now.
    pub async fn written(&self, client: &Client) -> Result<Option<History>, TargetError> {
        if self.ids.len() == 1 || self.ids.keys().any(|index| index.starts_with(DATA_STREAM_PREFIX)) {
            return Ok(self.latest());
        }

        // The indexes of an alias can have any names.
        let found: Value = client.get(&format!("{}/_alias", self.name)).await?.json()?;
        let is_written = |index: &str| found[index]["aliases"][&self.name]["is_write_index"] == true;
        let written = self.ids.iter().find(|(index, _)| is_written(index));
        Ok(written.map(|(index, id)| History { index: index.clone(), id: id.clone() }))
    }

    /// Whether the documents that were written under `earlier` still exist, unless they have expired.
    pub fn continues(&self, earlier: &History) -> bool {
        match self.ids.get(&earlier.index) {
            Some(id) => *id == earlier.id,
            None if earlier.index.starts_with(DATA_STREAM_PREFIX) => {
                self.ids.keys().any(|index| *index > earlier.index)
            }
            // The indexes of an alias can have any names, and any of them can have expired.
            None => earlier.index != self.name && !self.ids.contains_key(&self.name),
        }
    }
}

fn setting<'a>(index: &'a Value, name: &str) -> &'a str {
    index["settings"][name].as_str().unwrap_or_default()
}

/// When each copy of each shard was started. A shard can lose writes only if one of these changes.
async fn shard_starts(client: &Client, name: &str) -> Result<String, TargetError> {
    let found: Value = client.get(&format!("{name}/_recovery")).await?.json()?;
    let shards = found[name]["shards"].as_array().into_iter().flatten();
    let mut starts = Vec::from_iter(shards.map(|shard| format!(" {}", shard["start_time_in_millis"])));
    starts.sort();
    Ok(starts.concat())
}
