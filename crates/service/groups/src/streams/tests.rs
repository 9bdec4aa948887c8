//! Topologies, the assignor, and the invariants under random events with lost responses and new terms.

use std::collections::BTreeSet;

use daybook_types::TopicId;
use proptest::prelude::*;

use super::*;
use crate::assignment::{FixedTopics, KnownTopic};
use crate::ident::InstanceId;
use crate::stored::Records;

/// Clients 0 and 1 share a process, as do 2 and 3. Client 0 is static.
const CLIENTS: usize = 5;

/// `in` is repartitioned into `by-key`, which is joined with `table` into a store with the changelog `log`.
fn topology() -> Topology {
    let first = Subtopology {
        sources: ["in".into()].into(),
        repartition_sinks: ["by-key".into()].into(),
        ..Subtopology::default()
    };
    let log =
        InternalTopic { configs: [("cleanup.policy".into(), "compact".into())].into(), ..InternalTopic::default() };
    let second = Subtopology {
        sources: ["table".into()].into(),
        repartition_sources: [("by-key".into(), InternalTopic::default())].into(),
        changelogs: [("log".into(), log)].into(),
        copartitioned: [["by-key".into(), "table".into()].into()].into(),
        ..Subtopology::default()
    };
    Topology([("0".into(), first), ("1".into(), second)].into())
}

fn topics(partitions: &[i32]) -> FixedTopics {
    let mut topics = FixedTopics::default();
    for ((name, &partitions), id) in ["in", "table", "by-key", "log"].into_iter().zip(partitions).zip(0..) {
        topics.put(name, KnownTopic { id: TopicId::from_bytes([id; 16]), partitions });
    }
    topics
}

struct World {
    group: StreamsGroup,
    records: Records,
    clients: [(Generation, Tasks); CLIENTS],
    now: MonotonicMs,
}

impl World {
    fn new() -> Self {
        Self {
            group: StreamsGroup::new(GroupId::new("g"), Arc::default()),
            records: Records::default(),
            clients: Default::default(),
            now: MonotonicMs(0),
        }
    }

    fn request(&self, client: usize) -> StreamsHeartbeat {
        let (epoch, owned) = self.clients[client].clone();
        StreamsHeartbeat {
            member: MemberId::new(&client.to_string()),
            epoch,
            instance: (client == 0).then(|| InstanceId::new("static")),
            rebalance_timeout_ms: Some(600_000),
            topology: (epoch == Generation::JOINING).then(|| topology().into()),
            owned: Some(owned),
            process: Some((client / 2).to_string().into()),
            endpoint: Some(Endpoint { host: "host".into(), port: client as u16 / 2 }),
            configs: StreamsConfigs { session_timeout_ms: 900_000, standby_replicas: 1, ..StreamsConfigs::default() },
            ..StreamsHeartbeat::default()
        }
    }

    fn send(&mut self, request: StreamsHeartbeat) -> Result<StreamsAnswer, GroupError> {
        self.now = self.now.plus(600);
        let answer = self.group.heartbeat(&request, &topics(&[5, 3, 3, 3]), self.now);
        self.records.update(&GroupId::new("g"), &mut self.group);
        answer
    }

    fn heartbeat(&mut self, client: usize) {
        let answer = self.send(self.request(client));
        let state = &mut self.clients[client];
        *state = answer.map(|answer| (answer.epoch, answer.assignment.unwrap_or(state.1.clone()))).unwrap_or_default();
        let mut active = BTreeSet::new();
        let mut in_process = BTreeSet::new();
        for (client, (_, owned)) in self.clients.iter().enumerate() {
            for (task, role) in owned {
                assert!(*role == Role::Standby || active.insert(task), "{task:?} is active twice");
                assert!(in_process.insert((client / 2, task)), "{task:?} is in one process twice");
            }
        }
    }

    fn settle(&mut self, clients: &[usize]) {
        clients.repeat(6).into_iter().for_each(|client| self.heartbeat(client));
        assert_eq!(self.group.state(), "Stable");
    }

    fn new_term(&mut self) {
        let restored =
            StreamsGroup::restore(GroupId::new("g"), &self.records, Arc::default(), &topics(&[5, 3, 3, 3]), self.now)
                .unwrap();
        assert_eq!(restored.describe(), self.group.describe());
        self.group = restored;
    }
}

#[test]
fn internal_topics_follow_their_writers_and_joins() {
    let status = |topology: &Topology, partitions: &[i32]| topology.resolve(&topics(partitions)).not_ready.unwrap();
    let missing = |topology: &Topology| match status(topology, &[5, 3]) {
        NotReady::MissingInternal(topics) => (topics["by-key"].partitions, topics["log"].partitions),
        other => panic!("{other}"),
    };
    let mut topology = topology();
    assert_eq!(status(&topology, &[5]).to_string(), "Source topics table are missing.");
    assert_eq!(missing(&topology), (3, 3));
    assert_eq!(status(&topology, &[5, 3, 3, 2]), NotReady::WrongPartitions { name: "log".into(), found: 2, needed: 3 });
    let mut fixed = topology.clone();
    fixed.0.get_mut("1").unwrap().repartition_sources.get_mut("by-key").unwrap().partitions = 7;
    assert!(matches!(status(&fixed, &[5, 3]), NotReady::NotCopartitioned(_)));
    topology.0.get_mut("1").unwrap().copartitioned.clear();
    assert_eq!((missing(&topology), topology.check()), ((5, 5), Ok(())));
    topology.0.remove("0");
    assert!(matches!(topology.check(), Err(GroupError::InvalidTopology { .. })));
}

#[test]
fn an_old_epoch_commits_only_the_tasks_that_stayed() {
    let mut world = World::new();
    world.settle(&[0]);
    let claim = MemberClaim { member: MemberId::new("0"), instance: None, generation: world.clients[0].0 };
    world.settle(&[0, 2]);
    let permit = world.group.check_commit(&claim, true).unwrap();
    for client in [0, 2] {
        let (task, _) = world.clients[client].1.iter().find(|(_, role)| **role == Role::Active).unwrap();
        assert_eq!(permit.check(world.group.inputs_of(task).next().unwrap().1).is_ok(), client == 0);
    }
}

#[test]
fn a_static_member_returns_to_its_tasks_in_a_later_term() {
    let mut world = World::new();
    let successor = StreamsHeartbeat { member: MemberId::new("new"), ..world.request(0) };
    world.settle(&[0, 2]);
    assert_eq!(world.send(successor.clone()), Err(GroupError::UnreleasedInstanceId));
    world.send(StreamsHeartbeat { epoch: Generation::AWAY, ..world.request(0) }).unwrap();
    world.new_term();
    let answer = world.send(successor).unwrap();
    assert_eq!((answer.epoch, answer.assignment.unwrap()), world.clients[0]);
    assert_eq!(world.send(world.request(0)), Err(GroupError::FencedInstanceId));
}

#[test]
fn the_topology_and_a_shutdown_request_last_until_all_members_are_gone() {
    let mut world = World::new();
    world.settle(&[1, 2]);
    world.send(StreamsHeartbeat { epoch: Generation::LEAVING, shutdown: true, ..world.request(1) }).unwrap();
    world.new_term();
    assert_eq!(world.send(world.request(2)).unwrap().shutdown_by, Some(MemberId::new("1")));
    world.clients[1] = Default::default();
    world.settle(&[2]);
    world.now = world.now.plus(800_000);
    world.new_term();
    let changed = StreamsHeartbeat { topology: Some(Arc::default()), ..world.request(3) };
    world.group.tick(world.now.plus(899_999));
    assert_eq!(world.send(changed.clone()), Err(GroupError::OtherTopology));
    world.group.tick(world.now.plus(900_000));
    assert_eq!(world.send(changed).unwrap().shutdown_by, None);
}

#[test]
fn a_standby_takes_over_and_other_stateful_tasks_stay() {
    let mut world = World::new();
    world.settle(&[0, 2, 4]);
    let before = world.clients.clone();
    world.send(StreamsHeartbeat { epoch: Generation::LEAVING, ..world.request(4) }).unwrap();
    world.clients[4] = Default::default();
    world.settle(&[0, 2]);
    for client in [0, 2] {
        for (task, role) in world.clients[client].1.iter().filter(|(task, _)| &*task.subtopology == "1") {
            let had = before[client].1.get(task);
            assert!(if *role == Role::Active { had.is_some() } else { had != Some(&Role::Active) }, "{task:?}");
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(100))]

    #[test]
    fn tasks_are_exclusive_and_end_balanced(steps in prop::collection::vec((0..CLIENTS, 0..12), 0..80)) {
        let mut world = World::new();
        world.heartbeat(0);
        for (client, step) in steps {
            match step {
                0 => world.new_term(),
                // The response is lost.
                1 => drop(world.send(world.request(client))),
                2 => world.clients[client] = Default::default(),
                3 | 4 => {
                    let _ = world.send(StreamsHeartbeat { epoch: Generation(2 - step), ..world.request(client) });
                    world.clients[client] = Default::default();
                }
                _ => world.heartbeat(client),
            }
        }
        world.settle(&[0, 1, 2, 3, 4]);
        let counts = |role| world.clients.each_ref().map(|(_, owned)| owned.values().filter(|had| **had == role).count());
        let mut active = counts(Role::Active);
        active.sort_unstable();
        prop_assert_eq!((active, counts(Role::Standby).iter().sum::<usize>()), ([1, 1, 2, 2, 2], 3));
    }
}
