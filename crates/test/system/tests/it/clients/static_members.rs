//! Static members keep their identity if they return within the session timeout.

use std::sync::Arc;
use std::time::Duration;

use daybook_test_harness::eventually;
use rdkafka::consumer::Consumer;
use rdkafka::types::RDKafkaErrorCode;

use crate::clients::broker::{TEST_TIMEOUT, new_topic, shared, unique};
use crate::clients::group_rebalance::{GroupHistory, Member};
use crate::clients::reading::{consumer, take};
use crate::clients::writing::{Content, producer, write};

#[test]
fn a_static_member_comes_back_without_a_rebalance() {
    let topic = new_topic(shared(), "static", 4, &[]);
    let group = unique("static");
    let group_history = Arc::new(GroupHistory::default());
    let join = |name: &str, instance: &str| {
        let settings = [("group.instance.id", instance), ("partition.assignment.strategy", "range")];
        Member::join(name, &group, &topic, &group_history, &settings)
    };
    let stays = join("stays", "instance-a");
    let leaves = join("leaves", "instance-b");
    group_history.await_shares(&[(&stays, 2), (&leaves, 2)]);
    let its_partitions = group_history.partitions_of(&leaves);
    let rebalances = group_history.rebalances_of(&stays);
    drop(leaves);
    let back = join("back", "instance-b");
    group_history.await_shares(&[(&stays, 2), (&back, 2)]);
    assert_eq!(group_history.partitions_of(&back), its_partitions);
    assert_eq!(group_history.rebalances_of(&stays), rebalances, "the other one has noticed nothing");

    // A successful read shows that the group is stable.
    for partition in 0..4 {
        write(&producer(shared(), &[]), &topic, partition, &[Content::value("x")]);
    }
    group_history.await_read(4);
    drop((stays, back));
    group_history.assert_no_faults();
}

#[test]
fn the_second_with_an_instance_id_fences_the_first() {
    let topic = new_topic(shared(), "fenced", 1, &[]);
    write(&producer(shared(), &[]), &topic, 0, &[Content::number(0)]);
    let group = unique("fenced");
    let settings = [
        ("group.id", group.as_str()),
        ("group.instance.id", "the-only-one"),
        ("auto.offset.reset", "earliest"),
        ("session.timeout.ms", "30000"),
        ("heartbeat.interval.ms", "100"),
    ];
    let first = consumer(shared(), &settings);
    first.subscribe(&[&topic]).unwrap();
    take(&first, 1);
    let second = consumer(shared(), &settings);
    second.subscribe(&[&topic]).unwrap();
    eventually("the first is fenced", TEST_TIMEOUT, || {
        // Both consumers must be polled for the rebalance to proceed.
        second.poll(Duration::from_millis(20));
        first.poll(Duration::from_millis(20));
        match first.client().fatal_error() {
            Some((RDKafkaErrorCode::FencedInstanceId, _)) => Ok(()),
            other => Err(format!("{other:?}")),
        }
    });
    assert_eq!(second.client().fatal_error(), None);
    eventually("the second has the partition", TEST_TIMEOUT, || {
        second.poll(Duration::from_millis(20));
        match second.assignment().unwrap().count() {
            1 => Ok(()),
            count => Err(format!("{count} partitions")),
        }
    });
}
