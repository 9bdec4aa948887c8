//! Keeps one connection to a target in step with the log: announces writes, parks refused rows, and commits.
//!
//! In a busy sink, one entry both confirms a commit and announces the next write.

use std::collections::BTreeMap;
use std::time::Duration;

use arrow::array::{RecordBatch, UInt32Array};
use arrow::compute::take_record_batch;
use daybook_command::{DefinitionId, NeededRecords, SinkChange};
use daybook_lifecycle::DefinitionVersions;
use daybook_shards::Cut;
use daybook_sink::{SinkOptions, SinkState};
use daybook_sink_target::{
    Epoch, Origin, ParkedAppend, RefusedRow, SinkBatch, SinkPosition, Target, TargetError, WriteVersion,
};
use daybook_types::{Lsn, Offset, TopicId};
use daybook_view::{FollowUps, RowKeys, Views};
use tokio::time::{Instant, sleep, sleep_until};
use uuid::Uuid;

use crate::fault::{Fault, check_owner_rights};
use crate::parking::{Parked, Parking, RowId};
use crate::progress::{Basis, Progress, SinkLog, from_json, to_json};

/// The least time between the starts of two rounds. It limits the entries that a sink adds to the log.
const ROUND_MIN: Duration = Duration::from_millis(10);
/// How often an idle sink looks for requests while other entries are written.
const REQUEST_INTERVAL: Duration = Duration::from_millis(50);
const IDLE_INTERVAL: Duration = Duration::from_secs(1);

/// A target that this node has claimed.
pub(crate) struct Connection {
    pub target: Box<dyn Target>,
    pub log: SinkLog,
    pub views: Views,
    pub definition: DefinitionId,
    pub sink: Uuid,
    pub reloads: u64,
    pub versions: DefinitionVersions,
    pub keys: RowKeys,
    pub options: SinkOptions,
    pub epoch: Epoch,
    /// What the target had committed.
    pub found: Option<SinkPosition>,
}

pub(crate) struct Writer {
    pub connection: Connection,
    pub progress: Progress,
    pub parking: Parking,
    /// How far the input was written or parked.
    pub position: SinkPosition,
    /// The input of appends.
    topic: Option<TopicId>,
    /// What the log has.
    saved: Progress,
    version: WriteVersion,
    /// The time of the first write since the last commit, and the rows since then.
    uncommitted: Option<(Instant, u64)>,
    requests: Requests,
    round_started: Instant,
    checked_idle: Instant,
    state: SinkState,
}

/// The requests in the log, as of `seen`.
struct Requests {
    seen: Lsn,
    flush: Lsn,
    parked_edited: Lsn,
}

impl Writer {
    /// Finds the position at which to continue. For upserts, `progress.committed` is `None` if a load must follow.
    pub async fn resume(mut connection: Connection, input: u64, topic: Option<TopicId>) -> Result<Self, Fault> {
        let (stored, epoch) = (connection.log.stored(), connection.epoch);
        let mut progress: Progress = from_json(&stored.progress)?;
        let found =
            if connection.target.stores_position() { connection.found.take() } else { progress.committed.clone() };
        let mut found = found.filter(|found| found.sink == connection.sink);
        let parked_in_target = found.as_mut().map(|found| std::mem::take(&mut found.parked)).unwrap_or_default();
        let mut lost_rows = Vec::new();

        let basis = Some(Basis { input, reloads: connection.reloads });
        let position = match topic {
            Some(_) if progress.basis == basis => {
                let generation = progress.generation;
                let known = progress.committed.as_ref().map(|committed| committed.offsets.clone()).unwrap_or_default();
                let mut position = progress.resume_appends(found.as_ref(), stored.restored_ends.as_deref(), epoch);
                if progress.generation != generation {
                    lost_rows = progress.find_lost_rows(parked_in_target, &known);
                    position.offsets.clone_from(&progress.start);
                }
                Some(position)
            }
            None if progress.basis == basis => progress.resume_upserts(found.as_ref(), stored.restored_ends.is_some()),
            _ => None,
        };
        if position.is_none() {
            progress.begin_generation(epoch);
        }
        let position = position.or_else(|| topic.map(|_| SinkPosition::default()));
        let position = position.map(|position| SinkPosition {
            sink: connection.sink,
            generation: progress.generation,
            ..position
        });
        if let Some((topic, position)) = topic.zip(position.as_ref()) {
            check_offsets(&position.offsets, &connection.log.shard.cut_of(&[topic]))?;
        }
        (progress.epoch, progress.basis, progress.committed) = (epoch, basis, position.clone());

        let mut writer = Self {
            parking: Parking::restore(connection.log.shard.parked_rows(connection.log.name.clone()))?,
            connection,
            progress,
            position: position.unwrap_or_default(),
            topic,
            saved: Progress::default(),
            version: WriteVersion::start_of(epoch),
            uncommitted: None,
            requests: Requests { seen: Lsn(0), flush: stored.flush_requested, parked_edited: stored.parked_edited },
            round_started: Instant::now(),
            checked_idle: Instant::now(),
            state: SinkState::Starting,
        };
        writer.settle_parked(found.map(|found| found.version).unwrap_or_default());
        writer.park_lost_rows(lost_rows)?;
        writer.save().await?;
        Ok(writer)
    }

    /// Parks the rows again that the log has forgotten in a restore.
    fn park_lost_rows(&mut self, rows: Vec<ParkedAppend>) -> Result<(), Fault> {
        let shard = &self.connection.log.shard;
        for row in rows {
            if !self.parking.contains(&RowId::Append(row.origin)) {
                self.parking
                    .park(Parked::lost(row, shard.applied(), shard.now()), &mut self.progress.last_parked_id)?;
            }
        }
        Ok(())
    }

    /// Removes the parked rows that the target's last commit has delivered, and the appends that will be read again.
    fn settle_parked(&mut self, committed: WriteVersion) {
        let (_, delivered) =
            self.progress.delivering.take().filter(|(version, _)| *version <= committed).unwrap_or_default();
        let offsets = &self.position.offsets;
        let is_ahead =
            |origin: Origin| offsets.get(origin.partition.0 as usize).is_none_or(|next| origin.offset.0 >= *next);

        self.parking.deliver_where(|id, parked| {
            delivered.binary_search(&id).is_ok() || parked.origin().map_or(self.topic.is_some(), is_ahead)
        });
        self.parking.remove_delivered();
    }

    /// Call this after choosing the LSN of a round, so that the round includes all retries that were requested before it.
    pub async fn read_requests(&mut self) -> Result<(), Fault> {
        self.check_owner_rights()?;
        let log = &self.connection.log;
        let applied = log.shard.applied();
        if std::mem::replace(&mut self.requests.seen, applied) == applied {
            return Ok(());
        }

        let stored = log.stored();
        self.requests.flush = stored.flush_requested;
        if std::mem::replace(&mut self.requests.parked_edited, stored.parked_edited) != stored.parked_edited {
            self.commit().await?;
            self.save().await?;
            self.parking = Parking::restore(self.connection.log.shard.parked_rows(self.connection.log.name.clone()))?;
        }
        Ok(())
    }

    /// The erasures that the sink can handle at its position.
    pub fn take_follow_ups(&self) -> Option<FollowUps> {
        let Connection { views, log, versions, .. } = &self.connection;
        views.take_follow_ups(&log.name, *versions.get(&log.name)?, self.position.lsn)
    }

    /// Whether a caller waits for a later LSN than the sink has read.
    pub fn is_awaited(&self) -> bool {
        self.requests.flush > self.position.lsn
    }

    pub fn batch_rows_max(&self) -> usize {
        self.connection.target.batch_rows_max().max(1)
    }

    pub fn batch(&self, rows: RecordBatch, lsn: Lsn) -> SinkBatch {
        let (deletes, generation) = (vec![false; rows.num_rows()], self.progress.generation);
        SinkBatch { rows, deletes, counts: Vec::new(), origins: Vec::new(), generation, lsn, version: self.version }
    }

    pub fn next_version(&mut self) -> Result<WriteVersion, Fault> {
        self.version.0 += 1;
        if self.version.epoch() != self.connection.epoch {
            return Err(TargetError::unavailable("the connection has used all its versions").into());
        }
        Ok(self.version)
    }

    /// Writes the rows `chosen` of the batch, and parks those in `refused` and those that the target refuses.
    pub async fn write(
        &mut self,
        batch: &SinkBatch,
        chosen: &[usize],
        mut refused: BTreeMap<usize, String>,
    ) -> Result<(), Fault> {
        for chosen in chosen.chunks(self.batch_rows_max()) {
            self.announce(batch.lsn).await?;
            let part = SinkBatch { version: self.next_version()?, ..select(batch, chosen)? };
            assert!(part.lsn <= self.saved.sent, "a row is sent only after the log has announced its LSN");
            let answer = self.connection.target.write(&part).await?;
            if let Some(refusal) = answer.iter().find(|refusal| refusal.row >= chosen.len()) {
                let problem = format!("the target has refused row {} of a batch of {} rows", refusal.row, chosen.len());
                return Err(TargetError::Invalid(problem).into());
            }

            self.note_written(chosen.len().saturating_sub(answer.len()));
            refused.extend(
                answer
                    .into_iter()
                    .map(|refusal| (chosen[refusal.row], self.connection.options.redact(&refusal.reason))),
            );
        }

        // A target that never waits must not keep the sink from being stopped.
        tokio::task::yield_now().await;
        if refused.is_empty() { Ok(()) } else { self.park(batch, refused) }
    }

    pub fn has_uncommitted_writes(&self) -> bool {
        self.uncommitted.is_some()
    }

    /// Makes a commit necessary.
    pub fn note_written(&mut self, rows: usize) {
        self.uncommitted.get_or_insert((Instant::now(), 0)).1 += rows as u64;
    }

    fn park(&mut self, batch: &SinkBatch, refused: BTreeMap<usize, String>) -> Result<(), Fault> {
        let batch = select(batch, &Vec::from_iter(refused.keys().copied()))?;
        let (keys, order_keys) = (self.connection.keys.of(&batch.rows)?, self.order_keys(&batch)?);
        let (json, time) = (batch.json().ok(), self.connection.log.shard.now());

        for (row, (key, reason)) in keys.into_iter().zip(refused.into_values()).enumerate() {
            let parked = Parked {
                row: batch.origins.get(row).map_or(RowId::Upsert(key), |origin| RowId::Append(*origin)),
                order_key: order_keys[row],
                is_waiting: reason == RefusedRow::WAITING,
                is_delete: batch.deletes[row],
                lsn: batch.lsn,
                time,
                shown: json.as_ref().and_then(|json| json.object(row).ok()).unwrap_or_else(|| "{}".to_owned()),
                reason,
            };
            self.parking.park(parked, &mut self.progress.last_parked_id)?;
        }
        Ok(())
    }

    /// For each row, a hash of its key if it is an append and has one.
    pub fn order_keys(&self, batch: &SinkBatch) -> Result<Vec<Option<u128>>, Fault> {
        let keys = &self.connection.keys;
        let has_key =
            |row| self.topic.is_some() && keys.columns().iter().any(|column| batch.rows.column(*column).is_valid(row));
        let encoded = keys.of(&batch.rows)?.into_iter().enumerate();
        Ok(encoded.map(|(row, key)| has_key(row).then(|| xxhash_rust::xxh3::xxh3_128(&key))).collect())
    }

    /// Commits if that is due. `has_read` is whether the round has consumed any input.
    pub async fn end_round(&mut self, has_read: bool) -> Result<(), Fault> {
        let committed = self.progress.committed.as_ref().map(|committed| committed.lsn);
        let is_requested = committed < Some(self.requests.flush) && !self.is_awaited();
        if is_requested || self.commit_time().map_or(has_read, |time| time <= Instant::now()) {
            self.commit().await?;
        }

        // Otherwise the next round stores it, with its announcement.
        let has_written = self.saved.committed.as_ref().is_some_and(|saved| saved.version != self.position.version);
        let is_recent = self.progress.committed_at.0 - self.saved.committed_at.0 < REQUEST_INTERVAL.as_millis() as i64;
        if is_requested || !has_read || !has_written || !is_recent {
            self.save().await?;
        }
        self.report(SinkState::Running).await
    }

    pub async fn commit(&mut self) -> Result<(), Fault> {
        self.stop_if_outdated().await;
        (self.position.sink, self.position.generation) = (self.connection.sink, self.progress.generation);
        if let Some(committed) = &self.progress.committed {
            assert_not_before(&self.position, committed);
        }

        if let Some((_, rows)) = self.uncommitted.take() {
            self.position.version = self.next_version()?;
            if self.parking.has_changes() {
                self.progress.delivering = Some((self.position.version, self.parking.delivered()));
                self.save().await?;
            }

            self.announce(self.position.lsn).await?;
            assert!(
                self.position.lsn <= self.saved.sent,
                "a position is committed only after the log has announced it"
            );
            assert!(self.parking.is_saved(), "a refused row is in the log before the position passes it");
            let position = SinkPosition { parked: self.parking.appends(), ..self.position.clone() };
            self.connection.target.commit(&position).await?;
            self.progress.rows_written += rows;
        }

        self.parking.remove_delivered();
        (self.progress.committed, self.progress.delivering) = (Some(self.position.clone()), None);
        self.progress.sent = self.progress.sent.max(self.position.lsn);
        self.progress.committed_at = self.connection.log.shard.now();
        Ok(())
    }

    /// The entry also makes all earlier ones durable, so no row is sent that a power failure could remove from the log.
    async fn announce(&mut self, lsn: Lsn) -> Result<(), Fault> {
        self.check_owner_rights()?;
        self.stop_if_outdated().await;
        self.progress.note_sent(lsn);
        if lsn > self.saved.sent { self.save().await } else { Ok(()) }
    }

    /// Call this after reading rows, and before sending them.
    fn check_owner_rights(&self) -> Result<(), Fault> {
        check_owner_rights(self.connection.views.owner_verdict(self.connection.definition))
    }

    /// A row from after `PAUSE` or `ADD COLUMN` belongs to the next run. The supervisor is about to end this one.
    async fn stop_if_outdated(&self) {
        let definitions = self.connection.log.shard.definitions();
        if self
            .connection
            .versions
            .iter()
            .any(|(name, lsn)| definitions.get(name).is_none_or(|found| found.altered != *lsn))
        {
            std::future::pending::<()>().await;
        }
    }

    pub async fn save(&mut self) -> Result<(), Fault> {
        let parked = self.parking.take_changes();
        if parked.is_empty() && self.saved == self.progress {
            return Ok(());
        }

        let (epoch, progress) = (self.connection.epoch.0, to_json(&self.progress));
        self.connection.log.update(SinkChange::Advance { epoch, progress, needed: self.needed(), parked }).await?;
        self.saved = self.progress.clone();
        Ok(())
    }

    fn needed(&self) -> Option<NeededRecords> {
        let topic = self.topic?;
        let mut from = Vec::from_iter(self.progress.committed.as_ref()?.offsets.iter().copied().map(Offset));
        for origin in self.parking.origins() {
            if let Some(first) = from.get_mut(origin.partition.0 as usize) {
                *first = origin.offset.min(*first);
            }
        }
        Some(NeededRecords { topic, from })
    }

    pub async fn report(&mut self, state: SinkState) -> Result<(), Fault> {
        if std::mem::replace(&mut self.state, state) != state && self.connection.log.report(state, None).await? {
            tracing::info!(sink = self.connection.log.name, state = state.name(), "sink has changed its state");
        }
        Ok(())
    }

    /// Lets changes collect before the next round, for longer if the target commits rarely.
    pub async fn pace(&mut self) {
        let round = (self.connection.target.commit_interval() / 100).clamp(ROUND_MIN, IDLE_INTERVAL / 4);
        sleep_until(self.round_started + round).await;
        self.round_started = Instant::now();
    }

    /// Waits for `input`, for a possible request, or until a commit is due.
    pub async fn idle(&mut self, input: impl Future) -> Result<(), Fault> {
        if self.uncommitted.is_none() && self.checked_idle.elapsed() >= IDLE_INTERVAL {
            self.connection.target.check_idle().await?;
            self.checked_idle = Instant::now();
        }

        let request = async {
            sleep(REQUEST_INTERVAL).await;
            self.connection.log.shard.wait_applied(self.requests.seen.next()).await;
        };
        tokio::select! {
            _ = input => {}
            () = request => {}
            () = sleep_until(self.commit_time().unwrap_or(self.checked_idle + IDLE_INTERVAL)) => {}
        }
        self.pace().await;
        Ok(())
    }

    fn commit_time(&self) -> Option<Instant> {
        self.uncommitted.map(|(since, _)| since + self.connection.target.commit_interval())
    }
}

/// A sink that continued after the end of a partition would skip its next records.
fn check_offsets(offsets: &[i64], cut: &Cut) -> Result<(), TargetError> {
    let ends = Vec::from_iter(cut.partitions().map(|(_, cut)| cut.end.0));
    let is_within =
        offsets.len() <= ends.len() && offsets.iter().zip(&ends).all(|(next, end)| (0..=*end).contains(next));

    // A deleted topic has no partitions, and is reported when it is read.
    if is_within || ends.is_empty() {
        return Ok(());
    }
    Err(TargetError::Invalid(format!(
        "the position in the target has the offsets {offsets:?}, but the topic ends at {ends:?}; correct the position, \
         or send all records again with ALTER SINK … RELOAD"
    )))
}

fn assert_not_before(next: &SinkPosition, committed: &SinkPosition) {
    assert!(next.generation == committed.generation, "a new generation has no committed position");
    assert!(next.lsn >= committed.lsn, "the committed LSN of a sink never goes back");
    assert!(next.version >= committed.version, "the committed version of a sink never goes back");

    let has_all_partitions = next.offsets.len() >= committed.offsets.len();
    let has_no_earlier_offset = next.offsets.iter().zip(&committed.offsets).all(|(next, committed)| next >= committed);
    assert!(has_all_partitions && has_no_earlier_offset, "the committed offsets of a sink never go back");
}

pub(crate) fn select(batch: &SinkBatch, chosen: &[usize]) -> Result<SinkBatch, Fault> {
    if chosen.iter().copied().eq(0..batch.deletes.len()) {
        return Ok(batch.clone());
    }

    Ok(SinkBatch {
        rows: take_record_batch(&batch.rows, &UInt32Array::from_iter_values(chosen.iter().map(|row| *row as u32)))?,
        deletes: chosen.iter().map(|row| batch.deletes[*row]).collect(),
        counts: chosen.iter().filter_map(|row| batch.counts.get(*row).copied()).collect(),
        origins: chosen.iter().filter_map(|row| batch.origins.get(*row).copied()).collect(),
        ..*batch
    })
}
