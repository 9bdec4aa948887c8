//! Prepares the index that an OpenSearch sink writes.
//!
//! It creates the index, and adds a field to its mapping for each column, also in the new index after a rollover.
//! It also manages the aliases through which the sink writes.
//! Each connection has its own alias, named after its *epoch*, and removes those of earlier connections. A former leader
//! can then no longer write.

use arrow::datatypes::Field;
use daybook_connector_api::sink::{Epoch, SinkMode, TargetError, TargetSpec, check_owner};
use daybook_value::{is_vector, type_of_field};
use reqwest::Method;
use serde::Deserialize;
use serde_json::{Map, Value, json};

use super::client::{Client, Shards};
use super::field_types::CheckedIndex;
use super::history::{Histories, History};
use super::nested_fields;

pub(super) struct Index {
    pub name: String,
    /// Whether it is a data stream or an alias, whose indexes change. They take only appends, which an earlier writer can
    /// repeat without harm.
    pub rolls_over: bool,
    /// The columns of the type `vector` that are written as arrays. One that has a field for texts stays a text.
    pub arrays: Vec<String>,
    /// If it rolls over, the index that got its writes when the fields were last checked and added.
    prepared: Option<History>,
}

#[derive(Deserialize)]
struct Summary {
    _shards: Shards,
    #[serde(default)]
    count: u64,
}

impl Index {
    /// Creates the index, or adds the fields that its mapping lacks. Fails if a field cannot hold its column.
    pub async fn prepare(
        client: &Client,
        spec: &TargetSpec,
        name: String,
        owner: Option<&str>,
    ) -> Result<Self, TargetError> {
        let mut index = Self { name, rolls_over: false, arrays: Vec::new(), prepared: None };
        let name = &index.name;

        // The fields are added afterwards, so that those of an index template take precedence.
        let path = format!("{name}/_mapping");
        let mut answer = client.get(&path).await?;
        let is_missing = answer.status == 404;
        let has_rows = async { Ok(!is_missing && index.has_rows(client).await?) };
        // `owner` is the sink that has stored a position for this index. `check_owner` fails if the location belongs to
        // another sink or cluster, or has rows of unknown origin.
        check_owner(spec, &format!("the index {name}"), owner, has_rows).await?;
        if is_missing {
            create(client, name, &json!({})).await?;
            answer = client.get(&path).await?;
        }

        let indexes: Map<String, Value> = answer.json()?;
        if spec.mode == SinkMode::Upsert && !indexes.contains_key(name) {
            return Err(TargetError::Invalid(format!(
                "{name} is an alias or a data stream; name an index, or use mode = 'append'"
            )));
        }
        check_fields(spec, name, &indexes)?;
        let is_array = |column: &&String| indexes.values().all(|own| takes_arrays(field_of(column, &own["mappings"])));
        let vectors = spec.schema.fields().iter().filter(|field| is_vector(field)).map(|field| field.name());
        index.arrays = vectors.filter(is_array).cloned().collect();
        add_fields(client, (spec, &index.arrays), name, &Vec::from_iter(indexes.values())).await?;

        // Only the error matters here. It refuses a data stream or an alias that could lose confirmed writes in a
        // crash.
        Histories::read(client, name).await?;
        index.rolls_over = !indexes.contains_key(name);
        Ok(index)
    }

    /// If a data stream or an alias has begun to write to another index, adds the fields that this index lacks. The server
    /// would otherwise choose their types from the first values. Fails if it has already chosen a type that cannot hold
    /// its column.
    ///
    /// A rollover can happen between this call and a write, so call it again before the write is committed.
    pub async fn follow_rollover(&mut self, client: &Client, spec: &TargetSpec) -> Result<(), TargetError> {
        if !self.rolls_over {
            return Ok(());
        }
        let written = Histories::read(client, &self.name).await?.written(client).await?;
        let Some(written) = written.filter(|written| self.prepared.as_ref() != Some(written)) else { return Ok(()) };

        let indexes: Map<String, Value> = client.get(&format!("{}/_mapping", self.name)).await?.json()?;
        check_fields(spec, &self.name, &indexes)?;
        add_fields(client, (spec, &self.arrays), &written.index, &Vec::from_iter(indexes.get(&written.index))).await?;
        self.prepared = Some(written);
        Ok(())
    }

    /// Replaces `history` with the present one. A *history* consists of ids of the index that change when it is
    /// deleted, restored or may have lost writes. Returns whether the documents of the earlier history still exist.
    ///
    /// A snapshot also restores the alias, so writes alone would not reveal the loss.
    pub async fn follow_history(&self, client: &Client, history: &mut Option<History>) -> Result<bool, TargetError> {
        let histories = Histories::read(client, &self.name).await?;
        let earlier = std::mem::replace(history, histories.latest());
        Ok(earlier.is_some_and(|earlier| histories.continues(&earlier)))
    }

    /// The epochs that have an alias.
    pub async fn writers(&self, client: &Client) -> Result<Vec<Epoch>, TargetError> {
        if self.rolls_over {
            return Ok(Vec::new());
        }

        let found: Value = client.get(&format!("{}/_alias", self.name)).await?.json()?;
        let aliases = found[&self.name]["aliases"].as_object().into_iter().flat_map(Map::keys);
        let prefix = self.alias("");
        Ok(aliases.filter_map(|alias| alias.strip_prefix(&prefix)?.parse().ok().map(Epoch)).collect())
    }

    pub async fn replace_writers(&self, client: &Client, earlier: &[Epoch], epoch: Epoch) -> Result<(), TargetError> {
        if self.rolls_over {
            return Ok(());
        }

        let remove =
            |old: &Epoch| json!({"remove": {"index": self.name, "alias": self.alias(old.0), "must_exist": true}});
        let mut actions = Vec::from_iter(earlier.iter().filter(|old| **old != epoch).map(remove));
        actions.push(json!({"add": {"index": self.name, "alias": self.alias(epoch.0), "is_write_index": true}}));

        let answer: Value = client.send(Method::POST, "_aliases", &json!({"actions": actions})).await?.json()?;
        match answer["acknowledged"] == true {
            true => Ok(()),
            false => Err(TargetError::unavailable("not all nodes of the search server confirmed the sink's new alias")),
        }
    }

    pub fn bulk_path(&self, epoch: Epoch) -> String {
        match self.rolls_over {
            false => format!("{}/_bulk?require_alias=true", self.alias(epoch.0)),
            true => format!("{}/_bulk?require_alias=false", self.name),
        }
    }

    /// Makes all writes visible to searches.
    pub async fn refresh(&self, client: &Client) -> Result<(), TargetError> {
        client.get(&format!("{}/_refresh", self.name)).await?.json::<Summary>()?._shards.check()
    }

    /// A delete ignores `require_alias` and would create an index. The capital letter makes the name invalid for an index.
    fn alias(&self, epoch: impl std::fmt::Display) -> String {
        format!("daybook-{}-E{epoch}", self.name)
    }

    pub async fn has_rows(&self, client: &Client) -> Result<bool, TargetError> {
        self.refresh(client).await?;
        self.has_visible_rows(client).await
    }

    pub async fn has_visible_rows(&self, client: &Client) -> Result<bool, TargetError> {
        let summary: Summary = client.get(&format!("{}/_count", self.name)).await?.json()?;
        summary._shards.check().map(|()| summary.count > 0)
    }
}

/// The index that `option` names. It becomes part of a URL, and must not be a pattern.
pub(super) fn name_in(spec: &TargetSpec, option: &str, default: &str) -> Result<String, TargetError> {
    let name = spec.options.get(option).unwrap_or(default);
    let is_allowed = |character: char| character.is_alphanumeric() || "-_.".contains(character);
    if !name.starts_with(char::is_alphanumeric) || !name.chars().all(is_allowed) {
        return Err(TargetError::Invalid(format!(
            "{name} is not a valid index name; set the option {option} to letters and digits, with -, _ or . between them"
        )));
    }
    Ok(name.to_owned())
}

/// Also succeeds if another sink has just created the index.
pub(super) async fn create(client: &Client, name: &str, definition: &Value) -> Result<(), TargetError> {
    let answer = client.send(Method::PUT, name, definition).await?;
    if answer.error()["type"] == "resource_already_exists_exception" { Ok(()) } else { answer.check() }
}

/// Fails if a field cannot hold its column. `indexes` is the server's answer to a request for the mapping of `name`.
fn check_fields(spec: &TargetSpec, name: &str, indexes: &Map<String, Value>) -> Result<(), TargetError> {
    for (existing_name, existing) in indexes {
        CheckedIndex { name: existing_name, rolls_over: existing_name != name }.check(spec, &existing["mappings"])?;
    }
    Ok(())
}

/// Adds the fields to `name` that none of its `indexes` has.
async fn add_fields(
    client: &Client,
    (spec, arrays): (&TargetSpec, &[String]),
    name: &str,
    indexes: &[&Value],
) -> Result<(), TargetError> {
    let path = format!("{name}/_mapping");
    let mut properties =
        Map::from_iter(spec.schema.fields().iter().map(|field| (field.name().clone(), mapping(field))));
    // A field for a search by vector depends on the server and on the metric, so only a user can define one.
    let numbers = json!({"type": "float", "index": false, "doc_values": false});
    properties.extend(arrays.iter().map(|column| (column.clone(), numbers.clone())));
    // For JSON columns whose structure the query determines, the parts get fields too, so that they can be
    // searched.
    let mut nested = nested_fields::searchable(&spec.json_shapes);
    for existing in indexes {
        properties.retain(|column, _| field_of(column, &existing["mappings"]).is_null());
        nested = nested_fields::missing(nested, &existing["mappings"]);
    }
    if !nested.is_empty() {
        let mut all = properties.clone();
        for (column, field) in nested {
            if let Some(fallback) = properties.get_mut(&column) {
                *fallback = nested_fields::over_limit();
            }
            all.insert(column, field);
        }
        let answer = client.send(Method::PUT, &path, &json!({"properties": all})).await?;
        // The index limits the number and the depth of its fields. It must then still store the JSON values.
        if answer.status != 400 {
            answer.check()?;
            properties.clear();
        }
    }
    if !properties.is_empty() {
        client.send(Method::PUT, &path, &json!({"properties": properties})).await?.check()?;
    }
    Ok(())
}

fn field_of<'m>(column: &str, mappings: &'m Value) -> &'m Value {
    column.split('.').fold(mappings, |parent, part| &parent["properties"][part])
}

fn takes_arrays(field: &Value) -> bool {
    field.is_null() || matches!(field["type"].as_str(), Some("float" | "double" | "knn_vector" | "dense_vector"))
}

fn mapping(field: &Field) -> Value {
    // The name of an array type is that of its element after an underscore. Every field can hold an array.
    match type_of_field(field).name().trim_start_matches('_') {
        "bool" => json!({"type": "boolean"}),
        "int2" | "int4" | "int8" | "oid" => json!({"type": "long"}),
        "float4" => json!({"type": "float"}),
        "float8" | "numeric" => json!({"type": "double"}),
        "date" | "timestamp" | "timestamptz" => json!({"type": "date", "format": "strict_date_optional_time"}),
        "uuid" | "time" | "interval" => json!({"type": "keyword"}),
        // Stored but not indexed: documents of different shapes would conflict.
        "json" | "jsonb" | "bytea" => nested_fields::only_stored(),
        _ => nested_fields::text(),
    }
}
