//! Sends requests whose addresses come from their rows, so that a receiver that fails or hangs delays no other.
//!
//! Every failure parks the row, and the runtime tries it again later. Each request runs in a task of its own. The sink
//! waits for it unless its receiver is *slow*, which means that its latest request has taken longer than [`PATIENCE`].
//! The row is then parked while the request goes on, and its next attempt takes the outcome instead of sending it again.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use futures::FutureExt;
use futures::future::{RemoteHandle, Shared};
use parking_lot::Mutex;
use reqwest::Url;
use tokio::sync::{Semaphore, watch};
use tokio::time::{Instant, timeout};

use super::sign_and_send::{Endpoint, Message};

const PATIENCE: Duration = Duration::from_secs(1);
/// The requests that can wait for one slow receiver. Beyond them, the sink waits for one that still accepts rows, because
/// it would otherwise park all of its input.
const BACKLOG_MAX: usize = 1000;
/// Longer than the longest pause between the attempts for a parked row.
const UNUSED_TIME_MAX: Duration = Duration::from_mins(10);
const UNANSWERED: &str = "the receiver is slow, and has not answered yet";

/// The reason if the receiver has not accepted a request. Dropping all clones cancels the request.
type Outcome = Shared<RemoteHandle<Option<String>>>;

#[derive(Default)]
pub(super) struct Receivers {
    /// By their URLs without the query, each with the time of its last use.
    by_url: Mutex<HashMap<String, (Arc<Receiver>, Instant)>>,
    /// By the names of their rows.
    unawaited: Mutex<HashMap<String, Attempt>>,
}

struct Receiver {
    turns: Semaphore,
    is_slow: watch::Sender<bool>,
    has_accepted_last: AtomicBool,
}

struct Attempt {
    message: Arc<Message>,
    outcome: Outcome,
    began: Instant,
}

impl Receivers {
    /// Returns the reason if the row must be parked. `row` names the origin of an appended row, or the key of an upsert.
    pub async fn deliver(&self, endpoint: &Endpoint, row: String, message: Message) -> Option<String> {
        let url = message.url.as_ref().expect("the row has chosen its address");
        let host =
            format!("{}:{}", url.host_str().unwrap_or_default(), url.port_or_known_default().unwrap_or_default());
        let receiver = self.receiver(url, endpoint.concurrency);
        Some(format!("{host}: {}", self.deliver_to(receiver, endpoint, row, message).await?))
    }

    /// Forgets what belongs to rows that were skipped or deleted, and to receivers that get no more rows.
    pub fn forget_unused(&self) {
        let is_recent = |time: &Instant| time.elapsed() < UNUSED_TIME_MAX;
        self.unawaited.lock().retain(|_, attempt| is_recent(&attempt.began) || attempt.finished().is_none());
        self.by_url.lock().retain(|_, (receiver, used)| {
            Arc::strong_count(receiver) > 1 || *receiver.is_slow.borrow() && is_recent(used)
        });
    }

    async fn deliver_to(
        &self,
        receiver: Arc<Receiver>,
        endpoint: &Endpoint,
        row: String,
        message: Message,
    ) -> Option<String> {
        let earlier = self.unawaited.lock().remove(&row);
        let mut reason = UNANSWERED.to_owned();
        if let Some(earlier) = earlier.as_ref().filter(|earlier| earlier.has_sent(&message)) {
            reason = earlier.finished().unwrap_or(Some(reason))?;
        }

        // Each request holds its receiver.
        let is_full = Arc::strong_count(&receiver) > BACKLOG_MAX;
        let attempt = match earlier {
            // Another value for the row must not overtake it either.
            Some(running) if running.finished().is_none() => running,
            _ if is_full && !receiver.has_accepted_last.load(Relaxed) => return Some(reason),
            _ => {
                let attempt = Attempt::begin(Arc::clone(&receiver), endpoint.clone(), message);
                let mut is_slow = receiver.is_slow.subscribe();
                tokio::select! {
                    biased;
                    outcome = attempt.outcome.clone() => return outcome,
                    _ = is_slow.wait_for(|is_slow| *is_slow), if !is_full => attempt,
                }
            }
        };
        self.unawaited.lock().insert(row, attempt);
        Some(reason)
    }

    fn receiver(&self, url: &Url, concurrency: usize) -> Arc<Receiver> {
        let new = || {
            let turns = Semaphore::new(concurrency);
            (
                Arc::new(Receiver { turns, is_slow: watch::Sender::new(false), has_accepted_last: false.into() }),
                Instant::now(),
            )
        };
        let mut by_url = self.by_url.lock();
        let (receiver, used) = by_url.entry(url.origin().ascii_serialization() + url.path()).or_insert_with(new);
        *used = Instant::now();
        Arc::clone(receiver)
    }
}

impl Attempt {
    fn begin(receiver: Arc<Receiver>, endpoint: Endpoint, message: Message) -> Self {
        let message = Arc::new(message);
        let sent = Arc::clone(&message);
        let (task, outcome) = async move { receiver.send(&endpoint, &sent).await }.remote_handle();
        tokio::spawn(task);
        Self { message, outcome: outcome.shared(), began: Instant::now() }
    }

    fn finished(&self) -> Option<Option<String>> {
        self.outcome.clone().now_or_never()
    }

    /// Ignores the id, because an upsert gets a new one with each attempt.
    fn has_sent(&self, Message { body, headers, url, .. }: &Message) -> bool {
        (&self.message.body, &self.message.headers, &self.message.url) == (body, headers, url)
    }
}

impl Receiver {
    async fn send(&self, endpoint: &Endpoint, message: &Message) -> Option<String> {
        let _turn = self.turns.acquire().await;
        let mut attempt = Box::pin(endpoint.attempt(message));
        let quick = timeout(PATIENCE, &mut attempt).await;
        self.is_slow.send_replace(quick.is_err());

        let refusal = match quick {
            Ok(refusal) => refusal,
            Err(_) => attempt.await,
        };
        self.has_accepted_last.store(refusal.is_none(), Relaxed);
        refusal
    }
}
