//! Serves one connection of a Kafka client: reads its requests, and answers them in the order in which they came.
//!
//! Produce requests are pipelined: the next request is read while earlier ones wait for the log. As in Kafka, any other
//! request waits for all earlier responses and is handled alone. Unanswered requests are limited in bytes and in
//! number; at the limit the socket is not read, so TCP slows the peer down. The socket is also not read while the
//! client is throttled.
//!
//! A connection that only sends small Produce requests can move to the thread that writes the log. See
//! `session/thread_choice.rs`.
//!
//! In a request's `head`, `row` describes its API. `End` is the reason for closing the connection. `checker` validates
//! batches, and `pipeline` remembers recent Produce errors, by which later ones are adjusted. `delayed` keeps a late
//! transactional request from affecting the producer's next transaction, and can demand that the connection is closed.
//! `busy` is the processing time that counts against the client's quota.

mod end;
mod sign_in;
mod thread_choice;

use std::collections::VecDeque;
use std::future::{Future, pending};
use std::net::SocketAddr;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use bytes::Bytes;
use daybook_auth::Origin;
use daybook_listen::{Remote, Stream, hold_unread, poll_sized, run_sized};
use daybook_queues::share_group::core::ConnectionId;
use futures::FutureExt;
use tokio::sync::watch;
use tokio::time::{Sleep, sleep_until, timeout};
use tracing::trace;

use crate::advertised_addresses::Arrival;
use crate::answer::{Answer, AnswerPiece};
use crate::broker::{Caller, SharedBroker};
use crate::delayed_requests::DelayedRequests;
use crate::frame::{Head, Opened, open};
use crate::frame_reader::FrameReader;
use crate::handler_time::{Handled, busy};
use crate::handlers;
use crate::handlers::produce::{self, BatchChecker, Produced, Waiting};
use crate::quota::{Measure, QuotaClient};
use crate::request_error::RequestError;
use crate::sasl::Sasl;
use crate::supported_apis::Rule;
use crate::wire::ApiKey;
use crate::write_response::transmit;

pub(crate) use end::End;

/// How many connections there were.
static CONNECTIONS: AtomicU64 = AtomicU64::new(0);

/// The maximum number of ready responses that are combined into one write.
const ANSWERS_PER_WRITE_MAX: usize = 64;
/// Decoding a produce request does not read its batches, so only a part of its size counts as work.
const PRODUCE_BYTES_PER_PARSED: usize = 8;
/// From then on, a response counts for its user. Until then, its records are usually in memory anyway.
const UNREAD_AFTER: Duration = Duration::from_secs(1);

pub(crate) struct Session {
    stream: Stream,
    remote: Remote,
    peer: SocketAddr,
    arrival: Arc<Arrival>,
    number: u64,
    broker: SharedBroker,
    frames: FrameReader,
    placement: thread_choice::Placement,
    checker: BatchChecker,
    pipeline: produce::Pipeline,
    sasl: Sasl,
    /// Set while the connection is not signed in.
    sign_in_limits: Option<sign_in::SignInLimits>,
    /// Produce requests whose answers are pending, oldest first.
    in_flight: VecDeque<InFlight>,
    in_flight_bytes: usize,
    /// When the peer last sent or received data.
    active: Instant,
    /// Until then nothing more is read: the peer is beyond its quota.
    muted_until: Option<tokio::time::Instant>,
    software: Arc<OnceLock<(String, String)>>,
    api_versions_version: Arc<OnceLock<i16>>,
    delayed: Arc<DelayedRequests>,
}

struct InFlight {
    head: Head,
    busy: Duration,
    bytes: usize,
    read_at: Instant,
    waiting: Waiting,
}

impl Session {
    pub fn new(stream: Stream, remote: Remote, arrival: Arrival, broker: SharedBroker) -> Self {
        let frames = FrameReader::new(broker.options.request_bytes_max);
        let in_flight = VecDeque::new();
        let number = CONNECTIONS.fetch_add(1, Ordering::Relaxed);
        let access = &broker.access;
        let origin = Origin { protocol: "kafka", address: remote.address.ip() };
        let certified = remote.certificate_user.as_ref().and_then(|user| access.sign_in_certificate(origin, user).ok());

        Self {
            sasl: Sasl::new(certified.unwrap_or_else(|| access.anonymous(origin))),
            sign_in_limits: None,
            delayed: Arc::new(DelayedRequests::new(broker.shards.of_whole_request())),
            stream,
            peer: remote.address,
            arrival: Arc::new(arrival),
            remote,
            number,
            broker,
            frames,
            placement: thread_choice::Placement::default(),
            checker: BatchChecker::default(),
            pipeline: produce::Pipeline::default(),
            in_flight,
            in_flight_bytes: 0,
            active: Instant::now(),
            muted_until: None,
            software: Arc::default(),
            api_versions_version: Arc::default(),
        }
    }

    fn close(self, end: End) -> End {
        self.broker.meter.in_flight_bytes.decrement(self.in_flight_bytes as f64);
        // A server shutdown does not count as members releasing their records.
        if !matches!(end, End::Stopping) {
            self.broker.coordinators.share_delivery.disconnected(ConnectionId(self.number));
        }
        end
    }

    /// Returns `Ok` if the next request needs another thread.
    async fn serve(&mut self) -> Result<(), End> {
        let mut stopping = self.broker.stopping.clone();
        let mut idle = std::pin::pin!(sleep_until(self.idle_deadline()));
        let mut stopped = std::pin::pin!(stopped(&mut stopping));

        loop {
            let sign_in_deadline = self.sign_in_limits.map(|limits| limits.deadline);
            tokio::select! {
                biased;
                produced = first_answer(&mut self.in_flight), if !self.in_flight.is_empty() => self.answer_produced(produced).await?,
                () = &mut stopped => {
                    self.drain().await?;
                    return Err(End::Stopping);
                }
                () = reached(sign_in_deadline), if sign_in_deadline.is_some() => return Err(End::SlowSignIn),
                () = reached(self.muted_until), if self.muted_until.is_some() => {
                    self.muted_until = None;
                    self.active = Instant::now();
                }
                request = self.frames.next(&mut self.stream), if self.muted_until.is_none() && has_room(&self.broker, &self.in_flight, self.in_flight_bytes) => {
                    self.active = Instant::now();
                    match request? {
                        Some(request) if self.must_move_for(&request) => {
                            self.frames.put_back(request);
                            return Ok(());
                        }
                        Some(request) => self.take(request).await?,
                        None => {
                            self.drain().await?;
                            return Err(End::PeerClosed);
                        }
                    }
                }
                () = idle.as_mut(), if self.in_flight.is_empty() && self.muted_until.is_none() => self.check_idle(idle.as_mut())?,
            }
        }
    }

    fn idle_deadline(&self) -> tokio::time::Instant {
        tokio::time::Instant::from_std(self.active) + self.broker.options.idle_timeout
    }

    /// The timer is set once per idle period, not per request, so the peer may have been active since.
    fn check_idle(&self, idle: std::pin::Pin<&mut Sleep>) -> Result<(), End> {
        let deadline = self.idle_deadline();
        if deadline > tokio::time::Instant::now() {
            idle.reset(deadline);
            return Ok(());
        }
        Err(if self.frames.is_within_request() { End::SlowRequest } else { End::Idle })
    }

    /// Handles one whole request.
    async fn take(&mut self, request: Bytes) -> Result<(), End> {
        let bytes = request.len();
        let read_at = Instant::now();
        self.broker.meter.bytes_in.increment((bytes + crate::wire::LENGTH_BYTES) as u64);

        if self.sasl.expects_bare_message() {
            return self.handle_bare_message(&request).await;
        }
        let shard = self.broker.shards.of_whole_request();
        // Without a leader, this member's metadata and access rules may be old. A client keeps using a broker for as
        // long as it answers, so close the connection to make it try another.
        if shard.is_outdated() || !shard.finds_leader().await {
            self.drain().await?;
            return Err(End::NoLeader);
        }

        match open(request)? {
            Opened::Request { head, body } => {
                self.broker.meter.request(head.row);
                trace!(peer = %self.peer, api = head.row.name, version = head.version, correlation_id = head.correlation_id, bytes, "decode");

                let is_public = head.row.rule == Rule::Public;
                if !is_public && let Err(error) = self.sasl.admit() {
                    self.drain().await?;
                    return Err(End::SignIn(error));
                }

                if head.row.api == ApiKey::Produce {
                    // The bytes count as in flight until `answer_produced` releases them.
                    self.hold(bytes);
                    self.produce(head, body, bytes, read_at).await
                } else {
                    self.drain().await?;
                    self.hold(bytes);
                    match is_public {
                        true => self.handle_public(&head, body).await?,
                        false => self.handle(&head, body).await?,
                    }

                    self.release(bytes);
                    self.broker.meter.answered(head.row, read_at.elapsed());
                    Ok(())
                }
            }
            Opened::UnsupportedApiVersions { correlation_id } => {
                self.drain().await?;
                let answer = handlers::unsupported_api_versions(correlation_id)?;
                self.send(&answer.pieces).await?;
                self.update_limits()
            }
        }
    }

    async fn produce(&mut self, head: Head, body: Bytes, bytes: usize, read_at: Instant) -> Result<(), End> {
        let begun = Instant::now();
        let request = self
            .placement
            .decoded
            .take()
            .map_or_else(|| run_sized(bytes / PRODUCE_BYTES_PER_PARSED, || handlers::decode(&head, body)), Ok)
            .map_err(RequestError::from)?;
        let decoding = begun.elapsed();

        let broker = Arc::clone(&self.broker);
        let caller = self.caller(&head);
        let mut checker = std::mem::take(&mut self.checker);
        let checking = busy(produce::begin(&mut checker, &broker, &caller, request));
        let Handled { output: waiting, busy } = self.while_answering(checking).await?;
        let busy = decoding + busy + std::mem::take(&mut checker.thread_time);
        self.checker = checker;

        // The check needed a leader and found none. Close the connection instead of refusing the request, because the
        // producer's next batch on it could otherwise overtake the refused one.
        let Ok(mut waiting) = waiting else {
            self.drain().await?;
            return Err(End::NoLeader);
        };

        trace!(peer = %self.peer, correlation_id = head.correlation_id, "propose");
        self.while_answering(waiting.propose(&broker)).await?;

        let fills_entry = waiting.fills_entry();
        self.in_flight.push_back(InFlight { head, busy, bytes, read_at, waiting });
        if fills_entry {
            self.drain().await?;
        }
        Ok(())
    }

    /// Handles a request that is not pipelined. Stops if the peer disconnects.
    async fn handle(&mut self, head: &Head, body: Bytes) -> Result<(), End> {
        let caller = self.caller(head);
        let answer = tokio::select! {
            biased;
            answer = poll_sized(body.len(), handlers::answer(&self.broker, &caller, head, body)) => answer?,
            () = self.stream.closed() => return Err(End::PeerClosed),
        };
        trace!(peer = %self.peer, correlation_id = head.correlation_id, bytes = answer.bytes(), "answer");
        self.send(&answer.pieces).await?;
        self.mute(answer.throttle_ms);
        if self.delayed.must_close() { Err(End::Replaced) } else { Ok(()) }
    }

    /// Answers everything in flight.
    async fn drain(&mut self) -> Result<(), End> {
        while !self.in_flight.is_empty() {
            let produced = first_answer(&mut self.in_flight).await;
            self.answer_produced(produced).await?;
        }
        Ok(())
    }

    /// Waits for `work`, which other connections may delay, and sends ready responses meanwhile.
    async fn while_answering<T>(&mut self, work: impl Future<Output = T>) -> Result<T, End> {
        let mut work = std::pin::pin!(work);
        loop {
            tokio::select! {
                biased;
                done = work.as_mut() => return Ok(done),
                produced = first_answer(&mut self.in_flight), if !self.in_flight.is_empty() => self.answer_produced(produced).await?,
            }
        }
    }

    /// Sends the oldest request's answer, and those of the next ones that are ready too.
    async fn answer_produced(&mut self, produced: Produced) -> Result<(), End> {
        let mut pieces = Vec::new();
        let mut next = Some(produced);
        while let Some(produced) = next.take() {
            if let Some(InFlight { head, busy, bytes, read_at, .. }) = self.in_flight.pop_front() {
                let throttle_ms = self.throttle_produce(&head, bytes, busy);
                self.mute(throttle_ms);
                if let Some(Answer { pieces: more, .. }) =
                    produce::answer(&self.broker, &self.arrival, &head, produced, &mut self.pipeline, throttle_ms)?
                {
                    pieces.extend(more);
                }

                self.release(bytes);
                self.broker.meter.answered(head.row, read_at.elapsed());
            }

            if pieces.len() < ANSWERS_PER_WRITE_MAX {
                next = self.in_flight.front_mut().and_then(|oldest| oldest.waiting.outcome().now_or_never());
            }
        }

        self.send(&pieces).await
    }

    async fn send(&mut self, pieces: &[AnswerPiece]) -> Result<(), End> {
        let bytes: usize = pieces.iter().map(AnswerPiece::bytes).sum();
        {
            let mut sending = std::pin::pin!(transmit(&mut self.stream, pieces, self.broker.options.idle_timeout));
            if let Ok(sent) = timeout(UNREAD_AFTER, sending.as_mut()).await {
                sent.map_err(End::Write)?;
            } else {
                let in_memory = pieces.iter().filter(|piece| matches!(piece, AnswerPiece::Memory(_)));
                let user = self.sasl.identity().name();
                let _memory = hold_unread(user, in_memory.map(AnswerPiece::bytes).sum()).map_err(End::Memory)?;
                sending.await.map_err(End::Write)?;
            }
        }
        self.broker.meter.bytes_out.increment(bytes as u64);
        self.active = Instant::now();
        Ok(())
    }

    /// Records the request against both the byte quota and the request time quota.
    fn throttle_produce(&self, head: &Head, bytes: usize, busy: Duration) -> u32 {
        let catalog = self.broker.shards.catalog();
        let now_ms = self.broker.monotonic_ms();
        let quotas = &self.broker.quotas;
        let client_id = head.client_id.as_deref().unwrap_or_default();
        let client = QuotaClient { user: self.sasl.identity().name(), client_id };
        let of_bytes = quotas.record(&catalog, Measure::Produce, client, bytes as f64, now_ms);
        of_bytes.max(quotas.record_request(&catalog, client, busy, now_ms))
    }

    /// Stops reading for `throttle_ms`, unless an earlier throttle lasts longer.
    fn mute(&mut self, throttle_ms: u32) {
        if throttle_ms > 0 {
            self.broker.meter.throttled();
            let until = tokio::time::Instant::now() + Duration::from_millis(throttle_ms.into());
            self.muted_until = self.muted_until.max(Some(until));
        }
    }

    fn hold(&mut self, bytes: usize) {
        self.in_flight_bytes += bytes;
        self.broker.meter.in_flight_bytes.increment(bytes as f64);
    }

    fn release(&mut self, bytes: usize) {
        self.in_flight_bytes -= bytes;
        self.broker.meter.in_flight_bytes.decrement(bytes as f64);
    }

    fn caller(&self, head: &Head) -> Caller {
        let client_id = head.client_id.clone().unwrap_or_default();
        let software = Arc::clone(&self.software);
        Caller {
            identity: self.sasl.identity().clone(),
            peer: self.peer,
            arrival: Arc::clone(&self.arrival),
            client_id,
            version: head.version,
            connection: self.number,
            software,
            api_versions_version: Arc::clone(&self.api_versions_version),
            delayed: Arc::clone(&self.delayed),
        }
    }
}

/// Whether another request may be read. The first one may exceed the byte limit.
fn has_room(broker: &SharedBroker, in_flight: &VecDeque<InFlight>, in_flight_bytes: usize) -> bool {
    in_flight.is_empty()
        || (in_flight.len() < broker.options.connection_in_flight_requests_max
            && in_flight_bytes < broker.options.connection_in_flight_bytes_max)
}

/// Waits for the result of the oldest request. Cancel-safe.
async fn first_answer(in_flight: &mut VecDeque<InFlight>) -> Produced {
    match in_flight.front_mut() {
        Some(oldest) => oldest.waiting.outcome().await,
        None => pending().await,
    }
}

/// Resolves at this time, or at once without one.
async fn reached(until: Option<tokio::time::Instant>) {
    if let Some(until) = until {
        sleep_until(until).await;
    }
}

/// Resolves when shutdown begins.
async fn stopped(stopping: &mut watch::Receiver<bool>) {
    // A dropped sender also means shutdown.
    let _ = stopping.wait_for(|stopping| *stopping).await;
}
