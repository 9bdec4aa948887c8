//! Records sign-ins, denials and administrative changes in the topic `_audit`.
//!
//! A denial or a sign-in must not wait for its record. Otherwise a client without credentials could cause an fsync with
//! each attempt, and a full disk would stop reads. So a background task, the *writer*, writes the records in batches.
//! A request that has made a change calls [`Access::flush_audit`] before it answers, so that a crash cannot lose the
//! record of an acknowledged change.
//!
//! A request only adds to a bounded queue in memory. Each [`Class`] of events has its own limits, so that it cannot displace the
//! others. Equal events that wait together become one record with a count, unless they are changes. Dropped records are counted
//! in a record.
//!
//! The methods extend `Access` (`access.rs`), which signs clients in and owns the queue. Its `shard` is the replicated
//! log. The node is *open* while it has no users, and lets every client do everything. A node that *follows a bucket*
//! is a read-only copy of another cluster, so it prints its records instead.

use std::fmt::Display;
use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::Bytes;
use daybook_command::{AppendAudit, ProposeError};
use daybook_record::{BatchBuilder, Compression};
use daybook_types::{TimestampMs, TopicId};
use indexmap::IndexMap;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::sync::{Notify, oneshot, watch};
use uuid::Uuid;

use crate::{Access, Origin, Resource};

const WAITING_MAX: usize = 32_768;
const WAITING_REFUSALS_MAX: usize = 1024;
/// The total size of the SQL texts that may wait in the queue, for each class of events. Further events are recorded
/// without their statement.
const WAITING_STATEMENT_BYTES_MAX: usize = 16 << 20;
const TEXT_BYTES_MAX: usize = 512;
const STATEMENT_BYTES_MAX: usize = 64 << 10;
pub(crate) const SIGN_IN: &str = "sign_in";
/// The size of a batch of audit records. It is well below the default fetch size of clients.
const BATCH_BYTES: usize = 256 * 1024;
/// The pause between writes, which limits what denied clients can make the log write.
const WRITE_INTERVAL: Duration = Duration::from_millis(250);
const FINAL_WRITE_TIMEOUT: Duration = Duration::from_secs(2);
/// How long a change waits for its record. It is longer than an election, and shorter than the timeouts of clients.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(15);

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum AuditResult {
    Ok,
    Failed,
    Denied,
    /// A statement is recorded before it runs.
    Started,
}

/// The kinds of events that have separate limits: administrative changes, failed or denied requests, and the rest.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Class {
    Change,
    Refusal,
    /// Accepted sign-ins, and statements.
    Activity,
}

/// The fields of a record, as `docs/reference/security/audit.md` describes them.
#[derive(Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct AuditEvent {
    user: Option<String>,
    role: Option<String>,
    address: IpAddr,
    protocol: String,
    action: String,
    resource_type: Option<String>,
    resource: Option<String>,
    result: AuditResult,
    detail: Option<String>,
    statement: Option<String>,
}

#[derive(Serialize)]
struct AuditRecord<'a> {
    #[serde(flatten)]
    event: &'a AuditEvent,
    count: u64,
    node: u32,
}

/// The process that writes the audit records of this one. Both methods may block.
pub trait AuditForwarder: Send + Sync + 'static {
    /// Calls [`Access::record`] in that process.
    fn record(&self, event: AuditEvent);
    /// Calls [`Access::flush_audit`] in that process.
    fn flush(&self) -> Result<(), ProposeError>;
}

#[derive(Default)]
pub(crate) struct AuditQueue {
    waiting: Mutex<Waiting>,
    added: Notify,
    /// Ends the pause of the writer.
    flush_requested: Notify,
    /// False before the node serves clients, and in a command that changes the data of a stopped node.
    has_writer: AtomicBool,
    writer: watch::Sender<WriterState>,
    /// If set, it receives the events, and the queue stays empty.
    forward: Option<Arc<dyn AuditForwarder>>,
}

#[derive(Clone, Copy, Default, PartialEq, Eq)]
enum WriterState {
    #[default]
    Writing,
    /// The log has refused the last batch for lack of space.
    DiskFull,
    Stopped,
}

impl AuditQueue {
    pub fn forwarding(forward: Arc<dyn AuditForwarder>) -> Self {
        Self { forward: Some(forward), ..Self::default() }
    }
}

#[derive(Default)]
struct Waiting {
    /// The time of the first occurrence, and the count. The number in the key keeps equal changes apart; it is 0 for other events.
    events: IndexMap<(AuditEvent, usize), (TimestampMs, u64)>,
    /// By class.
    used: [Used; 3],
    dropped: u64,
    /// One for each request that waits until these events and all earlier ones are written.
    flushes: Vec<oneshot::Sender<()>>,
}

#[derive(Default)]
struct Used {
    events: usize,
    statement_bytes: usize,
}

impl AuditEvent {
    /// `user` is empty if it is not known.
    pub(crate) fn new(
        from: Origin,
        user: &str,
        action: &str,
        resource: Option<Resource<'_>>,
        result: AuditResult,
    ) -> Self {
        Self {
            user: shortened(user),
            role: None,
            address: from.address.to_canonical(),
            protocol: from.protocol.to_owned(),
            action: shortened(action).unwrap_or_default(),
            resource_type: resource.map(|resource| resource.resource_type.name().to_owned()),
            resource: resource.and_then(|resource| shortened(resource.name)),
            result,
            detail: None,
            statement: None,
        }
    }

    /// `role` is the one as which the user acts.
    pub(crate) fn with_role(self, role: Option<&str>) -> Self {
        Self { role: role.and_then(shortened), ..self }
    }

    pub(crate) fn with_detail(self, detail: &dyn Display) -> Self {
        Self { detail: shortened(&detail.to_string()), ..self }
    }

    /// A long statement loses its middle, because the end of a sink's statement has its target.
    pub(crate) fn with_statement(self, text: &str) -> Self {
        if text.len() <= STATEMENT_BYTES_MAX {
            return Self { statement: Some(text.to_owned()), ..self };
        }

        let start = &text[..text.floor_char_boundary(STATEMENT_BYTES_MAX / 2)];
        let end = &text[text.ceil_char_boundary(text.len() - STATEMENT_BYTES_MAX / 2)..];
        Self { statement: Some(format!("{start} … {end}")), ..self }
    }

    pub(crate) fn failed(self, error: &dyn Display) -> Self {
        let detail = self.detail.as_ref().map_or_else(|| error.to_string(), |detail| format!("{detail}: {error}"));
        Self { result: AuditResult::Failed, ..self }.with_detail(&detail)
    }

    fn class(&self) -> Class {
        match self.result {
            AuditResult::Failed | AuditResult::Denied => Class::Refusal,
            AuditResult::Ok if self.action != SIGN_IN => Class::Change,
            AuditResult::Ok | AuditResult::Started => Class::Activity,
        }
    }
}

impl Access {
    /// Writes the audit records until `stop`, and then those that are left. A follower forwards them to the leader.
    pub async fn run(self, stop: impl Future<Output = ()>) {
        let (stopping, mut is_stopping) = watch::channel(false);
        let deadline = async {
            stop.await;
            stopping.send_replace(true);
            tokio::time::sleep(FINAL_WRITE_TIMEOUT).await;
        };
        let write = async {
            while !*is_stopping.borrow() {
                self.0.audit.has_writer.store(true, Ordering::Relaxed);
                self.write_waiting().await;
                tokio::select! {
                    _ = async { tokio::join!(tokio::time::sleep(WRITE_INTERVAL), self.0.audit.added.notified()) } => {}
                    () = self.0.audit.flush_requested.notified() => {}
                    _ = is_stopping.changed() => {}
                }
            }
            self.write_waiting().await;
        };
        tokio::select! {
            // If `stop` is ready at once, this call only writes what is left, and no later change waits for it.
            biased;
            () = deadline => tracing::warn!("stopping before the last audit records were written"),
            () = write => {}
        }
        self.0.audit.writer.send_replace(WriterState::Stopped);
    }

    /// Waits until the log has the records that were queued before this call. Call it after a successful change, and
    /// before its answer.
    ///
    /// While the disk is full, it succeeds although the records are still in the queue. The log then refuses records,
    /// but an operator must be able to delete topics and to revoke rights.
    ///
    /// # Errors
    /// `Unknown` if the log is unavailable. The records stay in the queue.
    pub async fn flush_audit(&self) -> Result<(), ProposeError> {
        let queue = &self.0.audit;
        if !self.0.options.audit || self.is_open() {
            return Ok(());
        }
        if let Some(forward) = queue.forward.clone() {
            return tokio::task::spawn_blocking(move || forward.flush()).await.unwrap_or(Err(ProposeError::Unknown));
        }
        if !queue.has_writer.load(Ordering::Relaxed) {
            return Ok(());
        }

        let written = queue.waiting.lock().add_flush();
        queue.flush_requested.notify_one();
        let mut writer = queue.writer.subscribe();
        let is_disk_full = async {
            let state = writer.wait_for(|state| *state != WriterState::Writing).await;
            state.is_ok_and(|state| *state == WriterState::DiskFull)
        };
        let may_answer = tokio::select! {
            biased;
            written = written => written.is_ok(),
            is_disk_full = is_disk_full => is_disk_full,
            () = tokio::time::sleep(FLUSH_TIMEOUT) => false,
        };
        if may_answer { Ok(()) } else { Err(ProposeError::Unknown) }
    }

    /// An open node records nothing, because it does not know who its clients are.
    pub(crate) fn audit(&self, event: impl FnOnce() -> AuditEvent) {
        if self.0.options.audit && !self.is_open() {
            self.record(event());
        }
    }

    /// Queues an event for the audit topic.
    pub fn record(&self, event: AuditEvent) {
        if let Some(forward) = &self.0.audit.forward {
            return forward.record(event);
        }

        let now = self.now();
        self.0.audit.waiting.lock().add(event, now);
        self.0.audit.added.notify_one();
    }

    async fn write_waiting(&self) {
        let mut waiting = std::mem::take(&mut *self.0.audit.waiting.lock());
        let flushes = std::mem::take(&mut waiting.flushes);
        self.write_events(waiting).await;
        for flush in flushes {
            // The request can have ended meanwhile.
            let _ = flush.send(());
        }
    }

    async fn write_events(&self, waiting: Waiting) {
        let Waiting { mut events, dropped, .. } = waiting;
        if dropped > 0 {
            let event = AuditEvent::new(self.internal().origin(), "", "drop_audit_records", None, AuditResult::Failed);
            events.insert((event, 0), (self.now(), dropped));
        }
        let node = self.0.shard.node().0;
        if self.0.shard.follows_bucket() {
            // The audit topic is read-only here. A statement can quote values, which the server's log must not contain.
            for ((event, _), (_, count)) in events {
                let event = &AuditEvent { statement: None, ..event };
                let record = serde_json::to_string(&AuditRecord { event, count, node }).expect("all keys are text");
                tracing::info!(%record, "audit");
            }
            return;
        }

        let mut events = events.into_iter();
        while events.len() > 0 {
            let mut batch = BatchBuilder::new(Compression::None);
            while batch.bytes() < BATCH_BYTES
                && let Some(((event, _), (time, count))) = events.next()
            {
                let value = serde_json::to_vec(&AuditRecord { event: &event, count, node }).expect("all keys are text");
                batch.push(time, None, Some(&value), &[]);
            }
            let records = batch.len() as u64;
            self.append(batch.build().expect("a small, uncompressed batch with records can be built"), records).await;
        }
    }

    /// Retries until the log accepts the batch. After a change of leader, it can be appended twice.
    async fn append(&self, batch: Bytes, records: u64) {
        let shard = &self.0.shard;
        let command = AppendAudit { new_topic: TopicId(Uuid::new_v4()), batch };
        loop {
            let proposed = shard.propose(command.clone()).await;
            let is_disk_full = matches!(proposed, Err(ProposeError::DiskFull));
            self.0.audit.writer.send_replace(if is_disk_full { WriterState::DiskFull } else { WriterState::Writing });

            if let Ok(applied) = proposed {
                if let Err(refusal) = applied.answer {
                    count_dropped(records);
                    tracing::error!(%refusal, records, "cannot write audit records");
                }
                return;
            }
            tokio::time::sleep(WRITE_INTERVAL).await;
        }
    }
}

impl Waiting {
    fn add_flush(&mut self) -> oneshot::Receiver<()> {
        // While the writer cannot write, this keeps the list as short as the number of waiting requests.
        self.flushes.retain(|flush| !flush.is_closed());
        let (flush, written) = oneshot::channel();
        self.flushes.push(flush);
        written
    }

    fn add(&mut self, mut event: AuditEvent, time: TimestampMs) {
        let class = event.class();
        let used = &mut self.used[class as usize];
        let events_max = if class == Class::Refusal { WAITING_REFUSALS_MAX } else { WAITING_MAX };
        if used.statement_bytes >= WAITING_STATEMENT_BYTES_MAX {
            event.statement = None;
        }

        let key = (event, if class == Class::Change { used.events } else { 0 });
        if let Some((_, count)) = self.events.get_mut(&key) {
            *count += 1;
        } else if used.events >= events_max {
            self.dropped += 1;
            count_dropped(1);
        } else {
            used.events += 1;
            used.statement_bytes += key.0.statement.as_ref().map_or(0, String::len);
            self.events.insert(key, (time, 1));
        }
    }
}

fn count_dropped(records: u64) {
    metrics::counter!("daybook_audit_records_dropped_total").increment(records);
}

fn shortened(text: &str) -> Option<String> {
    (!text.is_empty()).then(|| text[..text.floor_char_boundary(TEXT_BYTES_MAX)].to_owned())
}
