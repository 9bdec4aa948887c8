//! Merges the *runs* of a view's store, which are its sets of sorted files. Each large commit adds one. Merging keeps
//! their number small, so that a read searches few of them, and removes replaced and deleted values from the disk.
//!
//! A run is merged with all newer ones once these together are as large as it is. For example, the sizes 32, 4, 1, 1, 1, 1
//! become 32, 8. An entry is thus written again only when the data after it has doubled, and the newer runs together stay
//! smaller than the oldest one. A removal is small, but can free a large value. All runs are therefore also merged when
//! about a third of their content has been removed.
//!
//! A merge has its own thread, which ends with it. While a large merge is running, the runs that were written after its
//! start can be merged with each other. Large commits often follow each other, so a merge of few runs first waits for more.
//!
//! Invariants:
//! - The inputs of a merge are adjacent, and its output takes their place. No run is the input of two merges.
//! - Only a merge that includes the oldest run omits removals.
//!
//! The `Directory` is the open store. Its current `Version` lists the runs, oldest first, and the *buffers*, which have
//! the newest changes in memory. `replace_journal` makes another version durable and current. The `removed_bytes` of a
//! run estimate how much content of older runs its removals have made needless.

use std::io;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use parking_lot::MutexGuard;

use super::directory::{Directory, Writer};
use super::journal::sync_directory;
use super::run::Run;
use super::version::{Version, interleave};

/// Fewer runs are merged only if they include the oldest one.
const INPUTS_MIN: usize = 4;
/// Less removed content is not worth a merge.
const REMOVED_BYTES_MIN: u64 = 256 * 1024;
/// The most disk space that a merge must leave free. It is enough for several files of the log.
const SPARE_BYTES_MAX: u64 = 256 * 1024 * 1024;
/// After this many entries, a merge checks whether it should stop.
const ENTRIES_PER_CHECK: usize = 256;
/// How long a merge of fewer than `INPUTS_MIN` runs waits for more.
const INPUTS_WAIT_MAX: Duration = Duration::from_millis(if cfg!(test) { 10 } else { 1000 });
const RETRY_PAUSE: Duration = Duration::from_secs(10);

/// The merges of one directory.
#[derive(Default)]
pub(super) struct Merges {
    running: Vec<Arc<Merge>>,
    /// While this is set, no merge starts.
    is_stopping: bool,
    failed: Option<Instant>,
}

struct Merge {
    inputs: Vec<Arc<Run>>,
    includes_oldest: bool,
    is_cancelled: AtomicBool,
}

impl Merges {
    pub fn is_running(&self) -> bool {
        !self.running.is_empty()
    }

    fn has_input(&self, run: &Arc<Run>) -> bool {
        self.running.iter().flat_map(|merge| &merge.inputs).any(|input| Arc::ptr_eq(input, run))
    }

    fn register(&mut self, runs: &[Arc<Run>], first: usize) -> Arc<Merge> {
        let inputs = runs[first..].to_vec();
        assert!(!inputs.iter().any(|run| self.has_input(run)), "a run is the input of two merges");

        let merge = Arc::new(Merge { inputs, includes_oldest: first == 0, is_cancelled: false.into() });
        self.running.push(Arc::clone(&merge));
        merge
    }
}

/// Starts a merge in the background, if one is due. If it fails, the runs are unchanged, and a later commit tries again.
pub(super) fn start_if_due(directory: &Arc<Directory>, writer: &mut Writer) {
    directory.merge_ended.notify_all();
    let merges = &mut writer.merges;
    if merges.is_stopping || merges.failed.is_some_and(|failed| failed.elapsed() < RETRY_PAUSE) {
        return;
    }

    let runs = &directory.current().runs;
    let first_free = runs.iter().rposition(|run| merges.has_input(run)).map_or(0, |last| last + 1);
    let can_begin_at = |first: &usize| is_due(runs, *first) && has_space(directory, &runs[*first..], *first == 0);
    let Some(first) = (first_free..runs.len()).find(can_begin_at) else { return };

    let merge = merges.register(runs, first);
    let directory = Arc::clone(directory);
    let work = move || {
        let merge = merge.with_next_runs(&directory);
        if let Err(error) = merge.run(&directory, &|| true)
            && !merge.is_cancelled.load(Ordering::Relaxed)
        {
            tracing::warn!(dir = %directory.path.display(), %error, "cannot merge the files of a store; retrying later");
        }
    };
    if daybook_world::spawn_detached("merge", work).is_err() {
        merges.running.pop();
        merges.failed = Some(Instant::now());
    }
}

/// Cancels the running merges, and waits until they have removed their output.
pub(super) fn stop_all(directory: &Directory, writer: &mut MutexGuard<Writer>) {
    writer.merges.is_stopping = true;
    writer.merges.running.iter().for_each(|merge| merge.is_cancelled.store(true, Ordering::Relaxed));
    directory.merge_ended.notify_all();
    while writer.merges.is_running() {
        directory.merge_ended.wait(writer);
    }
    writer.merges.is_stopping = false;
}

/// Merges everything that was committed before the call, in the calling thread. Only one purge may run at a time.
/// Afterwards, no file has a value that was removed or replaced before the call.
pub(super) fn purge(directory: &Arc<Directory>, should_continue: &dyn Fn() -> bool) -> lsm_tree::Result<()> {
    let mut writer = directory.writer.lock();
    stop_all(directory, &mut writer);

    let mut next = Version::clone(&directory.current());
    if next.runs.is_empty() {
        next.merge_buffers_from(0);
        directory.replace_journal(&mut writer, next)?;
    } else {
        directory.write_run(&mut writer, next)?;
    }
    directory.remove_unlisted_files(&writer)?;

    let runs = directory.current().runs.clone();
    if !runs.is_empty() {
        if !has_space(directory, &runs, true) {
            return Err(disk_is_full());
        }
        let merge = writer.merges.register(&runs, 0);
        drop(writer);
        merge.run(directory, should_continue)?;
    }
    Ok(sync_directory(&directory.path)?)
}

/// Whether the buffers should become a run because of their removals. A merge frees the space of a removed value only if
/// the removal is in a run.
pub(super) fn needs_buffered_removals(version: &Version) -> bool {
    is_worth_freeing(version.removed_bytes, &version.runs)
}

fn is_worth_freeing(removed_bytes: u64, runs: &[Arc<Run>]) -> bool {
    removed_bytes >= REMOVED_BYTES_MIN && 3 * removed_bytes >= content_bytes(runs)
}

/// Whether the runs from `first` on should become one.
fn is_due(runs: &[Arc<Run>], first: usize) -> bool {
    let has_doubled = runs[first].content_bytes() <= content_bytes(&runs[first + 1..]);
    match first {
        0 => has_doubled || is_worth_freeing(removed_bytes(runs), runs),
        _ => has_doubled && runs.len() - first >= INPUTS_MIN,
    }
}

/// The inputs stay until the output is complete. The log is on the same disk, so a merge must not fill it.
fn has_space(directory: &Directory, inputs: &[Arc<Run>], includes_oldest: bool) -> bool {
    let removed_bytes = if includes_oldest { removed_bytes(inputs) } else { 0 };
    let kept_percent = 100_u64.saturating_sub(100 * removed_bytes / content_bytes(inputs).max(1));
    free_bytes(directory) > disk_bytes(inputs) * kept_percent / 100 + spare_bytes(inputs)
}

/// The free space that a merge of `inputs` must leave.
fn spare_bytes(inputs: &[Arc<Run>]) -> u64 {
    disk_bytes(inputs).min(SPARE_BYTES_MAX)
}

fn free_bytes(directory: &Directory) -> u64 {
    rustix::fs::statvfs(&directory.path).map_or(u64::MAX, |disk| disk.f_bavail.saturating_mul(disk.f_frsize))
}

fn disk_is_full() -> lsm_tree::Error {
    io::Error::new(io::ErrorKind::StorageFull, "the disk has no space for a second copy of the files").into()
}

fn disk_bytes(runs: &[Arc<Run>]) -> u64 {
    runs.iter().map(|run| run.disk_bytes()).sum()
}

fn content_bytes(runs: &[Arc<Run>]) -> u64 {
    runs.iter().map(|run| run.content_bytes()).sum()
}

fn removed_bytes(runs: &[Arc<Run>]) -> u64 {
    runs.iter().map(|run| run.removed_bytes).sum()
}

impl Merge {
    /// If the store has few runs, waits for further ones. Returns the merge that takes the place of this one.
    fn with_next_runs(self: Arc<Self>, directory: &Directory) -> Arc<Self> {
        let is_cancelled = || self.is_cancelled.load(Ordering::Relaxed);
        let mut writer = directory.writer.lock();
        let waits = |_: &mut Writer| !is_cancelled() && directory.current().runs.len() < INPUTS_MIN;
        directory.merge_ended.wait_while_for(&mut writer, waits, INPUTS_WAIT_MAX);

        let runs = &directory.current().runs;
        if is_cancelled()
            || !self.includes_oldest
            || writer.merges.running.len() > 1
            || !has_space(directory, runs, true)
        {
            return self;
        }
        writer.merges.running.clear();
        writer.merges.register(runs, 0)
    }

    /// Does the merge, ends its registration, and starts the next one.
    fn run(self: &Arc<Self>, directory: &Arc<Directory>, should_continue: &dyn Fn() -> bool) -> lsm_tree::Result<()> {
        let should_continue = || !self.is_cancelled.load(Ordering::Relaxed) && should_continue();
        // The library panics on some damage. Other threads wait for the end of this merge, so it must be reported.
        let merge = AssertUnwindSafe(|| self.install(directory, self.write(directory, &should_continue)?));
        let result = catch_unwind(merge).unwrap_or(Err(lsm_tree::Error::Unrecoverable));

        let has_failed = result.is_err() && should_continue();
        let mut writer = directory.writer.lock();
        writer.merges.running.retain(|merge| !Arc::ptr_eq(merge, self));
        if has_failed {
            writer.merges.failed = Some(Instant::now());
        }
        start_if_due(directory, &mut writer);
        result
    }

    fn write(&self, directory: &Directory, should_continue: &dyn Fn() -> bool) -> lsm_tree::Result<Run> {
        let spare_bytes = spare_bytes(&self.inputs);
        let mut previous_key = None;
        let changes = interleave(self.inputs.iter().map(|run| run.scan()).collect());
        let kept = changes.enumerate().filter_map(|(count, change)| match change {
            Err(error) => Some(Err(io::Error::other(directory.integrity.noted(error.into())).into())),
            Ok(_) if count % ENTRIES_PER_CHECK == 0 && !should_continue() => {
                Some(Err(io::Error::other("it was stopped").into()))
            }
            // Other relations can be merging too.
            Ok(_) if count % ENTRIES_PER_CHECK == 0 && free_bytes(directory) < spare_bytes => Some(Err(disk_is_full())),
            Ok(change) if previous_key.as_ref() == Some(&change.key.user_key) => None,
            Ok(change) => {
                previous_key = Some(change.key.user_key.clone());
                (!(self.includes_oldest && change.is_tombstone())).then_some(Ok(change))
            }
        });

        let mut output = Run::write(&directory.path, &directory.options.cache, kept)?;
        if !self.includes_oldest {
            let freed_bytes = content_bytes(&self.inputs) - output.content_bytes();
            // `removed_bytes` estimates how much content of older runs the removals have made needless. This merge has
            // freed some of that. But it can also have freed replaced values, so half of the estimate always remains.
            let estimate = removed_bytes(&self.inputs);
            output.removed_bytes = estimate - freed_bytes.min(estimate / 2);
        }
        Ok(output)
    }

    fn install(&self, directory: &Directory, output: Run) -> lsm_tree::Result<()> {
        let mut writer = directory.writer.lock();
        let mut next = Version::clone(&directory.current());
        let first = next.runs.iter().position(|run| Arc::ptr_eq(run, &self.inputs[0])).expect("the inputs are listed");
        let output = (!output.files.is_empty()).then(|| Arc::new(output));
        let replaced = Vec::from_iter(next.runs.splice(first..first + self.inputs.len(), output));
        assert!(
            replaced.iter().map(Arc::as_ptr).eq(self.inputs.iter().map(Arc::as_ptr)),
            "the inputs are not adjacent"
        );

        directory.replace_journal(&mut writer, next)?;
        drop(writer);
        Ok(self.inputs.iter().try_for_each(|run| run.remove_files())?)
    }
}
