//! Keeps a target equal to a view. Each round sends the rows, at one LSN, of the keys that have changed since the last.
//!
//! A changelog does that for each step of the view. It parks nothing, and never sends the same state of a key twice.

mod load;
mod verify;

use std::collections::{BTreeMap, HashSet};
use std::convert::Infallible;
use std::path::PathBuf;
use std::time::Duration;

use daybook_sink_target::TargetError;
use daybook_types::Lsn;
use daybook_view::{ChangedKeys, KeyRows, KeyedView, LaterKeys, RowKey, SnapshotError};
use tokio::sync::mpsc;
use xxhash_rust::xxh3::xxh3_128;

pub(crate) use self::verify::VerifyRequest;
use crate::copies::CapturedTopics;
use crate::fault::Fault;
use crate::parking::RowId;
use crate::target_rows::{Comparison, TargetRows, expected_rows};
use crate::writer::{Connection, Writer};

/// How often a view that is being built is asked again.
const VIEW_INTERVAL: Duration = Duration::from_millis(20);
/// A lookup holds the lock of the view, and undoes all later changes.
const LOOKUP_KEYS_MAX: usize = if cfg!(test) { 50 } else { 16_384 };
/// A round with more keys sends them in parts, because held changes can have more keys than fit into memory.
const PART_KEYS_MAX: usize = if cfg!(test) { 1000 } else { 256 * 1024 };
const SHARED_KEY: &str = "several different rows have this key; correct them, or choose a key that identifies a row";
const TOO_MANY_ROWS: &str = "too many rows have the same key; choose columns that identify a row with the option key";

struct Upserts {
    writer: Writer,
    view: KeyedView,
    captured: CapturedTopics,
    scratch: PathBuf,
    /// During a load: the rows that the target had before, and that the load has not reached yet.
    old_rows: Option<TargetRows>,
    /// Whether a load also sends the rows that the target already has.
    writes_all: bool,
    /// During a load of a changelog: the hashes of the keys with several rows that were sent.
    shared_keys: HashSet<u128>,
    /// For the lookups of one round or load.
    later_keys: LaterKeys,
}

/// Waits until the view has reached `lsn`, and fails if it has failing rows.
pub(crate) async fn check_view(view: &KeyedView, lsn: Lsn) -> Result<(), Fault> {
    // An idle view advances only on request.
    let _progress = view.view.lsn();
    when_readable(|| view.changed_keys(view.latest(lsn)?, [lsn; 2])).await.map(drop)
}

pub(crate) async fn run(
    connection: Connection,
    view: KeyedView,
    scratch: PathBuf,
    requests: &mut mpsc::Receiver<VerifyRequest>,
) -> Result<Infallible, Fault> {
    let (mut progress, input) = (view.view.lsn(), input_of(&view, &connection));
    let writer = Writer::resume(connection, input, None).await?;
    let captured = CapturedTopics::of(&view);
    let (shared_keys, later_keys) = Default::default();
    let mut sink =
        Upserts { writer, view, captured, scratch, old_rows: None, writes_all: false, shared_keys, later_keys };
    if sink.writer.progress.committed.is_none() {
        sink.load().await?;
    }

    let mut request = None;
    loop {
        progress.borrow_and_update();
        let has_read = sink.round().await?;
        sink.handle_erasures().await?;
        sink.later_keys = LaterKeys::default();

        if let Some(request) = request.take().or_else(|| requests.try_recv().ok()) {
            sink.answer(request).await?;
        } else if has_read {
            sink.writer.pace().await;
        } else {
            let input = async {
                tokio::select! {
                    _ = progress.changed() => {}
                    received = requests.recv() => request = received,
                }
            };
            sink.writer.idle(input).await?;
        }
    }
}

impl Upserts {
    /// Returns whether there was anything to read.
    async fn round(&mut self) -> Result<bool, Fault> {
        let changed = self.changed_keys().await;
        if let Err(Fault::Gap(cause)) = &changed {
            tracing::info!(sink = self.writer.connection.log.name, cause, "sink loads its target again");
            self.writer.commit().await?;
            return self.load().await.map(|()| true);
        }

        let mut steps = changed?;
        self.writer.read_requests().await?;
        for row in self.writer.parking.due() {
            if let (RowId::Upsert(key), Some(last)) = (row, steps.last_mut()) {
                last.keys.insert(key);
            }
        }

        let has_read = steps.iter().any(|step| step.has_steps || !step.keys.is_empty());
        self.send_changes(steps).await?;
        if self.writer.is_awaited() {
            // An idle view advances only on request.
            self.view.view.lsn();
        }
        self.writer.end_round(has_read).await.map(|()| has_read)
    }

    /// The new state of the view has already caused a load, which has corrected the target and the parked rows.
    async fn handle_erasures(&mut self) -> Result<(), Fault> {
        let Some(due) = self.writer.take_follow_ups() else { return Ok(()) };
        let shard = self.writer.connection.log.shard.clone();
        // Outside this cluster, a target can still have the earlier version of a parked row.
        if !self.writer.parking.is_empty() && due.rule(&shard).is_none() {
            return Ok(());
        }
        self.writer.commit().await?;

        let rule = due.rule(&shard);
        if rule.is_some() {
            self.writes_all = true;
            self.load().await?;
            self.writes_all = false;
        }

        self.writer.save().await?;
        due.propose(&shard, rule).await;
        Ok(())
    }

    async fn changed_keys(&self) -> Result<Vec<ChangedKeys>, Fault> {
        let Writer { position, progress, .. } = &self.writer;
        let sent = [progress.sent_before.unwrap_or(progress.sent), progress.sent];
        let changed = when_readable(|| self.view.changed_keys(position.lsn, sent)).await?;
        if progress.basis.is_none_or(|basis| basis.input != input_of(&self.view, &self.writer.connection)) {
            return Err(Fault::Gap("the view was computed from other records".to_owned()));
        }
        changed.iter().try_for_each(|step| self.check_complete(step.lsn))?;
        Ok(changed)
    }

    fn check_complete(&self, lsn: Lsn) -> Result<(), Fault> {
        self.captured.check_complete(&self.writer.connection.log.shard, lsn)
    }

    async fn send_changes(&mut self, steps: Vec<ChangedKeys>) -> Result<(), Fault> {
        // One entry then announces all steps.
        if !steps.iter().all(ChangedKeys::is_empty) {
            steps.iter().for_each(|step| self.writer.progress.note_sent(step.lsn));
        }

        for mut step in steps {
            while !step.is_empty() {
                self.view.read_keys(&mut step, PART_KEYS_MAX)?;
                self.send(step.keys.drain().collect(), step.lsn, false).await?;
            }

            self.writer.position.lsn = step.lsn;
            if self.writer.connection.target.is_full() {
                self.writer.commit().await?;
            }
        }
        Ok(())
    }

    /// With `is_load`, rows that the target already has are left out, and so are deleted keys.
    async fn send(&mut self, mut keys: Vec<RowKey>, lsn: Lsn, is_load: bool) -> Result<(), Fault> {
        // The order of the keys also suits the indexes of most targets.
        keys.sort_unstable();
        keys.dedup();
        if !self.shared_keys.is_empty() {
            keys.retain(|key| !self.shared_keys.contains(&xxh3_128(key)));
        }

        let mut rest = &keys[..];
        while !rest.is_empty() {
            let count = rest.len().min(LOOKUP_KEYS_MAX);
            let found = when_readable(|| self.view.rows(lsn, &rest[..count], &mut self.later_keys)).await?;
            let (sent, later) = rest.split_at(found.counts.len());
            if !self.writer.parking.is_empty() {
                let replaced = sent.iter().zip(&found.counts).filter(|(_, count)| !is_load || **count > 0);
                replaced.for_each(|(key, _)| self.writer.parking.deliver(&RowId::Upsert(key.clone())));
            }

            // The scan of a load returns such a key once for each of its rows.
            if is_load && self.view.is_changelog() {
                let shared = sent.iter().zip(&found.counts).filter(|(_, count)| **count > 1);
                self.shared_keys.extend(shared.map(|(key, _)| xxh3_128(key)));
            }

            self.write(found, lsn, is_load).await?;
            rest = later;
        }
        Ok(())
    }

    async fn write(&mut self, KeyRows { rows, mut counts }: KeyRows, lsn: Lsn, is_load: bool) -> Result<(), Fault> {
        let mut batch = self.writer.batch(rows, lsn);
        batch.deletes = counts.iter().map(|count| *count == 0).collect();
        if self.view.is_changelog() {
            if counts.iter().any(|count| *count >= KeyRows::TOO_MANY) {
                return Err(TargetError::invalid(TOO_MANY_ROWS).into());
            }
            // One record stands for all rows of its key.
            batch.counts.clone_from(&counts);
            counts.iter_mut().for_each(|count| *count = usize::from(*count > 0));
        }

        let mut is_equal = vec![false; counts.len()];
        if let (Some(old), Some(contents)) = (&mut self.old_rows, self.writer.connection.target.contents()) {
            let mut unmatched = Vec::new();
            for (row, expected) in expected_rows(contents, &batch).await?.into_iter().enumerate() {
                match expected.map(|expected| old.take(&expected)).transpose()? {
                    Some(Comparison::Equal) => is_equal[row] = true,
                    Some(Comparison::Missing) | None if counts[row] > 0 => unmatched.push(row),
                    _ => {}
                }
            }
            // The target can still have a row with such a key. That row is not stale, even if its new version is parked.
            old.take_keys(contents, &batch, &unmatched).await?;
        }

        let omits_equal = is_load && !self.writes_all;
        // Deletes come first, because the target can take two keys for the same, such as 1.0 and 1.00.
        let deletes = (0..counts.len()).filter(|row| counts[*row] == 0 && !is_load);
        let upserts = (0..counts.len()).filter(|row| counts[*row] == 1 && !(omits_equal && is_equal[*row]));
        let shared = (0..counts.len()).filter(|row| counts[*row] > 1).map(|row| (row, SHARED_KEY.to_owned()));
        self.writer.write(&batch, &Vec::from_iter(deletes.chain(upserts)), BTreeMap::from_iter(shared)).await
    }
}

/// Includes the option `format`, because unchanged rows would otherwise keep the earlier one.
fn input_of(view: &KeyedView, connection: &Connection) -> u64 {
    xxhash_rust::xxh3::xxh3_64_with_seed(
        connection.options.text("format").unwrap_or_default().as_bytes(),
        view.identity(),
    )
}

async fn when_readable<T>(mut read: impl FnMut() -> Result<T, SnapshotError>) -> Result<T, Fault> {
    loop {
        match read() {
            Err(SnapshotError::NotYet { .. }) => tokio::time::sleep(VIEW_INTERVAL).await,
            result => return Ok(result?),
        }
    }
}
