//! A target in memory that fails on request. Upserts are visible before their commit; appends are transactional.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use daybook_connector_api::sink::{
    Contents, Delivery, Epoch, PositionOption, RefusedRow, SeparateTargets, SinkBatch, SinkPosition, StoredRow, Target,
    TargetError, TargetKind, TargetSpec, WriteVersion,
};
use daybook_types::Lsn;
use parking_lot::Mutex;

pub const KINDS: &[TargetKind] = &[TargetKind {
    names: &["memory"],
    keeps_earlier_rows: false,
    options: &["table", "interval", "format", "changes", "loads"],
    tuning_options: &["format", "changes"],
    address_options: &["store", "positions"],
    server_options: &[],
    location_options: &["table"],
    position_option: Some(PositionOption { name: "positions", target: "table", address: "store" }),
    secret_options: &[],
    targets: |spec| Ok(Vec::from_iter(spec.options.get("table").map(str::to_owned))),
    name_target: |options, _, name| {
        options.0.insert("table".to_owned(), name.table.clone());
        Ok(())
    },
    local_path: |_| None,
    connect: |specs| SeparateTargets::connect(specs, connect),
    sign_in: |_| Box::pin(async { Ok(()) }),
}];

static STORES: Mutex<BTreeMap<String, Arc<Mutex<Store>>>> = Mutex::new(BTreeMap::new());

#[derive(Default)]
pub struct Store {
    pub rows: BTreeMap<String, String>,
    pub appended: Vec<String>,
    pub epoch: Epoch,
    pub position: Option<SinkPosition>,
    pub loads: usize,
    pub written: usize,
    /// The LSN and the rows of each commit.
    pub commits: Vec<(Lsn, Vec<String>)>,
    /// All upserts in their order.
    pub upserted: Vec<String>,
    /// Rows that contain this text are refused.
    pub refuses: Option<&'static str>,
    pub is_down: bool,
    /// The next commit takes the store down, before or after it has taken effect.
    pub crash: Option<Crash>,
    /// How many more batches are taken. Further ones wait.
    pub batches_left: Option<usize>,
    /// A scan of the rows waits until this is false.
    pub delays_scans: bool,
    /// Each write reports a refused row that its batch does not have.
    pub refuses_unknown_row: bool,
    /// Each write panics, as a failed assertion does.
    pub panics: bool,
    version: WriteVersion,
}

#[derive(Clone, Copy, PartialEq)]
pub enum Crash {
    BeforeCommit,
    AfterCommit,
}

struct Memory {
    store: Arc<Mutex<Store>>,
    spec: TargetSpec,
    pending: Vec<String>,
}

pub fn store(name: &str) -> Arc<Mutex<Store>> {
    Arc::clone(STORES.lock().entry(name.to_owned()).or_default())
}

async fn connect(spec: TargetSpec) -> Result<Box<dyn Target>, TargetError> {
    let table = spec.options.get("table").unwrap_or_default();
    let store = store(&format!("{}{table}", spec.options.required("store")?));
    Ok(Box::new(Memory { store, spec, pending: Vec::new() }))
}

impl Store {
    fn check(&self) -> Result<(), TargetError> {
        if self.is_down { Err(TargetError::unavailable("the store is down")) } else { Ok(()) }
    }
}

impl Memory {
    fn pairs(&self, batch: &SinkBatch) -> impl Iterator<Item = (String, String)> + use<> {
        let keys = batch.json_of(&self.spec.key).unwrap();
        let values = batch.json().unwrap();
        (0..batch.deletes.len()).map(move |row| (keys.object(row).unwrap(), values.object(row).unwrap()))
    }
}

#[async_trait]
impl Target for Memory {
    async fn claim(&mut self, epoch: Epoch) -> Result<Option<SinkPosition>, TargetError> {
        let mut store = self.store.lock();
        store.check()?;
        store.epoch = epoch.max(store.epoch);
        if store.epoch > epoch { Err(TargetError::Fenced(store.epoch)) } else { Ok(store.position.clone()) }
    }

    async fn write(&mut self, batch: &SinkBatch) -> Result<Vec<RefusedRow>, TargetError> {
        super::harness::until(|| self.store.lock().batches_left != Some(0)).await;
        let mut store = self.store.lock();
        let mut refused = Vec::new();
        store.check()?;
        assert!(!store.panics, "the store was asked to panic");
        if store.refuses_unknown_row {
            return Ok(vec![RefusedRow { row: batch.deletes.len(), reason: String::new() }]);
        }
        store.batches_left = store.batches_left.map(|left| left.saturating_sub(1));
        assert!(std::mem::replace(&mut store.version, batch.version) < batch.version);

        for (row, (key, value)) in self.pairs(batch).enumerate() {
            store.written += 1;
            if store.refuses.is_some_and(|text| value.contains(text)) {
                refused.push(RefusedRow { row, reason: "not wanted".to_owned() });
            } else if !batch.origins.is_empty() {
                self.pending.push(value);
            } else if batch.deletes[row] {
                store.rows.remove(&key);
            } else {
                store.upserted.push(value.clone());
                store.rows.insert(key, value);
            }
        }
        Ok(refused)
    }

    async fn commit(&mut self, position: &SinkPosition) -> Result<(), TargetError> {
        let mut store = self.store.lock();
        store.check()?;
        if store.crash != Some(Crash::BeforeCommit) {
            store.appended.append(&mut self.pending);
            let rows = store.rows.values().cloned().collect();
            store.commits.push((position.lsn, rows));
            store.position = Some(position.clone());
        }
        store.is_down = store.crash.take().is_some();
        store.check()
    }

    async fn begin_load(&mut self, _: WriteVersion) -> Result<(), TargetError> {
        self.store.lock().loads += 1;
        Ok(())
    }

    fn contents(&mut self) -> Option<&mut dyn Contents> {
        Some(self)
    }

    fn commit_interval(&self) -> Duration {
        self.spec.options.duration("interval").unwrap().unwrap_or_default()
    }

    fn load_commit_interval(&self) -> Option<Duration> {
        Some(Duration::ZERO)
    }

    fn delivery(&self) -> Delivery {
        Delivery {
            batch_rows_max: 10,
            needs_every_change: self.spec.options.get("changes") == Some("all"),
            publishes_long_loads: self.spec.options.get("loads") == Some("published"),
            ..Delivery::default()
        }
    }
}

#[async_trait]
impl Contents for Memory {
    async fn scan(&mut self, restart: bool) -> Result<Option<Vec<StoredRow>>, TargetError> {
        super::harness::until(|| !self.store.lock().delays_scans).await;
        Ok(restart.then(|| self.store.lock().rows.clone().into_iter().map(stored).collect()))
    }

    async fn expected(&mut self, batch: &SinkBatch) -> Result<Vec<Option<StoredRow>>, TargetError> {
        let refuses = self.store.lock().refuses;
        let is_storable = |(_, value): &(String, String)| refuses.is_none_or(|text| !value.contains(text));
        Ok(self.pairs(batch).map(|pair| is_storable(&pair).then(|| stored(pair))).collect())
    }

    async fn ids(&mut self, batch: &SinkBatch) -> Result<Vec<Option<Bytes>>, TargetError> {
        let keys = batch.json_of(&self.spec.key)?;
        Ok((0..batch.rows.num_rows()).map(|row| keys.object(row).ok().map(Bytes::from)).collect())
    }

    async fn remove(&mut self, ids: &[Bytes], _: WriteVersion) -> Result<(), TargetError> {
        self.store.lock().rows.retain(|key, _| !ids.iter().any(|id| id == key));
        Ok(())
    }
}

fn stored((key, value): (String, String)) -> StoredRow {
    StoredRow { id: key.into(), value: Some(value.into()) }
}
