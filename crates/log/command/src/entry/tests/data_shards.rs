//! The bytes of the commands for data shards.

use daybook_types::*;

use super::{body, written};
use crate::*;

const SHARD: ShardId = ShardId(3);
const PARTITION: PartitionId = PartitionId { topic: TopicId::from_bytes([0xaa; 16]), index: PartitionIndex(1) };

/// In `fields`, `4:7` is the number 7 in four bytes, `T` is the topic, and `x` is that character.
pub(super) fn check(command: impl Into<Command>, tag: u8, fields: &str) {
    let field = |field: &str| match field.split_once(':') {
        Some((bytes, value)) => {
            value.parse::<u64>().unwrap().to_be_bytes()[8 - bytes.parse::<usize>().unwrap()..].to_vec()
        }
        None if field == "T" => vec![0xaa; 16],
        None => field.into(),
    };

    let command = command.into();
    assert_eq!(body(command.clone()), (tag, fields.split(' ').flat_map(field).collect()));
    assert_eq!(Entry::decode(written(vec![command.clone()])).unwrap().commands, [command]);
}

#[test]
fn batches_and_headers() {
    let transaction = Some(StagedTransaction { id: TransactionalId::new("x"), joins: false, seen: Lsn(9) });
    check(StageBatch { partition: PARTITION, transaction, batch: "x".into() }, 120, "T 4:1 1:1 4:1 x 1:0 8:9 x");

    let headers = vec![StagedHeader { partition: PARTITION, transaction: None, header: "x".into() }];
    let order = OrderBatches { shard: SHARD, from: BatchNumber(4), headers, at: Lsn(5), placed: DecisionNumber(6) };
    check(order, 122, "4:3 8:4 8:5 8:6 4:1 T 4:1 1:0 4:1 x");
}

#[test]
fn decisions() {
    let partition = PARTITION;
    let producer = ProducerId(2);
    let epoch = ProducerEpoch(3);
    let time = TimestampMs(9);
    let stamp = Stamp { offset: Offset(7), epoch: LeaderEpoch(8), time, log_append_time: true };
    let append = AppendBatch { partition, batch: "x".into() };
    let topic = CreateTopic { id: partition.topic, name: TopicName::new("x").unwrap(), partitions: 2, configs: vec![] };
    let compacted = CompactedTo { partition, to: Offset(5), done_to: Offset(4) };

    for (decision, fields) in [
        (Decision::Append(stamp), "1:0 8:7 4:8 8:9 1:1"),
        (Decision::Discard, "1:1"),
        (Decision::Inline { append, stamp }, "1:2 T 4:1 4:1 x 8:7 4:8 8:9 1:1"),
        (
            Decision::Marker { partition, producer, epoch, commits: false, stamp },
            "1:3 T 4:1 8:2 2:3 1:0 8:7 4:8 8:9 1:1",
        ),
        (Decision::Topic(topic), "1:4 T 4:1 x 4:2 4:0"),
        (Decision::Defaults(vec![("x".into(), String::new())]), "1:5 4:1 4:1 x 4:0"),
        (Decision::Open { partition, from: Offset(2) }, "1:6 T 4:1 8:2"),
        (Decision::Trim { partition, to: Offset(2) }, "1:7 T 4:1 8:2"),
        (Decision::Compact { compacted, time, grace_ms: 6 }, "1:8 T 4:1 8:5 8:4 8:9 8:6"),
        (Decision::Delete(partition.topic), "1:9 T"),
        (
            Decision::Recover { replica: MemberId::default(), ordered: BatchNumber(2), term: Term(3) },
            "1:11 4:0 4:0 8:2 8:3",
        ),
        (Decision::Fill { partition, stamp }, "1:10 T 4:1 8:7 4:8 8:9 1:1"),
    ] {
        let command = PlaceDecisions { from: DecisionNumber(5), decisions: vec![decision; 2] };
        check(command, 121, &format!("8:5 4:2 {fields} {fields}"));
    }
}

#[test]
fn plans_reports_and_share_groups() {
    let shard = SHARD;
    let term = Term(4);
    let node = NodeId(5);
    check(PlanShard { shard, generation: 2, nodes: vec![node] }, 123, "4:3 8:2 4:1 4:5");
    check(DrainMember { node }, 125, "4:5");
    check(AbandonShard { shard, successor: ShardId(1) }, 126, "4:3 4:1");
    check(crate::ExtendJob { job: 2, copied_bytes: 7, timeout_ms: 9 }, 136, "8:2 8:7 8:9");
    check(crate::StopJob { job: 2, is_overdue: true }, 137, "8:2 1:1");
    let definition = crate::DefinitionId { created: daybook_types::Lsn(1), number: 2 };
    let lease = crate::LeaseId { definition, altered: daybook_types::Lsn(3), number: 4 };
    check(crate::TakeLease { replaces: lease, holder: node, unused_ms: 6 }, 180, "8:1 8:2 8:3 8:4 4:5 4:6");
    check(crate::CheckLease { lease, commands: 5 }, 181, "8:1 8:2 8:3 8:4 4:5");
    let holder = crate::LockHolder { id: 1, since: Some(daybook_types::Lsn(2)), version: 3 };
    let locks = vec![crate::AdvisoryLock { key: 7, is_pair: true, is_shared: false }];
    let hold = crate::HoldAdvisoryLocks { holder, node, pid: 6, user: String::new(), locks };
    check(hold, 200, "8:1 1:1 8:2 8:3 4:5 4:6 4:0 4:1 8:7 1:1 1:0");
    check(crate::CheckAdvisoryLocks { holder, commands: 5 }, 201, "8:1 1:1 8:2 8:3 4:5");
    check(crate::SetDownShards { shards: vec![shard] }, 138, "4:1 4:3");

    let leader = MemberId { node, incarnation: 6 };
    let recover =
        RecoverShard { shard, replica: leader, term, ordered: BatchNumber(7), damaged: vec![PARTITION.topic] };
    check(recover, 132, "4:3 4:5 4:6 8:4 8:7 4:1 T");

    let report = ReportShard { shard, term, leader, voters: vec![node], in_sync: vec![], completed: 7 };
    check(report, 124, "4:3 8:4 4:5 4:6 4:1 4:5 4:0 8:7");

    let put =
        PutSharePartition { group: GroupId::new("x"), partition: PARTITION, only_if: None, state: Default::default() };
    let letters = Some(AppendBatch { partition: PARTITION, batch: "x".into() });
    check(
        PutSpreadShare { shard, term, put, read_at: Lsn(9), letters },
        127,
        "4:3 8:4 4:1 x T 4:1 1:0 4:0 4:0 8:0 4:0 8:9 1:1 T 4:1 x",
    );
}

#[test]
fn forgotten_appends_have_the_documented_bytes() {
    let topic = daybook_types::TopicId::from_bytes([0xaa; 16]);
    let partition = daybook_types::PartitionId { topic, index: daybook_types::PartitionIndex(2) };
    let offsets = vec![Offset(3)..Offset(5), Offset(7)..Offset(8)];
    check(crate::ForgetAppends { partition, offsets }, 195, "T 4:2 4:2 8:3 8:5 8:7 8:8");
}
