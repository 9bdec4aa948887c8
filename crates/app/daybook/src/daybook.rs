//! [`Daybook`] is the running engine of one data directory, as an embedding program or the server uses it.
//!
//! Opening it locks the directory, recovers the main shard, and starts the event store and the background services.
//! Closing it stops them in order. The methods for appending and reading only delegate to the event store.
//!
//! A *shard* is a replicated log with the state that is derived from it. Its *checkpoint* is a copy of that state on
//! disk, from which a start replays the later entries. The *index store* is the key-value store of that checkpoint, and
//! a *pin* keeps one readable while it is copied. A *fold* is a function of the embedding program that computes a state
//! from the events of each stream. A *scavenge* removes deleted events from the disk. The *tier* is the object storage,
//! if there is one.

use std::path::Path;
use std::sync::{Arc, Weak};

use daybook_command::{ProposeError, StatusWatch};
use daybook_event_store::{
    AllFrom, Append, AppendError, Appended, Delete, Direction, EventStore, Filter, FollowFrom, IndexBuilder, Page,
    ReadError, ScavengeService, StreamFrom, StreamInfo, StreamName, StreamPage, Subscription, Target,
};
use daybook_handle::{Services, ShardHandle, Shards};
use daybook_kv::Store;
use daybook_shard::snapshot::Pins;
use daybook_shard::{ClusterOptions, Shard, ShardControl, StartMode};
use daybook_types::Position;
use daybook_upkeep::erasure::Eraser;
use daybook_wal::Wal;
use tokio::runtime::Handle;

use crate::data_dir::{DataDir, SHARD};
use crate::error::OpenError;
use crate::fold::{Fold, FoldError, FoldHandle, FoldState, Folds};
use crate::follow_file::FollowFile;
use crate::local_storage::EngineStorage;
use crate::open_shard::{OpenShard, ShardBudget};
use crate::options::{Options, TierConnection};
use crate::upgrade::upgrade_rules;

/// Maximum events that one [`Daybook::read_all`] scans, whether or not they match the filter.
const EVENTS_SCANNED_MAX: usize = 20_000;
/// Events scanned between two checkpoints of a filtered subscription.
const CHECKPOINT_INTERVAL: usize = 1000;

/// An open data directory and its running engine.
///
/// All methods may be called concurrently; [`Daybook::store`] provides shareable handles. Stop the engine with
/// [`Daybook::close`]. If dropped instead, it stops in the background. No acknowledged write is lost in either case.
#[derive(Debug)]
pub struct Daybook {
    store: EventStore,
    wal: Weak<Wal>,
    index: Weak<Store>,
    /// `None` once shutdown has begun.
    running: Option<Running>,
}

#[derive(Debug)]
struct Running {
    folds: Folds,
    services: Services,
    shard: Shard,
    pins: Pins,
    // Must be last: the directory is unlocked after all its users are dropped.
    data: Arc<DataDir>,
}

impl Daybook {
    /// Opens the directory with the default options, creating it if necessary. On return, all previously acknowledged
    /// writes are readable.
    ///
    /// ```
    /// # use daybook::{DataDirError, OpenError};
    /// use daybook::Daybook;
    ///
    /// # #[tokio::main(flavor = "current_thread")]
    /// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// # let directory = tempfile::tempdir()?;
    /// # let directory = directory.path();
    /// let daybook = Daybook::open(directory).await?;
    /// // One at a time, in this process or any other.
    /// let second = Daybook::open(directory).await;
    /// assert!(matches!(second, Err(OpenError::Directory(DataDirError::InUse { .. }))));
    /// daybook.close().await;
    /// # Ok(())
    /// # }
    /// ```
    pub async fn open(directory: impl AsRef<Path>) -> Result<Self, OpenError> {
        Self::open_with(directory, Options::default()).await
    }

    /// [`Self::open`] with custom options.
    ///
    /// ```
    /// use std::time::Duration;
    ///
    /// use daybook::{Daybook, Options};
    ///
    /// # #[tokio::main(flavor = "current_thread")]
    /// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// # let directory = tempfile::tempdir()?;
    /// # let directory = directory.path();
    /// let options = Options { checkpoint_interval: Duration::from_secs(5), ..Options::default() };
    /// let daybook = Daybook::open_with(directory, options).await?;
    /// daybook.close().await;
    /// # Ok(())
    /// # }
    /// ```
    pub async fn open_with(directory: impl AsRef<Path>, options: Options) -> Result<Self, OpenError> {
        if Handle::try_current().is_err() {
            return Err(OpenError::NoRuntime);
        }
        let directory = directory.as_ref().to_owned();
        let node_id = options.node_id;
        let data = tokio::task::spawn_blocking(move || DataDir::open(&directory, node_id)).await;
        let data = data.map_err(|error| OpenError::OpenInterrupted { cause: error.to_string() })??;
        let path = data.path.clone();
        let daybook = Self::open_member(Arc::new(data), options, ClusterOptions::default(), None).await?;
        if !is_alone(daybook.store.shard()) || daybook.store.shard().has_data_shards() {
            daybook.close().await;
            return Err(OpenError::ClusterMember { path });
        }
        Ok(daybook)
    }

    /// Starts the engine as a member of a cluster, as the server does. The node id, the incarnation and the start mode are
    /// taken from `data`. Unless this is the only voter, the state is that of the last checkpoint until a leader is found.
    pub async fn open_member(
        data: Arc<DataDir>,
        options: Options,
        cluster: ClusterOptions,
        tier: Option<TierConnection>,
    ) -> Result<Self, OpenError> {
        // This file exists if the directory is a read-only copy that follows the bucket of another cluster. Otherwise,
        // incarnation 0 means that this node has started its cluster, and any other that it has joined one.
        let followed = FollowFile::active(&data.path)?;
        let mode = match followed {
            Some(_) => StartMode::Follow,
            None if data.incarnation == 0 => StartMode::Found,
            None => StartMode::Join,
        };
        let cluster = ClusterOptions { incarnation: data.incarnation, mode, ..cluster };

        let budget = ShardBudget::new(options.clone());
        let OpenShard { shard, handle, pins, stores } =
            OpenShard::open(&data, SHARD, &budget, cluster, tier.as_ref()).await?;
        let wal = stores.wal();
        let index = stores.index();
        drop(stores);
        handle.set_cluster_id(followed.as_ref().map_or(&data.cluster_id, |file| &file.cluster_id));

        // The *rules* are the version of the logic that applies entries, which must be the same on all members. A
        // single node takes the newest at once. In a cluster the operator decides, after all members have been
        // upgraded.
        if is_alone(&handle)
            && let Err(error) = upgrade_rules(&handle, options.rules_max).await
        {
            shard.stop().await;
            return Err(OpenError::UpgradeRules(error));
        }

        let store = EventStore::new(handle, options.store());
        let storage = EngineStorage {
            shard: store.shard().clone(),
            control: shard.control(),
            wal: wal.clone(),
            index: index.clone(),
            in_bucket: tier.map(|tier| tier.copies),
            pins: pins.clone(),
            data: data.path.clone(),
            erasing_log: Arc::default(),
        };
        store.scavenge_with(storage.clone());

        let mut services = Services::new(store.shard().clone());
        // `add_local` runs a service on every member, and `add` only while this one leads.
        services.add_local(|shard, stop| Eraser::new(shard.clone(), shard, storage).run(stop));
        services.add(IndexBuilder);
        services.add(ScavengeService(store.clone()));
        let folds = Folds::start(store.clone(), &data, &mut services);
        Ok(Self { store, wal, index, running: Some(Running { folds, services, shard, pins, data }) })
    }

    /// Appends atomically to one or more streams, or events without a stream, optionally with a condition. Returns when
    /// the events are durable and visible to every reader.
    ///
    /// ```
    /// use daybook::{Append, AppendError, Expected, NewEvent, StreamAppend, StreamState, StreamVersion};
    /// # use daybook::{Daybook, StreamName};
    ///
    /// # #[tokio::main(flavor = "current_thread")]
    /// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// # let directory = tempfile::tempdir()?;
    /// # let daybook = Daybook::open(directory.path()).await?;
    /// let account = StreamName::new("account-7")?;
    /// let event = |event_type: &str| NewEvent { event_type: event_type.into(), ..NewEvent::default() };
    /// let append = |expected, event| {
    ///     let streams = vec![StreamAppend { stream: account.clone(), expected, events: vec![event] }];
    ///     Append { streams, ..Append::default() }
    /// };
    /// let opened = daybook.append(append(Expected::NoStream, event("opened"))).await?;
    /// assert_eq!(opened.streams[0].last_version, StreamVersion(0));
    ///
    /// let seen = Expected::Exact(opened.streams[0].last_version);
    /// daybook.append(append(seen, event("withdrawn"))).await?;
    /// // A second append that expects the same version fails.
    /// match daybook.append(append(seen, event("withdrawn"))).await {
    ///     Err(AppendError::Conflict(conflicts)) => assert_eq!(conflicts[0].actual, StreamState::At(StreamVersion(1))),
    ///     other => panic!("{other:?}"),
    /// }
    /// # daybook.close().await;
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// A condition instead of a stream's version (a *dynamic consistency boundary*): nothing is appended if an event matches it.
    ///
    /// ```
    /// use daybook::{Append, AppendError, Condition, NewEvent, Query, QueryItem};
    /// # use daybook::Daybook;
    ///
    /// # #[tokio::main(flavor = "current_thread")]
    /// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// # let directory = tempfile::tempdir()?;
    /// # let daybook = Daybook::open(directory.path()).await?;
    /// let claim = || {
    ///     let name = QueryItem { types: vec!["name-claimed".into()], tags: vec!["name:ada".into()] };
    ///     let event =
    ///         NewEvent { event_type: "name-claimed".into(), tags: vec!["name:ada".into()], ..NewEvent::default() };
    ///     let condition = Condition { unless: Query { items: vec![name] }, after: None };
    ///     Append { events: vec![event], condition: Some(condition), ..Append::default() }
    /// };
    /// daybook.append(claim()).await?;
    /// assert!(matches!(daybook.append(claim()).await, Err(AppendError::ConditionFailed { .. })));
    /// # daybook.close().await;
    /// # Ok(())
    /// # }
    /// ```
    pub async fn append(&self, append: Append) -> Result<Appended, AppendError> {
        self.store.append(append).await
    }

    /// Deletes a stream, either permanently or so that it can be written again.
    ///
    /// ```
    /// use daybook::{Delete, DeleteKind, Expected, StreamState, StreamVersion};
    /// # use daybook::{Append, Daybook, NewEvent, StreamAppend, StreamName};
    ///
    /// # #[tokio::main(flavor = "current_thread")]
    /// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// # let directory = tempfile::tempdir()?;
    /// # let daybook = Daybook::open(directory.path()).await?;
    /// # let cart = StreamName::new("cart-1")?;
    /// # let events = vec![NewEvent { event_type: "filled".into(), ..NewEvent::default() }];
    /// # let streams = vec![StreamAppend { stream: cart.clone(), expected: Expected::Any, events }];
    /// # daybook.append(Append { streams, ..Append::default() }).await?;
    /// daybook.delete(Delete { stream: cart.clone(), expected: Expected::Exists, kind: DeleteKind::Soft }).await?;
    /// assert_eq!(daybook.stream_info(&cart).await?.state, StreamState::SoftDeleted(StreamVersion(0)));
    /// # daybook.close().await;
    /// # Ok(())
    /// # }
    /// ```
    pub async fn delete(&self, delete: Delete) -> Result<Appended, AppendError> {
        self.store.delete(delete).await
    }

    /// Reads up to `max` events of a stream. The page includes the start of the next page.
    ///
    /// ```
    /// use daybook::{Direction, StreamFrom};
    /// # use daybook::{Append, Daybook, Expected, NewEvent, StreamAppend, StreamName};
    ///
    /// # #[tokio::main(flavor = "current_thread")]
    /// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// # let directory = tempfile::tempdir()?;
    /// # let daybook = Daybook::open(directory.path()).await?;
    /// # let order = StreamName::new("order-1")?;
    /// # let events = ["placed", "paid"].map(|name| NewEvent { event_type: name.into(), ..NewEvent::default() });
    /// # let streams = vec![StreamAppend { stream: order.clone(), expected: Expected::Any, events: events.into() }];
    /// # daybook.append(Append { streams, ..Append::default() }).await?;
    /// let last = daybook.read_stream(&order, StreamFrom::End, Direction::Backwards, 1).await?;
    /// assert_eq!(last.events[0].event_type, "paid");
    /// # daybook.close().await;
    /// # Ok(())
    /// # }
    /// ```
    pub async fn read_stream(
        &self,
        stream: &StreamName,
        from: StreamFrom,
        direction: Direction,
        max: usize,
    ) -> Result<StreamPage, ReadError> {
        self.store.read_stream(stream, from, direction, max).await
    }

    /// Returns information about a stream without reading its events.
    pub async fn stream_info(&self, stream: &StreamName) -> Result<StreamInfo, ReadError> {
        self.store.stream_info(stream).await
    }

    /// Reads up to `max` events of all streams in position order. A page can be empty without being the last, if none
    /// of the scanned events matched the filter.
    ///
    /// ```
    /// use daybook::{AllFrom, Direction, Filter};
    /// # use daybook::{Append, Daybook, Expected, NewEvent, StreamAppend, StreamName};
    ///
    /// # #[tokio::main(flavor = "current_thread")]
    /// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// # let directory = tempfile::tempdir()?;
    /// # let daybook = Daybook::open(directory.path()).await?;
    /// # for name in ["order-1", "cart-1"] {
    /// #     let event = NewEvent { event_type: "opened".into(), ..NewEvent::default() };
    /// #     let stream = StreamName::new(name)?;
    /// #     let streams = vec![StreamAppend { stream, expected: Expected::Any, events: vec![event] }];
    /// #     daybook.append(Append { streams, ..Append::default() }).await?;
    /// # }
    /// let orders = Filter { category: Some("order".into()), ..Filter::default() };
    /// let mut next = AllFrom::Start;
    /// loop {
    ///     let page = daybook.read_all(next, Direction::Forwards, &orders, 100).await?;
    ///     for event in &page.events {
    ///         println!("{}: {}", event.position, event.event_type);
    ///     }
    ///     if page.at_end {
    ///         break;
    ///     }
    ///     next = page.next;
    /// }
    /// # daybook.close().await;
    /// # Ok(())
    /// # }
    /// ```
    pub async fn read_all(
        &self,
        from: AllFrom,
        direction: Direction,
        filter: &Filter,
        max: usize,
    ) -> Result<Page, ReadError> {
        self.store.read_all(from, direction, filter, max, EVENTS_SCANNED_MAX).await
    }

    /// Follows a stream, a category or all events: existing events first, then new ones, without gaps or duplicates. A
    /// slow reader lags but loses nothing.
    ///
    /// ```
    /// use daybook::{FollowFrom, Followed, Target};
    /// # use daybook::{Append, Daybook, Expected, NewEvent, StreamAppend, StreamName};
    ///
    /// # #[tokio::main(flavor = "current_thread")]
    /// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// # let directory = tempfile::tempdir()?;
    /// # let daybook = Daybook::open(directory.path()).await?;
    /// # let order = StreamName::new("order-1")?;
    /// # let events = vec![NewEvent { event_type: "placed".into(), ..NewEvent::default() }];
    /// # let streams = vec![StreamAppend { stream: order.clone(), expected: Expected::Any, events }];
    /// # daybook.append(Append { streams, ..Append::default() }).await?;
    /// let mut subscription = daybook.subscribe(Target::Stream(order), FollowFrom::Start);
    /// while let Some(message) = subscription.next().await {
    ///     match message? {
    ///         Followed::Event(event) => assert_eq!(event.event_type, "placed"),
    ///         // From here on it waits for what is new.
    ///         Followed::CaughtUp { .. } => break,
    ///         _ => {}
    ///     }
    /// }
    /// # daybook.close().await;
    /// # Ok(())
    /// # }
    /// ```
    pub fn subscribe(&self, target: Target, from: FollowFrom) -> Subscription {
        self.store.subscribe(target, from, CHECKPOINT_INTERVAL)
    }

    /// Starts a fold, which continues from its checkpoint or begins with the first event of its category. This does not
    /// wait until it has caught up, but its reads do. Register each fold after every opening. [`Fold`] has an example.
    ///
    /// # Errors
    /// If the name or the category is invalid, a fold with this name is running, or its files cannot be opened.
    pub async fn register_fold<S: FoldState>(&self, fold: Fold<S>) -> Result<FoldHandle<S>, FoldError> {
        self.running().folds.register(fold).await
    }

    /// Deletes the stored states of a fold that the program no longer registers. It succeeds if there are none.
    ///
    /// # Errors
    /// If the name is invalid, the fold is running, or its files cannot be removed.
    pub async fn remove_fold(&self, name: &str) -> Result<(), FoldError> {
        self.running().folds.remove(name).await
    }

    /// Position after the last event.
    pub fn end(&self) -> Position {
        self.store.end()
    }

    /// A cloneable handle with these methods and more. It refuses appends after [`Self::close`]. The directory can be
    /// reopened once all handles and subscriptions are dropped.
    pub fn store(&self) -> &EventStore {
        &self.store
    }

    /// Whether appends are accepted, and the position of the last checkpoint.
    pub fn status(&self) -> StatusWatch {
        self.running().shard.status()
    }

    /// The data directory and the identity assigned at its first start.
    pub fn directory(&self) -> &DataDir {
        &self.running().data
    }

    /// Completes accepted writes, writes a final checkpoint so that the next start replays nothing, and unlocks the
    /// directory.
    pub async fn close(mut self) {
        // The scavenge must stop before another process can lock the directory.
        self.store.stop_scavenge().await;
        if let Some(running) = self.running.take() {
            running.stop().await;
        }
    }

    /// Checkpoints and membership changes of the shard.
    pub fn control(&self) -> ShardControl {
        self.running().shard.control()
    }

    /// Pins checkpoints for backups and for other members. Closing the engine releases them.
    pub fn pins(&self) -> Pins {
        self.running().pins.clone()
    }

    /// The write-ahead log, for reading committed entries. It is closed when the shard stops.
    pub fn wal(&self) -> Weak<Wal> {
        self.wal.clone()
    }

    /// The index store, for verifying it.
    pub fn index(&self) -> Weak<Store> {
        self.index.clone()
    }

    /// The shards, for protocols and services that work beside the event store.
    pub fn shards(&self) -> Shards {
        Shards::single(self.store.shard().clone())
    }

    /// Gives up leadership: services stop, writes fail with `NotLeader`, and reads continue. Fails if the shard has failed.
    pub async fn step_down(&self) -> Result<(), ProposeError> {
        self.running().shard.step_down().await
    }

    /// Takes leadership again after [`Self::step_down`], in a new term. Fails if the shard has failed.
    pub async fn campaign(&self) -> Result<(), ProposeError> {
        self.running().shard.campaign().await
    }

    /// The running log, to connect it to other members.
    pub fn log(&self) -> &Shard {
        &self.running().shard
    }

    fn running(&self) -> &Running {
        self.running.as_ref().expect("only close and drop take it, and both consume the handle")
    }
}

fn is_alone(shard: &ShardHandle) -> bool {
    let own = shard.status().borrow().member;
    matches!(shard.members().as_slice(), [only] if only.id == own) && shard.leads().is_some()
}

impl Running {
    async fn stop(self) {
        let Self { folds, services, shard, pins, data } = self;
        folds.stop().await;
        services.stop().await;
        shard.stop().await;
        pins.release_all();
        drop(data);
    }
}

/// Stops the engine in the background. The directory is unlocked after the engine's thread exits.
impl Drop for Daybook {
    fn drop(&mut self) {
        let Some(running) = self.running.take() else { return };
        let Running { folds, services, shard, pins, data } = running;
        drop(folds);
        drop(services);
        let store = self.store.clone();
        let end = move || {
            let Ok(runtime) = tokio::runtime::Builder::new_current_thread().build() else { return };
            runtime.block_on(store.stop_scavenge());
            drop(store);
            runtime.block_on(shard.stop());
            pins.release_all();
            drop(data);
        };
        if let Err(error) = daybook_world::spawn_detached("daybook-end", end) {
            tracing::error!(%error, "can't start the thread that stops the engine; recovery will replay its log");
        }
    }
}
