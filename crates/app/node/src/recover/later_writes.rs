//! Finds the writes that the bucket has and a stopped member lacks, for `daybook cluster recover`. The last surviving
//! member can have been behind the leader, which has uploaded its log. Without those entries, the recovery would lose
//! writes that still exist.
//!
//! Nothing is changed here. An interrupted recovery downloads again what it has not applied yet.
//!
//! Each shard has its own log in the bucket. An entry of shard 0 can *order* records of a data shard, which assigns
//! their offsets. It is usable only if the log of that data shard has those records.

use std::collections::BTreeMap;

use anyhow::{Context, anyhow, ensure};
use daybook::{DataDir, SHARD};
use daybook_cluster_api::{BucketLog, OwnLog};
use daybook_membership::{Prefix, ReplicaEnd};
use daybook_shard::Storage;
use daybook_state::apply::ShardState;
use daybook_tier::{LogReader, TierOptions, has_used_bucket};
use daybook_types::{Lsn, NodeId, ShardId};
use daybook_wal::Record;

use crate::member::tier_directory;
use crate::stopped_shard::{StoppedShard, WHOLE_LOG, stored_data_shards};

#[derive(Default)]
pub(super) struct LaterWrites {
    pub log: BucketLog,
    /// The bucket has still later entries of shard 0, but not the records of a data shard that they order.
    pub is_incomplete: bool,
}

/// The log of a stopped member, which must be readable.
pub(super) struct OwnLogs {
    ends: BTreeMap<ShardId, OwnLog>,
    /// The entries of shard 0 after its checkpoint.
    entries: Vec<Record>,
}

impl OwnLogs {
    pub fn read(data: &DataDir, tier: &TierOptions) -> anyhow::Result<Self> {
        let mut logs = Self { ends: BTreeMap::new(), entries: Vec::new() };
        for id in [vec![SHARD], stored_data_shards(data)?].concat() {
            let mut shard = StoppedShard::open(data, tier, id)?;
            let entries = shard.read_log(WHOLE_LOG)?;
            let committed = Storage::checkpoint_id(&shard.kv)?.unwrap_or_default();
            let last = entries.last().map_or(committed, |entry| (entry.term, entry.lsn));

            logs.ends.insert(id, OwnLog { committed, last });
            if id == SHARD {
                logs.entries = entries;
            }
        }
        Ok(logs)
    }

    /// Downloads what continues these logs. Fails if the bucket can have writes that the recovery would lose.
    pub fn later_writes(&self, data: &DataDir, tier: &TierOptions) -> anyhow::Result<LaterWrites> {
        let Some(url) = &tier.url else {
            ensure!(
                !has_used_bucket(&tier_directory(data, SHARD)),
                "this member has used a bucket, which can have later writes; pass its settings with --config, or lose \
                 those writes with --without-bucket"
            );
            return Ok(LaterWrites::default());
        };
        let reader_of = |id| LogReader::open(url, tier, &data.cluster_id, id, Default::default());

        // An interrupted recovery or repair can already have begun a new branch of the history, and has then stored the
        // last entry that it kept. The bucket has the old branch, whose entries must not follow.
        let main = StoppedShard::open(data, tier, SHARD)?;
        if Prefix::stored(&main.kv)?.is_some_and(|kept| kept.term >= self.ends[&SHARD].committed.0) {
            return Ok(LaterWrites::default());
        }

        let mut log = BucketLog::default();
        for (&id, &own) in &self.ends {
            log.download_shard(id, &reader_of(id)?, own).map_err(|error| unusable(id, &error))?;
        }

        let mut state = ShardState::restore(&main.kv)?;
        let kept = self.consistent_end(data, &main, &mut state, &log)?;
        for id in state.data_shard_positions().into_keys().filter(|id| !self.ends.contains_key(id)) {
            let newest = BucketLog::newest_entry(&reader_of(id)?).map_err(|error| unusable(id, &error))?;
            ensure!(
                newest.is_none(),
                "the bucket has data shard {id}, but this member has no replica of it. Copy the directory shard-{id} from \
                 another stopped member, or use `daybook restore URL`, or lose its records with --without-bucket"
            );
        }

        let is_incomplete = log.last(SHARD).is_some_and(|(_, lsn)| lsn > kept);
        log.truncate(SHARD, kept);
        Ok(LaterWrites { log, is_incomplete })
    }

    /// The last entry of shard 0 whose records the data shards have, and `state` at that entry. The entries that the member
    /// has itself are kept in any case, because its views may have read them.
    fn consistent_end(
        &self,
        data: &DataDir,
        main: &StoppedShard,
        state: &mut ShardState,
        log: &BucketLog,
    ) -> anyhow::Result<Lsn> {
        let mut entries = self.entries.clone();
        log.extend(SHARD, Storage::checkpoint_id(&main.kv)?, &mut entries);
        let common = entries.iter().zip(&self.entries).take_while(|(entry, own)| entry.term == own.term);
        let own_last = common.last().map_or(Lsn(0), |(entry, _)| entry.lsn);

        // Only the last entry matters here. The other fields find gaps, which a recovery reports as mismatches.
        let end_of = |(&id, own): (&ShardId, &OwnLog)| {
            (id, ReplicaEnd { incarnation: 0, last: log.last(id).unwrap_or(own.last), placed: Default::default() })
        };
        let replicas = self.ends.iter().filter(|(id, _)| **id != SHARD).map(end_of).collect();

        let mut prefix = Prefix::of_checkpoint(NodeId(data.node_id), &main.kv)?;
        prefix.extend(state, &entries, own_last, &replicas).context("can't apply the log")?;
        Ok(prefix.lsn)
    }
}

fn unusable(shard: ShardId, error: &std::io::Error) -> anyhow::Error {
    anyhow!(
        "the bucket can have later writes than this member, but its log of shard {shard} cannot be used: {error}. Try \
         again, or keep those writes with `daybook restore URL`, or lose them with --without-bucket"
    )
}
