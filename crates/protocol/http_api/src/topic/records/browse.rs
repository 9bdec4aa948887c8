//! The HTTP route that reads, searches or follows the records of a topic.
//!
//! A search can scan a large topic, so the response is streamed as lines of JSON: records, with lines about the
//! progress between them. The last line has a *cursor* with the offset in each partition, from which a later request
//! can continue.
//!
//! The work is done in short steps on a few threads. It stops when the client disconnects or loses its right to read.
//!
//! `TopicApi` (`topic.rs`) looks up topics for a client, and `ends` returns the offsets at which a partition starts and
//! ends. A `Merge` (`merge.rs`) reads a range of each partition, and returns the records in the order of their
//! timestamps. One `step` of it can return no record although it is not finished. `Codecs` decodes keys and values by
//! their schemas.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::sync::{Arc, LazyLock};
use std::time::{Duration, Instant};

use axum::body::Body;
use axum::response::{IntoResponse, Response};
use daybook_auth::{Operation, Resource};
use daybook_catalog::Topic;
use daybook_handle::Watch;
use daybook_listen::UploadBudget;
use daybook_listen::route::{Client, Json, Path, Problem, Query, State, blocking};
use futures::stream;
use serde::{Deserialize, Serialize};
use tokio::sync::{Semaphore, mpsc};
use tokio::time::{sleep, timeout};
use utoipa::{IntoParams, ToSchema};

use super::merge::{BUFFERED_BYTES_MAX, Merge};
use super::record_json::ShownRecord;
use super::schemas::Codecs;
use crate::topic::{TopicApi, select_partitions, unavailable, unknown_topic};

pub const MEDIA_TYPE: &str = "application/x-ndjson";
const RECORDS_DEFAULT: usize = 50;
const RECORDS_MAX: usize = 10_000;
const STEP_TIME: Duration = Duration::from_millis(50);
const STEP_BYTES: usize = 256 * 1024;
/// A client that follows an idle topic receives a progress line this often.
const KEEP_ALIVE: Duration = Duration::from_secs(10);
/// With more partitions, a cursor names only those that were read, so that it fits into a URL.
const CURSOR_PARTITIONS_MAX: usize = 256;
const USER_STREAMS_MAX: usize = 32;

static THREADS: Semaphore = Semaphore::const_new(4);
static MEMORY: LazyLock<UploadBudget> = LazyLock::new(|| UploadBudget::new(USER_STREAMS_MAX * BUFFERED_BYTES_MAX));

#[derive(Deserialize, IntoParams)]
pub struct Selection {
    /// `newest` reads backwards, and is the default. With `follow`, the default is `end`.
    #[param(inline)]
    from: Option<Beginning>,
    /// Read forwards from this offset.
    offset: Option<i64>,
    /// Read forwards from this time, in milliseconds since 1970.
    time_ms: Option<i64>,
    /// Continue an earlier request that had the same parameters.
    cursor: Option<String>,
    /// Read only this partition.
    partition: Option<i32>,
    /// The maximum number of records: 50 by default, and unlimited with `follow`.
    #[param(minimum = 1, maximum = 10_000)]
    limit: Option<usize>,
    /// Only records whose decoded key, value or headers contain this text. Case is ignored.
    search: Option<String>,
    /// Wait for new records at the end.
    #[serde(default)]
    follow: bool,
    /// With `follow`: do not wait, but end with a cursor for the records that come later.
    #[serde(default)]
    poll: bool,
}

#[derive(Clone, Copy, Deserialize, ToSchema)]
#[serde(rename_all = "lowercase")]
enum Beginning {
    Newest,
    Oldest,
    End,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Start {
    Backwards,
    /// Or the nearest offset that exists.
    Offset(i64),
    Time(i64),
}

/// `scanned` and `total` count offsets. A complete response ends with `end` or `problem`.
#[derive(Serialize, ToSchema)]
#[serde(tag = "type", rename_all = "lowercase")]
pub enum RecordLine {
    Record(Box<ShownRecord>),
    Progress { scanned: u64, total: u64 },
    End { scanned: u64, total: u64, cursor: Option<String> },
    Problem { detail: String },
}

/// Offsets by partition number.
type Positions = BTreeMap<i32, i64>;

struct Scan {
    api: TopicApi,
    topic: Arc<Topic>,
    selection: Selection,
    merge: Merge,
    codecs: Codecs,
    /// The starting offsets of the partitions that the request's cursor did not name. The next cursor can omit a
    /// partition that is still there, because the same parameters select that start again.
    implied: Positions,
    records_left: usize,
}

pub async fn stream(
    State(api): State<TopicApi>,
    client: Client,
    Path(name): Path<String>,
    Query(selection): Query<Selection>,
) -> Result<Response, Problem> {
    let topic = api.topic(&client, Operation::Read, &name).await?;
    // The budget type for uploads also serves here, to limit the buffers of each user's open reads.
    let mut memory = MEMORY.begin(client.name());
    memory
        .resize(BUFFERED_BYTES_MAX)
        .map_err(|_| Problem::too_many_requests("this user has too many open reads of records; close some"))?;

    let mut stopping = api.stopping.clone();
    let codecs = Codecs::new(api.shards.of_metadata().clone(), client.0.clone());
    let scan = in_turn(move || Scan::new(api, topic, selection, codecs)).await?;

    let (sender, mut chunks) = mpsc::channel(1);
    tokio::spawn(async move {
        let topic = Resource::topic(&name);
        let result = tokio::select! {
            biased;
            () = sender.closed() => Ok(()),
            () = client.lost(|client| client.allows(Operation::Read, topic)) => Err(client.deny(Operation::Read, topic).into()),
            _ = stopping.wait_for(|stopping| *stopping) => Err(unavailable("the server is stopping")),
            result = scan.send_all(&sender) => result,
        };

        drop(memory);
        if let Err(problem) = result {
            let _ = sender.send(RecordLine::Problem { detail: problem.detail().to_owned() }.encode()).await;
        }
    });

    let body = stream::poll_fn(move |context| chunks.poll_recv(context).map(|chunk| chunk.map(Ok::<_, Infallible>)));
    // A buffering proxy would delay the lines.
    let head = [("content-type", MEDIA_TYPE), ("cache-control", "no-store"), ("x-accel-buffering", "no")];
    Ok((head, Body::from_stream(body)).into_response())
}

pub async fn one(
    State(api): State<TopicApi>,
    client: Client,
    Path((name, index, offset)): Path<(String, i32, i64)>,
) -> Result<Response, Problem> {
    let topic = api.topic(&client, Operation::Read, &name).await?;
    let mut partitions = select_partitions(&topic, Some(index))?;
    partitions.retain(|id| (0..api.ends(*id).stable_offset.0).contains(&offset));

    in_turn(move || {
        let ranges = partitions.into_iter().map(|id| (id, offset..offset + 1)).collect();
        let mut merge = Merge::new(api.shards.of_topic(topic.id).clone().into(), ranges, false);
        while !merge.is_finished() {
            if let Some(found) = merge.step().map_err(unavailable)? {
                // Serialized on this thread, because the record can be very large.
                let mut codecs = Codecs::new(api.shards.of_metadata().clone(), client.0);
                return Ok(Json(ShownRecord::new(found, &mut codecs)).into_response());
            }
        }
        Err(Problem::not_found(
            "unknown-record",
            format!("partition {index} has no committed record at offset {offset}"),
        ))
    })
    .await
}

/// Limits how many threads read and decode records at a time.
pub async fn in_turn<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, Problem> + Send + 'static,
) -> Result<T, Problem> {
    let turn = THREADS.acquire().await;
    blocking(move || {
        let _turn = turn;
        work()
    })
    .await?
}

impl Scan {
    fn new(api: TopicApi, topic: Arc<Topic>, mut selection: Selection, codecs: Codecs) -> Result<Self, Problem> {
        let records_left = selection.limit()?;
        let cursor = selection.cursor()?;
        selection.search = selection.search.map(|text| text.to_lowercase());

        let merge = open(&api, &topic, selection.partition, selection.start()?, &cursor)?;
        let implied = merge.positions().filter(|(index, _)| !cursor.contains_key(index)).collect();
        Ok(Self { api, topic, selection, merge, codecs, implied, records_left })
    }

    async fn send_all(mut self, chunks: &mpsc::Sender<Vec<u8>>) -> Result<(), Problem> {
        loop {
            let (lines, idle);
            ((lines, idle), self) = in_turn(move || Ok((self.step()?, self))).await?;
            if chunks.send(lines).await.is_err() || self.is_finished() {
                return Ok(());
            }

            // The pause collects the records of a busy topic.
            if self.merge.is_finished() {
                sleep(STEP_TIME).await;
            }
            if let Some(mut watch) = idle {
                let _ = timeout(KEEP_ALIVE, watch.changed()).await;
            }
        }
    }

    /// Reads for a short time, and returns the lines to send. If the client follows the topic and there is nothing to
    /// read, it also returns a watch that reports new records.
    fn step(&mut self) -> Result<(Vec<u8>, Option<Watch>), Problem> {
        let idle = if self.selection.follow && self.merge.is_finished() { self.extend()? } else { None };

        let mut lines = Vec::new();
        let deadline = Instant::now() + STEP_TIME;
        while !self.merge.is_finished()
            && self.records_left > 0
            && lines.len() < STEP_BYTES
            && Instant::now() < deadline
        {
            let Some(found) = self.merge.step().map_err(unavailable)? else { continue };
            let mut record = ShownRecord::new(found, &mut self.codecs);
            if self.selection.search.as_ref().is_none_or(|wanted| record.contains(wanted)) {
                record.truncate();
                lines.extend(RecordLine::Record(record.into()).encode());
                self.records_left -= 1;
            }
        }

        let Merge { scanned, total, .. } = self.merge;
        let last = match self.is_finished() {
            true => RecordLine::End { scanned, total, cursor: self.cursor() },
            false => RecordLine::Progress { scanned, total },
        };
        lines.extend(last.encode());
        Ok((lines, idle))
    }

    /// Adds the records and partitions that are new. The watch begins first, so that it misses nothing.
    fn extend(&mut self) -> Result<Option<Watch>, Problem> {
        let catalog = self.api.shards.catalog();
        let partition = self.selection.partition;
        let topic = catalog.topic_by_id(self.topic.id).ok_or_else(|| unknown_topic(self.topic.name.as_str()))?;
        let watch = self.api.shards.of_topic(topic.id).watch(&select_partitions(topic, partition)?);

        let scanned = self.merge.scanned;
        // Known partitions continue at their positions. `Start::Offset(0)` applies only to new ones, which are read
        // from their start.
        self.merge = open(&self.api, topic, partition, Start::Offset(0), &self.merge.positions().collect())?;
        self.merge.scanned = scanned;
        self.merge.total = self.merge.total.saturating_add(scanned);
        Ok(self.merge.is_finished().then_some(watch))
    }

    fn is_finished(&self) -> bool {
        self.records_left == 0 || (self.merge.is_finished() && (!self.selection.follow || self.selection.poll))
    }

    fn cursor(&self) -> Option<String> {
        let names_all = self.selection.follow || self.implied.len() <= CURSOR_PARTITIONS_MAX;
        let named =
            self.merge.positions().filter(|(index, offset)| names_all || self.implied.get(index) != Some(offset));

        let pairs: Vec<_> = named.map(|(index, offset)| format!("{index}-{offset}")).collect();
        (self.selection.follow || !self.merge.is_finished()).then(|| pairs.join("."))
    }
}

fn open(
    api: &TopicApi,
    topic: &Topic,
    partition: Option<i32>,
    start: Start,
    cursor: &Positions,
) -> Result<Merge, Problem> {
    let mut ranges = Vec::new();
    for id in select_partitions(topic, partition)? {
        let ends = api.ends(id);
        let first = ends.start_offset.0;
        // The stable offset is where the first open transaction begins, so nothing uncommitted is shown.
        let end = ends.stable_offset.0;
        let position = match (cursor.get(&id.index.0), start) {
            (Some(&offset), _) | (None, Start::Offset(offset)) => offset,
            (None, Start::Backwards) => end,
            (None, Start::Time(time_ms)) => api.offset_at(id, time_ms)?,
        };

        let position = position.min(ends.end_offset.0).max(first);
        ranges.push((id, if start == Start::Backwards { first..position.min(end) } else { position..end }));
    }
    Ok(Merge::new(api.shards.of_topic(topic.id).clone().into(), ranges, start == Start::Backwards))
}

impl Selection {
    fn start(&self) -> Result<Start, Problem> {
        match (self.from, self.offset, self.time_ms) {
            (None | Some(Beginning::Newest), None, None) if !self.follow => Ok(Start::Backwards),
            (Some(Beginning::Newest), None, None) => {
                Err(Problem::malformed("follow cannot read backwards; use from=end"))
            }
            (None | Some(Beginning::End), None, None) => Ok(Start::Offset(i64::MAX)),
            (Some(Beginning::Oldest), None, None) => Ok(Start::Offset(0)),
            (None, Some(offset), None) => Ok(Start::Offset(offset)),
            (None, None, Some(time_ms)) => Ok(Start::Time(time_ms)),
            _ => Err(Problem::malformed("give only one of from, offset and time_ms")),
        }
    }

    fn limit(&self) -> Result<usize, Problem> {
        match self.limit {
            None if self.follow => Ok(usize::MAX),
            None => Ok(RECORDS_DEFAULT),
            Some(limit @ 1..=RECORDS_MAX) => Ok(limit),
            Some(limit) => {
                Err(Problem::malformed(format!("limit={limit}: a number from 1 to {RECORDS_MAX} is expected")))
            }
        }
    }

    fn cursor(&self) -> Result<Positions, Problem> {
        let pairs = self.cursor.iter().flat_map(|text| text.split('.')).map(|pair| {
            let (index, offset) = pair.split_once('-')?;
            index.parse().ok().zip(offset.parse().ok())
        });
        pairs
            .collect::<Option<_>>()
            .ok_or_else(|| Problem::malformed("the cursor is not valid; use the one in the last line of a response"))
    }
}

impl RecordLine {
    fn encode(&self) -> Vec<u8> {
        let mut line = serde_json::to_vec(self).expect("all keys are text");
        line.push(b'\n');
        line
    }
}
