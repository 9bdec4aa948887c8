//! Writers send sequential requests based on the last observed state, and retry unanswered ones.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use daybook_test_history::linear::{Actual, Condition, Expected, Observed, Outcome, Request, StreamPart};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use rdkafka::producer::FutureProducer;
use tokio::sync::watch;

use crate::linear::http::Connection;
use crate::linear::recorder::Recorder;
use crate::linear::{kafka, store};

pub const CATEGORIES: [&str; 3] = ["order", "account", "cart"];
/// Maximum attempts per request.
const ATTEMPTS_MAX: u32 = 10;

/// State shared by all writers.
pub struct WritersContext {
    /// One address per member.
    pub http: Vec<String>,
    pub recorder: Recorder,
    pub streams: Vec<Seen>,
    /// The number of streams, counted from the first, that many writers contend for.
    pub hot_streams: usize,
    pub tags: Vec<Seen>,
    pub producers: Vec<FutureProducer>,
    /// Which server instance is running, if any, and whether to continue.
    pub server: watch::Receiver<ServerState>,
    pub fault: parking_lot::Mutex<Option<String>>,
    pub is_over: AtomicBool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ServerState {
    Up,
    Down,
}

/// The last observed end of a stream or tag, which may be stale.
pub struct Seen {
    pub name: String,
    /// One more than the version or position; 0: nothing.
    next: AtomicU64,
}

pub struct EventClient {
    shared: Arc<WritersContext>,
    number: usize,
    rng: StdRng,
    connection: Option<Connection>,
}

impl Seen {
    pub fn new(name: String) -> Self {
        Self { name, next: AtomicU64::new(0) }
    }

    fn see(&self, last: Option<u64>) {
        self.next.store(last.map_or(0, |last| last + 1), Ordering::Relaxed);
    }

    fn last(&self) -> Option<u64> {
        self.next.load(Ordering::Relaxed).checked_sub(1)
    }
}

impl WritersContext {
    fn fail(&self, fault: String) {
        self.fault.lock().get_or_insert(fault);
        self.is_over.store(true, Ordering::Relaxed);
    }

    fn stream(&self, name: &str) -> Option<&Seen> {
        self.streams.iter().find(|seen| seen.name == name)
    }
}

impl EventClient {
    pub fn new(shared: Arc<WritersContext>, number: usize, seed: u64) -> Self {
        Self { shared, number, rng: StdRng::seed_from_u64(seed ^ (number as u64) << 32), connection: None }
    }

    /// Runs until the campaign ends.
    pub async fn run(mut self) {
        while !self.shared.is_over.load(Ordering::Relaxed) {
            match self.rng.random_range(0..100) {
                0..12 => self.look().await,
                12..22 => self.produce().await,
                _ => self.append().await,
            }
        }
    }

    async fn append(&mut self) {
        let request = self.next_request();
        let body_of = |number| store::body(number, &request);
        let number = self.shared.recorder.request(request.clone());
        let body = body_of(number);
        for _ in 0..ATTEMPTS_MAX {
            let Some(outcome) = self.attempt(number, &request, &body).await else { return };
            // Some writers stop retrying and never learn the outcome.
            if outcome != Outcome::Unknown || self.rng.random_bool(0.2) {
                self.learn(&request, &outcome);
                return;
            }
        }
    }

    /// Makes one HTTP attempt and records it if it may have reached the server. Returns `None` once the campaign has
    /// ended.
    async fn attempt(&mut self, number: u32, request: &Request, body: &str) -> Option<Outcome> {
        let mut connection = self.connect().await?;
        let begin = self.shared.recorder.tick();
        let outcome = match connection.post("/append", body).await {
            Ok(answer) => {
                self.connection = Some(connection);
                match store::outcome(request, &answer) {
                    Ok(outcome) => outcome,
                    Err(fault) => {
                        self.shared.fail(fault);
                        return None;
                    }
                }
            }
            Err(_) => Outcome::Unknown,
        };
        self.shared.recorder.attempt(number, begin, outcome.clone());
        Some(outcome)
    }

    /// A conditional produce. It is not retried, because Kafka producers have no ids for deduplication.
    async fn produce(&mut self) {
        let part = self.next_part(1);
        let tag = self.rng.random_bool(0.2).then(|| self.next_tag());
        let request = Request { streams: vec![part], tag, by_kafka: true, ..Request::default() };
        let number = self.shared.recorder.request(request.clone());
        let producer = &self.shared.producers[self.number % self.shared.producers.len()];
        let begin = self.shared.recorder.tick();
        match kafka::produce(producer, number, &request).await {
            Ok(outcome) => {
                self.shared.recorder.attempt(number, begin, outcome.clone());
                self.learn(&request, &outcome);
            }
            Err(fault) => self.shared.fail(fault),
        }
    }

    async fn look(&mut self) {
        let is_stream = self.rng.random_bool(0.6);
        let at = if is_stream { self.next_stream() } else { self.rng.random_range(0..self.shared.tags.len()) };
        let shared = Arc::clone(&self.shared);
        let seen = if is_stream { &shared.streams[at] } else { &shared.tags[at] };
        let Some(mut connection) = self.connect().await else { return };
        let begin = shared.recorder.tick();
        let looked = match is_stream {
            true => store::last_version(&mut connection, &seen.name).await,
            false => store::last_position(&mut connection, &seen.name).await,
        };
        match looked {
            Ok(last) => {
                self.connection = Some(connection);
                seen.see(last);
                let name = seen.name.clone();
                shared.recorder.look(
                    begin,
                    match is_stream {
                        true => Observed::Stream { stream: name, last_version: last },
                        false => Observed::Tag { tag: name, last_position: last },
                    },
                );
            }
            Err(error) if error.kind() == std::io::ErrorKind::InvalidData => shared.fail(error.to_string()),
            // Without an answer nothing was seen.
            Err(_) => {}
        }
    }

    /// Returns the connection, reconnecting once a server runs. Returns `None` once the campaign has ended.
    async fn connect(&mut self) -> Option<Connection> {
        if let Some(connection) = self.connection.take() {
            return Some(connection);
        }
        loop {
            let mut server = self.shared.server.clone();
            server.wait_for(|state| *state == ServerState::Up).await.ok()?;
            if self.shared.is_over.load(Ordering::Relaxed) {
                return None;
            }
            match Connection::open(&self.shared.http[self.rng.random_range(0..self.shared.http.len())]).await {
                Ok(connection) => return Some(connection),
                // It was killed in this moment.
                Err(_) => tokio::time::sleep(std::time::Duration::from_millis(5)).await,
            }
        }
    }

    /// Shares the stream and tag ends from a response. Responses arrive in any order, so these may be stale.
    fn learn(&self, request: &Request, outcome: &Outcome) {
        match outcome {
            Outcome::Appended { spans, last_position, .. } => {
                let written = request.streams.iter().filter(|part| part.events > 0);
                for (span, part) in spans.iter().zip(written) {
                    if let Some(seen) = self.shared.stream(&part.stream) {
                        seen.see(Some(span.last_version));
                    }
                }
                if let Some(tag) = &request.tag
                    && let Some(seen) = self.shared.tags.iter().find(|seen| seen.name == *tag)
                {
                    seen.see(Some(*last_position));
                }
            }
            Outcome::Conflict(conflicts) => {
                for (stream_index, actual) in conflicts {
                    let seen = self.shared.stream(&request.streams[*stream_index].stream);
                    let last = match actual {
                        Actual::None => None,
                        Actual::At(version) => Some(*version),
                    };
                    seen.into_iter().for_each(|seen| seen.see(last));
                }
            }
            Outcome::ConditionFailed { position } => {
                let tag = request.tag.as_ref().and_then(|tag| self.shared.tags.iter().find(|seen| seen.name == *tag));
                tag.into_iter().for_each(|seen| seen.see(Some(*position)));
            }
            Outcome::Produced { .. } => {
                // The answer names no version: it is the one after what was expected.
                let StreamPart { stream, expected, .. } = &request.streams[0];
                let last = match expected {
                    Expected::Exact(version) => Some(version + 1),
                    Expected::NoStream => Some(0),
                    Expected::Any => return,
                };
                self.shared.stream(stream).into_iter().for_each(|seen| seen.see(last));
            }
            Outcome::Refused | Outcome::Unknown => {}
        }
    }
}

/// Request generation.
impl EventClient {
    fn next_request(&mut self) -> Request {
        match self.rng.random_range(0..100) {
            // One stream.
            0..60 => {
                let events = if self.rng.random_bool(0.8) { 1 } else { self.rng.random_range(2..=5) };
                let tag = self.rng.random_bool(0.15).then(|| self.next_tag());
                Request { streams: vec![self.next_part(events)], tag, ..Request::default() }
            }
            // Several streams, some of which are only checked.
            60..80 => {
                let mut request = Request::default();
                for stream_index in 0..self.rng.random_range(2..=4) {
                    let events =
                        if stream_index > 0 && self.rng.random_bool(0.25) { 0 } else { self.rng.random_range(1..=3) };
                    let part = self.next_part(events);
                    if request.streams.iter().all(|other| other.stream != part.stream) {
                        request.streams.push(part);
                    }
                }
                if self.rng.random_bool(0.1) {
                    request.tag = Some(self.next_tag());
                }
                request
            }
            // Events of no stream, on a condition.
            80..94 => {
                let (tag, condition) = self.next_condition();
                let loose = self.rng.random_range(1..=2);
                Request { loose, tag: Some(tag), condition: Some(condition), ..Request::default() }
            }
            // A stream's events on a condition.
            _ => {
                let (tag, condition) = self.next_condition();
                let streams = vec![StreamPart { expected: Expected::Any, ..self.next_part(1) }];
                Request { streams, tag: Some(tag), condition: Some(condition), ..Request::default() }
            }
        }
    }

    fn next_part(&mut self, events: u32) -> StreamPart {
        let at = self.next_stream();
        let seen = &self.shared.streams[at];
        let stream = seen.name.clone();
        let last = seen.last();
        let expected = match self.rng.random_range(0..100) {
            0..15 => Expected::Any,
            15..20 => Expected::NoStream,
            _ => last.map_or(Expected::NoStream, Expected::Exact),
        };
        StreamPart { stream, expected, events }
    }

    fn next_stream(&mut self) -> usize {
        let count = self.shared.streams.len();
        let among = if self.rng.random_bool(0.1) { self.shared.hot_streams.min(count) } else { count };
        self.rng.random_range(0..among)
    }

    fn next_tag(&mut self) -> String {
        let at = self.rng.random_range(0..self.shared.tags.len());
        self.shared.tags[at].name.clone()
    }

    fn next_condition(&mut self) -> (String, Condition) {
        let at = self.rng.random_range(0..self.shared.tags.len());
        let seen = &self.shared.tags[at];
        let tag = seen.name.clone();
        let condition = Condition { tag: tag.clone(), after: seen.last() };
        (tag, condition)
    }
}
