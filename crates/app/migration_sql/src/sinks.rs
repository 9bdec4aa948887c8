//! Converts the progress of the sinks that send upserts, so that they continue without another load.
//!
//! Such a sink stores a *basis* for each table: a hash of what the rows in its target were made from. That hash is now
//! computed differently, and a part of it depends on the target. So the migration sets it to 0, and the sink computes it
//! when it connects. A sink still loads a table whose retained changes do not reach back to its position, which is so if
//! the migration has changed the rows, or has left the view to be built again.

use std::collections::BTreeSet;

use bytes::Bytes;
use daybook_kv::{Op, Space, Store};
use daybook_sql_catalog::SqlCatalog;
use daybook_state::definition::StoredSink;
use serde_json::Value;
use xxhash_rust::xxh3::xxh3_64;

use crate::{Result, put};

/// The end of the key of a sink itself, and not of one of its parked rows.
const HEAD: [u8; 8] = [0; 8];

pub(crate) fn convert(index: &Store, catalog: &SqlCatalog, changes: &mut Vec<Op>) -> Result<()> {
    let of_topics = index.scan(Space::Topics, &[]).map(|entry| entry.map(|(id, _)| xxh3_64(&id)));
    let of_topics = of_topics.collect::<Result<BTreeSet<_>, _>>()?;

    for entry in index.scan(Space::Sinks, &[]) {
        let (key, value) = entry?;
        let Some(name) = key.strip_suffix(&HEAD) else { continue };
        let mut sink = StoredSink::decode(value)?;
        let mut progress = json_of(&sink.progress)?;
        let mut report = json_of(&sink.report)?;

        // The basis of a sink that appends the records of a topic has not changed.
        let is_of_topic = progress["basis"]["input"].as_u64().is_some_and(|input| of_topics.contains(&input));
        // A new format needs a load. A sink that has not committed since its last change can still lack that.
        let committed = progress["committed"]["lsn"].as_u64().unwrap_or_default();
        let may_need_load = catalog.get(str::from_utf8(name)?).is_none_or(|item| {
            item.altered.0 > committed && item.sink().is_ok_and(|sink| sink.options.contains_key("format"))
        });
        if !(progress.is_null() || is_of_topic || may_need_load) {
            forget_bases(&mut progress);
            forget_bases(&mut report);
            sink.progress = progress.to_string().into();
        }

        // The hash of the target's location is computed differently too. The old one would count as an abandoned target.
        report.pointer_mut("/written/location").map(Value::take);
        if !report.is_null() {
            sink.report = report.to_string().into();
        }
        changes.push(put(Space::Sinks, &key, sink.encode()));
    }
    Ok(())
}

/// Null if nothing is stored yet.
fn json_of(stored: &Bytes) -> Result<Value> {
    Ok(if stored.is_empty() { Value::Null } else { serde_json::from_slice(stored)? })
}

/// For the progress or the report of a sink, or for one of their tables.
fn forget_bases(stored: &mut Value) {
    if let Some(input) = stored.pointer_mut("/basis/input") {
        *input = 0.into();
    }
    let tables = stored.get_mut("tables").and_then(Value::as_object_mut);
    tables.into_iter().flat_map(|tables| tables.values_mut()).for_each(forget_bases);
}
