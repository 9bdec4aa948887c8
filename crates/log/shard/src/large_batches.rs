//! Finds large batches in the WAL, so that a flush can refer to them instead of copying them (decision 219).
//!
//! The state does not know where its batches came from, so they are recognized by their address in memory. That is only
//! a hint: a batch gets a reference only if the file has the same bytes. In every other case it is copied.

use std::collections::{BTreeMap, HashMap};
use std::io::ErrorKind;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use bytes::Bytes;
use daybook_command::Entry;
use daybook_segment::{AppendGuard, KeptFileId, KeptPosition};
use daybook_state_machine::StateMachine;
use daybook_types::Lsn;
use daybook_wal::{Failure, StoredPayload, Wal};
use daybook_world::DiskError;
use parking_lot::Mutex;

/// A kept file cannot be reused, so it must save more than a new file costs. Large batches must be half of what it has
/// so far, and its length divided by this.
const FILE_SHARE_DIVISOR: u64 = 16;
/// Bytes that are compared at a time. They stay in the processor's cache.
const COMPARED_BYTES: usize = 64 * 1024;

/// When batches stay in the files of the WAL. By default, all are copied.
#[derive(Clone, Debug, Default)]
pub struct ReferenceOptions {
    /// The size from which a batch stays. 0 copies all.
    pub bytes_min: usize,
    /// Set once a state machine allows references. The shards of a directory share it, because only shard 0 knows the rules.
    pub is_allowed: Arc<AtomicBool>,
}

pub(crate) struct LargeBatches {
    wal: Arc<Wal>,
    bytes_min: usize,
    is_allowed: Arc<AtomicBool>,
    /// Never locked during I/O, because apply needs it.
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    /// The entry of each batch and the position in its payload, by the address of the batch.
    batches: HashMap<usize, (Lsn, u64)>,
    /// The files with large batches, by their number in the WAL.
    files: BTreeMap<u64, WalFile>,
    /// The last entry to which a reference was made.
    referred: Option<Lsn>,
    /// The file system cannot keep files, for example because the WAL is on another device.
    is_unsupported: bool,
}

#[derive(Default)]
struct WalFile {
    /// Its last entry with a large batch.
    last: Lsn,
    large_bytes: u64,
    phase: Phase,
}

#[derive(Clone, Copy, Default, PartialEq, Eq)]
enum Phase {
    #[default]
    TooFewBatches,
    Wanted,
    Kept(KeptFileId),
    Refused,
}

impl LargeBatches {
    pub fn new(wal: Arc<Wal>, ReferenceOptions { bytes_min, is_allowed }: ReferenceOptions) -> Self {
        Self { wal, bytes_min, is_allowed, state: Mutex::default() }
    }

    /// Remembers where the large batches of an applied entry are.
    pub fn note(&self, lsn: Lsn, entry: &Entry, machine: &dyn StateMachine) {
        if !self.is_allowed.load(Ordering::Relaxed) {
            if !machine.allows_references() {
                return;
            }
            self.is_allowed.store(true, Ordering::Relaxed);
        }

        let mut has_large = false;
        for command in &entry.commands {
            command.for_each_batch(|_, batch| has_large |= batch.len() >= self.bytes_min);
        }
        let Some(payload) = has_large.then(|| self.wal.locate(lsn)).flatten() else { return };
        let state = &mut *self.state.lock();
        if state.is_unsupported {
            return;
        }

        let file = state.files.entry(payload.file_number()).or_default();
        file.last = lsn;
        let mut position = 0;
        for part in entry.encode() {
            if part.len() >= self.bytes_min {
                state.batches.insert(part.as_ptr().addr(), (lsn, position));
                file.large_bytes += part.len() as u64;
            }
            position += part.len() as u64;
        }

        let needed_bytes = ((payload.at + position) / 2).max(payload.file_bytes() / FILE_SHARE_DIVISOR);
        if file.phase == Phase::TooFewBatches && file.large_bytes >= needed_bytes {
            file.phase = Phase::Wanted;
        }
    }

    /// Keeps the files that have enough large batches, and forgets what the WAL has purged.
    pub fn keep_files(&self, guard: &mut AppendGuard<'_>) {
        let purged = self.wal.purged().map(|(_, lsn)| lsn);
        let mut state = self.state.lock();
        state.batches.retain(|_, (lsn, _)| Some(*lsn) > purged);
        // The newest file can get more entries after all its entries were purged.
        let newest = state.files.keys().next_back().copied();
        state.files.retain(|number, file| Some(file.last) > purged || Some(*number) == newest);
        let wanted = state.files.iter().filter(|(_, file)| file.phase == Phase::Wanted);
        let wanted: Vec<_> = wanted.map(|(number, file)| (*number, file.last)).collect();
        drop(state);

        for (number, lsn) in wanted {
            let phase = self.keep(lsn, guard).unwrap_or_else(|error| {
                tracing::info!(%error, "can't keep a file of the write-ahead log; its batches are copied");
                let lasting = [ErrorKind::CrossesDevices, ErrorKind::Unsupported, ErrorKind::PermissionDenied];
                self.state.lock().is_unsupported |= lasting.contains(&error.source.kind());
                Phase::Refused
            });
            self.state.lock().files.entry(number).and_modify(|file| file.phase = phase);
        }
    }

    /// Where a kept file has `batch`. `buffer` is reused between calls.
    pub fn find(&self, batch: &Bytes, buffer: &mut Vec<u8>) -> Option<KeptPosition> {
        if batch.len() < self.bytes_min {
            return None;
        }
        let (lsn, position) = self.state.lock().batches.remove(&batch.as_ptr().addr())?;
        let payload = self.wal.locate(lsn)?;
        let Phase::Kept(file) = self.state.lock().files.get(&payload.file_number())?.phase else { return None };
        let at = u32::try_from(payload.at + position).ok()?;
        if !has_bytes(&payload, at.into(), batch, buffer) {
            return None;
        }

        let mut state = self.state.lock();
        state.referred = state.referred.max(Some(lsn));
        Some(KeptPosition { file, at })
    }

    /// Makes the batches durable that were found so far. A member can apply an entry before its own disk has it.
    pub fn sync(&self) -> Result<(), Failure> {
        let referred = self.state.lock().referred;
        if referred > self.wal.durable() { self.wal.sync() } else { Ok(()) }
    }

    fn keep(&self, lsn: Lsn, guard: &mut AppendGuard<'_>) -> Result<Phase, DiskError> {
        match self.wal.locate(lsn) {
            // A file that was kept before a restart must not get a third name, or it would never count as released.
            Some(payload) if payload.file().usage()?.links == 1 => {
                guard.keep(|path| self.wal.link(&payload, path)).map(Phase::Kept)
            }
            _ => Ok(Phase::Refused),
        }
    }
}

/// Whether the file of `payload` has `expected` at byte `at`.
fn has_bytes(payload: &StoredPayload, at: u64, expected: &[u8], buffer: &mut Vec<u8>) -> bool {
    buffer.resize(COMPARED_BYTES, 0);
    expected.chunks(COMPARED_BYTES).zip((at..).step_by(COMPARED_BYTES)).all(|(chunk, at)| {
        let read = payload.file().read_at(&mut buffer[..chunk.len()], at);
        read.is_ok_and(|count| buffer[..count] == *chunk)
    })
}
