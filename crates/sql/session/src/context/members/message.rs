//! The messages between two SQL processes, and their bytes (`docs/formats/forwarded-queries.md`).
//!
//! A member sends a query to another one if only that one stores its inputs. Many such *calls* share a connection. The
//! caller sends [`Request`]s, and the other member answers with [`Reply`]s. It may be only a *window* of bytes ahead of
//! the client, and the caller extends that window as the client takes rows.
//!
//! A *member* is a node of the cluster. A *token* is the text that identifies a position in the log. A *source* copies
//! tables from another database, and `SeenChanges` has those of its changes that the client's session has already seen.
//! `ViewReads` records what the views of a query have read.

use std::io;

use bytes::Bytes;
use datafusion::arrow::array::RecordBatch;
use datafusion::arrow::ipc::reader::StreamReader;
use datafusion::arrow::ipc::writer::StreamWriter;
use datafusion::scalar::ScalarValue;
use daybook_auth::SignedIn;
use daybook_query::{SqlError, to_sql_error};
use daybook_text::sqlstate;
use daybook_types::Lsn;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, BufWriter};
use tokio::sync::mpsc;

use crate::context::requested_position::RequestedPosition;
use crate::context::seen_changes::SeenChanges;
use crate::context::settings::ChangedSettings;
use crate::context::statement_reads::ViewReads;

/// The first byte that the answering side sends.
pub(crate) const VERSION: u8 = 1;
/// An internal SQLSTATE: the member does not answer this query now, but another one may.
pub(crate) const DECLINED: &str = "DB040";

/// The largest head or body of a message. Only a single large row can make a body this large.
const PART_BYTES_MAX: usize = 1 << 30;
/// How far the answering side may be ahead of the client. There can be many more subscriptions than queries.
const QUERY_WINDOW_BYTES: usize = 2 << 20;
const SUBSCRIPTION_WINDOW_BYTES: usize = 64 << 10;

/// Identifies one statement among those of a connection.
pub(crate) type CallId = u64;

/// What the member of the client sends.
#[derive(Serialize, Deserialize)]
pub(crate) enum Request {
    /// The body has the parameters.
    Start(Box<Forwarded>),
    /// The client has taken replies with this total [`Message::cost`].
    Credit(usize),
    /// Asks a subscription for progress up to this LSN.
    Progress(Lsn),
    /// Ends every call, and cancels its statement if that still runs.
    Close,
}

/// What the answering member sends.
#[derive(Serialize, Deserialize)]
pub(crate) enum Reply {
    /// Only notices and an error can precede it. The body has the columns, and the first rows of a query.
    Started {
        lsn: Option<Lsn>,
        reads: ViewReads,
    },
    Rows,
    Changes {
        lsn: Lsn,
        diffs: Vec<i64>,
    },
    Progress {
        lsn: Lsn,
        position: String,
    },
    Reset,
    Notice(SqlError),
    Error(SqlError),
    End,
}

/// A statement, with all that its result depends on.
#[derive(Serialize, Deserialize)]
pub(crate) struct Forwarded {
    pub client: Client,
    /// The text of the statement, without AS OF. That position is in `wanted`.
    pub text: String,
    pub purpose: Purpose,
    /// The token of an entry that the member must have applied before it plans the statement.
    pub token: String,
    pub wanted: RequestedPosition,
    /// Set if the query may omit recent changes of sources: the LSN and the changes that it must still include.
    pub earlier: Option<(Lsn, SeenChanges)>,
    /// The LSN at which the client's transaction reads. The next two fields also describe that transaction.
    pub snapshot: Option<Lsn>,
    pub reads_history: bool,
    pub now_ms: Option<i64>,
}

/// Statements with equal values can use the same session.
#[derive(Serialize, Deserialize)]
pub(crate) struct Client {
    pub identity: SignedIn,
    pub user: String,
    pub database: String,
    pub settings: ChangedSettings,
}

#[derive(Serialize, Deserialize)]
pub(crate) enum Purpose {
    Read,
    /// The rows can be written to a table, so [`Reply::Started`] must say which topics they come from.
    Write,
    Subscribe {
        position: Option<String>,
        has_periodic_progress: bool,
        is_resumable: bool,
    },
}

/// A [`Request`] or a [`Reply`] as JSON, and its rows as an Arrow IPC stream.
#[derive(Clone)]
pub(crate) struct Message {
    head: Bytes,
    body: Bytes,
}

impl Purpose {
    pub fn window_bytes(&self) -> usize {
        if matches!(self, Self::Subscribe { .. }) { SUBSCRIPTION_WINDOW_BYTES } else { QUERY_WINDOW_BYTES }
    }
}

impl Message {
    pub fn new(head: &impl Serialize) -> Self {
        let head = serde_json::to_vec(head).expect("requests and replies have no maps, so they are valid JSON");
        Self { head: head.into(), body: Bytes::new() }
    }

    pub fn with_rows(self, rows: &RecordBatch) -> Result<Self, SqlError> {
        let mut writer = StreamWriter::try_new(Vec::new(), rows.schema_ref()).map_err(to_sql_error)?;
        writer.write(rows).map_err(to_sql_error)?;

        let body = writer.into_inner().map_err(to_sql_error)?;
        if body.len() > PART_BYTES_MAX {
            let message = format!("rows of {} bytes are too large to be sent to another member", body.len());
            return Err(SqlError::new(sqlstate::PROGRAM_LIMIT_EXCEEDED, message).with_hint("select smaller values"));
        }
        Ok(Self { body: body.into(), ..self })
    }

    /// Adds one row with a column for each parameter.
    pub fn with_parameters(self, parameters: &[ScalarValue]) -> Result<Self, SqlError> {
        if parameters.is_empty() {
            return Ok(self);
        }
        let columns = parameters.iter().map(|value| value.to_array().map(|column| ("", column, true)));
        let columns = columns.collect::<Result<Vec<_>, _>>().map_err(to_sql_error)?;
        self.with_rows(&RecordBatch::try_from_iter_with_nullable(columns).map_err(to_sql_error)?)
    }

    pub fn head<T: DeserializeOwned>(&self) -> Result<T, SqlError> {
        serde_json::from_slice(&self.head).map_err(|_| unexpected())
    }

    pub fn rows(&self) -> Result<RecordBatch, SqlError> {
        let mut reader = StreamReader::try_new(&self.body[..], None).map_err(to_sql_error)?;
        reader.next().ok_or_else(unexpected)?.map_err(to_sql_error)
    }

    pub fn parameters(&self) -> Result<Vec<ScalarValue>, SqlError> {
        if self.body.is_empty() {
            return Ok(Vec::new());
        }
        let row = Some(self.rows()?).filter(|row| row.num_rows() == 1).ok_or_else(unexpected)?;
        row.columns().iter().map(|column| ScalarValue::try_from_array(column, 0).map_err(to_sql_error)).collect()
    }

    /// How much of the window a reply occupies. The receiver withholds less than a quarter of the window, so a reply of
    /// any size can be sent once the earlier ones were taken.
    pub fn cost(&self, window_bytes: usize) -> usize {
        (self.head.len() + self.body.len()).min(window_bytes / 4)
    }
}

/// Reads the next message. Not cancel safe.
pub(crate) async fn read(socket: &mut (impl AsyncRead + Unpin)) -> io::Result<(CallId, Message)> {
    let call = socket.read_u64().await?;
    let head = read_part(socket).await?;
    let body = read_part(socket).await?;
    Ok((call, Message { head, body }))
}

async fn read_part(socket: &mut (impl AsyncRead + Unpin)) -> io::Result<Bytes> {
    let length = socket.read_u32().await? as usize;
    if length > PART_BYTES_MAX {
        return Err(io::ErrorKind::InvalidData.into());
    }
    let mut part = vec![0; length];
    socket.read_exact(&mut part).await?;
    Ok(part.into())
}

/// Writes the queued messages until all senders are dropped. The windows of the calls limit the queue.
pub(crate) async fn write_all(
    socket: impl AsyncWrite + Unpin,
    mut queue: mpsc::UnboundedReceiver<(CallId, Message)>,
) -> io::Result<()> {
    let mut socket = BufWriter::new(socket);
    while let Some((call, Message { head, body })) = queue.recv().await {
        socket.write_u64(call).await?;
        for part in [head, body] {
            socket.write_u32(part.len() as u32).await?;
            socket.write_all(&part).await?;
        }
        if queue.is_empty() {
            socket.flush().await?;
        }
    }
    Ok(())
}

pub(crate) fn unexpected() -> SqlError {
    SqlError::internal("another member has sent an unexpected message for a forwarded query")
        .with_hint("check that all members run the same release")
}
