//! Receives the *change stream*, the messages of PostgreSQL's logical replication, and confirms to the database how far
//! they are stored.
//!
//! PostgreSQL ends a connection that does not report regularly. So a separate task reads the stream and sends these
//! reports, however long the *capture*, which turns the messages into records, is busy.
//!
//! Waking the thread of the capture costs more than converting a row. The database sends a transaction only after its
//! commit, and without pauses. So the task passes the messages on in groups, which end with a transaction or at a size.

use std::time::Duration;

use bytes::Bytes;
use daybook_connector_api::source::SourceContext;
use daybook_database::Mark;
use pg_walstream::{CancellationToken, LogicalReplicationMessage, LogicalReplicationParser, parse_keepalive_message};
use tokio::sync::mpsc::error::TryRecvError;
use tokio::sync::{mpsc, watch};
use tokio::task::JoinHandle;
use tokio::time::{Instant, MissedTickBehavior, interval_at};

use crate::source::CaptureError;
use crate::source::connection::Connection;
use crate::source::error::from_server;
use crate::source::slot_hold::{Positions, SlotHold};

/// Groups of messages that wait to be made into records.
const GROUPS_WAITING_MAX: usize = 128;
/// A group ends with the message that reaches one of these limits.
const GROUP_MESSAGES_MAX: usize = 128;
const GROUP_BYTES: usize = 128 * 1024;
/// How often progress is reported to the database without being requested.
const FEEDBACK_INTERVAL: Duration = Duration::from_secs(1);

/// A message from the database.
#[derive(Debug)]
pub(crate) enum Message {
    Change {
        /// The position in the upstream WAL.
        lsn: u64,
        /// Boxed, because a message reserves a lot of space for columns.
        change: Box<LogicalReplicationMessage>,
    },
    /// All relevant changes before this position have been sent.
    Alive { lsn: u64 },
}

/// Decides which position is confirmed to the database. Clones share it.
#[derive(Clone, Debug)]
pub(crate) struct Confirmation {
    /// How far the log of Daybook has stored the changes.
    pub kept: watch::Receiver<Mark>,
    /// Delays the confirmation until a standby or the bucket has these changes too.
    pub hold: watch::Sender<SlotHold>,
    /// The running source, whose log says what the standbys have. `None` if the changes are not stored in a log.
    pub context: Option<SourceContext>,
}

#[derive(Debug)]
pub(crate) struct Feed {
    /// No group is empty.
    groups: mpsc::Receiver<Result<Vec<Message>, CaptureError>>,
    current: std::vec::IntoIter<Message>,
    task: JoinHandle<()>,
}

impl Feed {
    /// Reads from a connection that is streaming.
    pub fn start(connection: Connection, confirmation: Confirmation) -> Self {
        let (sender, groups) = mpsc::channel(GROUPS_WAITING_MAX);
        let pump =
            Pump { connection, confirmation, received: 0, parser: LogicalReplicationParser::with_protocol_version(1) };
        let task = tokio::spawn(async move {
            let Err(error) = pump.run(&sender).await else { return };
            // An error means that the receiver was dropped.
            let _ = sender.send(Err(error)).await;
        });
        Self { groups, current: Vec::new().into_iter(), task }
    }

    /// The next message, or `None` if it has not arrived yet.
    pub fn try_receive(&mut self) -> Result<Option<Message>, CaptureError> {
        if self.current.as_slice().is_empty() {
            match self.groups.try_recv() {
                Ok(group) => self.current = group?.into_iter(),
                Err(TryRecvError::Empty) => {}
                Err(TryRecvError::Disconnected) => return Err(ended()),
            }
        }
        Ok(self.current.next())
    }

    /// Waits for the next message. Cancel-safe.
    pub async fn receive(&mut self) -> Result<Message, CaptureError> {
        loop {
            if let Some(message) = self.current.next() {
                return Ok(message);
            }
            self.current = self.groups.recv().await.ok_or_else(ended)??.into_iter();
        }
    }
}

fn ended() -> CaptureError {
    CaptureError::new("the stream of changes has ended")
}

impl Message {
    /// Whether it is inside a transaction, so that another message follows at once.
    fn is_continued(&self) -> bool {
        use LogicalReplicationMessage as M;
        let Self::Change { change, .. } = self else { return false };
        matches!(**change, M::Begin { .. } | M::Insert { .. } | M::Update { .. } | M::Delete { .. })
    }
}

impl Drop for Feed {
    fn drop(&mut self) {
        self.task.abort();
    }
}

struct Pump {
    connection: Connection,
    confirmation: Confirmation,
    received: u64,
    parser: LogicalReplicationParser,
}

impl Pump {
    /// Returns `Ok` when the receiver is dropped.
    async fn run(mut self, out: &mpsc::Sender<Result<Vec<Message>, CaptureError>>) -> Result<(), CaptureError> {
        let never = CancellationToken::new();
        let mut feedback = interval_at(Instant::now() + FEEDBACK_INTERVAL, FEEDBACK_INTERVAL);
        feedback.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            let mut group = Vec::new();
            tokio::select! {
                filled = self.fill(&mut group, &never) => if filled? {
                    self.report(true).await?;
                },
                _ = feedback.tick() => self.report(false).await?,
            }
            if group.is_empty() {
                continue;
            }

            loop {
                tokio::select! {
                    permit = out.reserve() => {
                        let Ok(permit) = permit else { return Ok(()) };
                        permit.send(Ok(group));
                        break;
                    }
                    _ = feedback.tick() => self.report(false).await?,
                }
            }
        }
    }

    /// Reads up to the end of a group. Returns whether the database has asked for a report. Cancel-safe: data that was
    /// already read stays in `group` or in the connection's buffer.
    async fn fill(&mut self, group: &mut Vec<Message>, never: &CancellationToken) -> Result<bool, CaptureError> {
        let mut bytes = 0;
        loop {
            let data = self.connection.inner.get_copy_data_async(never).await.map_err(from_server)?;
            bytes += data.len();
            let (message, wants_report) = self.parse(data)?;
            let is_continued = message.is_continued();
            group.push(message);

            if !is_continued || bytes >= GROUP_BYTES || group.len() >= GROUP_MESSAGES_MAX {
                return Ok(wants_report);
            }
        }
    }

    /// Also returns whether the message asks for a report.
    fn parse(&mut self, data: Bytes) -> Result<(Message, bool), CaptureError> {
        const HEAD_BYTES: usize = 1 + 8 + 8 + 8;
        match data.first() {
            Some(b'w') if data.len() > HEAD_BYTES => {
                let lsn = data[1..9].try_into().map_or(0, u64::from_be_bytes);
                self.received = self.received.max(lsn);
                let parsed = self.parser.parse_wal_message_bytes(data.slice(HEAD_BYTES..)).map_err(from_server)?;
                Ok((Message::Change { lsn, change: Box::new(parsed.message) }, false))
            }
            Some(b'k') => {
                let alive = parse_keepalive_message(&data).map_err(from_server)?;
                self.received = self.received.max(alive.wal_end);
                Ok((Message::Alive { lsn: alive.wal_end }, alive.reply_requested))
            }
            _ => Err(CaptureError::new("the database sent an unknown message")),
        }
    }

    /// `is_requested` is whether the database has asked for this report.
    async fn report(&mut self, is_requested: bool) -> Result<(), CaptureError> {
        let Confirmation { kept, hold, context } = &self.confirmation;
        let stored = kept.borrow().lsn;
        let received = self.received.max(stored);

        let mut confirmed = stored;
        if let Some(shard) = context.as_ref().map(SourceContext::shard) {
            let positions =
                Positions { received, stored, applied: shard.applied(), copied: shard.copied_outside_region() };
            hold.send_modify(|hold| confirmed = hold.advance(positions));
        }
        self.send_status(received, confirmed).await?;

        // A database that shuts down asks for reports until the flushed position is the end of its WAL. If the last report
        // has no flushed position, the received one counts instead (`WalSndDone` in PostgreSQL).
        if is_requested && confirmed < stored {
            self.send_status(received, 0).await?;
        }
        Ok(())
    }

    async fn send_status(&mut self, received: u64, flushed: u64) -> Result<(), CaptureError> {
        self.connection.inner.send_standby_status_update(received, flushed, flushed, false).await.map_err(from_server)
    }
}
