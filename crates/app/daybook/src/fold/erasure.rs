//! Removes erased data from the states of folds that do not run, and reports the progress of all folds. A *fold* is a
//! function of the embedding program that computes stored states from the events of a category.
//!
//! Suppose that a program has stored a fold, and that an operator then runs `daybook serve` on the directory to erase a
//! person. The server does not have the code of the fold, but must not leave its files. So the engine always runs this
//! task, which removes every version whose category has had an erasure since its checkpoint. A running fold does that
//! itself, and confirms it in its *claim*, the entry in the registry that reserves its directory.
//!
//! An *erasure* permanently removes chosen records, usually those of one person. It is complete only when each
//! *location*, or place that can have a copy, has reported that it is clean. This task reports the LSN of the last
//! erasure that is done in all folds. The *checkpoint* of a fold is stored with its states, and names the last erasure
//! that they take into account. A *category* is the group of event streams whose names have the same part before the
//! first hyphen, such as `order` for `order-17`.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use daybook_handle::{Erasures, LocationReport, StopSignal};
use daybook_kv::BlockCache;
use daybook_types::Lsn;
use uuid::Uuid;

use super::checkpoint::{StateStore, directories, remove_durably};
use super::registry::Registry;
use super::{FoldError, run_blocking};

/// The name of the location in the report of an erasure. A directory that has never had a fold does not report it.
const LOCATION: &str = "folds";
const RETRY_PAUSE: Duration = Duration::from_secs(5);

/// Runs until `stop`.
pub(super) async fn run(registry: Arc<Registry>, stop: StopSignal) {
    let mut erasures = registry.store.shard().watch_erasures();
    loop {
        let shared = Arc::clone(&registry);
        let has_failed = match run_blocking(move || erase(&shared)).await {
            Ok(()) => false,
            Err(error) => {
                report(&registry, Lsn(0), &error.to_string());
                true
            }
        };

        tokio::select! {
            biased;
            () = stop.wait() => return,
            _ = erasures.changed() => {}
            () = registry.changed.notified() => {}
            () = tokio::time::sleep(RETRY_PAUSE), if has_failed => {}
        }
    }
}

/// Keeps all erasures from appearing complete until the task has checked the folds.
pub(super) fn report_unchecked(registry: &Registry) {
    report(registry, Lsn(0), "");
}

/// The id of the last erasure in the topic of `category`, or in an earlier topic with that name.
pub(super) fn last_erasure(erasures: &Erasures, category: &str) -> Option<Uuid> {
    let last = erasures.iter().rfind(|erasure| erasure.rules.iter().any(|rule| rule.topic_name == category));
    last.map(|erasure| erasure.id)
}

/// Removes the version of the fold `name` in `dir`, which must not be open, if it can have erased data.
pub(super) fn remove_if_erased(
    name: &str,
    dir: &Path,
    erasures: &Erasures,
    cache: &BlockCache,
) -> Result<(), FoldError> {
    let is_clean = StateStore::open(name, dir, cache)?.is_some_and(|store| {
        store.checkpoint.is_none_or(|checkpoint| checkpoint.erasure == last_erasure(erasures, &checkpoint.category))
    });
    if is_clean {
        return Ok(());
    }

    tracing::warn!(fold = name, "removing a stored state of a fold, because it can have erased data");
    remove_durably(dir)
}

fn erase(registry: &Registry) -> Result<(), FoldError> {
    // Keep the data directory locked during the work. If the engine was closed, its files must not be changed.
    let Some(_locked) = registry.data.upgrade() else { return Ok(()) };
    let claims = registry.claims();
    let erasures = registry.store.shard().erasures();
    if erasures.last_lsn() == Lsn(0) || !registry.root.exists() {
        return Ok(());
    }

    for fold_dir in directories(&registry.root)? {
        let name = fold_dir.file_name().unwrap_or_default().to_string_lossy();
        if claims.contains_key(&*name) {
            continue;
        }
        for dir in directories(&fold_dir)? {
            remove_if_erased(&name, &dir, &erasures, &registry.cache)?;
        }
    }

    // The value of a claim is the LSN of the last erasure that its running fold has confirmed.
    let done = claims.values().copied().fold(erasures.last_lsn(), Lsn::min);
    report(registry, done, "a running fold has not discarded its state yet");
    Ok(())
}

fn report(registry: &Registry, done: Lsn, reason: &str) {
    let location =
        LocationReport { place: LOCATION.to_owned(), done, reason: reason.to_owned(), ..LocationReport::default() };
    registry.store.shard().report_locations(LOCATION.to_owned(), vec![location]);
}
