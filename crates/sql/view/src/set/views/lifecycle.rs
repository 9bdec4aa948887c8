//! Starts all materialized views and tables with a key when the SQL process starts, and stops them when it ends.
//!
//! Each of them has a job that keeps it current, and a directory with its stored state. `Views::start` creates the
//! threads and the memory budget that they share, starts a job for each relation in the catalog, and deletes the
//! directories that belong to none. `Views::close` lets each job store its state, and waits for it. For example, a view
//! that is closed at LSN 500 continues at LSN 500 after the restart, whereas after a crash it repeats everything since
//! its last checkpoint.
//!
//! `start` also spawns one background task with five loops. They start and stop jobs when the catalog changes
//! (`follow`), advance the watermarks of tables, carry out erasures, keep the column cache current, and move relations
//! between the members of a cluster.

use std::path::PathBuf;
use std::sync::atomic::AtomicU64;
use std::sync::{Arc, Weak};

use daybook_handle::{Definitions, ShardClient};
use daybook_query::STACK_BYTES;
use daybook_sql_catalog::CatalogReader;
use daybook_types::TopicId;
use daybook_world::{Job, Pool};
use futures::future::{Either, select};
use parking_lot::Mutex;
use tokio::sync::watch;

use super::{Inner, moves};
use crate::relation::Stop;
use crate::relation::links::REPLACED_KEPT;
use crate::resources::log_chunks::LogChunks;
use crate::resources::memory_budget::MemoryBudget;
use crate::resources::version_indexes::VersionIndexes;
use crate::resources::wake_ups::{TopicWatch, WakeUps};
use crate::set::erasure::follow_erasures;
use crate::set::views::Views;
use crate::switch::Switches;
use crate::types::error::ViewsError;
use crate::types::options::ViewOptions;

/// The directory beside that of the views, which has the indexes of versions.
const VERSIONS_DIR: &str = "row-versions";

impl Views {
    /// Starts all defined views and watches for definition changes. State is stored in `dir`. On return, every defined
    /// view has a handle.
    pub async fn start(shard: ShardClient, dir: PathBuf, options: ViewOptions) -> Result<Self, ViewsError> {
        let memory = MemoryBudget::new(options.memory_bytes_max);
        let definitions = CatalogReader::new(shard.clone());
        let pool = Pool::start("view pool", STACK_BYTES).map_err(ViewsError::Thread)?;
        let inner = Arc::new(Inner {
            wake_ups: WakeUps::start(shard.clone(), Arc::clone(&memory), &pool).map_err(ViewsError::Thread)?,
            pool,
            memory,
            storage: Arc::default(),
            node: shard.node(),
            started: shard.applied(),
            log_chunks: LogChunks::new(options.column_cache.clone(), definitions.clone(), shard.clone()),
            version_indexes: VersionIndexes::new(dir.with_file_name(VERSIONS_DIR), &options, shard.clone()),
            switches: Arc::new(Switches::new(&dir, shard.clone(), options.clone())),
            definitions,
            owner_check: Arc::default(),
            erasure_work: Default::default(),
            shard,
            dir,
            options,
            running: Mutex::default(),
            following: Mutex::default(),
            elsewhere: Arc::default(),
            temporary: AtomicU64::new(0),
            slowest_partitions: Mutex::default(),
            follower: Mutex::new(None),
        });
        let starting = Arc::clone(&inner);
        let started = tokio::task::spawn_blocking(move || {
            // The order matters: a directory counts as orphaned if no relation uses it, so the relations start first.
            starting.prepare_dir()?;
            starting.switches.open();
            starting.follow_definitions();
            starting.resume_switches();
            starting.start_column_cache();
            starting.remove_orphaned_state()
        });
        started.await.expect("starting views does not panic, and is not cancelled")?;
        let definitions = Box::pin(follow(Arc::downgrade(&inner), inner.shard.watch_definitions()));
        let weak = Arc::downgrade(&inner);
        let views = move || weak.upgrade().map(|inner| Self { inner, draft: None });
        let watermarks = Box::pin(crate::set::watermarks::advance_under_leases(views.clone(), inner.options.clone()));
        let histories = Box::pin(super::versions::maintain_histories(views.clone()));
        let erasures = Box::pin(follow_erasures(views, inner.shard.clone()));
        let chunks = Box::pin(inner.log_chunks.clone().maintain(inner.options.clone()));
        let moves = Box::pin(moves::follow_placement(Arc::downgrade(&inner)));
        // All these loops run in one task, so aborting `follower` stops them together.
        let periodic = select(watermarks, select(select(chunks, histories), moves));
        let follower = tokio::spawn(async { drop(select(definitions, select(periodic, erasures)).await) });
        *inner.follower.lock() = Some(follower);
        Ok(Self { inner, draft: None })
    }

    /// Watches one topic for a reader that is not a relation. The writes to other topics do not wake it.
    pub fn watch_topic(&self, topic: TopicId) -> TopicWatch {
        self.inner.wake_ups.watch_topic(topic)
    }

    /// Checkpoints and stops all views.
    pub async fn close(self) {
        self.end(Stop::Close).await;
    }

    /// Stops all views as in a power failure, losing progress since the last checkpoint. For tests.
    pub async fn abandon(self) {
        self.end(Stop::Abandon).await;
    }

    async fn end(self, stop: Stop) {
        if let Some(follower) = self.inner.follower.lock().take() {
            follower.abort();
        }
        let inner = Arc::clone(&self.inner);
        let ended = tokio::task::spawn_blocking(move || {
            inner.options.column_cache.stop_work();
            // This comes first, so that a running round of erasures does not take the closed switches for removed ones.
            inner.running.lock().is_closed = true;
            let mut set = inner.running.lock();
            // Replaced and temporary views do not continue after a restart, so their states are removed unless a switch
            // has yet to keep them. For the others, `stop` says whether they take a checkpoint first.
            let replaced = std::mem::take(&mut set.replaced).into_iter().map(|(_, old)| old);
            let (mut views, ended): (Vec<_>, Vec<_>) =
                replaced.partition(|old| inner.switches.is_keeping(Some(&old.shared)));
            set.ending.extend(ended.into_iter().map(|old| inner.end(old)));

            views.extend(std::mem::take(&mut set.views).into_values());
            let ending = std::mem::take(&mut set.ending);
            let temporary = std::mem::take(&mut set.temporary);
            drop(set);
            inner.switches.close();
            for shared in temporary.iter().filter_map(|(_, shared)| shared.upgrade()) {
                shared.requests.set_stop(Stop::Drop);
            }
            for running in &views {
                running.shared.requests.set_stop(stop);
            }
            views.into_iter().filter_map(|running| running.job).chain(ending).for_each(Job::join);
            // A relation can have begun another switch before it has stopped.
            inner.switches.close();
        });
        let _ = ended.await;
    }
}

/// Starts and stops views when the definitions change.
async fn follow(inner: Weak<Inner>, mut definitions: watch::Receiver<Arc<Definitions>>) {
    while let Some(inner) = inner.upgrade() {
        let following = Arc::clone(&inner);
        let mut meanwhile = definitions.clone();
        let mut followed = tokio::task::spawn_blocking(move || {
            following.follow_definitions();
            following.options.column_cache.remove_dropped();
            following.remove_passed_switches();
        });
        // `follow_definitions` plans the changed relations, which can take long. No relation advances past a change of
        // the definitions until it has been checked against it. So after each further change, `continue_unchanged` at
        // once releases the relations that it does not affect.
        let followed = loop {
            match select(&mut followed, std::pin::pin!(meanwhile.changed())).await {
                Either::Left((followed, _)) => break followed,
                Either::Right((Ok(()), _)) => inner.continue_unchanged(),
                Either::Right((Err(_), _)) => return,
            }
        };
        drop(inner);

        // The timeout repeats the round even without a change, because a round also removes the replaced views whose
        // time has expired. The task ends if the round has panicked, or if the log is closed.
        if followed.is_err() || matches!(tokio::time::timeout(REPLACED_KEPT, definitions.changed()).await, Ok(Err(_))) {
            return;
        }
    }
}

impl Drop for Inner {
    /// Does not wait for the views. State that is not stored in time is recomputed.
    fn drop(&mut self) {
        let set = self.running.get_mut();
        for running in set.views.values().chain(set.replaced.iter().map(|(_, old)| old)) {
            running.shared.requests.set_stop(Stop::Close);
        }
    }
}
