//! Applies the logs that another cluster has uploaded to the running shards of `daybook restore --follow`. Shard 0 and
//! each data shard have their own log in the bucket, and their entries refer to each other. The *feed* decides which
//! can be applied next.
//!
//! A write has three entries. The data shard stores a batch. Shard 0 *orders* it, which assigns its offsets and makes a
//! numbered *decision*. The data shard then *places* that decision, and only then can the batch be read. So each step
//! of the feed applies the stored batches first, then the entries of shard 0, and then the placements.
//!
//! Invariants:
//! - shard 0 orders a batch only after the replica has stored it, so a promotion never lacks ordered records;
//! - records are removed only after the local tables and views have stored them. The followed cluster does not know
//!   this server, so its retention does not wait.
//!
//! A `ShardLog` reads one log from the bucket. Its `waiting` entries are downloaded but not applied, and `local` is the
//! running shard to which it applies them. An `OrderBatches` command gives offsets to the batches numbered from `from`
//! on, which the data shard has stored by its entry `at`. A *restore point* is a whole checkpoint in the bucket. A
//! *promotion* turns this read-only server into an ordinary node.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use anyhow::{Context, ensure};
use daybook::{DataDir, SHARD};
use daybook_command::{Command, OrderBatches};
use daybook_handle::ShardHandle;
use daybook_types::{BatchNumber, DecisionNumber, Lsn, ShardId, Term, TimestampMs};
use tokio::runtime::Handle;

use super::directory::Followed;
use super::shard_log::{Downloaded, ShardLog, last_entry};
use crate::member::{Local, StoredReplica};
use crate::sql_process::SqlProcess;

/// Objects are uploaded in parallel, so an entry counts as lost only if it is still missing after this time.
const GAP_CHECK_INTERVAL: Duration = Duration::from_secs(5);
/// How long a removal waits for views that cannot read its records, because the bucket lacks their placement.
const UNPLACED_WAIT_MAX: Duration = Duration::from_secs(60);

/// What the feed uses of the running node.
pub(super) struct FeedParts {
    pub followed: Followed,
    pub data: Weak<DataDir>,
    pub local: Arc<Local>,
    pub sql: SqlProcess,
    pub runtime: Handle,
}

/// Applies the logs of all shards. All methods block. After an error, the caller must open a new feed.
pub(super) struct Feed<'a> {
    parts: &'a FeedParts,
    main: ShardLog,
    replicas: BTreeMap<ShardId, ShardLog>,
    /// When the last listing began.
    listed_at: TimestampMs,
    /// The time of the last entry of shard 0 that this feed has applied.
    pub last_entry_at: TimestampMs,
    waits_for_views_since: Option<Instant>,
}

/// Notices that the log in the bucket no longer continues the local one.
#[derive(Default)]
pub(super) struct GapWatch {
    checked_at: Option<Instant>,
    /// The last local entry at that time, if the bucket had a later restore point.
    overtaken: Option<(Term, Lsn)>,
}

/// Which entries of shard 0 are applied.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Limit {
    /// Those whose records the data shards have placed, so that readers never wait for the bucket.
    Readable,
    /// All whose records are in the bucket. A promotion places them itself.
    Stored,
}

impl<'a> Feed<'a> {
    pub fn open(parts: &'a FeedParts) -> anyhow::Result<Self> {
        let main = ShardLog::open(&parts.followed, Arc::clone(&parts.local.main))?;
        Ok(Self {
            parts,
            main,
            replicas: BTreeMap::new(),
            listed_at: TimestampMs::NONE,
            last_entry_at: TimestampMs::NONE,
            waits_for_views_since: None,
        })
    }

    /// Looks for new parts of all logs, and for new data shards.
    pub fn list(&mut self) -> anyhow::Result<()> {
        self.listed_at = TimestampMs(self.shard().clock().now_ms());
        self.main.reader.list()?;
        self.update_replicas()?;
        self.replicas.values_mut().try_for_each(|replica| Ok(replica.reader.list()?))
    }

    /// Applies some of the listed entries. Returns false if none can be applied before the next listing.
    pub fn step(&mut self, limit: Limit) -> anyhow::Result<bool> {
        let before = self.positions();
        self.main.download()?;
        self.replicas.values_mut().try_for_each(ShardLog::download)?;

        let ready = self.count_ready(limit);
        let count = self.count_before_removal(ready);
        let runtime = &self.parts.runtime;
        for (id, replica) in &mut self.replicas {
            let own = self.main.waiting.range(..count).flat_map(orders).filter(|order| order.shard == *id);
            let at = own.map(|order| order.at).max().unwrap_or_default();
            replica.apply(replica.waiting.partition_point(|next| next.record.lsn <= at), runtime)?;
        }
        let time = self.main.waiting.range(..count).map(|next| next.entry.time).fold(self.last_entry_at, Ord::max);
        self.main.apply(count, runtime)?;
        self.last_entry_at = time;

        for (id, replica) in &mut self.replicas {
            // One entry can place both decisions that shard 0 has made here and later ones. For readers it is applied,
            // because they need the earlier ones. Before a promotion it is not, so that no data shard is ahead of shard
            // 0.
            let decided = decided(&self.main.local.shard, *id);
            replica.apply(replica.count_decided(decided, limit == Limit::Readable), runtime)?;
        }
        Ok(self.positions() != before)
    }

    /// All entries that were written before this time and are in the bucket are applied. `None` at a gap.
    pub fn current_at(&self) -> Option<TimestampMs> {
        let next = self.main.waiting.iter().map(|next| next.entry.time).find(|time| *time != TimestampMs::NONE);
        next.or((!self.main.reader.has_unread_parts()).then_some(self.listed_at))
    }

    pub fn waits_for_views(&self) -> bool {
        self.waits_for_views_since.is_some()
    }

    /// Whether the next entry waits only for a replica that is not open yet.
    pub fn waits_for_replica(&self) -> bool {
        let mut next = self.main.waiting.front().into_iter().flat_map(orders);
        next.any(|order| !self.replicas.contains_key(&order.shard))
    }

    /// Whether the bucket has a restore point after the last local entry.
    pub fn is_overtaken(&self) -> anyhow::Result<bool> {
        let point = self.main.reader.newest_point()?;
        ensure!(
            point.is_some(),
            "the followed cluster has no restore point in the bucket; check that its objects exist"
        );
        Ok(point > Some(last_entry(&self.main.local)?))
    }

    fn shard(&self) -> &ShardHandle {
        &self.main.local.shard
    }

    fn positions(&self) -> Vec<Lsn> {
        self.replicas.values().chain([&self.main]).map(|log| log.local.shard.applied()).collect()
    }

    /// Restores the replicas of new data shards, and releases those that were closed.
    fn update_replicas(&mut self) -> anyhow::Result<()> {
        let FeedParts { followed, data, local, .. } = self.parts;
        let data = data.upgrade().context("the server is stopping")?;
        let open = |id: &ShardId| local.replicas.lock().get(id).and_then(StoredReplica::open).cloned();
        self.replicas.retain(|id, log| open(id).is_some_and(|replica| Arc::ptr_eq(&replica, &log.local)));

        let map = Arc::clone(&self.shard().shard_map().borrow());
        for (id, _) in map.active() {
            match open(&id) {
                Some(_) if self.replicas.contains_key(&id) => {}
                Some(replica) => _ = self.replicas.insert(id, ShardLog::open(followed, replica)?),
                None if data.shards()?.contains(&id) => {}
                None => {
                    let at = self.shard().order_progress(id).map(|progress| progress.borrow().at);
                    followed.restore_replica(&data, id, at.unwrap_or_default())?;
                }
            }
        }
        Ok(())
    }

    /// How many waiting entries of shard 0 have what they need from the data shards.
    fn count_ready(&self, limit: Limit) -> usize {
        let ends = self.replicas.iter().map(|(id, log)| (*id, (log.downloaded_to(), log.first_unplaced_batch())));
        let ends: BTreeMap<ShardId, (Lsn, BatchNumber)> = ends.collect();
        let map = Arc::clone(&self.shard().shard_map().borrow());
        let has_batches = |order: &OrderBatches| {
            let (last, unplaced) = ends.get(&order.shard).copied().unwrap_or_default();
            let is_placed = unplaced.0 >= order.from.0 + order.headers.len() as u64;
            let is_abandoned = map.shards.get(&order.shard).is_some_and(|info| info.is_abandoned);
            is_abandoned || (last >= order.at && (is_placed || limit == Limit::Stored))
        };

        // Other commands than orders also cause decisions, but only apply can tell which. So every entry waits for two
        // upload intervals, by which time the data shards should have uploaded the placements of its decisions.
        let is_delayed = limit == Limit::Readable && self.shard().has_data_shards();
        let until = self.listed_at.0.saturating_sub_unsigned(2 * self.parts.followed.options.interval_ms);
        let is_ready =
            |next: &&Downloaded| (!is_delayed || next.entry.time.0 <= until) && orders(next).all(has_batches);
        self.main.waiting.iter().take_while(is_ready).count()
    }

    /// How many of the first `ready` waiting entries remove no records that a table or a view still needs.
    ///
    /// An entry that removes records is therefore applied only as the first of a step, after the earlier ones.
    fn count_before_removal(&mut self, ready: usize) -> usize {
        let is_harmless = |next: &&Downloaded| !next.entry.commands.iter().any(removes_records);
        let count = self.main.waiting.range(..ready).take_while(is_harmless).count();

        let since = self.waits_for_views_since.take().unwrap_or_else(Instant::now);
        if count > 0 || ready == 0 {
            return count;
        }

        // The next entry removes records. It is admitted once the tables and views have stored all earlier input.
        let is_unplaced = self.replicas.iter().any(|(id, log)| log.placed() < decided(self.shard(), *id));
        let is_stored = self.parts.runtime.block_on(self.parts.sql.store_views(self.shard().applied(), None));
        if is_stored || (is_unplaced && since.elapsed() > UNPLACED_WAIT_MAX) {
            let only_removes = |next: &&Downloaded| next.entry.commands.iter().all(removes_records);
            return self.main.waiting.range(..ready).take_while(only_removes).count().max(1);
        }
        self.waits_for_views_since = Some(since);
        0
    }
}

impl GapWatch {
    /// Whether the server must restore again: it has made no progress since a later restore point was seen.
    pub fn has_gap(&mut self, feed: &Feed<'_>) -> anyhow::Result<bool> {
        let interval = GAP_CHECK_INTERVAL + 4 * Duration::from_millis(feed.parts.followed.options.interval_ms);
        if feed.waits_for_views() || self.checked_at.is_some_and(|at| at.elapsed() < interval) {
            return Ok(false);
        }

        let overtaken = feed.is_overtaken()?.then_some(last_entry(&feed.main.local)?);
        self.checked_at = Some(Instant::now());
        Ok(std::mem::replace(&mut self.overtaken, overtaken) == overtaken && overtaken.is_some())
    }
}

/// The data shards that may have placed decisions which shard 0 lacks.
pub(super) fn shards_ahead(main: &ShardHandle) -> Vec<ShardId> {
    assert_eq!(main.id(), SHARD, "only shard 0 knows the data shards");
    let map = Arc::clone(&main.shard_map().borrow());
    let is_ahead = |id: &ShardId| {
        main.replica(*id).is_none_or(|replica| replica.handle.stage_progress().borrow().placed > decided(main, *id))
    };
    map.active().map(|(id, _)| id).filter(is_ahead).collect()
}

fn decided(main: &ShardHandle, shard: ShardId) -> DecisionNumber {
    main.order_progress(shard).map(|progress| progress.borrow().decided).unwrap_or_default()
}

fn orders(next: &Downloaded) -> impl Iterator<Item = &OrderBatches> {
    next.entry.commands.iter().filter_map(|command| match command {
        Command::OrderBatches(order) => Some(order),
        _ => None,
    })
}

fn removes_records(command: &Command) -> bool {
    match command {
        Command::CommitWrites(commit) => !commit.delete_topics.is_empty() || !commit.truncate_topics.is_empty(),
        Command::TrimPartition(_)
        | Command::CompactedTo(_)
        | Command::DeleteTopic(_)
        | Command::RequestScavenge(_)
        | Command::Erase(_) => true,
        _ => false,
    }
}
