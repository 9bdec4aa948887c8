//! Repairs this member's damaged segments with intact batches from other members or from the bucket. Readers and the
//! *scrub*, which is the periodic check of all files, report the damage. This file also sends batches to the members
//! that repair theirs.
//!
//! A damaged member keeps voting and keeps serving its intact records, so that damaged members can repair each other.
//!
//! If no intact copy fits a segment, or if the *index store* with all other state is damaged, the member must replace
//! its whole state with a snapshot. This file then sets `needs_snapshot`.
//!
//! `LocalShard` (`local_shard.rs`) is one shard on this member. `shard.files()` has its segments and the reports of
//! their damage, and `snapshots.tier` is the bucket. `files.reconstruct` rebuilds a segment from its intact batches and
//! those of the other copies. `paced` applies the rate limit of transfers.

use std::collections::HashMap;
use std::ops::Range;
use std::path::PathBuf;
use std::sync::Weak;
use std::time::{Duration, Instant};

use bytes::Bytes;
use daybook_kv::Store;
use daybook_segment::{DamageReport, OtherCopies, ReconstructError};
use daybook_shard::LogHold;
use daybook_types::{Offset, PartitionId};
use parking_lot::Mutex;
use tokio::sync::{mpsc, oneshot, watch};
use tokio::task::spawn_blocking;
use tokio::time::sleep;

use crate::local_shard::{LocalShard, partition_of};
use crate::peer::PeerError;
use crate::peer::wire::snapshot_part::Kind;
use crate::peer::wire::{BatchRange, SnapshotPart};
use crate::requests::ToMember;
use crate::snapshot::{TransferError, receive};

const CHECK_INTERVAL: Duration = Duration::from_millis(200);
const BATCHES_BYTES_MAX: usize = 4 * 1024 * 1024;
/// The pause after a failed repair doubles between these limits. Each attempt reads the whole segment.
const RETRY_PAUSES: Range<Duration> = Duration::from_secs(1)..Duration::from_secs(300);

/// What the repair shares with the pull of snapshots.
pub struct Repairs {
    pub(crate) index: Weak<Store>,
    /// Only a snapshot can repair this member.
    pub(crate) needs_snapshot: watch::Sender<bool>,
    /// Keeps the entries after that snapshot until the shard has stopped.
    pub(crate) log_hold: Mutex<Option<LogHold>>,
}

/// The attempts to repair one segment.
struct Attempts {
    next_at: Instant,
    pause: Duration,
    needs_snapshot: bool,
}

/// One shard's part of the gauge.
struct DamagedFiles(usize);

impl DamagedFiles {
    fn set(&mut self, count: usize) {
        let before = std::mem::replace(&mut self.0, count);
        metrics::gauge!("daybook_damaged_files").increment(count as f64 - before as f64);
    }
}

impl Drop for DamagedFiles {
    fn drop(&mut self) {
        self.set(0);
    }
}

impl Repairs {
    pub fn new(index: Weak<Store>) -> Self {
        Self { index, needs_snapshot: watch::Sender::new(false), log_hold: Mutex::default() }
    }

    pub fn index_damage(&self) -> Option<String> {
        self.index.upgrade()?.damage()
    }
}

impl LocalShard {
    /// Watches for damaged files, and tries to repair them. Never returns.
    pub async fn repair_damage(&self) {
        let mut attempts = HashMap::<PathBuf, Attempts>::new();
        let mut is_index_damaged = false;
        let mut gauge = DamagedFiles(0);
        loop {
            if !is_index_damaged && let Some(cause) = self.repairs.index_damage() {
                is_index_damaged = true;
                metrics::counter!("daybook_damage_found_total", "kind" => "index").increment(1);
                tracing::error!(cause, "the index store is damaged; check the disk. A single node needs its backup");
            }

            let reports = self.shard.files().damage();
            let damaged = reports.len() + usize::from(is_index_damaged);
            gauge.set(damaged);
            self.control.set_unfit_to_lead("its data is damaged", damaged > 0);
            attempts = self.repair_segments(reports, attempts).await;

            let is_needed = is_index_damaged || attempts.values().any(|attempts| attempts.needs_snapshot);
            self.repairs.needs_snapshot.send_if_modified(|was| std::mem::replace(was, is_needed) != is_needed);
            sleep(self.interval(CHECK_INTERVAL)).await;
        }
    }

    pub(crate) fn is_damaged(&self) -> bool {
        self.repairs.index_damage().is_some() || !self.shard.files().damage().is_empty()
    }

    pub(crate) async fn read_batches(&self, range: BatchRange) -> Result<SnapshotPart, PeerError> {
        let id = partition_of(&range.topic_id, range.index).ok_or(PeerError::Protocol)?;
        let shard = self.shard.clone();
        let read = move || shard.stored_batches(id, Offset(range.start)..Offset(range.end), BATCHES_BYTES_MAX);

        let batches = async { Ok(Kind::Data(spawn_blocking(read).await??)) }.await;
        Ok(self.paced(batches).await)
    }

    /// Returns the attempts of the segments that are still damaged.
    async fn repair_segments(
        &self,
        reports: Vec<DamageReport>,
        mut earlier: HashMap<PathBuf, Attempts>,
    ) -> HashMap<PathBuf, Attempts> {
        let mut remaining = HashMap::new();
        for report in reports {
            let [path, _] = self.shard.files().paths(report.files.id(), &report.segment);
            let file = path.display();
            let mut attempts = earlier.remove(&path).unwrap_or_else(|| {
                metrics::counter!("daybook_damage_found_total", "kind" => "segment").increment(1);
                // The reader that has found the damage may have logged it.
                let cause = daybook_handle::is_new_error(&report.cause).then_some(report.cause.as_str());
                tracing::warn!(%file, cause, "found a damaged segment; check the disk");
                Attempts { next_at: Instant::now(), pause: RETRY_PAUSES.start, needs_snapshot: false }
            });

            if attempts.next_at <= Instant::now() {
                match self.reconstruct(report).await {
                    Ok(bytes_replaced) => {
                        if bytes_replaced > 0 {
                            // The copied batches may contain data that this member had already erased. This flag tells
                            // the erasure about them.
                            self.shard.set_foreign_batches(true);
                        }
                        metrics::counter!("daybook_segment_repairs_total").increment(1);
                        tracing::info!(%file, bytes_replaced, "repaired a segment");
                        continue;
                    }
                    Err(error) => {
                        tracing::warn!(%file, %error, "cannot repair a segment yet");
                        attempts.needs_snapshot = matches!(error, ReconstructError::Different { .. });
                        attempts.next_at = Instant::now() + attempts.pause;
                        attempts.pause = RETRY_PAUSES.end.min(attempts.pause * 2);
                    }
                }
            }
            remaining.insert(path, attempts);
        }
        remaining
    }

    async fn reconstruct(&self, DamageReport { files, segment, .. }: DamageReport) -> Result<u64, ReconstructError> {
        let id = files.id();
        let addresses = self.peer_addresses();
        let tier = self.snapshots.tier.clone();
        let interval = self.shard.catalog().topic_by_id(id.topic).map(|topic| topic.settings.index_interval_bytes);
        let interval = interval.ok_or(ReconstructError::Interrupted)?;
        let paths = self.shard.files().paths(id, &segment);

        // The connections stay in this task, so that cancelling the task also ends the blocking thread.
        let (sender, mut requests) = mpsc::channel(1);
        let members = addresses.len();
        let work = spawn_blocking(move || {
            let fetch = |member: usize, offsets: Range<Offset>| {
                let (answer_sender, answer) = oneshot::channel::<Result<Bytes, String>>();
                let _ = sender.blocking_send((member, offsets, answer_sender));
                answer.blocking_recv().map_err(|_| "the node is stopping".to_owned())?
            };
            let [bucket, _] = paths.map(|path| tier.as_ref()?.open_uncached(&path));
            let copies = OtherCopies { bucket, members, fetch: &fetch, is_cancelled: &|| sender.is_closed() };
            files.reconstruct(segment, interval.into(), &copies)
        });

        while let Some((member, offsets, answer)) = requests.recv().await {
            let batches = self.fetch_batches(&addresses[member], id, offsets).await;
            let _ = answer.send(batches.map_err(|error| format!("{}: {error}", addresses[member])));
        }
        work.await.unwrap_or(Err(ReconstructError::Interrupted))
    }

    async fn fetch_batches(
        &self,
        address: &str,
        id: PartitionId,
        offsets: Range<Offset>,
    ) -> Result<Bytes, TransferError> {
        let topic_id = Bytes::copy_from_slice(id.topic.as_bytes());
        let range = BatchRange { topic_id, index: id.index.0, start: offsets.start.0, end: offsets.end.0 };

        let mut stream = self.network.credentials().open(address, self.shard.id(), ToMember::batches(range)).await?;
        let Kind::Data(batches) = receive(&mut stream).await? else { return Err(PeerError::Protocol.into()) };
        Ok(batches)
    }
}
