//! Adapts the targets for files and Iceberg, whose methods block, to the asynchronous interface of sinks.
//!
//! These targets encode Parquet and use local files, which must not happen on a thread of the asynchronous runtime.
//! They implement [`BlockingTarget`], and the adapter runs each call on a thread for blocking work.
//!
//! When the runtime drops the target, a method that is still running fails at its current or next request.
//!
//! A *claim* makes the target refuse older writers, and returns the stored position. A *load* sends all rows again. It
//! is *replacing* if its commit removes the earlier rows, and must then not commit in parts. A *loss* is a sentence
//! that says why committed rows are missing in the target.

use std::time::{Duration, Instant};

use async_trait::async_trait;
use daybook_connector_api::sink::{
    ColumnIds, Connecting, Epoch, RefusedRow, SeparateTargets, SigningIn, SinkBatch, SinkPosition, Target, TargetError,
    TargetGroup, TargetSpec, WriteVersion,
};
use daybook_net::retry::Watcher;
use tokio::runtime::Handle;
use tokio::sync::watch;
use tokio::task::spawn_blocking;

use super::{COMMIT_INTERVAL_DEFAULT, Result};

/// Like [`Target`]. Nothing is visible before a commit.
pub(crate) trait BlockingTarget: Sized + Send + Sync + 'static {
    /// Only reads.
    fn sign_in(spec: &TargetSpec, requests: &Requests) -> Result<()>;
    fn connect(spec: TargetSpec, requests: Requests) -> Result<Self>;
    fn claim(&mut self, epoch: Epoch) -> Result<Option<SinkPosition>>;
    /// Begins a load of all rows. Returns whether the next commit removes earlier rows. If not, the load can be
    /// committed in parts.
    fn begin_load(&mut self, version: WriteVersion) -> Result<bool>;
    fn write(&mut self, batch: &SinkBatch) -> Result<Vec<RefusedRow>>;
    /// Makes the load keep the earlier rows of these keys. There is at least one.
    fn keep(&mut self, keys: &SinkBatch) -> Result<()>;
    fn commit(&mut self, position: &SinkPosition) -> Result<()>;

    fn column_ids(&self) -> Option<ColumnIds> {
        None
    }

    /// Checks that an idle target still has its data. Called once per commit interval while there is nothing to write.
    fn check_idle(&mut self) -> Result<()>;
    /// Must not block.
    fn take_loss(&mut self) -> Option<String>;
}

/// Lets blocking code wait for the network.
#[derive(Clone)]
pub(crate) struct Requests {
    runtime: Handle,
    watcher: Option<Watcher>,
    target_exists: watch::Receiver<()>,
}

struct Adapter<T> {
    /// `None` during a call, and after one that was cancelled.
    target: Option<T>,
    commit_interval: Duration,
    /// Whether a load that replaces earlier rows is running.
    is_replacing: bool,
    last_call: Instant,
    _exists: watch::Sender<()>,
}

pub(crate) fn sign_in<T: BlockingTarget>(spec: TargetSpec) -> SigningIn {
    Box::pin(async move {
        let (_exists, target_exists) = watch::channel(());
        let requests = Requests { runtime: Handle::current(), watcher: Watcher::current(), target_exists };
        spawn_blocking(move || T::sign_in(&spec, &requests)).await.map_err(TargetError::unavailable)?
    })
}

pub(crate) fn connect<T: BlockingTarget>(specs: Vec<TargetSpec>) -> Connecting {
    let notices = super::partitioning::notices(&specs);
    Box::pin(async move {
        let targets = SeparateTargets::open(specs, connect_table::<T>).await?;
        Ok(Box::new(targets.with_notices(notices)) as Box<dyn TargetGroup>)
    })
}

pub(crate) async fn connect_table<T: BlockingTarget>(spec: TargetSpec) -> Result<Box<dyn Target>> {
    let commit_interval = spec.options.duration("commit_interval")?.unwrap_or(COMMIT_INTERVAL_DEFAULT);
    let (exists, target_exists) = watch::channel(());
    let requests = Requests { runtime: Handle::current(), watcher: Watcher::current(), target_exists };

    let target = spawn_blocking(|| T::connect(spec, requests)).await.map_err(TargetError::unavailable)??;
    Ok(Box::new(Adapter {
        target: Some(target),
        commit_interval,
        is_replacing: false,
        last_call: Instant::now(),
        _exists: exists,
    }))
}

impl Requests {
    pub(crate) fn wait<T>(&self, request: impl Future<Output = T>) -> Result<T> {
        let mut target_exists = self.target_exists.clone();
        self.runtime.block_on(async {
            tokio::select! {
                biased;
                _ = target_exists.changed() => Err(stopped()),
                answer = Watcher::watch(self.watcher.clone(), request) => Ok(answer),
            }
        })
    }

    pub(crate) fn check_running(&self) -> Result<()> {
        self.target_exists.has_changed().map(drop).map_err(|_| stopped())
    }
}

impl<T: BlockingTarget> Adapter<T> {
    async fn call<R: Send + 'static>(
        &mut self,
        method: impl FnOnce(&mut T) -> Result<R> + Send + 'static,
    ) -> Result<R> {
        let mut target = self.target.take().ok_or_else(stopped)?;
        let called = spawn_blocking(move || method(&mut target).map(|result| (result, target)));

        let (result, target) = called.await.map_err(TargetError::unavailable)??;
        self.target = Some(target);
        self.last_call = Instant::now();
        Ok(result)
    }
}

#[async_trait]
impl<T: BlockingTarget> Target for Adapter<T> {
    async fn claim(&mut self, epoch: Epoch) -> Result<Option<SinkPosition>> {
        self.call(move |target| target.claim(epoch)).await
    }

    async fn begin_load(&mut self, version: WriteVersion) -> Result<()> {
        self.is_replacing = self.call(move |target| target.begin_load(version)).await?;
        Ok(())
    }

    fn load_commit_interval(&self) -> Option<Duration> {
        (!self.is_replacing).then_some(self.commit_interval)
    }

    async fn write(&mut self, batch: &SinkBatch) -> Result<Vec<RefusedRow>> {
        let batch = batch.clone();
        self.call(move |target| target.write(&batch)).await
    }

    async fn end_load(&mut self, _version: WriteVersion, parked: &SinkBatch) -> Result<()> {
        let has_replaced = std::mem::take(&mut self.is_replacing);
        if !has_replaced || parked.rows.num_rows() == 0 {
            return Ok(());
        }

        // `parked` has the keys whose new rows the target has refused. Their earlier rows must survive the load.
        let parked = parked.clone();
        self.call(move |target| target.keep(&parked)).await
    }

    async fn commit(&mut self, position: &SinkPosition) -> Result<()> {
        assert!(!self.is_replacing, "a commit during this load would hide rows from readers");
        let position = position.clone();
        self.call(move |target| target.commit(&position)).await
    }

    async fn check_idle(&mut self) -> Result<()> {
        if self.last_call.elapsed() < self.commit_interval { Ok(()) } else { self.call(T::check_idle).await }
    }

    fn take_loss(&mut self) -> Option<String> {
        self.target.as_mut()?.take_loss()
    }

    fn column_ids(&self) -> Option<ColumnIds> {
        self.target.as_ref()?.column_ids()
    }

    fn commit_interval(&self) -> Duration {
        self.commit_interval
    }
}

fn stopped() -> TargetError {
    TargetError::unavailable("the sink has stopped")
}
