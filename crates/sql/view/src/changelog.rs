//! Writes a view's changes to a compacted topic. The last record of a key holds its row; a tombstone means that it has
//! none.
//!
//! Changes are written exactly once. Each step is one proposal, and so one atomic entry, which includes the view's new
//! position. A runner that opens an older checkpoint reads the topic's last position, advances to it without writing,
//! and writes from there. See docs/decisions.
//!
//! Only the leader writes. Other members maintain the view without writing: see [`follower`].

mod follower;
mod reconcile;

use std::collections::BTreeMap;
use std::sync::atomic::Ordering;
use std::time::Instant;

use bytes::{Buf, BufMut, Bytes, BytesMut};
use daybook_command::{AppendBatch, AppendRefusal, Appended, CreateTopic, ProposeError, TopicRefusal};
use daybook_record::{BatchBuilder, Compression, Record, RecordHeader, batches, decode, partition_of_key};
use daybook_shards::ShardClient;
use daybook_types::{Lsn, Offset, PartitionId, PartitionIndex, Term, TimestampMs, TopicId, TopicName};
use daybook_value::{JsonRows, JsonStyle};

use crate::position::Position;
use crate::row_codec::EncodedChanges;
use crate::runner::{RunError, Runner};
use crate::step::{Goal, Live, cannot_encode, state_failed};

/// On every record: the LSN at which it is valid. Absent while the view is between LSNs.
const LSN_HEADER: &[u8] = b"daybook-lsn";
/// The multiplicity of a row that occurs more than once in the view.
const COUNT_HEADER: &[u8] = b"daybook-count";
/// On the first record of each batch: the view that wrote it, and the view's new position.
const VIEW_HEADER: &[u8] = b"daybook-view";
const HEADER_VERSION: u8 = 1;

/// How many trailing offsets of a partition each successive attempt searches for a position.
const SEARCHED: [i64; 4] = [1, 100, 10_000, i64::MAX];

/// The changelog topic and how far it has been written.
pub(crate) struct Changelog {
    /// `None` while this node does not lead.
    writer: Option<Writer>,
    name: String,
    partitions: i32,
    version: Lsn,
    /// Entries written.
    emitted: u64,
    /// The last entry in the topic, if it is ahead of the checkpoint.
    ahead: Option<Emitted>,
    /// When a checkpoint last had to be skipped because the topic was behind.
    postponed: Option<Instant>,
    /// Whether the topic can contain rows from before a rebuild: see [`reconcile`].
    may_differ: bool,
}

struct Writer {
    term: Term,
    /// Fenced to `term`.
    shard: ShardClient,
    topic: TopicId,
}

/// The view progress recorded in a changelog entry.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Emitted {
    version: Lsn,
    sequence: u64,
    is_exact: bool,
    position: Position,
}

impl Changelog {
    /// The leader creates the topic if needed and finds its last position.
    pub fn open(runner: &Runner, name: &str, partitions: i32, emitted: u64) -> Result<Self, RunError> {
        let (name, version) = (name.to_owned(), runner.version);
        let mut changelog =
            Self { writer: None, name, partitions, version, emitted, ahead: None, postponed: None, may_differ: false };
        if changelog.start_writing(runner)? {
            changelog.ahead = changelog.last_entry(runner)?.filter(|last| last.sequence > emitted);
        }
        changelog.may_differ = was_redefined(runner) || (emitted == 0 && changelog.last_entry(runner)?.is_some());
        changelog.may_differ |= runner.shared.copies.load(Ordering::Acquire) > 0;
        Ok(changelog)
    }

    /// Returns false if this node does not lead.
    fn start_writing(&mut self, runner: &Runner) -> Result<bool, RunError> {
        self.writer = None;
        let Some(term) = runner.shard.leads().map(|leadership| leadership.term) else { return Ok(false) };
        let shard = runner.shard.fenced(term);
        let Some(topic) = make_topic(&shard, &self.name, self.partitions)? else { return Ok(false) };
        self.partitions = shard.catalog().topic_by_id(topic).ok_or_else(|| self.gone())?.partitions;
        self.writer = Some(Writer { term, shard, topic });
        Ok(true)
    }

    /// The latest entry of this view in any partition of the topic.
    fn last_entry(&self, runner: &Runner) -> Result<Option<Emitted>, RunError> {
        let catalog = runner.shard.catalog();
        let mut found = Vec::new();
        for partition in catalog.topic(&self.name).into_iter().flat_map(|topic| topic.partition_ids()) {
            found.extend(last_emitted(runner, partition, runner.version)?);
        }
        Ok(found.into_iter().max_by_key(|entry| entry.sequence))
    }

    /// Writes the entry with the sequence `self.emitted`. If the term has ended, the next leader writes it.
    fn append(&mut self, commands: Vec<AppendBatch>) -> Result<(), RunError> {
        let Some(writer) = &self.writer else { return Ok(()) };
        match futures::executor::block_on(writer.shard.propose_all(commands)) {
            Err(ProposeError::NotLeader | ProposeError::Unknown) => {
                self.writer = None;
                Ok(())
            }
            applied => check_appended(self, applied),
        }
    }

    pub fn emitted(&self) -> u64 {
        self.emitted
    }

    fn gone(&self) -> RunError {
        RunError::Stalled(format!(
            "its changelog topic \"{}\" was deleted; drop the view and create it again to rewrite the topic",
            self.name
        ))
    }

    fn header(&self, position: &Position, is_exact: bool) -> Bytes {
        let mut out = BytesMut::new();
        out.put_u8(HEADER_VERSION);
        out.put_u64(self.version.0);
        out.put_u64(self.emitted);
        out.put_u8(is_exact.into());
        out.put_slice(&position.encode());
        out.freeze()
    }
}

impl Emitted {
    fn of(record: &Record) -> Option<Self> {
        let header = record.headers.iter().find(|(name, _)| name == VIEW_HEADER)?;
        let mut bytes = header.1.clone()?;
        if bytes.try_get_u8().ok()? != HEADER_VERSION {
            return None;
        }
        Some(Self {
            version: Lsn(bytes.try_get_u64().ok()?),
            sequence: bytes.try_get_u64().ok()?,
            is_exact: bytes.try_get_u8().ok()? != 0,
            position: Position::decode(bytes).ok()?,
        })
    }
}

impl Live<'_> {
    /// Advances the view to the topic's position without writing.
    pub fn resume_changelog(&mut self) -> Result<(), RunError> {
        let Some(ahead) = self.changelog.as_mut().and_then(|changelog| changelog.ahead.take()) else { return Ok(()) };
        tracing::info!(view = %self.runner.shared.name, from = %self.position.lsn, to = %ahead.position.lsn,
            "view advances to the position of its changelog topic");
        if !ahead.position.includes(&self.position) {
            return Err(RunError::Rebuild(
                "another member wrote its changelog topic at a position before its checkpoint".to_owned(),
            ));
        }
        self.find_topics()?;
        let cut = ahead.position.to_cut();
        let changelog = self.changelog.take();
        let went = self.advance(Goal { cut: &cut, is_exact: ahead.is_exact, skips_lsns: true });
        self.changelog = changelog;
        went.map_err(|error| match error {
            RunError::Reopen(reason) => RunError::InputLost(format!(
                "the state that its changelog topic reflects is no longer available ({reason}); drop the view and \
                 create it again with another topic"
            )),
            error => error,
        })?;
        if let Some(changelog) = &mut self.changelog {
            changelog.emitted = ahead.sequence;
        }
        Ok(())
    }

    /// Writes what a step changed, if the view has a topic.
    pub fn emit(&mut self, changes: &EncodedChanges, is_exact: bool) -> Result<(), RunError> {
        let changelog =
            self.changelog.as_ref().filter(|changelog| changelog.writer.is_some() && !changes.batch.is_empty());
        let Some(&Changelog { partitions, .. }) = changelog else { return Ok(()) };
        let rows = self.last_rows(changes)?.into_iter().map(|row| (partition_of_key(&row.key, partitions), row));
        self.write_rows(rows.collect(), is_exact)
    }

    /// Writes the rows as one entry, unless the term has ended.
    fn write_rows(&mut self, rows: Vec<(PartitionIndex, LastRow)>, is_exact: bool) -> Result<(), RunError> {
        let Some(changelog) = self.changelog.as_mut().filter(|_| !rows.is_empty()) else { return Ok(()) };
        let Some(Writer { topic, .. }) = changelog.writer else { return Ok(()) };
        changelog.emitted += 1;
        let position = changelog.header(&self.position, is_exact);
        let time = if self.position.time > TimestampMs(0) { self.position.time } else { self.runner.now() };
        let lsn = is_exact.then(|| Bytes::from(self.position.lsn.to_string()));
        let mut out: BTreeMap<PartitionId, BatchBuilder> = BTreeMap::new();
        for (index, row) in rows {
            let partition = PartitionId { topic, index };
            let batch = out.entry(partition).or_insert_with(|| BatchBuilder::new(Compression::None));
            let mut headers: Vec<RecordHeader> = Vec::new();
            if let Some(lsn) = &lsn {
                headers.push((Bytes::from_static(LSN_HEADER), Some(lsn.clone())));
            }
            if row.count > 1 {
                headers.push((Bytes::from_static(COUNT_HEADER), Some(row.count.to_string().into())));
            }
            if batch.is_empty() {
                headers.push((Bytes::from_static(VIEW_HEADER), Some(position.clone())));
            }
            let value = (row.count > 0).then_some(row.value.as_bytes());
            batch.push(time, Some(&row.key[..]), value, &headers);
        }
        let mut commands = Vec::with_capacity(out.len());
        for (partition, batch) in out {
            let batch = batch.build().map_err(|error| {
                RunError::Stalled(format!(
                    "a change is too large for a record batch: {error}; drop the view and create it without the topic \
                     option"
                ))
            })?;
            commands.push(AppendBatch { partition, batch });
        }
        changelog.append(commands)
    }

    /// The current row of each key that `changes` affect.
    fn last_rows(&self, changes: &EncodedChanges) -> Result<Vec<LastRow>, RunError> {
        let codec = &self.codec;
        let all: Vec<usize> = (0..codec.schema().fields().len()).collect();
        let EncodedChanges { batch: changes, rows: encoded } = changes;
        let json =
            |columns: &[usize]| JsonRows::new(&changes.rows, columns, JsonStyle::Changelog).map_err(cannot_encode);
        let (keys, values) = (json(codec.key_columns().unwrap_or(&all))?, json(&all)?);
        let kept = self.runner.shared.kept.read();
        let kept = kept.as_ref().expect("the view is open while it is followed");
        let mut rows: BTreeMap<_, LastRow> = BTreeMap::new();
        for (index, weight) in changes.weights.iter().enumerate() {
            let place = encoded.place(index);
            let is_last = *weight > 0 || !rows.contains_key(&place);
            if !is_last {
                continue;
            }
            let standing = kept.result.get(&place).map_err(state_failed)?;
            let own = standing.iter().find(|(row, _)| **row == *encoded.row(index));
            if own.is_none() && !standing.is_empty() {
                // The replacement row is handled in its own iteration.
                continue;
            }
            let count = own.map_or(0, |(_, count)| *count);
            let key = keys.object(index).map_err(cannot_encode)?;
            let value = if count > 0 { values.object(index).map_err(cannot_encode)? } else { String::new() };
            rows.insert(place, LastRow { key: key.into(), value, count });
        }
        Ok(rows.into_values().collect())
    }
}

struct LastRow {
    key: Bytes,
    value: String,
    /// The row's multiplicity; 0 means deleted.
    count: i64,
}

/// Whether a dependency of the view has changed since the view was created.
fn was_redefined(runner: &Runner) -> bool {
    runner.shard.definitions().get(&runner.shared.name).is_some_and(|view| view.created < runner.version)
}

fn check_appended(
    changelog: &Changelog,
    applied: Result<Vec<Result<Appended, AppendRefusal>>, ProposeError>,
) -> Result<(), RunError> {
    if applied == Err(ProposeError::DiskFull) {
        return Err(RunError::Blocked("its changelog topic can't be written because the disk is full".to_owned()));
    }
    let applied = applied.map_err(|error| {
        RunError::Stalled(format!(
            "its changelog topic can't be written: {error}; the view resumes when the server is restarted"
        ))
    })?;
    for outcome in applied {
        match outcome {
            Ok(_) => {}
            Err(AppendRefusal::UnknownPartition { .. }) => {
                return Err(changelog.gone());
            }
            Err(refusal) => {
                return Err(RunError::Stalled(format!(
                    "its changelog topic can't be written: {refusal}; drop the view and create it again with \
                     another topic"
                )));
            }
        }
    }
    Ok(())
}

/// Creates the topic if needed. The command is also a barrier: it is applied after all earlier proposals, so none of
/// them can reach the topic later.
///
/// Returns `None` if the term has ended.
fn make_topic(shard: &ShardClient, name: &str, partitions: i32) -> Result<Option<TopicId>, RunError> {
    let legal = TopicName::new(name).map_err(|error| {
        RunError::Stalled(format!(
            "\"{name}\" is not a valid changelog topic name: {error}; drop the view and create it with another topic"
        ))
    })?;
    let id = TopicId(uuid::Uuid::new_v4());
    let configs = vec![("cleanup.policy".to_owned(), "compact".to_owned())];
    let create = CreateTopic { id, name: legal, partitions, configs };
    let applied = futures::executor::block_on(shard.propose(create));
    if matches!(applied, Err(ProposeError::NotLeader | ProposeError::Unknown)) {
        return Ok(None);
    }
    let applied = applied.map_err(|error| {
        RunError::Stalled(format!(
            "its changelog topic can't be created: {error}; the view resumes when the server is restarted"
        ))
    })?;
    futures::executor::block_on(shard.wait_applied(applied.lsn));
    match applied.answer {
        Ok(()) => Ok(Some(id)),
        Err(TopicRefusal::Exists { id, .. }) => Ok(Some(id)),
        Err(refusal) => Err(RunError::Stalled(format!(
            "its changelog topic \"{name}\" can't be created: {refusal}; drop the view and create it with another \
             topic"
        ))),
    }
}

/// The last entry that this version of the view wrote to a partition.
fn last_emitted(runner: &Runner, partition: PartitionId, version: Lsn) -> Result<Option<Emitted>, RunError> {
    let Some(ends) = runner.shard.partition(partition) else { return Ok(None) };
    for searched in SEARCHED {
        let from = ends.start_offset.max(Offset(ends.end_offset.0.saturating_sub(searched)));
        let found = latest_from(runner, partition, from, ends.end_offset, version)
            .map_err(|cause| RunError::Blocked(format!("its changelog topic can't be read: {cause}")))?;
        if found.is_some() || from == ends.start_offset {
            return Ok(found);
        }
    }
    Ok(None)
}

fn latest_from(
    runner: &Runner,
    partition: PartitionId,
    from: Offset,
    end: Offset,
    version: Lsn,
) -> Result<Option<Emitted>, daybook_shards::QueryError> {
    let (mut next, mut latest) = (from, None::<Emitted>);
    while next < end {
        let fetched = runner.shard.batches(partition, next..end)?;
        let after = fetched.next_offset;
        for batch in batches(fetched.batches) {
            for record in decode(&batch?.1)?.records {
                let found = Emitted::of(&record).filter(|found| found.version == version);
                if let Some(found) =
                    found.filter(|found| latest.as_ref().is_none_or(|last| found.sequence > last.sequence))
                {
                    latest = Some(found);
                }
            }
        }
        if after <= next {
            break;
        }
        next = after;
    }
    Ok(latest)
}
