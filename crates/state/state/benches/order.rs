//! What the main shard spends on the header of a staged batch. Every member pays this for every batch of the cluster.

use daybook_catalog::SPREAD_CONFIG;
use daybook_command::state_machine::{EntryId, StateMachine};
use daybook_command::{Command, CreateTopic, Entry, OrderBatches, Outcome, PlanShard, StagedHeader};
use daybook_record::{BatchBuilder, Compression, HEADER_BYTES};
use daybook_state::apply::ShardState;
use daybook_types::*;

const SHARD: ShardId = ShardId(1);
const PARTITIONS: u64 = 256;

fn main() {
    divan::main();
}

/// Decodes and applies entries. An item is one header. The headers of an entry belong to different partitions, which is
/// the most expensive case, and come from an idempotent producer.
#[divan::bench(args = [1, 16, 256], sample_count = 5000, sample_size = 1)]
fn order(bencher: divan::Bencher<'_, '_>, headers_per_entry: u64) {
    let mut state = ShardState::empty();
    let mut at = EntryId { term: Term(1), lsn: Lsn(1) };
    state.apply(at, &Entry { time: TimestampMs(1), commands: setup() }).expect("applies");
    let progress = state.derived().order_progress(SHARD).expect("was planned");

    let next_entry = || {
        let from = progress.borrow().ordered;
        let placed = progress.borrow().decided;
        let headers = (from.0..from.0 + headers_per_entry).map(header).collect();
        let order = OrderBatches { shard: SHARD, from, headers, at: Lsn(from.0), placed };
        Entry { time: TimestampMs(1), commands: vec![order.into()] }.encode().concat()
    };
    bencher.counter(headers_per_entry).with_inputs(next_entry).bench_local_values(|entry| {
        at.lsn = at.lsn.next();
        let outcomes = state.apply(at, &Entry::decode(entry.into()).expect("decodes")).expect("applies");

        let Outcome::OrderBatches(Ok(ordered)) = &outcomes[0] else { panic!("{outcomes:?}") };
        assert_eq!(ordered.answers.iter().flatten().count() as u64, headers_per_entry);
    });
}

fn setup() -> Vec<Command> {
    let name = TopicName::new("t").expect("is valid");
    let configs = vec![(SPREAD_CONFIG.into(), "true".into())];
    vec![
        PlanShard { shard: SHARD, generation: 0, nodes: vec![NodeId(1)] }.into(),
        CreateTopic { id: TopicId::default(), name, partitions: PARTITIONS as i32, configs }.into(),
    ]
}

fn header(number: u64) -> StagedHeader {
    let sequence = (number / PARTITIONS) as i32;
    let index = PartitionIndex((number % PARTITIONS) as i32);
    let mut builder = BatchBuilder::new(Compression::None).producer(ProducerId(0), ProducerEpoch(0), sequence);
    builder.push(TimestampMs(1), None, None, &[]);

    let header = builder.build().expect("has a record").slice(..HEADER_BYTES);
    StagedHeader { partition: PartitionId { topic: TopicId::default(), index }, transaction: None, header }
}
