//! `Wal`, the write-ahead log of one shard, through which consensus stores its entries.
//!
//! The caller appends entries on its own thread, and a callback tells it when they are durable. It can read entries
//! back, *truncate* the end when a new leader replaces them, and *purge* the start when a checkpoint has made it
//! unnecessary. One background thread syncs, and another prepares the next file.
//!
//! Lock order: writer, index, then the syncer's or the spares' lock. Callbacks run without any lock.
//!
//! A *spare* is a prepared file that can become the next segment. The *hard state* is Raft's term and vote. A *torn
//! tail* is the fragment of a write that a crash has interrupted. An *erasure* removes the bytes of old entries from
//! the disk, which a purge alone does not do, because files are reused.
//!
//! A *segment* is one file of the WAL. The `index` in memory says where each entry is. The `writer` appends *records*,
//! which are entries or notes about a truncation or a purge, and numbers them with a `Seq`. The `syncer` runs the
//! fsyncs, and `syncer.check` fails once any write or fsync has failed. A *checkpoint* is the shard's applied state on
//! disk.

mod verify;

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::thread::{self, JoinHandle};

use bytes::Bytes;
use daybook_types::{Lsn, Term};
use daybook_world::{Disk, DiskError, Verb};
use parking_lot::{Mutex, RwLock};

use crate::background::Background;
use crate::directory::{HARD_STATE_NEW, Listing, find_segments};
use crate::error::{Failure, FailureCause, OpenError, ReadError};
use crate::format::{SEGMENT_HEADER_BYTES, Seq};
use crate::hard_state;
use crate::index::{Index, SegmentFile};
use crate::options::{Options, SyncPolicy};
use crate::preallocate_and_recycle::Spares;
use crate::provisional;
use crate::read_entries::{self, Record};
use crate::recovery::{Recovered, Resumed, resume};
use crate::sync::{Syncer, Written};
use crate::writer::{NewSegment, RecordRef, WalContext, WalWriter, activate};

/// The write-ahead log of one shard.
///
/// Entries have consecutive LSNs; the first append to an empty log may have any. One process may have a directory open
/// at a time; that is the caller's to ensure.
#[derive(Debug)]
pub struct Wal {
    disk: Arc<dyn Disk>,
    dir: PathBuf,
    policy: SyncPolicy,
    writer: Mutex<WalWriter>,
    index: Arc<RwLock<Index>>,
    syncer: Arc<Syncer>,
    spares: Arc<Spares>,
    hard_state: Mutex<Option<Bytes>>,
    /// The first record of the newest damaged segment, and the entry that could not be read.
    damage: Mutex<Option<(Seq, Lsn)>>,
    threads: Vec<JoinHandle<()>>,
    /// Opening has succeeded, and closing has not begun.
    is_open: bool,
}

impl Wal {
    /// Opens or creates the log in `dir`. A torn tail is truncated. If damage is found, no record is changed.
    pub fn open(disk: Arc<dyn Disk>, dir: &Path, options: Options) -> Result<(Self, Recovered), OpenError> {
        Self::open_as(disk, dir, options, true)
    }

    /// Like [`Self::open`], for use on a single thread. Appends become durable when the caller runs the [`Background`].
    /// Methods that are durable on return sync by themselves.
    pub fn open_without_threads(
        disk: Arc<dyn Disk>,
        dir: &Path,
        options: Options,
    ) -> Result<(Self, Background), OpenError> {
        let (wal, _) = Self::open_as(disk, dir, options, false)?;
        let background = Background { syncer: wal.syncer.clone(), spares: wal.spares.clone() };
        Ok((wal, background))
    }

    fn open_as(
        disk: Arc<dyn Disk>,
        dir: &Path,
        options: Options,
        threads: bool,
    ) -> Result<(Self, Recovered), OpenError> {
        let options = options.in_range();
        disk.create_dir_all(dir)?;
        // A new segment can have a temporary name until its header is synced. Deal with the files that a crash has left
        // in that state.
        provisional::settle(&*disk, dir)?;
        let listing = Listing::read(&*disk, dir)?;
        let saved = hard_state::load(&*disk, dir)?;
        let segments = find_segments(&*disk, &listing.segments)?;
        let resumed = match resume(&*disk, dir, segments)? {
            Some(resumed) => resumed,
            None => Resumed::fresh(),
        };
        if listing.hard_state_new {
            disk.remove(&dir.join(HARD_STATE_NEW))?;
        }
        let spares = Arc::new(Spares::open(
            disk.clone(),
            dir,
            options.segment_bytes,
            options.spare_segments_max,
            &listing,
            resumed.next_seq,
        )?);
        Self::start(disk, dir, &options, resumed, spares, saved, threads)
    }

    fn start(
        disk: Arc<dyn Disk>,
        dir: &Path,
        options: &Options,
        resumed: Resumed,
        spares: Arc<Spares>,
        saved: Option<Bytes>,
        threads: bool,
    ) -> Result<(Self, Recovered), OpenError> {
        let Resumed { mut index, at, next_seq, prev, marked, mut report } = resumed;
        let newest = index.segments().next_back().cloned();
        let active = match newest {
            Some(newest) => newest,
            None => {
                let first = first_segment(&*disk, dir, &spares, options.first_segment_bytes)?;
                index.add_segment(first.clone());
                report.segments = 1;
                first
            }
        };
        spares.give(index.take_free());

        let written = Written { seq: next_seq.before(), last: index.last().map(|(_, lsn)| lsn) };
        let syncer = Arc::new(Syncer::new(disk.clone(), dir.to_owned(), options, written, threads));
        let index = Arc::new(RwLock::new(index));
        let shared = WalContext {
            disk: disk.clone(),
            dir: dir.to_owned(),
            policy: options.sync,
            index: index.clone(),
            syncer: syncer.clone(),
            spares: spares.clone(),
        };
        let mut wal = Self {
            disk,
            dir: dir.to_owned(),
            policy: options.sync,
            writer: Mutex::new(WalWriter::new(shared, active, at, next_seq, prev, marked)),
            index,
            syncer: syncer.clone(),
            spares: spares.clone(),
            hard_state: Mutex::new(saved),
            damage: Mutex::default(),
            threads: Vec::with_capacity(2),
            is_open: false,
        };
        if threads {
            wal.spawn("wal-sync", move || {
                daybook_world::mark_log_thread();
                syncer.run();
            })?;
            let syncer = wal.syncer.clone();
            wal.spawn("wal-prepare", move || spares.run(&syncer))?;
        }
        wal.is_open = true;
        Ok((wal, report))
    }

    fn spawn(&mut self, name: &str, run: impl FnOnce() + Send + 'static) -> Result<(), OpenError> {
        let thread = thread::Builder::new().name(name.to_owned()).spawn(run).map_err(|source| DiskError {
            verb: Verb::Open,
            path: self.dir.clone(),
            source,
        })?;
        self.threads.push(thread);
        Ok(())
    }

    /// Appends entries on the caller's thread, with one write per segment. `on_durable` runs on the sync thread once
    /// all are durable, and must not block or append. Under [`SyncPolicy::Os`] it runs on the caller's thread before
    /// this returns. It is not called if this returns an error.
    ///
    /// # Panics
    ///
    /// If the LSNs don't continue the log, or a payload is longer than [`PAYLOAD_BYTES_MAX`](crate::PAYLOAD_BYTES_MAX).
    pub fn append(
        &self,
        records: &[RecordRef<'_>],
        on_durable: impl FnOnce(Result<(), Failure>) + Send + 'static,
    ) -> Result<(), Failure> {
        self.append_as(records, on_durable, false)
    }

    /// The same for a writer that has nothing else to do until the entries are durable: syncs on the caller's thread
    /// and calls `on_durable` there, unless a sync runs already.
    pub fn append_alone(
        &self,
        records: &[RecordRef<'_>],
        on_durable: impl FnOnce(Result<(), Failure>) + Send + 'static,
    ) -> Result<(), Failure> {
        self.append_as(records, on_durable, true)
    }

    fn append_as(
        &self,
        records: &[RecordRef<'_>],
        on_durable: impl FnOnce(Result<(), Failure>) + Send + 'static,
        alone: bool,
    ) -> Result<(), Failure> {
        self.syncer.wait_for_room();
        let mut writer = self.writer.lock();
        self.syncer.check()?;
        writer.entries(records)?;
        match self.policy {
            SyncPolicy::Always if alone => {
                drop(writer);
                self.syncer.sync_here(Box::new(on_durable))
            }
            SyncPolicy::Always => self.syncer.call_when_durable(Box::new(on_durable)),
            SyncPolicy::Os => {
                drop(writer);
                on_durable(Ok(()));
                Ok(())
            }
        }
    }

    /// Whether at least 64 MiB can be appended without waiting for a sync. A caller whose thread must not block takes
    /// no new work while this is false. It becomes true again when a sync ends or the log fails.
    pub fn has_room(&self) -> bool {
        self.syncer.has_room()
    }

    /// Reads the existing entries from `from` to `to` (exclusive), up to `bytes_max` log bytes but at least one.
    /// Returns none if `from` is beyond the end. Reads still work after a failure.
    pub fn read(&self, from: Lsn, to: Lsn, bytes_max: usize) -> Result<Vec<Record>, ReadError> {
        read_entries::read(&self.index, from, to, bytes_max).inspect_err(|error| self.note_failed_read(from, error))
    }

    /// Drops the entry at `lsn` and all after it; durable on return. Purged entries are not restored.
    pub fn truncate_from(&self, lsn: Lsn) -> Result<(), Failure> {
        let mut writer = self.writer.lock();
        self.syncer.check()?;
        let (first, last, purged) = {
            let index = self.index.read();
            (index.first(), index.last(), index.purged())
        };
        let (Some(first), Some((_, last))) = (first, last) else { return Ok(()) };
        if lsn > last {
            return Ok(());
        }
        let keep = if lsn <= first { purged } else { self.log_id(Lsn(lsn.0 - 1))? };
        writer.truncate(keep)?;
        drop(writer);
        self.syncer.wait_until_durable()
    }

    /// Drops the existing entries up to and including `lsn`. They are unreadable on return. Segments entirely below
    /// it are recycled or removed in the background.
    pub fn purge_to(&self, lsn: Lsn) -> Result<(), Failure> {
        let writer = self.writer.lock();
        self.syncer.check()?;
        let (first, last) = {
            let index = self.index.read();
            (index.first(), index.last())
        };
        match (first, last) {
            (Some(first), Some(last)) if first <= lsn => {
                let through = if last.1 <= lsn { Some(last) } else { self.log_id(lsn)? };
                through.map_or(Ok(()), |through| self.purge(writer, through))
            }
            _ => Ok(()),
        }
    }

    /// Drops all entries and continues after the given one, for a member that has installed a snapshot. Durable on
    /// return. If the entry is within the log, this equals `purge_to`.
    pub fn skip_to(&self, term: Term, lsn: Lsn) -> Result<(), Failure> {
        let writer = self.writer.lock();
        self.syncer.check()?;
        if self.index.read().last().is_none_or(|(_, last)| last < lsn) {
            self.purge(writer, (term, lsn))?;
            self.syncer.wait_until_durable()
        } else {
            drop(writer);
            self.purge_to(lsn)
        }
    }

    fn purge(&self, mut writer: parking_lot::MutexGuard<'_, WalWriter>, through: (Term, Lsn)) -> Result<(), Failure> {
        // The freed files may be reused only when recovery no longer needs them, so a callback of the sync thread hands
        // them over.
        let free = writer.purge(through)?;
        let spares = self.spares.clone();
        let release = Box::new(move |result: Result<(), Failure>| {
            if result.is_ok() && !free.is_empty() {
                spares.give(free);
            }
        });
        match self.policy {
            SyncPolicy::Always => self.syncer.call_when_durable(release),
            // If the purge record is lost, the header of the first remaining segment says where the log begins.
            SyncPolicy::Os => self.syncer.call_when_named(release),
        }
    }

    /// Continues in a new file, and stops reusing the earlier files. Purging the entries appended so far then removes
    /// their bytes from the directory. Only for a log with threads, and for one caller at a time.
    pub fn begin_erasure(&self) -> Result<(), Failure> {
        self.spares.begin_erasure(|spare, bytes| {
            let mut writer = self.writer.lock();
            self.syncer.check()?;
            writer.continue_in(Some(spare), bytes)
        })
    }

    /// Repeats the last purge. This frees the file that was still being written then, without a further entry.
    pub fn repeat_purge(&self) -> Result<(), Failure> {
        let writer = self.writer.lock();
        self.syncer.check()?;
        self.purged().map_or(Ok(()), |through| self.purge(writer, through))
    }

    /// Waits for the removal of purged files. Returns whether all files from before [`Self::begin_erasure`] are gone.
    pub fn finish_erasure(&self) -> Result<bool, Failure> {
        // The lock waits for a running purge, and the sync for its callback.
        let writer = self.writer.lock();
        let oldest = self.index.read().segments().next().map(|segment| segment.first_seq);
        drop(writer);
        self.sync()?;
        Ok(self.spares.is_erased(oldest.unwrap_or_default()))
    }

    /// An entry's term with its LSN.
    fn log_id(&self, lsn: Lsn) -> Result<Option<(Term, Lsn)>, Failure> {
        match read_entries::term_of(&self.index, lsn).inspect_err(|error| self.note_failed_read(lsn, error)) {
            Ok(term) => Ok(term.map(|term| (term, lsn))),
            Err(ReadError::Damage(damage)) => Err(damage.into()),
            Err(ReadError::Disk(error)) => Err(error.into()),
            Err(ReadError::Purged { .. }) => Ok(None),
        }
    }

    /// Returns once everything appended so far is synced, whatever the policy.
    pub fn sync(&self) -> Result<(), Failure> {
        self.syncer.check()?;
        self.syncer.wait_until_durable()
    }

    /// Starts a sync of everything appended so far, without waiting for it.
    pub fn sync_in_background(&self) {
        self.syncer.ask();
    }

    pub fn sync_policy(&self) -> SyncPolicy {
        self.policy
    }

    /// The first entry kept.
    pub fn first(&self) -> Option<Lsn> {
        self.index.read().first()
    }

    /// The last entry; in a log that was purged to its end, the purged one.
    pub fn last(&self) -> Option<(Term, Lsn)> {
        self.index.read().last()
    }

    /// The predecessor of the first retained entry; `None` if nothing was ever purged.
    pub fn purged(&self) -> Option<(Term, Lsn)> {
        self.index.read().purged()
    }

    /// Size in bytes of the log after `lsn`.
    pub fn bytes_after(&self, lsn: Lsn) -> u64 {
        self.index.read().bytes_after(lsn)
    }

    /// The last entry that an fdatasync covers; `None` if there is none.
    pub fn durable(&self) -> Option<Lsn> {
        self.syncer.durable_last()
    }

    /// The failure that stopped the log, if any.
    pub fn failure(&self) -> Option<Failure> {
        self.syncer.failure().cloned()
    }

    /// Replaces Raft's hard state; durable on return. A failure stops the log.
    pub fn save_hard_state(&self, bytes: &[u8]) -> Result<(), Failure> {
        let mut saved = self.hard_state.lock();
        self.syncer.check()?;
        hard_state::save(&*self.disk, &self.dir, bytes).map_err(|error| self.syncer.fail(error))?;
        *saved = Some(Bytes::copy_from_slice(bytes));
        Ok(())
    }

    pub fn hard_state(&self) -> Option<Bytes> {
        self.hard_state.lock().clone()
    }

    /// Whether an append counts as done only after its fsync.
    pub fn syncs_every_append(&self) -> bool {
        self.policy == SyncPolicy::Always
    }

    /// Syncs all writes, marks them as durable in the log and stops the threads. Dropping does the same without
    /// returning errors.
    pub fn close(mut self) -> Result<(), Failure> {
        self.shut()
    }

    fn shut(&mut self) -> Result<(), Failure> {
        // The last owner may be a callback on one of our own threads, which can wait neither for itself nor for the
        // other.
        let own_thread = self.threads.iter().any(|thread| thread.thread().id() == thread::current().id());
        let was_open = std::mem::take(&mut self.is_open);
        let result = if own_thread || !was_open { Ok(()) } else { self.finish_writing() };
        self.syncer.stop();
        self.spares.stop();
        for thread in self.threads.drain(..) {
            if !own_thread && thread.join().is_err() {
                tracing::error!("a thread of the log panicked");
            }
        }
        result
    }

    fn finish_writing(&self) -> Result<(), Failure> {
        self.sync()?;
        // A *mark* is an empty record which confirms that all earlier ones are durable. The next start can then tell
        // damage in the last entries from a torn tail.
        if self.writer.lock().mark()? {
            self.sync()?;
        }
        // Remaining holders of the shared parts now see the log as closed.
        self.syncer.fail(FailureCause::Closed);
        Ok(())
    }
}

impl Drop for Wal {
    fn drop(&mut self) {
        if let Err(failure) = self.shut() {
            tracing::debug!(%failure, "the log was closed after a failure");
        }
    }
}

impl Resumed {
    /// A log that has no segment yet.
    fn fresh() -> Self {
        Self {
            index: Index::default(),
            at: SEGMENT_HEADER_BYTES,
            next_seq: Seq::FIRST,
            prev: 0,
            marked: false,
            report: Recovered { last: None, purged: None, entries: 0, bytes: 0, segments: 0, cut: None },
        }
    }
}

/// Durable on return.
fn first_segment(disk: &dyn Disk, dir: &Path, spares: &Spares, bytes: u64) -> Result<Arc<SegmentFile>, DiskError> {
    let spare = spares.take(bytes)?;
    let new = NewSegment { bytes, first_seq: Seq::FIRST, synced: Seq::default(), before: None, prev: 0 };
    let first = activate(disk, dir, spare, &new)?;
    disk.sync_dir(dir)?;
    Ok(first)
}
