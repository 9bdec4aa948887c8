//! Converts the progress of the sources, which each kind of source keeps in its own format.
//!
//! A source keeps its position in the other system. But format 3 has only hashes of the columns of a captured table, so
//! the source could not tell whether the table was altered while the server was stopped. It also captures more than
//! Daybook 0.2, such as generated columns. So each table gets a fingerprint of its options that matches none. The source
//! then compares the table with its topic, and writes only the rows that differ.

use std::collections::BTreeMap;

use bytes::Bytes;
use daybook_handle::DefinitionKind;
use daybook_kv::{Op, Space, Store};
use daybook_sql_catalog::SqlCatalog;
use daybook_state::definition::StoredSource;
use daybook_types::TopicId;
use daybook_types::codec::{Reader, decode, encode};
use serde_json::{Map, Value, json};

use crate::{Result, put};

/// Begins the progress of a Kafka source. That of any other kind is JSON.
const KAFKA_VERSION: u8 = 1;

type Object = Map<String, Value>;

pub(crate) fn convert(index: &Store, catalog: &SqlCatalog, changes: &mut Vec<Op>) -> Result<()> {
    for entry in index.scan(Space::Sources, &[]) {
        let (name, value) = entry?;
        let mut source = StoredSource::decode(value)?;
        source.body = if source.body.first() == Some(&KAFKA_VERSION) {
            kafka(source.body)?
        } else {
            match read_database(&source.body)? {
                Some((progress, tables)) if progress.contains_key("system") => postgres(progress, tables, catalog),
                Some((progress, tables)) => mysql(progress, tables)?,
                None => continue,
            }
        };
        changes.push(put(Space::Sources, &name, source.encode()));
    }
    Ok(())
}

/// The id under which a PostgreSQL source registers the column numbers of the table `oid`. `first_name` is the name with
/// which the source was created. `None` for any other source.
pub(crate) fn postgres_numbering(
    index: &Store,
    catalog: &SqlCatalog,
    first_name: &str,
    oid: u64,
) -> Result<Option<u64>> {
    let mut sources = catalog.all().filter(|item| item.kind == DefinitionKind::Source);
    let Some(source) = sources.find(|source| source.connector_name() == Some(first_name)) else { return Ok(None) };
    let Some(stored) = index.get(Space::Sources, source.name.as_bytes())? else { return Ok(None) };
    let Some((progress, _)) = read_database(&StoredSource::decode(stored)?.body)? else { return Ok(None) };

    let database = progress.get("history").and_then(|history| history["database"].as_u64()).unwrap_or_default();
    let system = progress.get("system").and_then(Value::as_str);
    Ok(system.map(|system| (u64::from(daybook_database::fingerprint(&format!("{system} {database} 0"))) << 32) | oid))
}

/// Each topic gets an empty list of the times at which its partitions had caught up.
fn kafka(body: Bytes) -> Result<Bytes> {
    type Origin = ((TopicId, TopicId), (Vec<Option<String>>, Vec<(i32, i32)>));
    let origins = decode(body, KAFKA_VERSION, |from| from.list_to_end(Reader::get::<Origin>))?;
    Ok(encode(KAFKA_VERSION, |out| {
        for origin in &origins {
            out.put(origin);
            out.count(0);
        }
    }))
}

/// The progress of a database source is a sequence of JSON objects, of which the later ones have only the changed
/// tables. Returns the last object, and all tables by the JSON of their keys. `None` if the source has no tables.
fn read_database(body: &[u8]) -> Result<Option<(Object, BTreeMap<String, Value>)>> {
    let mut last = None;
    let mut tables = BTreeMap::new();
    for progress in serde_json::Deserializer::from_slice(body).into_iter::<Object>() {
        let mut progress = progress?;
        match progress.remove("tables") {
            Some(Value::Object(by_oid)) => tables.extend(by_oid),
            Some(Value::Array(list)) => {
                tables.extend(list.iter().map(|table| (json!([table[0], table[1]]).to_string(), table[2].clone())));
            }
            _ => return Ok(None),
        }
        last = Some(progress);
    }
    Ok(last.map(|last| (last, tables)))
}

fn postgres(mut progress: Object, tables: BTreeMap<String, Value>, catalog: &SqlCatalog) -> Bytes {
    let comparisons = take_comparisons(&mut progress, Value::to_string);
    if let Some(history) = progress.get_mut("history") {
        history["restores"] = 0.into();
    }

    let mut converted = Object::new();
    for (oid, old) in tables {
        let kept = ["e", "w", "a", "p", "i"].into_iter().filter(|key| !old[key].is_null());
        let mut table = Value::from_iter(kept.map(|key| (key, old[key].clone())));
        table["h"] = 1.into();
        table["r"] = phase(&old, &old["r"], comparisons.get(&oid), json!({"k": [], "a": 0}));

        // The dimensions of arrays were stored by the names of their columns.
        let captured = catalog.all().filter_map(|item| item.captured()).find(|table| table.oid.to_string() == oid);
        let number_of = |name: &str| serde_json::to_value(captured?.column(name)?).ok()?["number"].as_u64();
        let extents = old["x"].as_object().into_iter().flatten();
        table["x"] =
            extents.filter_map(|(name, extent)| Some((number_of(name)?.to_string(), extent.clone()))).collect();
        converted.insert(oid, table);
    }
    progress.insert("tables".to_owned(), converted.into());
    Value::from(progress).to_string().into()
}

fn mysql(mut progress: Object, tables: BTreeMap<String, Value>) -> Result<Bytes> {
    let comparisons = take_comparisons(&mut progress, |name| json!([name["schema"], name["table"]]).to_string());

    let mut converted = Vec::new();
    for (name, old) in tables {
        let new_copy = json!({"has_begun": false, "after": [], "rows": 0});
        let table = json!({
            "n": {"g": 0, "l": 0, "c": []},
            "o": 0,
            "a": old["a"],
            "c": phase(&old, &old["c"], comparisons.get(&name), new_copy),
            "f": old["f"].as_u64().unwrap_or_default(),
        });
        let [database, name]: [Value; 2] = serde_json::from_str(&name)?;
        converted.push(json!([database, name, table]));
    }
    progress.insert("tables".to_owned(), converted.into());
    Ok(Value::from(progress).to_string().into())
}

/// The reason of each running comparison, by the key of its table.
fn take_comparisons(progress: &mut Object, key_of: fn(&Value) -> String) -> BTreeMap<String, Value> {
    let comparisons = progress.remove("comparisons").unwrap_or_default();
    comparisons.as_array().into_iter().flatten().map(|pair| (key_of(&pair[0]), pair[1].clone())).collect()
}

/// The phase of a table, which several fields have expressed. An unfinished copy or comparison begins again.
fn phase(table: &Value, copy: &Value, comparison: Option<&Value>, new_copy: Value) -> Value {
    match comparison {
        _ if table["stopped"] == true => {
            json!({"stopped": if table["was_complete"] == true { "compare" } else { "copy" }})
        }
        Some(reason) => json!({"comparing": {"copy": new_copy, "reason": reason}}),
        None if copy.is_null() => json!("following"),
        None => json!({"copying": new_copy}),
    }
}
