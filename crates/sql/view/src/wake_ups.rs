//! Wakes a view when one of its topics has changed or its timer is due. Writes to other topics wake nothing.
//!
//! To wake a view is to request the applied LSN from it. Changes of the catalog and trims are rare, and wake all views.

use std::collections::BTreeSet;
use std::io;
use std::pin::pin;
use std::sync::{Arc, Weak};
use std::time::Instant;

use daybook_shards::ShardClient;
use daybook_types::{Lsn, TopicId};
use futures::future::select;
use parking_lot::Mutex;
use tokio::sync::watch;

use crate::runner::{TICK, park_on};

/// Its thread ends when it is dropped.
pub(crate) struct WakeUps {
    shard: ShardClient,
    views: Mutex<Vec<Weak<Interest>>>,
    /// When the thread looks at the timers next.
    next_check: watch::Sender<Instant>,
}

/// What one view waits for.
#[derive(Default)]
pub(crate) struct Interest {
    /// The LSN that the view should reach. The view wakes whenever this is sent.
    pub requested: watch::Sender<Lsn>,
    /// Includes the topics of the views that it reads.
    pub topics: Mutex<BTreeSet<TopicId>>,
    timer: Mutex<Option<Instant>>,
}

impl WakeUps {
    pub fn start(shard: ShardClient) -> io::Result<Arc<Self>> {
        let (next_check, timers) = watch::channel(Instant::now());
        let changes = shard.watch_topics(&[]);
        let wake_ups = Arc::new(Self { shard, views: Mutex::default(), next_check });

        let weak = Arc::downgrade(&wake_ups);
        daybook_world::spawn_detached("view-wake-ups", move || run(&weak, changes, timers))?;
        Ok(wake_ups)
    }

    pub fn register(&self) -> Arc<Interest> {
        let interest = Arc::default();
        self.views.lock().push(Arc::downgrade(&interest));
        interest
    }

    /// If the topics are new, the view is woken once, because it may have missed a change.
    pub fn watch(&self, view: &Interest, topics: BTreeSet<TopicId>) {
        if *view.topics.lock() == topics {
            return;
        }
        *view.topics.lock() = topics;

        self.watch_all(&self.views.lock());
        view.wake(self.shard.applied());
    }

    /// Wakes the view at `time`, in addition to once in each [`TICK`].
    pub fn set_timer(&self, view: &Interest, time: Instant) {
        *view.timer.lock() = Some(time);
        self.check_by(time);
    }

    fn watch_all(&self, views: &[Weak<Interest>]) {
        let topics = views.iter().filter_map(Weak::upgrade).flat_map(|view| view.topics.lock().clone());
        self.shard.watch_topics(&topics.collect::<Vec<_>>());
    }

    fn check_by(&self, time: Instant) {
        self.next_check.send_if_modified(|next| std::mem::replace(next, time.min(*next)) > time);
    }

    fn wake_views(&self, checked: Lsn, applied: Lsn, wakes_all: bool) {
        let (now, mut views) = (Instant::now(), self.views.lock());
        if views.extract_if(.., |view| view.strong_count() == 0).count() > 0 {
            self.watch_all(&views);
        }

        for view in views.iter().filter_map(Weak::upgrade) {
            let mut timer = view.timer.lock();
            let is_due = timer.take_if(|time| *time <= now).is_some();
            timer.inspect(|time| self.check_by(*time));

            let has_changed = |topic: &TopicId| self.shard.may_have_changed(*topic, checked);
            if wakes_all || is_due || view.topics.lock().iter().any(has_changed) {
                view.wake(applied);
            }
        }
    }
}

impl Interest {
    pub fn wake(&self, lsn: Lsn) {
        self.requested.send_modify(|requested| *requested = lsn.max(*requested));
    }
}

fn run(wake_ups: &Weak<WakeUps>, mut changes: watch::Receiver<Lsn>, mut timers: watch::Receiver<Instant>) {
    let (mut checked, mut next_tick, mut metadata) = (Lsn(0), Instant::now(), None);
    while let Some(wake_ups) = wake_ups.upgrade() {
        let (shard, now) = (&wake_ups.shard, Instant::now());
        let applied = shard.applied();
        let (catalog, trims) = (shard.catalog(), shard.trim_count());
        let before = metadata.replace((Arc::clone(&catalog), trims));
        let is_same = before.is_some_and(|before| Arc::ptr_eq(&before.0, &catalog) && before.1 == trims);

        let wakes_all = !is_same || now >= next_tick;
        if wakes_all {
            next_tick = now + TICK;
        }
        wake_ups.next_check.send_replace(next_tick);
        wake_ups.wake_views(std::mem::replace(&mut checked, applied), applied, wakes_all);
        drop(wake_ups);

        let until = *timers.borrow_and_update();
        park_on(pin!(select(pin!(changes.changed()), pin!(timers.changed()))), until);
    }
}
