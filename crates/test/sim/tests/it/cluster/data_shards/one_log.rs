//! The main check: the ordered commands, applied to a single shard, give the same answers, ends and records.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use daybook_command::state_machine::StateMachine;
use daybook_command::{
    AppendBatch, AppendRefusal, AppendToTransaction, Appended, Command, Entry, OrderBatches, Outcome, Proposable,
    StageBatch, StagedTransaction,
};
use daybook_handle::{Isolation, ShardHandle};
use daybook_kv::Store;
use daybook_state::apply::ShardState;
use daybook_types::{Lsn, Offset, PartitionId, ShardId};

use super::Sharded;
use crate::cluster::workload::{Topic, fetch, read};

/// The batches of each data shard that are not yet ordered.
type Staged = BTreeMap<ShardId, VecDeque<StageBatch>>;

enum Expected {
    Outcome(Outcome),
    Batch(Result<Appended, AppendRefusal>),
}

/// Returns the single shard.
pub(super) fn compare(cluster: &Sharded) -> ShardHandle {
    let (state, staged) = replay(cluster, Lsn(u64::MAX));
    assert!(staged.values().all(VecDeque::is_empty), "a staged batch was never ordered");

    let single = reader(&state, &cluster.handle());
    for topic in [Topic::Records, Topic::Transactions] {
        (0..2).for_each(|index| compare_partition(cluster, &single, topic.partition(index)));
    }

    let machines = cluster.all_groups().into_iter().flat_map(|group| group.machines());
    machines.filter_map(|machine| machine.running()).for_each(|running| running.state.compare_digest());
    single
}

/// Applies the entries up to `last`. After a promotion, this can be done only once.
pub(super) fn replay(cluster: &Sharded, last: Lsn) -> (ShardState, Staged) {
    let batch = |command| if let Command::StageBatch(batch) = command { Some(batch) } else { None };
    let batches = |shard| cluster.group(shard).journal.commands().filter_map(batch).collect();
    let shards = cluster.data_groups().into_iter().map(|group| group.settings.shard);
    let mut staged: Staged = shards.map(|shard| (shard, batches(shard))).collect();
    let empty = || ShardState::restore(&Arc::new(Store::in_memory())).unwrap();
    let mut state = cluster.kept_prefix.lock().take().unwrap_or_else(empty);

    for (at, Entry { time, commands }, outcomes) in cluster.main.journal.entries() {
        if at.lsn > last {
            break;
        }
        let translated =
            commands.into_iter().zip(outcomes).flat_map(|(command, outcome)| translate(command, outcome, &mut staged));
        let (commands, expected): (Vec<_>, Vec<_>) = translated.unzip();

        for (outcome, expected) in state.apply(at, &Entry { time, commands }).unwrap().into_iter().zip(expected) {
            match expected {
                Expected::Outcome(expected) => assert_eq!(outcome, expected, "one shard answers differently at {at:?}"),
                Expected::Batch(expected) => {
                    let answer = AppendBatch::answer(outcome.clone()).or(AppendToTransaction::answer(outcome));
                    assert_eq!(answer, Some(expected), "one shard answers a batch differently at {at:?}");
                }
            }
        }
    }

    (state, staged)
}

/// Reads the single shard. Without a checkpoint it keeps all records in memory, and does not use the files of `any`.
pub(super) fn reader(single: &ShardState, any: &ShardHandle) -> ShardHandle {
    ShardHandle::read_only(ShardId(0), single.derived(), any.files().clone())
}

fn translate(mut command: Command, outcome: Outcome, staged: &mut Staged) -> Vec<(Command, Expected)> {
    match &mut command {
        Command::PlanShard(_) | Command::ReportShard(_) | Command::DrainMember(_) => return Vec::new(),
        Command::ExtendJob(_) | Command::StopJob(_) | Command::SetDownShards(_) => return Vec::new(),
        Command::CreateTopic(create) => create.configs.retain(|(name, _)| name != "daybook.spread"),
        Command::OrderBatches(order) => {
            let answers = OrderBatches::answer(outcome).unwrap().map(|ordered| ordered.answers).unwrap_or_default();
            let batches = staged.get_mut(&order.shard).unwrap().drain(..answers.len());
            // In one shard, nothing can happen between the arrival of a batch and its position in the order.
            let in_time = batches.zip(answers).filter(|(_, answer)| *answer != Err(AppendRefusal::Late));
            return in_time.map(|(batch, answer)| (append(batch), Expected::Batch(answer))).collect();
        }
        _ => {}
    }
    vec![(command, Expected::Outcome(outcome))]
}

fn append(StageBatch { partition, transaction, batch }: StageBatch) -> Command {
    match transaction {
        Some(StagedTransaction { id, joins, .. }) => {
            AppendToTransaction { transactional_id: id, partition, joins, batch }.into()
        }
        None => AppendBatch { partition, batch }.into(),
    }
}

fn compare_partition(cluster: &Sharded, single: &ShardHandle, partition: PartitionId) {
    let main = cluster.handle();
    let group = cluster.group(main.placement(partition).unwrap().shard);
    let replicas: Vec<_> = group.machines().iter().map(|machine| machine.up().shard).collect();
    let bytes = |shard: &ShardHandle| fetch(shard, partition, Offset(0), Isolation::Uncommitted);
    assert_eq!(main.partition(partition), single.partition(partition), "shard 0 has other ends for {partition}");

    for replica in &replicas {
        assert_eq!(
            replica.partition(partition),
            single.partition(partition),
            "a replica has other ends for {partition}"
        );
        assert!(bytes(replica) == bytes(&replicas[0]), "the replicas of {partition} differ");

        for isolation in [Isolation::Uncommitted, Isolation::Committed] {
            let [found, expected] = [replica, single].map(|shard| read(shard, partition, Offset(0), isolation));
            assert_eq!(found, expected, "a replica has other records than one shard in {partition}");
        }
    }

    let epochs = daybook_record::batches(bytes(&replicas[0]).into()).map(|batch| batch.unwrap().0.leader_epoch);
    assert!(epochs.is_sorted(), "the leader epoch of {partition} decreases");
}
