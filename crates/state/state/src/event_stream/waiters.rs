//! Wakes the subscribers of a single event stream when it gets new events. A server can have thousands of them, each on
//! its own stream. If all woke at every append, most would only find nothing, so apply wakes them by the name of the
//! stream.
//!
//! Streams are identified by name, so a subscription can wait for a stream whose topic does not exist yet.
//!
//! `StreamIndex` (`index.rs`) is the index of all event streams, as readers share it. This file uses only its field
//! `waiters`. *Apply* is the state machine that executes the committed appends.

use std::sync::Arc;

use hashbrown::HashMap;
use parking_lot::Mutex;
use tokio::sync::watch;

use crate::event_stream::index::StreamIndex;

/// The streams that have a [`StreamWatch`].
#[derive(Debug, Default)]
pub(crate) struct Waiters(Mutex<HashMap<Box<[u8]>, Watched>>);

#[derive(Debug, Default)]
struct Watched {
    watch_count: usize,
    sender: watch::Sender<()>,
}

/// Waits for new events of one stream.
#[derive(Debug)]
pub struct StreamWatch {
    waiters: Arc<Waiters>,
    name: Box<[u8]>,
    receiver: watch::Receiver<()>,
}

impl StreamIndex {
    /// Watches the stream `name` from now on.
    pub fn watch_stream(&self, name: &[u8]) -> StreamWatch {
        let mut all = self.waiters.0.lock();
        let watched = all.entry(name.into()).or_default();
        watched.watch_count += 1;
        StreamWatch { waiters: Arc::clone(&self.waiters), name: name.into(), receiver: watched.sender.subscribe() }
    }
}

impl Waiters {
    /// Call it after readers can see the new events of the streams.
    pub fn wake<'a>(&self, names: impl Iterator<Item = &'a [u8]>) {
        let all = self.0.lock();
        if all.is_empty() {
            return;
        }
        for watched in names.filter_map(|name| all.get(name)) {
            watched.sender.send_replace(());
        }
    }
}

impl StreamWatch {
    /// Resolves if the stream has got an event since the watch was created, or since this last resolved. Cancel safe.
    pub async fn changed(&mut self) {
        self.receiver.changed().await.expect("the sender exists as long as one of its watches");
    }
}

impl Drop for StreamWatch {
    fn drop(&mut self) {
        let mut all = self.waiters.0.lock();
        let Some(watched) = all.get_mut(&self.name) else { return };
        watched.watch_count -= 1;
        if watched.watch_count == 0 {
            all.remove(&self.name);
        }
    }
}
