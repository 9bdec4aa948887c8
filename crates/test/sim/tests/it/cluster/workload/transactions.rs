//! A transactional producer on two partitions, and a consumer that changes members. `daybook-test-system` checks their
//! history.

use std::sync::Arc;

use daybook_command::{AppendToTransaction, EndTransaction, InitProducer, TransactionalProducer};
use daybook_handle::{Isolation, ShardHandle};
use daybook_record::{BatchBuilder, Compression};
use daybook_test_history::transactions::{
    Ending, Follower, FoundRecord, Instance, Observation, Observed, Plan, Polled, RecordId, Sent, Transaction,
    check_history,
};
use daybook_types::{Offset, TimestampMs, TransactionalId};

use super::{Topic, Workload, read};
use crate::cluster::run::{chance, pick, tick, trace};

const PARTITIONS: [usize; 2] = [0, 1];

pub async fn write(workload: Arc<Workload>) {
    let mut current = None;
    while workload.pause().await {
        let producer = match current {
            Some(producer) => producer,
            None => initialize(&workload).await,
        };
        current = transact(&workload, producer).await;
    }
}

/// Starts a new instance of the producer, which aborts the open transaction.
pub async fn initialize(workload: &Workload) -> TransactionalProducer {
    let transactional_id = TransactionalId::new("writer");
    let init_begin = tick();
    let init = InitProducer { transactional_id: transactional_id.clone(), timeout_ms: 60_000, expected: None };
    let given = workload.retry(init).await.unwrap();
    workload.transactions.lock().instances.push(Instance { transactional_id: 0, init_begin, init_end: Some(tick()) });
    TransactionalProducer { transactional_id, id: given.id, epoch: given.epoch }
}

/// Returns the identity for the next transaction, or `None` if this instance ends. A delayed `InitProducer` can fence
/// it at any time.
async fn transact(workload: &Workload, producer: TransactionalProducer) -> Option<TransactionalProducer> {
    let plan = pick(&[Plan::Commit, Plan::Commit, Plan::Commit, Plan::Abort, Plan::Leave]);
    let transaction = {
        let mut history = workload.transactions.lock();
        let instance = history.instances.len() - 1;
        let records = PARTITIONS.map(|partition| Sent { partition, offset: None }).into();
        history.transactions.push(Transaction { instance, plan, records, consumed: None, ending: Ending::Left });
        history.transactions.len() - 1
    };
    for partition in PARTITIONS {
        let mut builder =
            BatchBuilder::new(Compression::None).transactional(true).producer(producer.id, producer.epoch, 0);
        builder.push(TimestampMs(1), None, Some(&RecordId { transaction, number: partition }.value()), &[]);
        let append = AppendToTransaction {
            transactional_id: producer.transactional_id.clone(),
            partition: Topic::Transactions.partition(partition),
            joins: true,
            batch: builder.build().unwrap(),
        };
        let offset = workload.produce_in_transaction(append).await.ok()?.base_offset;
        workload.transactions.lock().transactions[transaction].records[partition].offset = Some(offset.0);
    }
    if plan == Plan::Leave {
        return None;
    }
    workload.pause().await;
    let commits = plan == Plan::Commit;
    let asked = tick();
    let end = EndTransaction { producer: producer.clone(), commits, bumps_epoch: true, seen: None };
    let answer = match workload.propose(end.clone()).await {
        Ok(answer) => Some(answer),
        // The refusal of a retry does not show what became of the first attempt.
        Err(_) if chance(50) => Some(workload.retry(end).await).filter(Result::is_ok),
        Err(_) => None,
    };
    workload.transactions.lock().transactions[transaction].ending = match (&answer, commits) {
        (Some(Ok(_)), true) => Ending::Committed { asked, answered: tick() },
        (Some(Err(_)), true) => Ending::Refused { asked, answered: tick() },
        (None, true) => Ending::Unknown { asked },
        (Some(Ok(_)), false) => Ending::Aborted { answered: tick() },
        (_, false) => Ending::Left,
    };
    let next = answer?.ok()?;
    Some(TransactionalProducer { id: next.id, epoch: next.epoch, ..producer })
}

/// Reads committed records from any member without a barrier, and last stable offsets after one.
pub async fn consume(workload: Arc<Workload>) {
    let mut polled = Vec::new();
    let mut next = [Offset(0); 2];
    while workload.pause().await {
        let partition = pick(&PARTITIONS);
        let holder = workload.connect().await.shard.holder(Topic::Transactions.partition(partition), next[partition]);
        for record in
            holder.map(|shard| found(&shard, partition, next[partition], Isolation::Committed)).unwrap_or_default()
        {
            next[partition] = Offset(record.offset + 1);
            polled.push(Polled { partition, record, tick: tick() });
        }
        let begin = tick();
        if let Some(ends) =
            workload.barrier().await.and_then(|shard| shard.partition(Topic::Transactions.partition(partition)))
        {
            let at = Observed::Stable { partition, offset: ends.stable_offset.0 };
            workload.transactions.lock().looks.push(Observation { begin, end: tick(), at });
        }
    }
    let isolation = daybook_test_history::transactions::Isolation::Committed;
    workload.transactions.lock().followers.push(Follower { isolation, polled });
}

fn found(shard: &ShardHandle, partition: usize, from: Offset, isolation: Isolation) -> Vec<FoundRecord> {
    let records = read(shard, Topic::Transactions.partition(partition), from, isolation).into_iter();
    records.map(|record| FoundRecord { offset: record.offset.0, value: record.value.unwrap().to_vec() }).collect()
}

pub fn check(workload: &Workload, shard: &ShardHandle) {
    let mut history = workload.transactions.lock();
    history.found.committed =
        PARTITIONS.map(|partition| found(shard, partition, Offset(0), Isolation::Committed)).into();
    history.found.uncommitted =
        PARTITIONS.map(|partition| found(shard, partition, Offset(0), Isolation::Uncommitted)).into();
    let summary = check_history(&history).unwrap_or_else(|violation| panic!("{violation}"));
    if summary.kinds.committed > 0 && summary.kinds.aborted > 0 {
        trace("transactions were committed and aborted");
    }
}
