//! Lets a sink with several tables write to a system whose target handles only one table.
//!
//! The runtime writes all tables of a sink through one [`TargetGroup`]. [`SeparateTargets`] implements that trait with
//! one [`Target`] for each table. It passes each call to the right one, and adds the name of the table to its errors.
//!
//! Unless they share a transaction, each commits by itself, so a reader can see the tables at different LSNs.
//!
//! The runtime first *claims* a target with a rising number, the *epoch*, so that it refuses older writers. It then
//! writes batches, and commits them with the sink's *position* in its input. A *load* sends all rows again, except the
//! *parked* ones, which the target has refused. A *multiset* is a table without a key (`separate/multiset.rs`).

mod multiset;

use std::collections::BTreeMap;
use std::time::Duration;

use async_trait::async_trait;
use futures::future::BoxFuture;
use futures::{FutureExt, StreamExt, TryStreamExt, stream};

use self::multiset::Multiset;
use crate::sink::{
    ColumnIds, Connecting, Contents, Delivery, Epoch, RefusedRows, SinkBatch, SinkPosition, SinkTableName, Target,
    TargetError, TargetGroup, TargetSpec, WriteVersion,
};

/// How many tables connect, claim or commit at the same time.
const CONCURRENT_TABLES_MAX: usize = 4;
/// How many tables one idle check includes. The next check continues with the following ones.
const IDLE_TABLES_MAX: usize = 4;

type Call<'a, T> = BoxFuture<'a, Result<T, TargetError>>;

/// One target for each table of a sink.
#[derive(Default)]
pub struct SeparateTargets {
    tables: Vec<TableTarget>,
    next_idle_table: usize,
    notices: Vec<String>,
    end_transaction: Option<Box<dyn Fn() -> Call<'static, ()> + Send + Sync>>,
}

struct TableTarget {
    name: Option<SinkTableName>,
    target: Box<dyn Target>,
}

impl SeparateTargets {
    /// Calls `connect` for each table. It gets a multiset as a table with a key.
    pub fn connect<F>(specs: Vec<TargetSpec>, connect: impl Fn(TargetSpec) -> F + Send + 'static) -> Connecting
    where
        F: Future<Output = Result<Box<dyn Target>, TargetError>> + Send + 'static,
    {
        Box::pin(async move { Ok(Box::new(Self::open(specs, connect).await?) as Box<dyn TargetGroup>) })
    }

    /// Sets the result of [`TargetGroup::notices`].
    pub fn with_notices(self, notices: Vec<String>) -> Self {
        Self { notices, ..self }
    }

    /// Like [`Self::connect`], but returns this type.
    pub async fn open<F>(specs: Vec<TargetSpec>, connect: impl Fn(TargetSpec) -> F) -> Result<Self, TargetError>
    where
        F: Future<Output = Result<Box<dyn Target>, TargetError>> + Send + 'static,
    {
        let mut calls = Vec::new();
        for spec in specs {
            calls.push(TableTarget::connect(spec, &connect)?);
        }

        // The first table connects alone, because it creates what all tables share, such as the table of positions.
        let later_calls = calls.split_off(calls.len().min(1));
        let mut tables = concurrently(calls).await?;
        tables.extend(concurrently(later_calls).await?);
        Ok(Self::of(tables))
    }

    /// Makes all tables commit together. The `commit` of each target must only add its position to a shared
    /// transaction, which `end` then commits.
    pub fn with_transaction(self, end: impl Fn() -> Call<'static, ()> + Send + Sync + 'static) -> Self {
        Self { end_transaction: Some(Box::new(end)), ..self }
    }

    /// The group of a sink with one table.
    pub fn of_one(target: Box<dyn Target>) -> Box<dyn TargetGroup> {
        Box::new(Self::of(vec![TableTarget { name: None, target }]))
    }

    fn of(tables: Vec<TableTarget>) -> Self {
        Self { tables, ..Self::default() }
    }
}

#[async_trait]
impl TargetGroup for SeparateTargets {
    async fn claim(&mut self, epoch: Epoch) -> Result<Vec<Option<SinkPosition>>, TargetError> {
        let claims = self.tables.iter_mut().map(|table| table.call(|target| target.claim(epoch))).collect();
        concurrently(claims).await
    }

    async fn write(&mut self, table: usize, batch: &SinkBatch) -> Result<Vec<RefusedRows>, TargetError> {
        let rows = self.tables[table].call(|target| target.write(batch)).await?;
        Ok(Vec::from_iter((!rows.is_empty()).then(|| RefusedRows { table, batch: batch.clone(), rows })))
    }

    async fn commit(&mut self, positions: &[(usize, SinkPosition)]) -> Result<(), TargetError> {
        let positions = BTreeMap::from_iter(positions.iter().map(|(table, position)| (*table, position)));
        let mut commits = Vec::new();
        for (index, table) in self.tables.iter_mut().enumerate() {
            if let Some(position) = positions.get(&index) {
                commits.push(table.call(|target| target.commit(position)));
            }
        }
        concurrently(commits).await?;

        match &mut self.end_transaction {
            Some(end) => end().await,
            None => Ok(()),
        }
    }

    async fn begin_load(&mut self, table: usize, version: WriteVersion) -> Result<(), TargetError> {
        self.tables[table].call(|target| target.begin_load(version)).await
    }

    async fn end_load(&mut self, table: usize, version: WriteVersion, parked: &SinkBatch) -> Result<(), TargetError> {
        self.tables[table].call(|target| target.end_load(version, parked)).await
    }

    fn load_commit_interval(&self, table: usize) -> Option<Duration> {
        self.tables[table].target.load_commit_interval()
    }

    async fn check_idle(&mut self) -> Result<(), TargetError> {
        let first = self.next_idle_table;
        let end = self.tables.len().min(first + IDLE_TABLES_MAX);
        self.next_idle_table = if end < self.tables.len() { end } else { 0 };

        let checks = self.tables[first..end].iter_mut().map(|table| table.call(|target| target.check_idle())).collect();
        concurrently(checks).await.map(drop)
    }

    async fn missing_rows(&mut self, table: usize, batch: &SinkBatch) -> Result<Option<Vec<usize>>, TargetError> {
        self.tables[table].call(|target| target.missing_rows(batch)).await
    }

    fn repeated_rows(&mut self, table: usize, batch: &SinkBatch) -> Result<Vec<usize>, TargetError> {
        let TableTarget { name, target } = &mut self.tables[table];
        target.repeated_rows(batch).map_err(|error| error.of_table(name.as_ref()))
    }

    async fn is_empty(&mut self, table: usize) -> Result<bool, TargetError> {
        self.tables[table].call(|target| target.is_empty()).await
    }

    fn take_loss(&mut self, table: usize) -> Option<String> {
        self.tables[table].target.take_loss()
    }

    fn contents(&mut self, table: usize) -> Option<&mut dyn Contents> {
        self.tables[table].target.contents()
    }

    fn column_ids(&self, table: usize) -> Option<ColumnIds> {
        self.tables[table].target.column_ids()
    }

    fn notices(&self) -> Vec<String> {
        self.notices.clone()
    }

    fn delivery(&self) -> Delivery {
        self.tables.first().map(|table| table.target.delivery()).unwrap_or_default()
    }

    fn commit_interval(&self) -> Duration {
        self.tables.iter().map(|table| table.target.commit_interval()).min().unwrap_or_default()
    }

    fn is_full(&self) -> bool {
        self.tables.iter().any(|table| table.target.is_full())
    }
}

impl TableTarget {
    fn connect<F>(mut spec: TargetSpec, connect: impl Fn(TargetSpec) -> F) -> Result<Call<'static, Self>, TargetError>
    where
        F: Future<Output = Result<Box<dyn Target>, TargetError>> + Send + 'static,
    {
        let name = spec.table.name.clone();
        let is_multiset = spec.is_multiset;
        if is_multiset {
            multiset::add_key(&mut spec).map_err(|error| error.of_table(name.as_ref()))?;
        }

        let connecting = connect(spec);
        Ok(Box::pin(async move {
            let mut target = connecting.await.map_err(|error| error.of_table(name.as_ref()))?;
            if is_multiset {
                target = Box::new(Multiset::new(target));
            }
            Ok(Self { name, target })
        }))
    }

    /// Calls a method of the target, and adds the name of the table to its error.
    fn call<'a, T: 'a>(&'a mut self, method: impl FnOnce(&'a mut Box<dyn Target>) -> Call<'a, T>) -> Call<'a, T> {
        let name = self.name.as_ref();
        method(&mut self.target).map(move |result| result.map_err(|error| error.of_table(name))).boxed()
    }
}

/// Returns the results in the order of the calls.
fn concurrently<'a, T: Send + 'a>(calls: Vec<Call<'a, T>>) -> Call<'a, Vec<T>> {
    stream::iter(calls).buffered(CONCURRENT_TABLES_MAX).try_collect().boxed()
}
