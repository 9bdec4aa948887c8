//! One start of a member, which can crash before any disk operation or message.
//!
//! The shard's code continues until its tasks are dropped, but after the crash it has no effect: its disk operations
//! fail, its messages and answers are discarded, and the next start gets the index store as it was at the crash.

use std::io::{self, IoSlice};
use std::os::fd::BorrowedFd;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use daybook_kv::{Op, Space, Store};
use daybook_test_harness::disk::FaultDisk;
use daybook_world::{Disk, DiskError, DiskFile, Verb};
use parking_lot::Mutex;
use tokio::sync::Notify;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Crash {
    /// The operating system keeps what was written, and closes the connections.
    Kill,
    /// Writes without an fsync are kept, lost or torn.
    PowerCut,
}

#[derive(Debug)]
pub struct Process {
    pub index: Arc<Store>,
    pub faults: Mutex<Faults>,
    /// Requests an orderly stop.
    pub stop: Notify,
    crashed: Notify,
    remains: Mutex<Option<(Crash, Arc<Store>)>>,
}

#[derive(Debug, Default)]
pub struct Faults {
    /// Crashes after this many more disk operations and messages.
    pub crash_after: Option<(u64, Crash)>,
    /// An fsync of a WAL segment reports success and does nothing.
    pub ignores_syncs: bool,
    /// This many reads of WAL segments fail.
    pub failing_reads: u32,
}

impl Process {
    pub fn new(index: Arc<Store>) -> Arc<Self> {
        let stop = Notify::new();
        let crashed = Notify::new();
        Arc::new(Self { index, faults: Mutex::default(), stop, crashed, remains: Mutex::default() })
    }

    pub fn crash(&self, crash: Crash) {
        self.remains.lock().get_or_insert_with(|| (crash, copy_index(&self.index)));
        self.crashed.notify_waiters();
    }

    pub fn is_alive(&self) -> bool {
        self.remains.lock().is_none()
    }

    /// Waits for the crash, and returns the index store as of that moment.
    pub async fn crashed(&self) -> (Crash, Arc<Store>) {
        if self.is_alive() {
            self.crashed.notified().await;
        }
        self.remains.lock().clone().unwrap()
    }

    /// The result of `future`, unless the process has crashed by then.
    pub async fn unless_crashed<T>(&self, future: impl Future<Output = T>) -> Option<T> {
        tokio::select! {
            biased;
            _ = self.crashed() => None,
            result = future => self.is_alive().then_some(result),
        }
    }

    /// Counts an effect on the outside. Returns whether it takes place.
    pub fn step(&self) -> bool {
        match &mut self.faults.lock().crash_after {
            Some((0, crash)) => self.crash(*crash),
            Some((left, _)) => *left -= 1,
            None => {}
        }
        self.is_alive()
    }

    fn change(&self, verb: Verb, path: &Path) -> Result<(), DiskError> {
        if self.step() { Ok(()) } else { Err(error(verb, path, "the process has crashed")) }
    }
}

pub fn copy_index(index: &Store) -> Arc<Store> {
    let puts =
        |space| index.scan(space, &[]).map(Result::unwrap).map(move |(key, value)| Op::Put { space, key, value });
    let copy = Store::in_memory();
    copy.commit(Space::ALL.into_iter().flat_map(puts).collect()).unwrap();
    Arc::new(copy)
}

fn error(verb: Verb, path: &Path, cause: &str) -> DiskError {
    DiskError { verb, path: path.to_owned(), source: io::Error::other(cause) }
}

#[derive(Debug)]
pub struct ProcessDisk {
    pub process: Arc<Process>,
    pub disk: FaultDisk,
}

#[derive(Debug)]
struct ProcessFile {
    process: Arc<Process>,
    file: Arc<dyn DiskFile>,
    path: PathBuf,
    is_wal: bool,
}

impl ProcessDisk {
    fn file(&self, path: &Path, file: Arc<dyn DiskFile>) -> Arc<dyn DiskFile> {
        let is_wal = path.to_string_lossy().contains(".wal");
        Arc::new(ProcessFile { process: self.process.clone(), file, path: path.to_owned(), is_wal })
    }
}

impl Disk for ProcessDisk {
    fn create_dir_all(&self, path: &Path) -> Result<(), DiskError> {
        self.process.change(Verb::CreateDir, path)?;
        self.disk.create_dir_all(path)
    }

    fn list(&self, path: &Path) -> Result<Vec<String>, DiskError> {
        self.disk.list(path)
    }

    fn create(&self, path: &Path) -> Result<Arc<dyn DiskFile>, DiskError> {
        self.process.change(Verb::Create, path)?;
        Ok(self.file(path, self.disk.create(path)?))
    }

    fn open(&self, path: &Path) -> Result<Arc<dyn DiskFile>, DiskError> {
        Ok(self.file(path, self.disk.open(path)?))
    }

    fn exists(&self, path: &Path) -> Result<bool, DiskError> {
        self.disk.exists(path)
    }

    fn rename(&self, from: &Path, to: &Path) -> Result<(), DiskError> {
        self.process.change(Verb::Rename, from)?;
        self.disk.rename(from, to)
    }

    fn remove(&self, path: &Path) -> Result<(), DiskError> {
        self.process.change(Verb::Remove, path)?;
        self.disk.remove(path)
    }

    fn remove_dir_all(&self, path: &Path) -> Result<(), DiskError> {
        self.process.change(Verb::Remove, path)?;
        self.disk.remove_dir_all(path)
    }

    fn sync_dir(&self, path: &Path) -> Result<(), DiskError> {
        self.process.change(Verb::Sync, path)?;
        self.disk.sync_dir(path)
    }

    fn bytes_free(&self) -> Result<u64, DiskError> {
        self.disk.bytes_free()
    }
}

impl DiskFile for ProcessFile {
    fn write_all_at(&self, parts: &[IoSlice<'_>], at: u64) -> Result<(), DiskError> {
        self.process.change(Verb::Write, &self.path)?;
        self.file.write_all_at(parts, at)
    }

    fn read_at(&self, buffer: &mut [u8], at: u64) -> Result<usize, DiskError> {
        let mut faults = self.process.faults.lock();
        if self.is_wal && faults.failing_reads > 0 {
            faults.failing_reads -= 1;
            return Err(error(Verb::Read, &self.path, "simulated read error"));
        }
        self.file.read_at(buffer, at)
    }

    fn sync_data(&self) -> Result<(), DiskError> {
        self.process.change(Verb::Sync, &self.path)?;
        if self.is_wal && self.process.faults.lock().ignores_syncs { Ok(()) } else { self.file.sync_data() }
    }

    fn len(&self) -> Result<u64, DiskError> {
        self.file.len()
    }

    fn set_len(&self, bytes: u64) -> Result<(), DiskError> {
        self.process.change(Verb::Resize, &self.path)?;
        self.file.set_len(bytes)
    }

    fn descriptor(&self) -> Option<BorrowedFd<'_>> {
        None
    }
}
