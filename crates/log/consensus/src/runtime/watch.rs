//! The watch channel that openraft uses in place of Tokio's. A watch channel holds one value, and wakes its receivers
//! when that changes.
//!
//! A simulation must repeat exactly the same history from one seed. Tokio's channel wakes its receivers in a random
//! order that no seed controls, whereas this one uses a fixed order.

use std::sync::{Arc, Weak};

use openraft::rt::watch::SendError;
use openraft::rt::{OptionalSend, OptionalSync, RecvError, Watch, WatchReceiver, WatchSender};
use parking_lot::{MappedRwLockReadGuard, RwLock, RwLockReadGuard};
use tokio::sync::Notify;

pub struct OrderedWatch;

pub struct Sender<T>(Arc<WakeOnDrop<T>>);

pub struct Receiver<T> {
    shared: Arc<WatchChannel<T>>,
    senders: Weak<WakeOnDrop<T>>,
    seen: u64,
}

/// Owned once by all senders together, and once by each receiver.
struct WatchChannel<T> {
    /// The value, and how often it has changed.
    current: RwLock<(T, u64)>,
    changed: Notify,
}

struct WakeOnDrop<T>(Arc<WatchChannel<T>>);

impl Watch for OrderedWatch {
    type Sender<T: OptionalSend + OptionalSync> = Sender<T>;
    type Receiver<T: OptionalSend + OptionalSync> = Receiver<T>;
    type Ref<'a, T: OptionalSend + 'a> = MappedRwLockReadGuard<'a, T>;

    fn channel<T: Send + Sync>(value: T) -> (Sender<T>, Receiver<T>) {
        let shared = WatchChannel { current: RwLock::new((value, 0)), changed: Notify::new() };
        let sender = Sender(Arc::new(WakeOnDrop(Arc::new(shared))));
        let receiver = sender.subscribe();
        (sender, receiver)
    }
}

impl<T> WatchChannel<T> {
    fn value(&self) -> MappedRwLockReadGuard<'_, T> {
        RwLockReadGuard::map(self.current.read(), |(value, _)| value)
    }

    fn version(&self) -> u64 {
        self.current.read().1
    }
}

impl<T> Sender<T> {
    fn shared(&self) -> &Arc<WatchChannel<T>> {
        &self.0.0
    }
}

impl<T: Send + Sync> WatchSender<OrderedWatch, T> for Sender<T> {
    fn send(&self, mut value: T) -> Result<(), SendError<T>> {
        if Arc::strong_count(self.shared()) == 1 {
            return Err(SendError(value));
        }
        self.send_if_modified(|current| {
            std::mem::swap(current, &mut value);
            true
        });
        Ok(())
    }

    fn send_if_modified<F: FnOnce(&mut T) -> bool>(&self, modify: F) -> bool {
        let mut current = self.shared().current.write();
        let is_modified = modify(&mut current.0);
        if is_modified {
            current.1 += 1;
            drop(current);
            self.shared().changed.notify_waiters();
        }
        is_modified
    }

    fn borrow_watched(&self) -> MappedRwLockReadGuard<'_, T> {
        self.shared().value()
    }

    fn subscribe(&self) -> Receiver<T> {
        Receiver { shared: Arc::clone(self.shared()), senders: Arc::downgrade(&self.0), seen: self.shared().version() }
    }
}

impl<T: Send + Sync> WatchReceiver<OrderedWatch, T> for Receiver<T> {
    async fn changed(&mut self) -> Result<(), RecvError> {
        loop {
            let notified = self.shared.changed.notified();
            // Read before the version, so that the last value of a sender is not missed.
            let is_closed = self.senders.strong_count() == 0;
            let version = self.shared.version();
            if version != self.seen || is_closed {
                // A task that always finds a new value must still let the others run.
                tokio::task::consume_budget().await;
                return if std::mem::replace(&mut self.seen, version) == version { Err(RecvError(())) } else { Ok(()) };
            }
            notified.await;
        }
    }

    fn borrow_watched(&self) -> MappedRwLockReadGuard<'_, T> {
        self.shared.value()
    }

    fn borrow_and_update(&mut self) -> MappedRwLockReadGuard<'_, T> {
        RwLockReadGuard::map(self.shared.current.read(), |(value, version)| {
            self.seen = *version;
            value
        })
    }
}

impl<T> Clone for Sender<T> {
    fn clone(&self) -> Self {
        Self(Arc::clone(&self.0))
    }
}

impl<T> Clone for Receiver<T> {
    fn clone(&self) -> Self {
        Self { shared: Arc::clone(&self.shared), senders: Weak::clone(&self.senders), seen: self.seen }
    }
}

impl<T> Drop for WakeOnDrop<T> {
    fn drop(&mut self) {
        self.0.changed.notify_waiters();
    }
}
