//! Wakes a table or view when one of its topics has changed or its timer is due.
//!
//! A node can have thousands of relations, and waking all of them for each write would cost more than the write. So
//! each registers its topics in an `Interest`, and one job wakes only those that an entry concerns. That job runs in the
//! pool of the relations, so its thread continues with them. To wake a relation is to request the applied LSN from it.
//! Trims and erasures are rare, and wake all relations.
//!
//! Periodic work, such as a checkpoint, is done in *ticks*. A relation with such work gets one every second, and an
//! idle one only rarely. Ticks and timers come from a thread of their own.

use std::collections::BTreeSet;
use std::io;
use std::pin::pin;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use daybook_catalog::Catalog;
use daybook_handle::ShardClient;
use daybook_types::{Lsn, TopicId};
use daybook_world::Pool;
use futures::future::{Either, select};
use parking_lot::Mutex;
use tokio::sync::watch;

use crate::resources::blocking_wait::park_on;
use crate::resources::memory_budget::MemoryBudget;

/// Every view gets a tick this often.
const RARE_TICK: Duration = Duration::from_secs(20);
/// Every view also gets a tick after this many entries, because the log remembers the ends of the partitions only for
/// its recent entries, and an idle view needs those after its position.
const RARE_TICK_LSNS: u64 = 32 * 1024;
/// While the log does not advance, those ticks only release old history. So they are rarer if there are many views.
const IDLE_PAUSE_PER_VIEW: Duration = Duration::from_millis(100);
const IDLE_PAUSE_MAX: Duration = Duration::from_secs(120);
/// How often a view trims its change window and updates its status.
pub(crate) const TICK: Duration = Duration::from_secs(1);

/// The interests and timers of all relations. Its thread and its job end when it is dropped.
pub(crate) struct WakeUps {
    shard: ShardClient,
    memory: Arc<MemoryBudget>,
    views: Mutex<Interests>,
    timers: Mutex<Vec<(Instant, Weak<Interest>)>>,
    /// When the thread looks at the timers next.
    next_check: watch::Sender<Instant>,
    /// Nothing is sent, so its receiver returns when this value is dropped.
    exists: watch::Sender<()>,
}

/// Waits for the changes of one topic.
pub struct TopicWatch {
    shard: ShardClient,
    topic: TopicId,
    interest: Arc<Interest>,
}

#[derive(Default)]
struct Interests {
    all: Vec<Weak<Interest>>,
    /// Each view with each of its topics.
    by_topic: Vec<(TopicId, Weak<Interest>)>,
}

/// What one view waits for.
#[derive(Default)]
pub(crate) struct Interest {
    /// The LSN that the view should reach. The view wakes whenever this is sent.
    pub requested: watch::Sender<Lsn>,
    /// The LSN that it has reached.
    pub reached: watch::Sender<Lsn>,
    /// Includes the topics of the views that it reads.
    pub topics: Mutex<BTreeSet<TopicId>>,
    /// Whether no other topic can concern it. Otherwise each change of the catalog wakes it.
    pub has_all_topics: AtomicBool,
    pub ticks: Mutex<Ticks>,
}

/// Which ticks a view needs in addition to the rare ones.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Ticks {
    /// It has work that is due at some time, such as a checkpoint.
    #[default]
    All,
    /// It only has to follow the LSN of the log.
    WhileLogAdvances,
    /// It has to follow the LSN of the log only while a reader watches its LSN.
    WhileWatched,
}

impl WakeUps {
    pub fn start(shard: ShardClient, memory: Arc<MemoryBudget>, pool: &Pool) -> io::Result<Arc<Self>> {
        let (next_check, timers) = watch::channel(Instant::now());
        let changes = shard.watch_topics(&[]);
        let (views, timer_list, exists) = Default::default();
        let wake_ups = Arc::new(Self { shard, memory, views, timers: timer_list, next_check, exists });

        let weak = Arc::downgrade(&wake_ups);
        daybook_world::spawn_detached("view-timers", move || follow_time(&weak, timers))?;
        pool.spawn(follow_changes(Arc::downgrade(&wake_ups), changes, wake_ups.exists.subscribe()));
        Ok(wake_ups)
    }

    pub fn watch_topic(&self, topic: TopicId) -> TopicWatch {
        let interest = self.register();
        *interest.ticks.lock() = Ticks::WhileWatched;
        interest.has_all_topics.store(true, Ordering::SeqCst);
        self.watch(&interest, [topic].into());
        TopicWatch { shard: self.shard.clone(), topic, interest }
    }

    pub fn register(&self) -> Arc<Interest> {
        let interest = Arc::default();
        self.views.lock().all.push(Arc::downgrade(&interest));
        interest
    }

    /// If the topics are new, the view is woken once, because it may have missed a change.
    pub fn watch(&self, view: &Arc<Interest>, topics: BTreeSet<TopicId>) {
        if *view.topics.lock() == topics {
            return;
        }

        let mut views = self.views.lock();
        let weak = Arc::downgrade(view);
        views.by_topic.retain(|(_, known)| !known.ptr_eq(&weak));
        views.by_topic.extend(topics.iter().map(|topic| (*topic, weak.clone())));
        self.watch_all(&views);
        drop(views);

        *view.topics.lock() = topics;
        view.wake(self.shard.applied());
    }

    /// Wakes the view at `time`, in addition to its ticks.
    pub fn set_timer(&self, view: &Arc<Interest>, time: Instant) {
        let mut timers = self.timers.lock();
        let weak = Arc::downgrade(view);
        timers.retain(|(_, known)| !known.ptr_eq(&weak));
        timers.push((time, weak));
        self.check_by(time);
    }

    fn watch_all(&self, views: &Interests) {
        self.shard.watch_topics(&Vec::from_iter(views.by_topic.iter().map(|(topic, _)| *topic)));
    }

    fn check_by(&self, time: Instant) {
        self.next_check.send_if_modified(|next| std::mem::replace(next, time.min(*next)) > time);
    }

    /// Wakes the views whose topics have changed after `checked`.
    fn wake_affected(&self, checked: Lsn, applied: Lsn) {
        let views = self.views.lock();
        let changed = views.by_topic.iter().filter(|(topic, _)| self.shard.may_have_changed(*topic, checked));
        changed.filter_map(|(_, view)| view.upgrade()).for_each(|view| view.wake(applied));
    }

    /// Wakes the views whose topics were altered or deleted between two catalogs, and those that can wait for a new one.
    fn wake_for_catalog(&self, [earlier, later]: [&Catalog; 2], applied: Lsn) {
        let has_changed =
            |topic: TopicId| earlier.topic_by_id(topic).map(Arc::as_ptr) != later.topic_by_id(topic).map(Arc::as_ptr);
        let views = self.views.lock();
        let changed =
            views.by_topic.iter().filter(|(topic, _)| has_changed(*topic)).filter_map(|(_, view)| view.upgrade());
        let open =
            views.all.iter().filter_map(Weak::upgrade).filter(|view| !view.has_all_topics.load(Ordering::SeqCst));
        changed.chain(open).for_each(|view| view.wake(applied));
    }

    fn wake_due(&self, now: Instant, applied: Lsn) {
        let mut timers = self.timers.lock();
        let due = timers.extract_if(.., |(time, _)| *time <= now);
        due.filter_map(|(_, view)| view.upgrade()).for_each(|view| view.wake(applied));
        timers.iter().for_each(|(time, _)| self.check_by(*time));
    }

    fn idle_pause(&self) -> Duration {
        let views = self.views.lock().all.len() as u32;
        (IDLE_PAUSE_PER_VIEW * views).clamp(RARE_TICK, IDLE_PAUSE_MAX)
    }

    fn tick(&self, applied: Lsn, wakes_all: bool) {
        let mut views = self.views.lock();
        if views.all.extract_if(.., |view| view.strong_count() == 0).count() > 0 {
            views.by_topic.retain(|(_, view)| view.strong_count() > 0);
            self.watch_all(&views);
        }

        let running = views.all.iter().filter_map(Weak::upgrade);
        running.filter(|view| wakes_all || view.needs_tick(applied)).for_each(|view| view.wake(applied));
    }
}

impl Interest {
    pub fn wake(&self, lsn: Lsn) {
        self.requested.send_modify(|requested| *requested = lsn.max(*requested));
    }

    fn needs_tick(&self, applied: Lsn) -> bool {
        let is_behind = *self.reached.borrow() < applied;
        match *self.ticks.lock() {
            Ticks::All => true,
            Ticks::WhileLogAdvances => is_behind,
            Ticks::WhileWatched => is_behind && self.reached.receiver_count() > 0,
        }
    }
}

impl TopicWatch {
    /// Returns when an entry after `lsn` may have changed the topic.
    pub async fn changed_after(&self, lsn: Lsn) {
        let mut woken = self.interest.requested.subscribe();
        while !self.shard.may_have_changed(self.topic, lsn) {
            // `interest` has the sender.
            let _ = woken.changed().await;
        }
    }
}

async fn follow_changes(wake_ups: Weak<WakeUps>, mut changes: watch::Receiver<Lsn>, mut exists: watch::Receiver<()>) {
    let mut checked = Lsn(0);
    let mut metadata = None;
    while let Some(wake_ups) = wake_ups.upgrade() {
        let shard = &wake_ups.shard;
        let applied = shard.applied();
        let catalog = shard.catalog();
        let trims = (shard.trim_count(), shard.erasures().iter().len());
        match metadata.replace((Arc::clone(&catalog), trims)) {
            Some((earlier, earlier_trims)) if earlier_trims == trims => {
                if !Arc::ptr_eq(&earlier, &catalog) {
                    wake_ups.wake_for_catalog([&earlier, &catalog], applied);
                }
                wake_ups.wake_affected(checked, applied);
            }
            _ => wake_ups.tick(applied, true),
        }
        checked = applied;
        drop(wake_ups);

        if !matches!(select(pin!(changes.changed()), pin!(exists.changed())).await, Either::Left((Ok(()), _))) {
            return;
        }
    }
}

fn follow_time(wake_ups: &Weak<WakeUps>, mut timers: watch::Receiver<Instant>) {
    let mut next_tick = Instant::now();
    let mut woke_all = (Instant::now(), Lsn(0));
    while let Some(wake_ups) = wake_ups.upgrade() {
        let now = Instant::now();
        let applied = wake_ups.shard.applied();
        if now >= next_tick {
            let pause = if applied == woke_all.1 { wake_ups.idle_pause() } else { RARE_TICK };
            let is_rare_tick = now >= woke_all.0 + pause || applied.0 > woke_all.1.0 + RARE_TICK_LSNS;
            // Each view evicts its own state, so all must be woken when their shared memory budget is exceeded.
            let wakes_all = is_rare_tick || wake_ups.memory.is_exceeded();
            if wakes_all {
                woke_all = (now, applied);
            }
            next_tick = now + TICK;
            wake_ups.tick(applied, wakes_all);
        }
        wake_ups.next_check.send_replace(next_tick);
        wake_ups.wake_due(now, applied);
        drop(wake_ups);

        let until = *timers.borrow_and_update();
        park_on(pin!(timers.changed()), until);
    }
}

#[cfg(test)]
mod tests;
