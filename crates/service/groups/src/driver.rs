//! The [`Coordinator`], which the Kafka handlers call for all requests about classic, consumer and streams groups.
//!
//! Each group is a state machine without I/O. This file runs them: it finds the group of a request, gives it the time,
//! and lets the request wait for its answer and for the log. One task fires the timers of all groups. A coordinator
//! exists only on the leader, for one Raft term, and starts from the groups that the log has stored.
//!
//! The groups are divided by the hash of their id into *stripes*, each with its own lock. That lock is held for one
//! event of one group, and never across an await. As in Kafka, a response for a closed connection is discarded, and the
//! member stays until its session times out.
//!
//! `LockStripe` (`driver/lock_stripe.rs`) has the groups of one stripe. `open` creates a group if it is missing.
//! `event` runs a function on a group, or returns `None` if it is unknown. That function gets a `scene` with the time
//! and the topics, and returns a result and the answers to waiting requests. A *waiter* is such a request, a JoinGroup
//! or a SyncGroup. The stripe puts each change of a group into the `queue` for the log. To *evict* an empty group is to
//! remove it from memory.

use std::hash::{BuildHasher, RandomState};
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use daybook_handle::{Membership, Service, ShardHandle, StopSignal};
use daybook_types::{GroupId, TimestampMs};
use parking_lot::Mutex;
use tokio::sync::{Notify, oneshot};
use tokio::time::Instant;
use tracing::warn;
use uuid::Uuid;

use crate::answer::{GroupDescription, GroupKind, JoinRefused, Joined, Left, ListedGroup, Synced};
use crate::assignment::Topics;
use crate::classic::{IdSource, WaiterId};
use crate::consumer::{ConsumerDescription, ConsumerHeartbeat, HeartbeatAnswer};
use crate::error::GroupError;
use crate::ident::{Generation, MemberId, MonotonicMs};
use crate::kind::AnyGroup;
use crate::request::{JoinRequest, Leaver, MemberClaim, SyncRequest};
use crate::settings::Settings;
use crate::stored::Records;
use crate::streams::{StreamsAnswer, StreamsDescription, StreamsHeartbeat};

mod lock_stripe;
mod offsets;
mod offsets_retention;
mod write_queue;

use lock_stripe::{LockStripe, Waiter};
pub use write_queue::Propose;
use write_queue::WriteQueue;

/// Kafka's limit for strings.
const GROUP_ID_BYTES_MAX: usize = i16::MAX as usize;

/// Large enough to make lock contention rare, and small enough that the timer checks all stripes in microseconds.
const STRIPES: usize = 16;

/// Returns the current topics, from which consumer groups are assigned partitions.
pub type TopicsNow = Arc<dyn Fn() -> Arc<dyn Topics + Send + Sync> + Send + Sync>;

/// A handle to the coordinator. Clones are cheap and share the same state.
#[derive(Clone)]
pub struct Coordinator {
    inner: Arc<Inner>,
}

struct Inner {
    settings: Arc<Settings>,
    stripes: Vec<Mutex<LockStripe>>,
    hasher: RandomState,
    start: Instant,
    next_waiter: AtomicU64,
    /// Totals over all stripes, which are compared with the limits.
    held: Arc<Held>,
    queue: Arc<WriteQueue>,
    closed: AtomicBool,
    /// When the timer task wakes next; `u64::MAX` while it runs.
    timer_wakes_at: AtomicU64,
    timer: Arc<Notify>,
}

#[derive(Default)]
struct Held {
    groups: AtomicUsize,
    bytes: AtomicUsize,
}

pub(crate) struct RandomIds;

impl IdSource for RandomIds {
    fn draw(&mut self) -> String {
        Uuid::new_v4().to_string()
    }
}

/// The service that coordinates classic, consumer and streams groups. Each term starts from the stored membership.
#[derive(Debug, Default)]
pub struct GroupService(pub Settings);

impl Service for GroupService {
    const NAME: &'static str = "group_coordinator";
    type Api = Coordinator;

    fn start(&self, shard: ShardHandle, stop: StopSignal) -> (Coordinator, impl Future<Output = ()> + Send + 'static) {
        let stored = shard.inspect_memberships(|all| all.groups().clone());
        let reader = shard.clone();
        let writer = shard.clone();
        let propose: Propose = Box::new(move |commands| {
            let writer = writer.clone();
            Box::pin(async move { writer.propose_all(commands).await })
        });
        let coordinator = Coordinator::start(self.0.clone(), Arc::new(move || reader.catalog()), stored, propose);
        let interval = Duration::from_millis(self.0.offsets_retention_check_interval_ms);
        (coordinator.clone(), async move {
            while tokio::time::timeout(interval, stop.wait()).await.is_err() {
                let Some(now_ms) = shard.clock().trusted_ms() else { continue };
                tokio::select! {
                    () = stop.wait() => {}
                    // After an error, the next check finds the same offsets.
                    _ = coordinator.expire_offsets(&shard, TimestampMs(now_ms)) => {}
                }
            }
            coordinator.close();
        })
    }
}

impl Coordinator {
    /// Starts with the `stored` groups, whose timeouts begin now. Needs a Tokio runtime for its tasks, which end with the
    /// last clone.
    pub fn start(
        settings: Settings,
        topics: TopicsNow,
        stored: impl IntoIterator<Item = (GroupId, Membership)>,
        propose: Propose,
    ) -> Self {
        let queue = Arc::new(WriteQueue::default());
        let settings = Arc::new(settings);
        let held = Arc::new(Held::default());
        let timer = Arc::new(Notify::new());
        let inner = Arc::new(Inner {
            stripes: (0..STRIPES)
                .map(|_| Mutex::new(LockStripe::new(settings.clone(), topics.clone(), held.clone(), queue.clone())))
                .collect(),
            settings,
            hasher: RandomState::new(),
            start: Instant::now(),
            next_waiter: AtomicU64::new(0),
            held,
            queue: queue.clone(),
            closed: AtomicBool::new(false),
            timer_wakes_at: AtomicU64::new(u64::MAX),
            timer: timer.clone(),
        });
        for (id, Membership { state, members, .. }) in stored {
            // An evicted group has an empty record.
            if !state.is_empty() {
                inner.stripe(&id).lock().restore(&id, Records { state, members }, inner.now());
            }
        }
        tokio::spawn(queue.run(propose));
        tokio::spawn(keep_time(Arc::downgrade(&inner), timer));
        Self { inner }
    }

    /// Joins a classic group, and waits until the resulting rebalance has produced and stored a generation.
    pub async fn join(&self, request: JoinRequest) -> Result<Joined, JoinRefused> {
        let refused = |error| JoinRefused { error, member: request.member.clone() };
        let answer = self.begin_join(&request).map_err(refused)?;
        let joined = answer.await.unwrap_or_else(|_| Err(refused(GroupError::CoordinatorNotAvailable)))?;
        self.once_stored(&request.group, joined).await.map_err(refused)
    }

    fn begin_join(&self, request: &JoinRequest) -> Result<oneshot::Receiver<Result<Joined, JoinRefused>>, GroupError> {
        self.check_group_id(&request.group)?;
        self.inner.settings.check_session_timeout(request.session_timeout_ms)?;
        if request.member.is_none() {
            // Existing members are not subject to the total limit, only to the limit of their group.
            self.check_bytes(request.bytes())?;
        }
        let (sender, answer) = oneshot::channel();
        let waiter = self.next_waiter();
        self.with_stripe(&request.group, |stripe, now| {
            if request.member.is_none() {
                stripe.open(&request.group, GroupKind::Classic, now)?;
            }
            stripe.await_answer(waiter, Waiter::Join(sender));
            let known = stripe
                .event(&request.group, now, |group, scene| ((), group.join(request, waiter, scene)))
                .ok_or(GroupError::UnknownMemberId);
            if known.is_err() {
                stripe.forget_waiter(waiter);
            }
            known
        })?;
        Ok(answer)
    }

    /// Returns once the leader has submitted the assignments and they are stored.
    pub async fn sync(&self, request: SyncRequest) -> Result<Synced, GroupError> {
        let answer = self.begin_sync(&request)?;
        let synced = answer.await.unwrap_or(Err(GroupError::CoordinatorNotAvailable))?;
        self.once_stored(&request.group, synced).await
    }

    fn begin_sync(&self, request: &SyncRequest) -> Result<oneshot::Receiver<Result<Synced, GroupError>>, GroupError> {
        self.check_group_id(&request.group)?;
        self.check_bytes(request.bytes())?;
        let (sender, answer) = oneshot::channel();
        let waiter = self.next_waiter();
        self.with_stripe(&request.group, |stripe, now| {
            stripe.await_answer(waiter, Waiter::Sync(sender));
            let known = stripe
                .event(&request.group, now, |group, scene| ((), group.sync(request, waiter, scene)))
                .ok_or(GroupError::UnknownMemberId);
            if known.is_err() {
                stripe.forget_waiter(waiter);
            }
            known
        })?;
        Ok(answer)
    }

    pub fn heartbeat(&self, group: &GroupId, claim: &MemberClaim) -> Result<(), GroupError> {
        self.check_group_id(group)?;
        self.with_stripe(group, |stripe, now| {
            stripe
                .event(group, now, |group, scene| (group.heartbeat(claim, scene), Vec::new()))
                .unwrap_or(Err(GroupError::UnknownMemberId))
        })
    }

    /// Returns one result per leaving member, in order.
    pub async fn leave(&self, group: &GroupId, leavers: &[Leaver]) -> Result<Vec<Left>, GroupError> {
        self.check_group_id(group)?;
        let left = self.with_stripe(group, |stripe, now| {
            let left = stripe.event(group, now, |group, _| group.leave(leavers, now));
            Ok(left.unwrap_or_else(|| leavers.iter().map(Left::unknown).collect()))
        })?;
        self.once_stored(group, left).await
    }

    /// A member of the new protocol (KIP-848) joins, stays or leaves.
    pub async fn consumer_heartbeat(&self, request: &ConsumerHeartbeat) -> Result<HeartbeatAnswer, GroupError> {
        request.check()?;
        self.check_group_id(&request.group)?;
        if request.is_joining() {
            self.check_bytes(request.bytes())?;
        }
        let answer = self.with_stripe(&request.group, |stripe, now| {
            if request.is_joining() {
                stripe.open(&request.group, GroupKind::Consumer, now)?;
            }
            stripe
                .event(&request.group, now, |group, scene| group.consumer_heartbeat(request, scene))
                .unwrap_or(Err(GroupError::UnknownMemberId))
        })?;
        self.once_stored(&request.group, answer).await
    }

    /// A member of a streams group (KIP-1071) joins, stays or leaves. The caller creates the internal topics that the
    /// answer reports as missing.
    pub async fn streams_heartbeat(
        &self,
        group: &GroupId,
        request: &StreamsHeartbeat,
    ) -> Result<StreamsAnswer, GroupError> {
        self.check_group_id(group)?;
        request.check()?;
        if request.may_grow() {
            self.check_bytes(request.bytes())?;
        }
        let answer = self.with_stripe(group, |stripe, now| {
            if request.is_joining() {
                stripe.open(group, GroupKind::Streams, now)?;
            }
            stripe
                .event(group, now, |group, scene| (group.streams_heartbeat(request, scene), Vec::new()))
                .unwrap_or(Err(GroupError::UnknownMemberId))
        })?;
        self.once_stored(group, answer).await
    }

    /// Whether a client that identifies as a member of a consumer group may fetch its offsets. Other clients are not
    /// checked. `None` if the group is unknown.
    pub fn check_fetch(&self, group: &GroupId, member: &MemberId, epoch: Generation) -> Result<Option<()>, GroupError> {
        self.with_stripe(group, |stripe, _| match stripe.get(group) {
            Some(AnyGroup::Consumer(group)) => group.check_fetch(member, epoch).map(Some),
            Some(AnyGroup::Streams(group)) => group.check_fetch(member, epoch).map(Some),
            Some(AnyGroup::Classic(_)) => Ok(Some(())),
            None => Ok(None),
        })
    }

    /// Which of `topics` a member reads, so that its offsets may not be deleted.
    pub fn subscribed(&self, group: &GroupId, topics: &[&str]) -> Result<Vec<bool>, GroupError> {
        self.with_stripe(group, |stripe, _| match stripe.get(group) {
            Some(group) => {
                group.may_delete_offsets()?;
                Ok(topics.iter().map(|topic| group.is_subscribed_to(topic)).collect())
            }
            None => Ok(vec![false; topics.len()]),
        })
    }

    /// Describes a classic group. Returns `None` if none with this id is known here, although it may still have
    /// offsets.
    pub fn describe(&self, group: &GroupId) -> Result<Option<GroupDescription>, GroupError> {
        self.with_stripe(group, |stripe, _| match stripe.get(group) {
            Some(AnyGroup::Classic(group)) => Ok(Some(group.describe())),
            _ => Ok(None),
        })
    }

    /// Describes a consumer group (KIP-848). Returns `None` if none with this id is known here.
    pub fn describe_consumer(&self, group: &GroupId) -> Result<Option<ConsumerDescription>, GroupError> {
        self.with_stripe(group, |stripe, _| match stripe.get(group) {
            Some(AnyGroup::Consumer(group)) => Ok(Some(group.describe())),
            _ => Ok(None),
        })
    }

    /// Describes a streams group. Fails with `NotStreamsGroup` for another kind of group, or with `UnknownGroup`.
    pub fn describe_streams(&self, group: &GroupId) -> Result<StreamsDescription, GroupError> {
        self.with_stripe(group, |stripe, _| match stripe.get(group) {
            Some(AnyGroup::Streams(group)) => Ok(group.describe()),
            Some(_) => Err(GroupError::NotStreamsGroup),
            None => Err(GroupError::UnknownGroup),
        })
    }

    /// The state and the protocol type of a group, or `None` if it is unknown. Cheap enough to call on every commit.
    pub fn listed(&self, group: &GroupId) -> Result<Option<ListedGroup>, GroupError> {
        self.with_stripe(group, |stripe, _| Ok(stripe.get(group).map(|known| known.listed(group))))
    }

    /// The groups known here, in no order; others may have offsets.
    pub fn list(&self) -> Result<Vec<ListedGroup>, GroupError> {
        self.check_open()?;
        Ok(self.inner.stripes.iter().flat_map(|stripe| stripe.lock().listed()).collect())
    }

    /// Whether the group is unknown or has no members.
    pub fn may_delete(&self, group: &GroupId) -> Result<(), GroupError> {
        self.with_stripe(group, |stripe, _| stripe.get(group).map_or(Ok(()), |group| group.may_delete()))
    }

    /// Answers all waiting and future requests with `CoordinatorNotAvailable`.
    pub fn close(&self) {
        self.inner.closed.store(true, Ordering::SeqCst);
        for stripe in &self.inner.stripes {
            stripe.lock().close_all();
        }
        self.inner.queue.close();
        self.inner.timer.notify_one();
    }

    /// Returns `answer` after all changes of the group so far are in the log.
    async fn once_stored<T>(&self, group: &GroupId, answer: T) -> Result<T, GroupError> {
        let last_write = self.with_stripe(group, |stripe, _| Ok(stripe.last_write(group)))?;
        self.inner.queue.released(last_write).await.map(|()| answer)
    }

    fn with_stripe<T>(
        &self,
        group: &GroupId,
        event: impl FnOnce(&mut LockStripe, MonotonicMs) -> Result<T, GroupError>,
    ) -> Result<T, GroupError> {
        let inner = &*self.inner;
        let mut stripe = inner.stripe(group).lock();
        // Checked under the lock: `close` sets the flag before it takes the lock, so no event can run after it.
        self.check_open()?;
        let outcome = event(&mut stripe, inner.now());
        let next_deadline = stripe.next_deadline();
        drop(stripe);
        if next_deadline.is_some_and(|deadline| deadline.0 < inner.timer_wakes_at.load(Ordering::SeqCst)) {
            inner.timer.notify_one();
        }
        outcome
    }

    fn check_open(&self) -> Result<(), GroupError> {
        if self.inner.closed.load(Ordering::SeqCst) || self.inner.queue.is_full() {
            Err(GroupError::CoordinatorNotAvailable)
        } else {
            Ok(())
        }
    }

    fn check_group_id(&self, group: &GroupId) -> Result<(), GroupError> {
        if group.as_str().is_empty() || group.as_str().len() > GROUP_ID_BYTES_MAX {
            Err(GroupError::InvalidGroupId)
        } else {
            Ok(())
        }
    }

    /// Concurrent requests may together exceed the limit by their own size; the number of connections is limited
    /// elsewhere.
    fn check_bytes(&self, bytes: usize) -> Result<(), GroupError> {
        let is_full = || {
            self.inner.held.bytes.load(Ordering::Relaxed).saturating_add(bytes) > self.inner.settings.total_bytes_max
        };
        // Evict empty groups, one stripe at a time, until the request fits.
        for stripe in self.inner.stripes.iter().take_while(|_| is_full()) {
            stripe.lock().evict_all_empty();
        }
        if is_full() {
            warn!(bytes, limit = self.inner.settings.total_bytes_max, "the memory limit for groups is reached");
            return Err(GroupError::CoordinatorNotAvailable);
        }
        Ok(())
    }

    fn next_waiter(&self) -> WaiterId {
        WaiterId(self.inner.next_waiter.fetch_add(1, Ordering::Relaxed))
    }
}

impl Inner {
    fn stripe(&self, group: &GroupId) -> &Mutex<LockStripe> {
        let hash = self.hasher.hash_one(group.as_str());
        &self.stripes[usize::try_from(hash % STRIPES as u64).expect("a number below STRIPES")]
    }

    fn now(&self) -> MonotonicMs {
        MonotonicMs(u64::try_from(self.start.elapsed().as_millis()).unwrap_or(u64::MAX))
    }

    /// Fires all timers that are due and returns the next deadline.
    fn tick(&self) -> Option<MonotonicMs> {
        // Set first, so that a new deadline in a stripe that was already checked wakes the timer again.
        self.timer_wakes_at.store(u64::MAX, Ordering::SeqCst);
        let now = self.now();
        let next_deadline = self
            .stripes
            .iter()
            .filter_map(|stripe| {
                let mut stripe = stripe.lock();
                stripe.tick(now);
                stripe.next_deadline()
            })
            .min();
        self.timer_wakes_at.store(next_deadline.map_or(u64::MAX, |deadline| deadline.0), Ordering::SeqCst);
        next_deadline
    }
}

impl Drop for Inner {
    fn drop(&mut self) {
        self.queue.close();
        self.timer.notify_one();
    }
}

async fn keep_time(inner: Weak<Inner>, notify: Arc<Notify>) {
    loop {
        let (next_deadline, start) = {
            let Some(inner) = inner.upgrade() else { return };
            if inner.closed.load(Ordering::SeqCst) {
                return;
            }
            (inner.tick(), inner.start)
        };
        // A deadline that overflows the clock is treated as no deadline.
        let wakes_at = next_deadline.and_then(|deadline| start.checked_add(Duration::from_millis(deadline.0)));
        match wakes_at {
            // Timeout and notification are equivalent: all stripes are checked again.
            Some(at) => drop(tokio::time::timeout_at(at, notify.notified()).await),
            None => notify.notified().await,
        }
    }
}
