//! Makes code above the shard handle repeatable.
//!
//! Tokio's watch channel wakes its receivers in a random order that cannot be seeded. A future that has a [`Turn`] is
//! instead woken in the next millisecond, in the order of the turns.

use std::collections::BTreeMap;
use std::future::poll_fn;
use std::pin::pin;
use std::sync::Arc;
use std::task::{Context, Poll, Wake, Waker};

use daybook_handle::{Service, ShardHandle, StopSignal};
use parking_lot::Mutex;
use tokio::sync::Notify;

use crate::cluster::run::sleep_ms;

#[derive(Clone, Default)]
pub struct Turns(Arc<TurnsInner>);

#[derive(Default)]
struct TurnsInner {
    given: Mutex<u64>,
    due: Mutex<BTreeMap<u64, Waker>>,
    woken: Notify,
}

#[derive(Clone)]
pub struct Turn(Turns, u64);

/// A service whose work has a turn.
pub struct InTurn<S>(Turn, S);

struct TurnWaker(Turn, Waker);

impl Turns {
    pub fn next(&self) -> Turn {
        let mut given = self.0.given.lock();
        if *given == 0 {
            tokio::spawn(self.clone().wake_in_order());
        }

        *given += 1;
        Turn(self.clone(), *given)
    }

    pub fn service<S>(&self, service: S) -> InTurn<S> {
        InTurn(self.next(), service)
    }

    async fn wake_in_order(self) {
        loop {
            self.0.woken.notified().await;
            sleep_ms(1).await;

            let due = std::mem::take(&mut *self.0.due.lock());
            due.into_values().for_each(Waker::wake);
        }
    }
}

impl Turn {
    pub async fn run<T>(self, future: impl Future<Output = T>) -> T {
        let mut future = pin!(future);
        let mut has_waited = false;
        poll_fn(|task| {
            let waker = Waker::from(Arc::new(TurnWaker(self.clone(), task.waker().clone())));
            if std::mem::replace(&mut has_waited, true) {
                return future.as_mut().poll(&mut Context::from_waker(&waker));
            }

            waker.wake();
            Poll::Pending
        })
        .await
    }
}

impl Wake for TurnWaker {
    fn wake(self: Arc<Self>) {
        let Self(Turn(Turns(shared), number), task) = &*self;
        let mut due = shared.due.lock();
        if due.is_empty() {
            shared.woken.notify_one();
        }
        due.insert(*number, task.clone());
    }
}

impl<S: Service> Service for InTurn<S> {
    const NAME: &'static str = S::NAME;
    type Api = S::Api;

    fn start(&self, shard: ShardHandle, stop: StopSignal) -> (S::Api, impl Future<Output = ()> + Send + 'static) {
        let (api, work) = self.1.start(shard, stop);
        (api, self.0.clone().run(work))
    }
}
