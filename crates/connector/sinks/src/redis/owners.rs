//! Keeps two sinks from using overlapping keys in one Redis server.
//!
//! A sink of upserts deletes the keys with its prefix that are not in its input. A sink with the prefix `user:` would
//! therefore delete the keys of one with `user:eu:`. So one hash in Redis lists all prefixes and streams with their
//! sinks, and a sink checks it before it writes.

use std::collections::BTreeMap;

use ::redis::{Cmd, FromRedisValue, cmd};
use daybook_connector_api::sink::{SinkMode, TargetError, TargetSpec, check_owner};

use super::layout::{Layout, STATE_PREFIX};
use super::nodes::Nodes;
use super::slots;

/// Its fields are `prefix NAME` and `stream NAME`. The value is empty after another sink has taken over.
const KEY: &str = STATE_PREFIX;

/// Writes before it checks, so that two sinks that start together cannot both succeed.
pub(super) async fn register(nodes: &Nodes, spec: &TargetSpec, layout: &Layout) -> Result<(), TargetError> {
    let kind = if layout.mode == SinkMode::Upsert { "prefix" } else { "stream" };
    run::<u64>(nodes, cmd("HSET").arg(KEY).arg(format!("{kind} {}", layout.name)).arg(spec.owner())).await?;

    for field in check_overlaps(nodes, spec, layout).await? {
        run::<u64>(nodes, cmd("HSET").arg(KEY).arg(field).arg("")).await?;
    }
    Ok(())
}

/// Returns the fields of other sinks that overlap this sink's keys. Fails unless this sink may take over all of them.
/// An equal name is not checked here, because the key with the sink's position already names its owner. `check_owner`
/// allows a takeover if the sink has the option `overwrite`, and the other sink does not run.
pub(super) async fn check_overlaps(
    nodes: &Nodes,
    spec: &TargetSpec,
    layout: &Layout,
) -> Result<Vec<String>, TargetError> {
    let owners: BTreeMap<String, String> = run(nodes, cmd("HGETALL").arg(KEY)).await?;

    let mut overlapping = Vec::new();
    for (field, owner) in owners {
        let Some((kind, name)) = field.split_once(' ') else { continue };
        let is_inside = kind == "prefix" && layout.name.starts_with(name);
        let contains = layout.mode == SinkMode::Upsert && name.starts_with(&layout.name);

        if (is_inside || contains) && name != layout.name && !owner.is_empty() {
            let location = format!("{layout} overlaps the {kind} '{name}' that");
            check_owner(spec, &location, Some(&owner), async { Ok(false) }).await?;
            overlapping.push(field);
        }
    }
    Ok(overlapping)
}

async fn run<T: FromRedisValue + Default>(nodes: &Nodes, command: &Cmd) -> Result<T, TargetError> {
    Ok(nodes.run(vec![(slots::of_key(KEY.as_bytes()), command.clone())]).await?.pop().unwrap_or_default())
}
