//! Starts and stops *folds*, the functions of the embedding program that compute a stored state from events. Each
//! running fold has a task, and a directory with its states.
//!
//! The directory of a fold has one user at a time. That is the holder of the [`Claim`] on its name. If the name has no
//! claim, it is the holder of the lock of all claims.
//!
//! An *erasure* permanently removes chosen records, usually those of one person. The task in `erasure.rs` cleans the
//! directories without a claim, and a running fold cleans its own. A *step* of the [`Runner`] is one blocking piece of
//! a fold's work, after which its progress is published.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};

use daybook_event_store::EventStore;
use daybook_handle::Services;
use daybook_kv::BlockCache;
use daybook_shard::Storage;
use daybook_types::Lsn;
use tokio::sync::{Notify, watch};
use tokio::task::JoinSet;

use super::checkpoint::remove_durably;
use super::handle::FoldProgress;
use super::input::LogWatch;
use super::runner::Runner;
use super::{FOLDS_MAX, Fold, FoldError, FoldHandle, FoldState, check_category, check_name, erasure, run_blocking};
use crate::data_dir::{DataDir, SHARD};

/// In the directory of the shard.
pub(crate) const FOLDS_DIR: &str = "folds";
/// The cache of blocks that all folds share.
const CACHE_BYTES_MAX: u64 = 16 * 1024 * 1024;

/// The running folds. Dropping this cancels them after their present steps.
#[derive(Debug)]
pub(crate) struct Folds {
    registry: Arc<Registry>,
    tasks: Mutex<JoinSet<()>>,
    /// Dropped to stop the tasks.
    running: watch::Sender<()>,
}

/// What the folds share with each other and with the task for erasures.
#[derive(Debug)]
pub(super) struct Registry {
    pub store: EventStore,
    pub root: PathBuf,
    pub cache: BlockCache,
    /// Notified when a claim changes.
    pub changed: Notify,
    pub data: Weak<DataDir>,
    /// The claimed names, each with the last erasure that is done in its directory.
    claims: Mutex<BTreeMap<String, Lsn>>,
}

/// The right to use the directory of one fold, until this value is dropped.
pub(super) struct Claim {
    pub registry: Arc<Registry>,
    name: String,
    /// Keeps the data directory locked while a step outlives a dropped engine. Must be last.
    _data: Arc<DataDir>,
}

/// The asynchronous side of a running fold.
struct Driver {
    name: String,
    progress: watch::Sender<FoldProgress>,
    log: LogWatch,
    wake: Arc<Notify>,
    stop: watch::Receiver<()>,
}

impl Folds {
    /// Starts with no fold, and adds the task for erasures to `services`.
    pub fn start(store: EventStore, data: &Arc<DataDir>, services: &mut Services) -> Self {
        let registry = Arc::new(Registry {
            store,
            root: data.path.join(Storage::shard_dir(SHARD)).join(FOLDS_DIR),
            cache: BlockCache::new(CACHE_BYTES_MAX),
            changed: Notify::new(),
            data: Arc::downgrade(data),
            claims: Mutex::default(),
        });
        if registry.root.exists() {
            erasure::report_unchecked(&registry);
        }

        services.add_local(|_, stop| erasure::run(Arc::clone(&registry), stop));
        Self { registry, tasks: Mutex::new(JoinSet::new()), running: watch::Sender::new(()) }
    }

    pub async fn register<S: FoldState>(&self, fold: Fold<S>) -> Result<FoldHandle<S>, FoldError> {
        check_name(&fold.name)?;
        check_category(&fold.category)?;
        let name = fold.name.clone();
        let category_of_keys = fold.key.is_none().then(|| fold.category.clone());
        let registry = Arc::clone(&self.registry);
        let runner = run_blocking(move || {
            let claim = Claim::take(registry, &fold.name)?;
            Runner::open(fold, claim)
        })
        .await?;

        let (progress, receiver) = watch::channel(runner.progress());
        let log = LogWatch::new(self.registry.store.shard());
        let wake = Arc::new(Notify::new());
        let handle = FoldHandle::new(receiver, log.clone(), Arc::clone(&wake), category_of_keys);
        let driver = Driver { name, progress, log, wake, stop: self.running.subscribe() };

        let mut tasks = self.tasks.lock().unwrap_or_else(PoisonError::into_inner);
        while tasks.try_join_next().is_some() {}
        tasks.spawn(driver.run(runner));
        Ok(handle)
    }

    pub async fn remove(&self, name: &str) -> Result<(), FoldError> {
        check_name(name)?;
        let name = name.to_owned();
        let registry = Arc::clone(&self.registry);
        run_blocking(move || {
            let claims = registry.claims();
            if claims.contains_key(&name) {
                return Err(FoldError::Running { name });
            }
            remove_durably(&registry.root.join(name))
        })
        .await
    }

    /// Waits until each fold has ended its step and has made its states durable.
    pub async fn stop(self) {
        drop(self.running);
        let mut tasks = self.tasks.into_inner().unwrap_or_else(PoisonError::into_inner);
        while tasks.join_next().await.is_some() {}
    }
}

impl Registry {
    pub fn claims(&self) -> MutexGuard<'_, BTreeMap<String, Lsn>> {
        self.claims.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Claim {
    /// The directory that has all versions of the fold.
    pub fn dir(&self) -> PathBuf {
        self.registry.root.join(&self.name)
    }

    pub fn version_dir(&self, version: u32) -> PathBuf {
        self.dir().join(version.to_string())
    }

    /// Records that the directory has no data of the erasures up to `lsn`, and will get none.
    pub fn confirm_erasures(&self, lsn: Lsn) {
        self.registry.claims().insert(self.name.clone(), lsn);
        self.registry.changed.notify_one();
    }

    fn take(registry: Arc<Registry>, name: &str) -> Result<Self, FoldError> {
        let data = registry.data.upgrade().ok_or(FoldError::Closed)?;
        let mut claims = registry.claims();
        if claims.contains_key(name) {
            return Err(FoldError::Running { name: name.to_owned() });
        }
        if claims.len() >= FOLDS_MAX {
            return Err(FoldError::TooMany);
        }

        if !registry.root.exists() {
            std::fs::create_dir(&registry.root).map_err(|error| FoldError::storage(&registry.root, error))?;
            erasure::report_unchecked(&registry);
        }
        claims.insert(name.to_owned(), Lsn(0));
        drop(claims);

        registry.changed.notify_one();
        Ok(Self { registry, name: name.to_owned(), _data: data })
    }
}

impl Drop for Claim {
    fn drop(&mut self) {
        self.registry.claims().remove(&self.name);
        self.registry.changed.notify_one();
    }
}

impl Driver {
    async fn run<S: FoldState>(mut self, runner: Runner<S>) {
        let error = self.repeat_steps(runner).await.err().unwrap_or(FoldError::Closed);
        if error != FoldError::Closed {
            // The text of the error can quote an event, and an erasure does not reach the program's log.
            tracing::error!(fold = self.name.as_str(), "a fold has stopped; a read of it returns the cause");
        }

        self.progress.send_modify(|progress| {
            progress.readable = None;
            progress.error = Some(error);
        });
    }

    async fn repeat_steps<S: FoldState>(&mut self, mut runner: Runner<S>) -> Result<(), FoldError> {
        loop {
            runner = run_blocking(move || runner.step()).await?;
            self.progress.send_replace(runner.progress());

            let is_behind = runner.is_behind();
            tokio::select! {
                biased;
                _ = self.stop.changed() => break,
                () = std::future::ready(()), if is_behind => {}
                () = self.log.changed() => {}
                () = self.wake.notified() => {}
            }
        }
        run_blocking(move || runner.close()).await
    }
}
