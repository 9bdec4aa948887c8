//! `INTO REDIS`: the target that writes a sink to keys or to a stream in Redis or Valkey
//! (`docs/reference/sinks/redis.md`).
//!
//! All writes go through the script `sink.lua`, which refuses a writer whose *epoch* is older than that of the sink's
//! newest connection. A script can only use the keys of one hash slot, so each slot has a state key with the epoch and
//! the number of writes. Without a cluster there is one slot.
//!
//! Redis can lose recent writes in a restart or a failover. So the state of the first slot also has the position of the
//! sink, and each slot's number of writes at that position. A slot with a lower number has lost writes, and the sink
//! repairs it.
//!
//! For example, slot 7 had 40 writes at the stored position, and has 38 after a failover. The next connection then
//! reports no position, so a sink of upserts runs a *load*, which sends all rows again.
//!
//! A sink either keeps one Redis key for each row (*upserts*), or *appends* rows to a stream. `Layout`
//! (`redis/layout.rs`) converts rows into keys and commands, and `Nodes` has the connections to the servers. The sink's
//! runtime first calls `claim`, which stores the new epoch and returns the position, and then `write` and `commit`.
//! Through `Contents`, it reads the keys back to compare them with the input.

mod layout;
mod nodes;
mod owners;
mod slots;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use ::redis::{Cmd, Value, cmd};
use async_trait::async_trait;
use bytes::Bytes;
use daybook_connector_api::sink::{
    Contents, Delivery, Epoch, RefusedRow, SeparateTargets, ServerOption, SinkBatch, SinkMode, SinkPosition, StoredRow,
    Target, TargetError, TargetGroup, TargetKind, TargetSpec, WriteVersion, check_owner,
};

use self::layout::{Command, Layout};
use self::nodes::{Nodes, parsed};
use self::slots::Slot;

pub const KIND: TargetKind = TargetKind {
    names: &["redis", "valkey"],
    keeps_earlier_rows: false,
    options: &["prefix", "stream", "stream_length_max", "format", "ttl", "overwrite"],
    tuning_options: &["stream_length_max", "format", "ttl", "overwrite"],
    address_options: &["url", "user"],
    server_options: &[ServerOption::Url("url")],
    location_options: &["prefix", "stream", "url"],
    position_option: None,
    secret_options: &["password"],
    name_target: layout::name_target,
    targets,
    local_path: |_| None,
    connect: |specs| Box::pin(connect(specs)),
    sign_in: |spec| Box::pin(sign_in(spec)),
};

fn targets(spec: &TargetSpec) -> Result<Vec<String>, TargetError> {
    let layout = Layout::new(spec)?;
    Ok(vec![if layout.mode == SinkMode::Upsert { format!("{}*", layout.name) } else { layout.name }])
}

/// The server does nothing else while a script runs.
const SCRIPT_ROWS_MAX: usize = 1024;
const SCAN_KEYS: usize = 512;
/// The value of `ttl` in the state while keys can have an earlier lifetime.
const MIXED_TTL: &str = "mixed";

struct RedisTarget {
    spec: TargetSpec,
    layout: Layout,
    nodes: Arc<Nodes>,
    epoch: Epoch,
    /// The number of writes of each slot that the sink can use.
    writes: BTreeMap<Slot, u64>,
    /// The *home* slot, whose state key has the position.
    home: Slot,
    /// For each node, the slot whose number of writes is checked to notice a loss on that node. It is the slot that was
    /// written last, because a node loses its latest writes first.
    probes: BTreeMap<usize, Slot>,
    /// The slots that were written since the last commit.
    uncommitted: BTreeSet<Slot>,
    /// The last batch waits for the commit, so that one script can write it with the position.
    pending: BTreeMap<Slot, Vec<Command>>,
    /// The nodes that a scan has not finished, with their cursors.
    cursors: Vec<(usize, String)>,
    /// Whether keys were written with another `ttl`. They then equal no row, so a load writes all of them again.
    has_earlier_ttl: bool,
}

async fn sign_in(spec: TargetSpec) -> Result<(), TargetError> {
    Nodes::connect(&spec.options).await.map(drop)
}

async fn connect(specs: Vec<TargetSpec>) -> Result<Box<dyn TargetGroup>, TargetError> {
    // A wrong option is also reported if the server is unavailable.
    Layout::new(&specs[0])?;
    let nodes = Arc::new(Nodes::connect(&specs[0].options).await?);
    SeparateTargets::connect(specs, move |spec| connect_table(spec, Arc::clone(&nodes))).await
}

async fn connect_table(spec: TargetSpec, nodes: Arc<Nodes>) -> Result<Box<dyn Target>, TargetError> {
    let layout = Layout::new(&spec)?;
    let slots = if nodes.is_cluster { layout.slots() } else { 0..=0 };
    let mut target = RedisTarget {
        spec: spec.clone(),
        epoch: Epoch::default(),
        writes: slots.clone().map(|slot| (slot, 0)).collect(),
        home: *slots.start(),
        probes: slots.map(|slot| (nodes.node_of(slot), slot)).collect(),
        uncommitted: BTreeSet::new(),
        pending: BTreeMap::new(),
        cursors: Vec::new(),
        has_earlier_ttl: false,
        layout,
        nodes,
    };

    // On each node, the operation `check` tests the rights for the sink's commands, and returns the sink that owns the
    // state key.
    let checks = Vec::from_iter(target.probes.values().map(|slot| {
        let mut script = target.script(*slot, &[], "check");
        script.arg(&target.layout.name).arg(target.layout.command_names());
        (*slot, script)
    }));
    let owner = target.nodes.run::<Option<String>>(checks).await?.into_iter().flatten().next();

    owners::check_overlaps(&target.nodes, &spec, &target.layout).await?;
    let location = target.layout.to_string();
    check_owner(&spec, &location, owner.as_deref(), async { Ok(target.scan(true).await?.is_some()) }).await?;
    if spec.mode == SinkMode::Append {
        // Fails if the key has another type.
        target.nodes.run::<u64>(vec![(target.home, cmd("XLEN").arg(&target.layout.name).clone())]).await?;
    }
    Ok(Box::new(target))
}

#[async_trait]
impl Target for RedisTarget {
    async fn claim(&mut self, epoch: Epoch) -> Result<Option<SinkPosition>, TargetError> {
        self.epoch = epoch;
        let claims = Vec::from_iter(self.writes.keys().map(|slot| {
            let mut script = self.script(*slot, &[], "claim");
            script.arg(self.spec.owner());
            (*slot, script)
        }));
        let counts: Vec<u64> = self.nodes.run(claims).await?;
        self.writes.values_mut().zip(counts).for_each(|(writes, count)| *writes = count);
        owners::register(&self.nodes, &self.spec, &self.layout).await?;

        let key = self.state_key(self.home);
        let read = vec![(self.home, cmd("HGETALL").arg(&key).clone())];
        let state: BTreeMap<String, String> = self.nodes.run(read).await?.pop().unwrap_or_default();
        let committed = |slot: &Slot| state.get(&slot.to_string()).and_then(|count| count.parse().ok()).unwrap_or(0);

        // A slot can have fewer writes than the position records, or more, which were not committed. In both cases, the
        // next commit must store its present number.
        let others = self.writes.iter().filter(|(slot, writes)| **slot != self.home && **writes != committed(slot));
        self.uncommitted = others.map(|(slot, _)| *slot).collect();
        self.has_earlier_ttl = state.get("ttl").filter(|ttl| !ttl.is_empty()) != self.layout.ttl_ms.as_ref();
        if self.has_earlier_ttl || self.writes.iter().any(|(slot, writes)| *writes < committed(slot)) {
            // New writes would raise the numbers again and hide the loss from a later connection. So the position is
            // removed before any write.
            self.store_position(String::new(), Vec::new()).await?;
            return Ok(None);
        }
        state.get("position").filter(|text| !text.is_empty()).map(|text| SinkPosition::decode(text)).transpose()
    }

    async fn write(&mut self, batch: &SinkBatch) -> Result<Vec<RefusedRow>, TargetError> {
        // An append would be duplicated if it were sent again after a crash. So appends stay pending, and one script
        // writes them together with the position.
        if self.layout.mode == SinkMode::Upsert {
            self.flush().await?;
        }

        let (commands, refused) = self.layout.commands(batch)?;
        commands.into_iter().for_each(|command| self.queue(command));
        Ok(refused)
    }

    async fn commit(&mut self, position: &SinkPosition) -> Result<(), TargetError> {
        // The position may be stored only after all other slots have their writes. The commands of the home slot are
        // kept back, so that they run in one script with it.
        let with_position = self.pending.remove(&self.home).unwrap_or_default();
        if self.writes.len() > 1 {
            self.flush_and_probe().await?;
        }
        self.store_position(position.encode(), with_position).await
    }

    async fn end_load(&mut self, _version: WriteVersion, _parked: &SinkBatch) -> Result<(), TargetError> {
        self.has_earlier_ttl = false;
        Ok(())
    }

    async fn check_idle(&mut self) -> Result<(), TargetError> {
        self.flush_and_probe().await
    }

    async fn missing_rows(&mut self, batch: &SinkBatch) -> Result<Option<Vec<usize>>, TargetError> {
        if self.rows_expire() {
            return Ok(None);
        }

        let keys = self.layout.keys(batch)?.into_iter().enumerate();
        let (rows, reads): (Vec<_>, Vec<_>) =
            keys.filter_map(|(row, key)| key.map(|key| (row, (self.slot_of(&key), self.layout.read(&key))))).unzip();
        let mut missing = Vec::new();
        for (row, answer) in rows.into_iter().zip(self.nodes.answers(reads).await?) {
            missing.extend(self.layout.stored(answer)?.is_none().then_some(row));
        }
        Ok(Some(missing))
    }

    /// A consumer can remove the entries that it has read, but the key then remains. `GET` answers nil only without the key.
    async fn is_empty(&mut self) -> Result<bool, TargetError> {
        let ask = |name: &str| vec![(self.home, cmd(name).arg(&self.layout.name).clone())];
        Ok(self.nodes.run::<u64>(ask("XLEN")).await? == [0] && self.nodes.answers(ask("GET")).await? == [Value::Nil])
    }

    fn contents(&mut self) -> Option<&mut dyn Contents> {
        if self.layout.mode == SinkMode::Upsert { Some(self) } else { None }
    }

    fn delivery(&self) -> Delivery {
        Delivery { batch_rows_max: SCRIPT_ROWS_MAX, ..Delivery::default() }
    }
}

#[async_trait]
impl Contents for RedisTarget {
    async fn scan(&mut self, restart: bool) -> Result<Option<Vec<StoredRow>>, TargetError> {
        if restart {
            self.flush().await?;
            self.cursors = self.probes.keys().map(|node| (*node, "0".to_owned())).collect();
        }

        while let Some((node, cursor)) = self.cursors.pop() {
            let mut scan = cmd("SCAN");
            scan.arg(cursor).arg("MATCH").arg(self.layout.pattern()).arg("COUNT").arg(SCAN_KEYS);
            let answer = self.nodes.send(node, vec![scan]).await?.pop();
            let (cursor, keys): (String, Vec<Vec<u8>>) = parsed(answer.unwrap_or(Value::Nil))?;
            if cursor != "0" {
                self.cursors.push((node, cursor));
            }

            let reads = keys.iter().map(|key| self.layout.read(key)).collect();
            let mut rows = Vec::new();
            for (key, answer) in keys.into_iter().zip(self.nodes.send(node, reads).await?) {
                // An empty value equals no row, so the load writes the key again with the present lifetime.
                let value = if self.has_earlier_ttl { Some(Bytes::new()) } else { self.layout.stored(answer)? };
                rows.push(StoredRow { id: key.into(), value });
            }
            if !rows.is_empty() {
                return Ok(Some(rows));
            }
        }

        if restart {
            // The prefix has no keys.
            self.has_earlier_ttl = false;
        }
        Ok(None)
    }

    async fn expected(&mut self, batch: &SinkBatch) -> Result<Vec<Option<StoredRow>>, TargetError> {
        self.layout.expected(batch)
    }

    async fn ids(&mut self, batch: &SinkBatch) -> Result<Vec<Option<Bytes>>, TargetError> {
        self.layout.keys(batch)
    }

    async fn remove(&mut self, ids: &[Bytes], _version: WriteVersion) -> Result<(), TargetError> {
        for ids in ids.chunks(SCRIPT_ROWS_MAX) {
            self.flush().await?;
            ids.iter().for_each(|id| self.queue(Command::new("DEL", id.to_vec(), Vec::new())));
        }
        Ok(())
    }

    fn rows_expire(&self) -> bool {
        self.layout.ttl_ms.is_some()
    }
}

impl RedisTarget {
    fn queue(&mut self, command: Command) {
        let slot = self.slot_of(&command.key);
        self.pending.entry(slot).or_default().push(command);
    }

    fn slot_of(&self, key: &[u8]) -> Slot {
        if self.nodes.is_cluster { slots::of_key(key) } else { self.home }
    }

    /// Also fails if a node without pending commands has lost writes.
    async fn flush_and_probe(&mut self) -> Result<(), TargetError> {
        for slot in self.probes.values() {
            self.pending.entry(*slot).or_default();
        }
        self.flush().await
    }

    /// Runs one script for each pending slot. Each script gets the number of writes that the slot should have, and
    /// fails if the server has another number. A script without commands only makes that check.
    async fn flush(&mut self) -> Result<(), TargetError> {
        let mut scripts = Vec::new();
        for (slot, commands) in std::mem::take(&mut self.pending) {
            let mut script = self.script(slot, &commands, "write");
            let writes = self.writes.entry(slot).or_default();
            script.arg(*writes);
            for Command { name, arguments, .. } in &commands {
                script.arg(name).arg(arguments.len()).arg(arguments);
            }
            scripts.push((slot, script));
            if commands.is_empty() {
                continue;
            }

            *writes += 1;
            self.probes.insert(self.nodes.node_of(slot), slot);
            if slot != self.home {
                self.uncommitted.insert(slot);
            }
        }
        self.nodes.run::<Value>(scripts).await.map(drop)
    }

    /// Runs `commands` of the home slot and then stores the position. A script that fails is not undone.
    async fn store_position(&mut self, position: String, mut commands: Vec<Command>) -> Result<(), TargetError> {
        let counts = std::mem::take(&mut self.uncommitted).into_iter();
        let mut fields = Vec::from_iter(counts.flat_map(|slot| [slot.to_string(), self.writes[&slot].to_string()]));
        let ttl = if self.has_earlier_ttl { MIXED_TTL } else { self.layout.ttl_ms.as_deref().unwrap_or_default() };
        fields.extend(["ttl".to_owned(), ttl.to_owned()]);
        fields.extend(["position".to_owned(), position]);

        // Lua limits the number of arguments.
        let key = self.state_key(self.home);
        commands
            .extend(fields.chunks(2 * SCRIPT_ROWS_MAX).map(|part| Command::new("HSET", key.clone(), part.to_vec())));
        self.pending.insert(self.home, commands);
        self.flush().await
    }

    /// The beginning of a call of `sink.lua`.
    fn script(&self, slot: Slot, commands: &[Command], operation: &str) -> Cmd {
        let mut script = cmd("EVALSHA");
        script.arg(&self.nodes.script_hash).arg(1 + commands.len()).arg(self.state_key(slot));
        for command in commands {
            script.arg(&command.key[..]);
        }
        script.arg(operation).arg(self.epoch.0);
        script
    }

    fn state_key(&self, slot: Slot) -> String {
        self.layout.state_key(self.nodes.is_cluster.then_some(slot))
    }
}
