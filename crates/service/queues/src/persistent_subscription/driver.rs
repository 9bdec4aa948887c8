//! [`Subscriptions`] creates, changes, deletes and lists the persistent subscriptions of the event store, and connects
//! consumers to them. The gRPC and HTTP handlers call it.
//!
//! It runs on the leader, and has one task for each subscription. A new leader starts these tasks from the definitions
//! and checkpoints in the log.
//!
//! Changes are serialized. The task of a subscription is stopped before its definition changes, so that its stored
//! state has one writer at a time.
//!
//! A persistent subscription is a work queue over events, as in KurrentDB. Its *checkpoint* is the event from which
//! delivery resumes. Events that consumers cannot process are *parked* in a separate stream, until they are replayed.

use std::collections::BTreeMap;
use std::sync::Arc;

use daybook_command::{DeleteSubscription, PutSubscription, SubscriptionMustBe, SubscriptionRefusal};
use daybook_event_store::{AppendError, Delete, DeleteKind, EventStore, Expected, ReadError, StreamName};
use daybook_handle::{Service, ShardHandle, StopSignal};
use daybook_types::SendSync;
use parking_lot::RwLock;
use tokio::sync::{Mutex, mpsc, oneshot};
use tracing::{error, warn};

use crate::delivery::Backoff;
use crate::persistent_subscription::definition::{Definition, Invalid, Source, StartFrom, SubscriptionName};
use crate::persistent_subscription::error::{Ended, JoinError, ManageError};
use crate::persistent_subscription::info::{Info, Profile};
use crate::persistent_subscription::stored_format::{self, SubscriptionProgress};

mod backlog;
mod chosen_replay;
mod consumer;
mod feed;
mod parked_stream;
mod resolve_links;
mod statistics;
mod task;

pub use backlog::{Backlog, backlogs};
pub use chosen_replay::{ParkedEvent, ParkedPage};
pub use consumer::{Consumer, Delivery, Item, Nack};

use parked_stream::Parked;
use task::{REQUESTS_MAX, Request, Task};

/// Maximum subscriptions per store.
const SUBSCRIPTIONS_MAX: usize = 10_000;

/// A handle to the running persistent subscriptions. Clones are cheap and share the same state. The tasks end when the
/// last clone and the last consumer are dropped.
#[derive(Clone, SendSync)]
pub struct Subscriptions {
    inner: Arc<Inner>,
}

struct Inner {
    store: EventStore,
    running: RwLock<BTreeMap<SubscriptionName, Running>>,
    /// Held while a subscription is made, changed, deleted or restarted, and while a replay begins.
    changes: Mutex<()>,
}

#[derive(Clone)]
struct Running {
    definition: Arc<Definition>,
    requests: mpsc::Sender<Request>,
}

/// The service that runs the persistent subscriptions. Each term continues from their checkpoints in the log.
#[derive(Debug)]
pub struct SubscriptionService(pub EventStore);

impl Service for SubscriptionService {
    const NAME: &'static str = "persistent_subscriptions";
    type Api = Subscriptions;

    fn start(
        &self,
        shard: ShardHandle,
        stop: StopSignal,
    ) -> (Subscriptions, impl Future<Output = ()> + Send + 'static) {
        let subscriptions = Subscriptions::start(self.0.through(shard));
        (subscriptions.clone(), async move {
            stop.wait().await;
            subscriptions.close().await;
        })
    }
}

impl Subscriptions {
    /// Starts all subscriptions stored in the log. Needs a tokio runtime.
    pub fn start(store: EventStore) -> Self {
        let inner = Inner { store, running: RwLock::default(), changes: Mutex::new(()) };
        let subscriptions = Self { inner: Arc::new(inner) };
        subscriptions.load();
        subscriptions
    }

    /// Creates and starts a subscription.
    pub async fn create(&self, definition: Definition) -> Result<(), ManageError> {
        let _changes = self.inner.changes.lock().await;
        definition.check()?;
        let name = definition.name();
        if self.inner.running.read().len() >= SUBSCRIPTIONS_MAX {
            return Err(ManageError::TooMany { max: SUBSCRIPTIONS_MAX });
        }
        let progress = SubscriptionProgress { checkpoint: self.start_of(&definition).await?, has_advanced: false };
        let body = stored_format::encode(progress, &definition);
        let command = PutSubscription { name: name.to_string(), only_if: SubscriptionMustBe::New, body };
        match self.inner.store.shard().propose(command).await? {
            Ok(()) => self.run(definition, progress),
            Err(SubscriptionRefusal::Exists | SubscriptionRefusal::Unknown) => Err(ManageError::Exists(name)),
        }
    }

    /// Changes the settings, but not the filter. Consumers are dropped, and the subscription resumes from its
    /// checkpoint.
    pub async fn update(&self, definition: Definition) -> Result<(), ManageError> {
        self.change(definition, true).await
    }

    /// Like [`Self::update`], but the start in the new settings becomes the checkpoint, which later updates keep.
    pub async fn reset(&self, definition: Definition) -> Result<(), ManageError> {
        self.change(definition, false).await
    }

    /// Changes only the pause between attempts. Consumers are dropped, as in an update.
    pub async fn set_backoff(&self, name: &SubscriptionName, backoff: Backoff) -> Result<(), ManageError> {
        let _changes = self.inner.changes.lock().await;
        let mut definition = Definition::clone(&self.running(name)?.definition);
        definition.settings.backoff = Some(backoff);
        definition.check()?;
        let progress = self.stop(name, Ended::Dropped).await?;
        self.store_and_run(definition, progress).await
    }

    async fn change(&self, mut definition: Definition, keeps_checkpoint: bool) -> Result<(), ManageError> {
        let _changes = self.inner.changes.lock().await;
        let name = definition.name();
        let earlier = Arc::clone(&self.running(&name)?.definition);
        definition.source = earlier.source.clone();
        definition.settings.backoff = definition.settings.backoff.or(earlier.settings.backoff);
        definition.check()?;
        let start = self.start_of(&definition).await?;
        let mut progress = self.stop(&name, Ended::Dropped).await?;
        // `has_advanced` is false while the checkpoint is only the configured start. A new start then replaces it.
        if !(keeps_checkpoint && progress.has_advanced) {
            progress = SubscriptionProgress { checkpoint: start, has_advanced: !keeps_checkpoint && start > 0 };
        }
        self.store_and_run(definition, progress).await
    }

    /// Replaces a subscription that was stopped.
    async fn store_and_run(&self, definition: Definition, progress: SubscriptionProgress) -> Result<(), ManageError> {
        let name = definition.name();
        let body = stored_format::encode(progress, &definition);
        let command = PutSubscription { name: name.to_string(), only_if: SubscriptionMustBe::Known, body };
        let put = self.inner.store.shard().propose(command).await;
        match put {
            Ok(Ok(())) => self.run(definition, progress),
            Ok(Err(_)) => Err(ManageError::Unknown(name)),
            Err(error) => {
                // The outcome is unknown, so reload the state from the log.
                self.load();
                Err(error.into())
            }
        }
    }

    /// Deletes a subscription with its checkpoint and parked events, and drops its consumers.
    pub async fn delete(&self, name: &SubscriptionName) -> Result<(), ManageError> {
        let _changes = self.inner.changes.lock().await;
        self.stop(name, Ended::Dropped).await?;
        match self.inner.store.shard().propose(DeleteSubscription { name: name.to_string() }).await {
            Ok(Ok(())) => {}
            Ok(Err(_)) => return Err(ManageError::Unknown(name.clone())),
            Err(error) => {
                self.load();
                return Err(error.into());
            }
        }
        let delete = Delete { stream: name.parked_stream()?, expected: Expected::Exists, kind: DeleteKind::Soft };
        match self.inner.store.delete(delete).await {
            // Nothing was ever parked.
            Ok(_) | Err(AppendError::Conflict(_) | AppendError::Tombstoned { .. }) => {}
            Err(error) => {
                warn!(subscription = %name, %error, "the parked events of a deleted subscription were not removed")
            }
        }
        Ok(())
    }

    /// Adds a consumer that may hold `slots` events at a time to the subscription `name`.
    pub async fn join(&self, name: &SubscriptionName, slots: usize, profile: Profile) -> Result<Consumer, JoinError> {
        let running = self.running(name).map_err(|_| JoinError::Unknown(name.clone()))?;
        let (answer, answered) = oneshot::channel();
        let request = Request::Join { slots, profile, answer };
        running.requests.send(request).await.map_err(|_| JoinError::Closed)?;
        answer_of(&running.requests, answered).await.ok_or(JoinError::Closed)?
    }

    pub async fn info(&self, name: &SubscriptionName) -> Result<Info, ManageError> {
        let mut info: Info = self.ask(name, |answer| Request::Info { answer }).await?;
        let parked = Parked::new(self.inner.store.clone(), name.parked_stream()?);
        let (first, end) = parked.range().await?;
        // The task has put the next number to replay into `info.parked`, which becomes a count here. The events before
        // that number stay in the parked stream until they are acknowledged, but are not reported as parked.
        info.parked = end - first.max(info.parked).min(end);
        Ok(info)
    }

    pub fn names(&self) -> Vec<SubscriptionName> {
        self.inner.running.read().keys().cloned().collect()
    }

    /// Lists subscriptions by name, optionally only those of `source`.
    pub async fn list(&self, source: Option<&str>) -> Result<Vec<Info>, ManageError> {
        let names = self.names();
        let mut infos = Vec::new();
        for name in names.iter().filter(|name| source.is_none_or(|source| name.source() == source)) {
            match self.info(name).await {
                Ok(info) => infos.push(info),
                // It was deleted while the others were asked.
                Err(ManageError::Unknown(_) | ManageError::Closed) => {}
                Err(error) => return Err(error),
            }
        }
        Ok(infos)
    }

    /// Replays at most `limit` parked events, oldest first. Each is removed from the parked stream when it is settled.
    pub async fn replay_parked(&self, name: &SubscriptionName, limit: Option<u64>) -> Result<(), ManageError> {
        let _changes = self.inner.changes.lock().await;
        self.ask(name, |answer| Request::Replay { limit, answer }).await?
    }

    /// Deletes at most `limit` parked events, oldest first.
    pub async fn truncate_parked(&self, name: &SubscriptionName, limit: Option<u64>) -> Result<(), ManageError> {
        let _changes = self.inner.changes.lock().await;
        self.ask(name, |answer| Request::Truncate { limit, answer }).await?
    }

    /// Drops all consumers and restarts the subscriptions from the log.
    pub async fn restart(&self) -> Result<(), ManageError> {
        let _changes = self.inner.changes.lock().await;
        self.stop_all(Ended::Dropped).await;
        self.load();
        Ok(())
    }

    /// Drops all consumers and stores the checkpoint of every subscription.
    pub async fn close(&self) {
        let _changes = self.inner.changes.lock().await;
        self.stop_all(Ended::Closed).await;
    }

    async fn stop_all(&self, why: Ended) {
        let names = self.names();
        for name in names {
            let Ok(running) = self.running(&name) else { continue };
            let Ok(progress) = self.stop(&name, why).await else { continue };
            if !progress.has_advanced {
                continue;
            }
            let body = stored_format::encode(progress, &running.definition);
            let command = PutSubscription { name: name.to_string(), only_if: SubscriptionMustBe::Known, body };
            match self.inner.store.shard().propose(command).await {
                Ok(Ok(())) => {}
                Ok(Err(error)) => {
                    warn!(subscription = %name, %error, "the last checkpoint of a subscription was not stored")
                }
                Err(error) => {
                    warn!(subscription = %name, %error, "the last checkpoint of a subscription was not stored")
                }
            }
        }
    }

    /// Starts the stored subscriptions that are not running.
    fn load(&self) {
        for (name, body) in self.inner.store.shard().subscriptions() {
            let (progress, definition) = match stored_format::decode(&body) {
                Ok(decoded) => decoded,
                Err(error) => {
                    error!(subscription = name, %error, "cannot read a stored subscription; it is not running");
                    continue;
                }
            };
            if self.inner.running.read().contains_key(&definition.name()) {
                continue;
            }
            if let Err(error) = self.run(definition, progress) {
                error!(subscription = name, %error, "cannot start a subscription; it is not running");
            }
        }
    }

    fn run(&self, definition: Definition, progress: SubscriptionProgress) -> Result<(), ManageError> {
        let name = definition.name();
        let definition = Arc::new(definition);
        let (requests, inbox) = mpsc::channel(REQUESTS_MAX);
        let task = Task::new(self.inner.store.clone(), definition.clone(), progress, requests.downgrade())?;
        tokio::spawn(task.run(inbox));
        self.inner.running.write().insert(name, Running { definition, requests });
        Ok(())
    }

    /// Stops the task. If it has already ended, its progress is read from the log.
    async fn stop(&self, name: &SubscriptionName, why: Ended) -> Result<SubscriptionProgress, ManageError> {
        let stopped = self.ask(name, |answer| Request::Close { why, answer }).await;
        self.inner.running.write().remove(name);
        match stopped {
            Err(ManageError::Closed) => self.kept(name),
            stopped => stopped,
        }
    }

    /// The progress of a subscription as the log has it.
    fn kept(&self, name: &SubscriptionName) -> Result<SubscriptionProgress, ManageError> {
        let text = name.to_string();
        let kept = self.inner.store.shard().subscriptions().into_iter().find(|(other, _)| *other == text);
        let decoded = kept.and_then(|(_, body)| stored_format::decode(&body).ok());
        decoded.map(|(progress, _)| progress).ok_or_else(|| ManageError::Unknown(name.clone()))
    }

    async fn ask<T>(
        &self,
        name: &SubscriptionName,
        request: impl FnOnce(oneshot::Sender<T>) -> Request,
    ) -> Result<T, ManageError> {
        let running = self.running(name)?;
        let (answer, answered) = oneshot::channel();
        running.requests.send(request(answer)).await.map_err(|_| ManageError::Closed)?;
        answer_of(&running.requests, answered).await.ok_or(ManageError::Closed)
    }

    fn running(&self, name: &SubscriptionName) -> Result<Running, ManageError> {
        self.inner.running.read().get(name).cloned().ok_or_else(|| ManageError::Unknown(name.clone()))
    }

    /// The first number that a new subscription delivers.
    async fn start_of(&self, definition: &Definition) -> Result<u64, ManageError> {
        match (&definition.source, definition.settings.start_from) {
            (Source::Stream(name), start) => {
                // This also refuses a system stream that does not exist.
                let end = self.end_of_stream(name).await?;
                Ok(match start {
                    StartFrom::Start => 0,
                    StartFrom::At(version) => version,
                    StartFrom::End => end,
                })
            }
            (_, StartFrom::Start) => Ok(0),
            (_, StartFrom::End) => Ok(self.inner.store.end().0),
            (_, StartFrom::At(position)) => {
                let end = self.inner.store.end().0;
                if position > end { Err(Invalid::StartAfterEnd { position, end }.into()) } else { Ok(position) }
            }
        }
    }

    async fn end_of_stream(&self, name: &str) -> Result<u64, ManageError> {
        let stream = StreamName::new(name)
            .map_err(|error| Invalid::StreamName { name: name.to_owned(), cause: error.to_string() })?;
        match self.inner.store.stream_info(&stream).await {
            Ok(info) => Ok(info.next_version.0),
            Err(ReadError::NoStream { .. }) => Ok(0),
            Err(error) => Err(error.into()),
        }
    }
}

/// Waits for the answer to a request. Returns `None` if the task ends without giving one.
///
/// A request that is sent while the task ends can stay in the channel until the last sender is dropped, so its oneshot
/// alone might never close.
pub(crate) async fn answer_of<R, T>(requests: &mpsc::Sender<R>, mut answered: oneshot::Receiver<T>) -> Option<T> {
    tokio::select! {
        answer = &mut answered => answer.ok(),
        () = requests.closed() => answered.try_recv().ok(),
    }
}
