//! Contracts of a topic that receives 100 records per second, with 900 and 100 bytes per second in its partitions.

use daybook_catalog::Topic;
use daybook_types::{TopicId, TopicName};

use super::ContractResult::{Met, Missed, Unknown};
use super::*;
use crate::{NodeLoad, PartitionLoad, Reader, ReaderTopic, Subject};

fn sample(capacity: Option<f64>) -> Sample {
    let partitions = [900.0, 100.0].map(|write_bytes_rate| PartitionLoad { write_bytes_rate, ..Default::default() });
    let topic = TopicLoad { name: "t".into(), write_rate: 100.0, partitions: partitions.into(), ..Default::default() };

    let distance = Distance { capacity, ..Default::default() };
    let topics = vec![ReaderTopic { topic: "t".into(), distance, partitions: Vec::new() }];
    let reader = Reader {
        kind: ReaderKind::Group,
        name: "g".into(),
        protocol: None,
        subject: Subject::Cluster,
        distance,
        topics,
    };

    let node = NodeLoad { disk_available_bytes: Some(1_000_000), ..Default::default() };
    Sample { topics: vec![topic], readers: vec![reader], node, ..Default::default() }
}

fn worst(sample: &Sample, configs: &str) -> ContractCheck {
    checks(sample, configs).remove(0)
}

/// `configs` are the words with `=`. A later one overrides an earlier one.
fn checks(sample: &Sample, configs: &str) -> Vec<ContractCheck> {
    let pairs = configs.split(' ').filter_map(|word| word.split_once('='));
    let configs = pairs.map(|(name, value)| (name.to_owned(), value.to_owned())).collect();

    let mut catalog = Catalog::default();
    catalog.restore(Topic::new(TopicId::default(), TopicName::new("t").unwrap(), 2, configs));
    sample.check_contracts(&catalog, None)
}

#[test]
fn each_limit_can_miss_a_contract_and_its_fix_meets_it() {
    let sample = sample(Some(150.0));
    for (configs, required, available) in [
        ("replay.ms=100000 retention.ms=99000", 100.0, 99.0),
        ("replay.ms=100000 retention.ms=99000 retention.bytes=9000", 100.0, 10.0),
        ("replay.ms=100000 cleanup.policy=compact", 100.0, 0.0),
        ("outage.ms=100000 retention.ms=299000", 300.0, 299.0),
        ("outage.ms=100000 cleanup.policy=compact delete.retention.ms=200000", 300.0, 200.0),
    ] {
        let configs = format!("daybook.contract.{configs}");
        let check = worst(&sample, &configs);

        assert_eq!(
            (check.result, check.required_seconds, check.available_seconds),
            (Missed, Some(required), Some(available))
        );
        assert_eq!(worst(&sample, &format!("{configs} {}", check.fix.unwrap())).result, Met, "{configs}");
    }
}

#[test]
fn a_sink_has_the_window_for_which_retention_waits() {
    let mut sample = sample(Some(150.0));
    sample.readers[0].kind = ReaderKind::Sink;
    let configs = "daybook.contract.outage.ms=100000 retention.ms=100000";
    let check = worst(&sample, configs);
    assert_eq!((check.result, check.available_seconds), (Missed, Some(200.0)));
    assert_eq!(worst(&sample, &format!("{configs} {}", check.fix.unwrap())).result, Met);
}

#[test]
fn a_capacity_is_measured_declared_or_unknown() {
    let check =
        |capacity, more| worst(&sample(capacity), &format!("daybook.contract.outage.ms=1000 retention.ms=2000 {more}"));

    assert_eq!(check(None, "").result, Unknown);
    assert_eq!(check(None, "retention.ms=1000").result, Missed);
    assert_eq!(check(None, "retention.ms=-1").result, Met);
    assert_eq!(check(None, "daybook.contract.reader.rate=199").result, Missed);
    assert_eq!(check(None, "daybook.contract.reader.rate=201").result, Met);

    let slow = check(Some(100.0), "daybook.contract.reader.rate=201");
    assert_eq!(slow.fix.unwrap(), "make the reader process more than 200.0 records/s");
}

#[test]
fn the_disk_needs_room_only_for_what_retention_has_not_reached() {
    let configs = "daybook.contract.replay.ms=2000000 retention.ms=2000000 segment.ms=1000";
    let mut sample = sample(None);
    let check = worst(&sample, configs);
    assert_eq!((check.result, &*check.detail), (Missed, "all topics grow by 2 MB within 33.3 min; 1 MB are free"));

    let node = NodeLoad { has_bucket: true, ..sample.node };
    assert_eq!(worst(&Sample { node, ..sample.clone() }, configs).result, Met);

    sample.topics[0].partitions[0].bytes = 1_500_000;
    assert_eq!(worst(&sample, configs).result, Met);
}

#[test]
fn one_fix_meets_all_clauses_of_a_topic() {
    let mut sample = sample(Some(150.0));
    sample.node.has_bucket = true;

    for (replay_ms, retention_ms) in [(86_400_000, 86_400_000), (200_000, 13_500_000)] {
        let configs =
            format!("retention.ms=120000 daybook.contract.replay.ms={replay_ms} daybook.contract.outage.ms=3600000");
        let fix = format!("daybook topic alter t --config retention.ms={retention_ms}");

        let fixes = Vec::from_iter(checks(&sample, &configs).into_iter().filter_map(|check| check.fix));
        assert_eq!(fixes, [fix.as_str(); 3]);
        assert_eq!(worst(&sample, &format!("{configs} {fix}")).result, Met);
    }
}
