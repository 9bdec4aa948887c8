//! The change stream. A separate task reads it and reports progress to the database, however long a step takes.

use std::time::Duration;

use bytes::Bytes;
use daybook_database::Mark;
use pg_walstream::{CancellationToken, LogicalReplicationMessage, LogicalReplicationParser, parse_keepalive_message};
use tokio::sync::{mpsc, watch};
use tokio::task::JoinHandle;
use tokio::time::{Instant, MissedTickBehavior, interval_at};

use crate::source::CaptureError;
use crate::source::connection::Connection;
use crate::source::error::from_server;

/// Messages that wait to be made into records.
const MESSAGES_WAITING_MAX: usize = 8192;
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

#[derive(Debug)]
pub(crate) struct Feed {
    pub messages: mpsc::Receiver<Result<Message, CaptureError>>,
    task: JoinHandle<()>,
}

impl Feed {
    /// Reads from a connection that is streaming.
    pub fn start(connection: Connection, kept: watch::Receiver<Mark>) -> Self {
        let (sender, messages) = mpsc::channel(MESSAGES_WAITING_MAX);
        let pump = Pump { connection, kept, received: 0, parser: LogicalReplicationParser::with_protocol_version(1) };
        let task = tokio::spawn(async move {
            let Err(error) = pump.run(&sender).await else { return };
            // An error means that the receiver was dropped.
            let _ = sender.send(Err(error)).await;
        });
        Self { messages, task }
    }
}

impl Drop for Feed {
    fn drop(&mut self) {
        self.task.abort();
    }
}

struct Pump {
    connection: Connection,
    kept: watch::Receiver<Mark>,
    received: u64,
    parser: LogicalReplicationParser,
}

impl Pump {
    /// Returns `Ok` when the receiver is dropped.
    async fn run(mut self, out: &mpsc::Sender<Result<Message, CaptureError>>) -> Result<(), CaptureError> {
        let never = CancellationToken::new();
        let mut feedback = interval_at(Instant::now() + FEEDBACK_INTERVAL, FEEDBACK_INTERVAL);
        feedback.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            // Reading is cancel-safe: data already read stays in the connection's buffer.
            let data = tokio::select! {
                data = self.connection.inner.get_copy_data_async(&never) => data.map_err(from_server)?,
                _ = feedback.tick() => {
                    self.report().await?;
                    continue;
                }
            };
            let Some(message) = self.read(data).await? else { continue };
            loop {
                tokio::select! {
                    permit = out.reserve() => {
                        let Ok(permit) = permit else { return Ok(()) };
                        permit.send(Ok(message));
                        break;
                    }
                    _ = feedback.tick() => self.report().await?,
                }
            }
        }
    }

    async fn read(&mut self, data: Bytes) -> Result<Option<Message>, CaptureError> {
        const HEAD_BYTES: usize = 1 + 8 + 8 + 8;
        match data.first() {
            Some(b'w') if data.len() > HEAD_BYTES => {
                let lsn = data[1..9].try_into().map_or(0, u64::from_be_bytes);
                self.received = self.received.max(lsn);
                let parsed = self.parser.parse_wal_message_bytes(data.slice(HEAD_BYTES..)).map_err(from_server)?;
                Ok(Some(Message::Change { lsn, change: Box::new(parsed.message) }))
            }
            Some(b'k') => {
                let alive = parse_keepalive_message(&data).map_err(from_server)?;
                self.received = self.received.max(alive.wal_end);
                if alive.reply_requested {
                    self.report().await?;
                }
                Ok(Some(Message::Alive { lsn: alive.wal_end }))
            }
            _ => Err(CaptureError::new("the database sent an unknown message")),
        }
    }

    async fn report(&mut self) -> Result<(), CaptureError> {
        let kept = self.kept.borrow().lsn;
        self.connection
            .inner
            .send_standby_status_update(self.received.max(kept), kept, kept, false)
            .await
            .map_err(from_server)
    }
}
