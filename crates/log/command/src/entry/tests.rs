//! Commands for transactions, retention, compaction and configs round-trip, and their bytes match
//! docs/formats/entry.md.

mod data_shards;
mod rights;

use bytes::{Bytes, BytesMut};
use daybook_types::{
    GroupId, Offset, PartitionId, PartitionIndex, ProducerEpoch, ProducerId, RulesVersion, TimestampMs, TopicId,
    TransactionalId,
};
use proptest::collection::vec;
use proptest::option;
use proptest::prelude::*;

use crate::{
    AddToTransaction, AdvanceSource, AlterConfigs, AppendBatch, AppendEvents, AppendToTransaction, Command,
    CommitOffsets, CommitOffsetsInTransaction, CompactedTo, ConfigResource, EndTransaction, Entry, InitProducer,
    OffsetToCommit, ResourceKind, SweepTransaction, TransactionalProducer, TrimPartition, UpgradeRules,
};

fn written(commands: Vec<Command>) -> Bytes {
    let mut bytes = BytesMut::new();
    Entry { time: TimestampMs(1_000), commands }.encode().iter().for_each(|part| bytes.extend_from_slice(part));
    bytes.freeze()
}

prop_compose! {
    fn partitions()(topic in any::<[u8; 16]>(), index in any::<i32>()) -> PartitionId {
        PartitionId { topic: TopicId::from_bytes(topic), index: PartitionIndex(index) }
    }
}

prop_compose! {
    fn producers()(name in ".{0,9}", id in any::<i64>(), epoch in any::<i16>()) -> TransactionalProducer {
        let transactional_id = TransactionalId::new(&name);
        TransactionalProducer { transactional_id, id: ProducerId(id), epoch: ProducerEpoch(epoch) }
    }
}

prop_compose! {
    fn offsets()(partition in partitions(), offset in any::<i64>(), leader_epoch in any::<i32>(), metadata in ".{0,9}")
        -> OffsetToCommit
    {
        OffsetToCommit { partition, offset: Offset(offset), leader_epoch, metadata }
    }
}

fn appends() -> impl Strategy<Value = Command> {
    (producers(), partitions(), any::<bool>(), vec(any::<u8>(), 0..99)).prop_map(
        |(producer, partition, joins, batch)| {
            let transactional_id = producer.transactional_id;
            Command::AppendToTransaction(AppendToTransaction {
                transactional_id,
                partition,
                joins,
                batch: batch.into(),
            })
        },
    )
}

fn inits() -> impl Strategy<Value = Command> {
    (producers(), any::<i32>(), any::<bool>()).prop_map(|(producer, timeout_ms, goes_on)| {
        let TransactionalProducer { transactional_id, id, epoch } = producer;
        Command::InitProducer(InitProducer { transactional_id, timeout_ms, expected: goes_on.then_some((id, epoch)) })
    })
}

fn adds() -> impl Strategy<Value = Command> {
    (producers(), vec(partitions(), 0..4), vec(".{0,9}", 0..4)).prop_map(|(producer, partitions, groups)| {
        let groups = groups.iter().map(|group| GroupId::new(group)).collect();
        Command::AddToTransaction(AddToTransaction { producer, partitions, groups, seen: None })
    })
}

fn commits() -> impl Strategy<Value = Command> {
    let parts = (producers(), any::<bool>(), ".{0,9}", ".{0,9}", vec(offsets(), 0..4));
    parts.prop_map(|(producer, joins, group, protocol_type, offsets)| {
        let commit = CommitOffsets { group: GroupId::new(&group), protocol_type, offsets };
        Command::CommitOffsetsInTransaction(CommitOffsetsInTransaction { producer, joins, commit, seen: None })
    })
}

fn ends() -> impl Strategy<Value = Command> {
    (producers(), any::<bool>(), any::<bool>(), any::<Option<u64>>()).prop_map(
        |(producer, commits, bumps_epoch, seen)| {
            Command::EndTransaction(EndTransaction {
                producer,
                commits,
                bumps_epoch,
                seen: seen.map(daybook_types::Lsn),
            })
        },
    )
}

fn sweeps() -> impl Strategy<Value = Command> {
    let all = (0..3, producers(), any::<i64>(), partitions());
    all.prop_map(|(kind, producer, time, partition)| {
        Command::SweepTransaction(match kind {
            0 => SweepTransaction::TimedOut { producer, started: TimestampMs(time) },
            1 => SweepTransaction::Unused { transactional_id: producer.transactional_id, unused_ms: time },
            _ => SweepTransaction::Hanging { partition, producer: producer.id, epoch: producer.epoch },
        })
    })
}

fn others() -> impl Strategy<Value = Command> {
    let trims = (partitions(), option::of(0..i64::MAX))
        .prop_map(|(partition, to)| Command::TrimPartition(TrimPartition { partition, to: to.map(Offset) }));
    let compactions = (partitions(), 0..i64::MAX, 0..i64::MAX).prop_map(|(partition, to, done_to)| {
        Command::CompactedTo(CompactedTo { partition, to: Offset(to), done_to: Offset(done_to) })
    });
    let configs = (0..ResourceKind::ALL.len(), ".{0,9}", vec((".{0,9}", option::of(".{0,9}")), 0..4));
    let configs = configs.prop_map(|(kind, name, changes)| {
        let resource = ConfigResource { kind: ResourceKind::ALL[kind], name };
        Command::AlterConfigs(AlterConfigs { resource, changes })
    });
    prop_oneof![trims, compactions, configs]
}

fn steps() -> impl Strategy<Value = Command> {
    let batches = vec((partitions(), vec(any::<u8>(), 0..99)), 0..3);
    let parts = (".{0,9}", any::<u64>(), vec(any::<u8>(), 0..20), option::of(ends()), batches, 0..3_usize);
    parts.prop_map(|(source, step, progress, end, batches, events)| {
        let batch = |(partition, batch): (_, Vec<u8>)| AppendBatch { partition, batch: batch.into() };
        let end = end.and_then(|end| if let Command::EndTransaction(end) = end { Some(end) } else { None });
        Command::AdvanceSource(AdvanceSource {
            source,
            step,
            progress: progress.into(),
            end,
            batches: batches.into_iter().map(batch).collect(),
            events: vec![AppendEvents::default(); events],
        })
    })
}

fn commands() -> impl Strategy<Value = Command> {
    prop_oneof![appends(), inits(), adds(), commits(), ends(), sweeps(), steps(), others()]
}

proptest! {
    #[test]
    fn commands_come_back_as_they_were_written(commands in vec(commands(), 0..5)) {
        let decoded = Entry::decode(written(commands.clone()));
        prop_assert_eq!(decoded, Ok(Entry { time: TimestampMs(1_000), commands }));
    }

    #[test]
    fn a_part_of_an_entry_is_none(command in commands(), cut in any::<prop::sample::Index>()) {
        let whole = written(vec![command]);
        prop_assert!(Entry::decode(whole.slice(..cut.index(whole.len()))).is_err());
        let longer = [&whole[..], &[0]].concat();
        prop_assert!(Entry::decode(longer.into()).is_err());
    }
}

/// The body of the only command, after version, time, count, tag and length.
fn body(command: Command) -> (u8, Vec<u8>) {
    const HEAD_BYTES: usize = 1 + 8 + 4;
    let bytes = written(vec![command]);
    let length = u32::from_be_bytes(bytes[HEAD_BYTES + 1..HEAD_BYTES + 5].try_into().unwrap());
    let body = bytes[HEAD_BYTES + 5..].to_vec();
    assert_eq!(length as usize, body.len());
    (bytes[HEAD_BYTES], body)
}

#[test]
fn bytes_of_transactions_are_those_of_the_format() {
    let transactional_id = TransactionalId::new("id");
    let producer = TransactionalProducer {
        transactional_id: transactional_id.clone(),
        id: ProducerId(7),
        epoch: ProducerEpoch(3),
    };
    let partition = PartitionId { topic: TopicId::from_bytes([9; 16]), index: PartitionIndex(2) };
    let id_bytes = [&[0, 0, 0, 2][..], b"id"].concat();
    let producer_bytes = [&id_bytes[..], &[0, 0, 0, 0, 0, 0, 0, 7], &[0, 0, 0, 3]].concat();
    let partition_bytes = [&[9; 16][..], &[0, 0, 0, 2]].concat();
    let group_bytes = [&[0, 0, 0, 1][..], b"g"].concat();

    let append = AppendToTransaction {
        transactional_id: transactional_id.clone(),
        partition,
        joins: true,
        batch: Bytes::from_static(b"batch"),
    };
    let expected = [&id_bytes[..], &partition_bytes, &[1], b"batch"].concat();
    assert_eq!(body(Command::AppendToTransaction(append)), (14, expected));

    let mut init = InitProducer { transactional_id: transactional_id.clone(), timeout_ms: 5, expected: None };
    let fresh_producer = [&id_bytes[..], &[0, 0, 0, 5], &[0]].concat();
    assert_eq!(body(Command::InitProducer(init.clone())), (15, fresh_producer));
    init.expected = Some((producer.id, producer.epoch));
    let recovering_producer = [&id_bytes[..], &[0, 0, 0, 5], &[1], &producer_bytes[id_bytes.len()..]].concat();
    assert_eq!(body(Command::InitProducer(init)), (15, recovering_producer));

    let groups = vec![GroupId::new("g")];
    let add = AddToTransaction { producer: producer.clone(), partitions: vec![partition], groups, seen: None };
    let one = [0, 0, 0, 1];
    let expected = [&producer_bytes[..], &one, &partition_bytes, &one, &group_bytes, &[0]].concat();
    assert_eq!(body(Command::AddToTransaction(add)), (16, expected));

    let offset = OffsetToCommit { partition, offset: Offset(8), leader_epoch: -1, metadata: "m".into() };
    let commit = CommitOffsets { group: GroupId::new("g"), protocol_type: String::new(), offsets: vec![offset] };
    let commit = CommitOffsetsInTransaction { producer: producer.clone(), joins: false, commit, seen: None };
    let offset_bytes = [&partition_bytes[..], &[0, 0, 0, 0, 0, 0, 0, 8], &[0xff; 4], &[0, 0, 0, 1], b"m"].concat();
    let expected = [&producer_bytes[..], &[0], &group_bytes, &[0; 4], &one, &offset_bytes, &[0]].concat();
    assert_eq!(body(Command::CommitOffsetsInTransaction(commit)), (17, expected));

    let end = EndTransaction {
        producer: producer.clone(),
        commits: true,
        bumps_epoch: false,
        seen: Some(daybook_types::Lsn(9)),
    };
    assert_eq!(
        body(Command::EndTransaction(end)),
        (18, [&producer_bytes[..], &[1, 0, 1], &9_u64.to_be_bytes()].concat())
    );

    let advance = AdvanceSource {
        source: "g".into(),
        step: 256,
        progress: Bytes::from_static(b"far"),
        end: Some(EndTransaction { producer: producer.clone(), commits: true, bumps_epoch: false, seen: None }),
        batches: vec![AppendBatch { partition, batch: Bytes::from_static(b"batch") }],
        events: vec![],
    };
    let progress_bytes = [&[0, 0, 0, 3][..], b"far"].concat();
    let batch_bytes = [&partition_bytes[..], &[0, 0, 0, 5], b"batch"].concat();
    let step_bytes = [0, 0, 0, 0, 0, 0, 1, 0];
    let end_bytes = [&[1][..], &producer_bytes, &[1, 0, 0]].concat();
    let expected = [&group_bytes[..], &step_bytes, &progress_bytes, &end_bytes, &one, &batch_bytes, &[0; 4]].concat();
    let copies = crate::AdvanceCopies { complete: vec!["t".into()], copying: vec![], step: advance.clone() };
    assert_eq!(body(copies.into()), (111, [&[0, 0, 0, 1, 0, 0, 0, 1, b't', 0, 0, 0, 0], &expected[..]].concat()));
    assert_eq!(body(Command::AdvanceSource(advance)), (34, expected));

    let commit = crate::CommitWrites {
        conditions: vec![crate::KeysUnchanged {
            topic: partition.topic,
            checked_to: vec![Offset(256)],
            hashes: vec![1],
            unlocked_since: None,
        }],
        end: Some(EndTransaction { producer: producer.clone(), commits: true, bumps_epoch: false, seen: None }),
        truncate_topics: vec![partition.topic],
        batches: vec![AppendBatch { partition, batch: Bytes::from_static(b"batch") }],
        ..Default::default()
    };
    let topics = [&one[..], &partition_bytes[..16]].concat();
    let conditions = [&topics[..], &one, &step_bytes, &one, &one, &[0]].concat();
    let expected = [&conditions[..], &end_bytes, &[0; 8], &topics, &one, &batch_bytes, &[0; 18]].concat();
    assert_eq!(body(commit.into()), (75, expected));

    let time_bytes = [0, 0, 0, 0, 0, 0, 1, 0];
    let timed_out = SweepTransaction::TimedOut { producer: producer.clone(), started: TimestampMs(256) };
    let expected = [&[0], &producer_bytes[..], &time_bytes].concat();
    assert_eq!(body(Command::SweepTransaction(timed_out)), (19, expected));
    let unused = SweepTransaction::Unused { transactional_id, unused_ms: 256 };
    assert_eq!(body(Command::SweepTransaction(unused)), (19, [&[1], &id_bytes[..], &time_bytes].concat()));
    let hanging = SweepTransaction::Hanging { partition, producer: producer.id, epoch: producer.epoch };
    let expected = [&[2], &partition_bytes[..], &producer_bytes[id_bytes.len()..]].concat();
    assert_eq!(body(Command::SweepTransaction(hanging)), (19, expected));
}

#[test]
fn membership_and_expiry_have_the_documented_encoding() {
    let group = daybook_types::GroupId::new("g");
    let put =
        crate::PutGroupMembership { group: group.clone(), state: Some("s".into()), members: vec![("m".into(), None)] };
    let offsets = crate::DeleteOffsets { group: group.clone(), partitions: Vec::new() };
    let expire = crate::ExpireOffsets { offsets, committed_until: TimestampMs(7) };
    let cases: [(Command, u8, &[u8]); 3] = [
        (put.into(), 36, &[1, 0, 0, 0, 1, b's', 0, 0, 0, 1, 0, 0, 0, 1, b'm', 0]),
        (crate::DeleteGroupMembership { group }.into(), 37, &[]),
        (expire.into(), 38, &[0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 7]),
    ];
    for (command, tag, rest) in cases {
        let bytes = written(vec![command.clone()]);
        assert!(bytes.ends_with(&[&[tag, 0, 0, 0, 5 + rest.len() as u8, 0, 0, 0, 1, b'g'], rest].concat()));
        assert_eq!(Entry::decode(bytes).unwrap().commands, [command]);
    }
}

/// A flag is 0 or 1; an epoch has 16 bits, though it takes 32.
#[test]
fn what_no_version_writes_is_malformed() {
    let producer = TransactionalProducer {
        transactional_id: TransactionalId::new("id"),
        id: ProducerId(7),
        epoch: ProducerEpoch(3),
    };
    let whole = written(vec![Command::EndTransaction(EndTransaction {
        producer,
        commits: true,
        bumps_epoch: true,
        seen: None,
    })]);
    let flag = whole.len() - 1;
    for (at, byte) in [(flag, 2), (flag - 1, 2), (flag - 2, 0xff), (flag - 5, 1)] {
        let mut changed = whole.to_vec();
        changed[at] = byte;
        assert!(Entry::decode(changed.into()).is_err(), "byte {at} becomes {byte}");
    }
}

#[test]
fn clock_ahead_has_the_documented_encoding() {
    let command = Command::from(crate::ClockAhead { system_time: TimestampMs(256) });
    assert_eq!(body(command.clone()), (148, vec![0, 0, 0, 0, 0, 0, 1, 0]));
    assert_eq!(Entry::decode(written(vec![command.clone()])).unwrap().commands, [command]);
}

#[test]
fn take_digest_has_the_documented_encoding() {
    let commands = vec![crate::TakeDigest.into()];
    let bytes = written(commands.clone());
    assert!(bytes.ends_with(&[58, 0, 0, 0, 0]));
    assert_eq!(Entry::decode(bytes).unwrap().commands, commands);
}

#[test]
fn time_commands_have_the_documented_encoding() {
    use daybook_types::{Lsn, TopicId};
    let id = crate::WatermarkId { created: Lsn(1), topic: TopicId::from_bytes([7; 16]), clause: 2 };
    let advance = crate::AdvanceWatermark { table: "t".to_owned(), id, time_us: 3, timely: Lsn(4)..Lsn(5) };
    let commands = vec![advance.into(), crate::Tick.into()];

    let bytes = written(commands.clone());
    let numbers = [2_u64, 3, 4, 5].map(u64::to_be_bytes).concat();
    assert!(bytes.ends_with(&[&b"t"[..], &1_u64.to_be_bytes(), &[7; 16], &numbers, &[65, 0, 0, 0, 0]].concat()));
    assert_eq!(Entry::decode(bytes).unwrap().commands, commands);
}

#[test]
fn sink_commands_have_the_documented_encoding() {
    let parked = vec![(3, Some(Bytes::from("r")))];
    let change = crate::SinkChange::Advance { epoch: 2, progress: "p".into(), needed: None, parked };
    let commands = vec![crate::UpdateSink { sink: "s".to_owned(), created: daybook_types::Lsn(1), change }.into()];

    let bytes = written(commands.clone());
    let head = b"\x02\0\0\0\x02\0\0\0\x01p\0\0\0\0\x01";
    let row = b"\x01\0\0\0\x01r";
    assert!(bytes.ends_with(&[&b"s"[..], &1_u64.to_be_bytes(), head, &3_u64.to_be_bytes(), row].concat()));
    assert_eq!(Entry::decode(bytes).unwrap().commands, commands);
}

#[test]
fn the_events_of_a_sink_follow_its_position() {
    let read_at = daybook_types::Lsn(7);
    let events = crate::AppendEvents::default();
    let change = crate::SinkChange::AppendEvents { epoch: 2, position: "p".into(), read_at, events };
    let commands = vec![crate::UpdateSink { sink: "s".to_owned(), created: daybook_types::Lsn(1), change }.into()];

    let bytes = written(commands.clone());
    let head = [&b"\x09\0\0\0\x02\0\0\0\x01p"[..], &7_u64.to_be_bytes()].concat();
    assert!(bytes.windows(head.len()).any(|part| part == head));
    assert_eq!(Entry::decode(bytes).unwrap().commands, commands);
}

#[test]
fn dead_letters_follow_the_state_of_their_share_partition() {
    let group = daybook_types::GroupId::new("g");
    let partition = daybook_types::PartitionId::default();
    let put = crate::PutSharePartition { group, partition, only_if: Some(1), state: Default::default() };
    let letters = crate::AppendBatch { partition, batch: "batch".into() };
    let commands = vec![crate::WriteDeadLetters { put, read_at: daybook_types::Lsn(0), letters }.into()];

    let bytes = written(commands.clone());
    assert!(bytes.ends_with(&[&b"g"[..], &[0; 20], &[1, 0, 0, 0, 1], &[0; 16 + 8 + 20], b"batch"].concat()));
    assert_eq!(Entry::decode(bytes).unwrap().commands, commands);
}

#[test]
fn mirror_commands_have_the_documented_encoding() {
    let append = crate::MirrorAppend { start: Offset(2), end: Offset(3), batches: "b".into(), ..Default::default() };
    let advance = crate::AdvanceMirror { progress: Some("p".into()), appends: vec![append], ..Default::default() };
    let commands = vec![advance.into(), crate::ReleaseTopics { source: "s".to_owned() }.into()];

    let bytes = written(commands.clone());
    let head = b"\x01\0\0\0\x01p\0\0\0\0\0\0\0\x01";
    let offsets = [2_i64, 3].map(i64::to_be_bytes).concat();
    let release = b"\x65\0\0\0\x05\0\0\0\x01s";
    assert!(bytes.ends_with(&[&head[..], &[0; 20], &offsets, b"\0\0\0\x01b\0\0\0\0", release].concat()));
    assert_eq!(Entry::decode(bytes).unwrap().commands, commands);
}

#[test]
fn member_commands_have_the_documented_encoding() {
    let node = daybook_types::NodeId(3);
    let version = "v".to_owned();
    let member = crate::MemberInfo {
        node,
        incarnation: 9,
        listeners: None,
        profile: Default::default(),
        rack: None,
        version,
        rules_max: RulesVersion(2),
    };
    let commands = vec![crate::PutMember(member).into(), crate::RemoveMember { node }.into()];
    let bytes = written(commands.clone());
    assert!(bytes.ends_with(&[b'v', 0, 0, 0, 2, 46, 0, 0, 0, 4, 0, 0, 0, 3]));
    assert_eq!(Entry::decode(bytes).unwrap().commands, commands);
}

#[test]
fn upgrade_rules_has_the_documented_encoding() {
    let commands = vec![Command::UpgradeRules(UpgradeRules { version: RulesVersion(258) })];
    let bytes = written(commands.clone());
    assert!(bytes.ends_with(&[35, 0, 0, 0, 4, 0, 0, 1, 2]));
    assert_eq!(Entry::decode(bytes).unwrap().commands, commands);
}

#[test]
fn change_subject_has_the_documented_encoding() {
    use daybook_types::{Schema, SchemaReference, SchemaType, SchemaVersion};

    use crate::{ChangeSubject, NewVersion, RegistryRevision, SubjectChange, SubjectMode, SubjectSettings};

    let version = SchemaVersion(2);
    let references = vec![SchemaReference { name: "n".into(), subject: "r".into(), version }];
    let schema = Schema { references, ..Schema::new(SchemaType::Protobuf, "t") }.into();
    let cases: [(_, &[u8]); 3] = [
        (
            SubjectChange::Register(NewVersion { version, id: None, guid: uuid::Uuid::from_bytes([b'g'; 16]), schema }),
            b"\x01\0\0\0\x02\0gggggggggggggggg\x03\0\0\0\x01t\0\0\0\0\x01\0\0\0\x01n\0\0\0\x01r\0\0\0\x02",
        ),
        (SubjectChange::Delete { versions: vec![version], is_permanent: true }, b"\x02\x01\0\0\0\x01\0\0\0\x02"),
        (
            SubjectChange::Configure(SubjectSettings { mode: Some(SubjectMode::Import), ..Default::default() }),
            b"\x03\0\x01\x04\0\0",
        ),
    ];

    for (change, body) in cases {
        let commands = vec![ChangeSubject { subject: "s".into(), read_at: RegistryRevision(7), change }.into()];
        let head = [80, 0, 0, 0, 13 + body.len() as u8, 0, 0, 0, 1, b's', 0, 0, 0, 0, 0, 0, 0, 7];
        let bytes = written(commands.clone());
        assert!(bytes.ends_with(&[&head, body].concat()), "{commands:?}");
        assert_eq!(Entry::decode(bytes).unwrap().commands, commands);
    }
}

#[test]
fn access_commands_have_the_documented_encoding() {
    use crate::{
        Acl, AlterAcls, ApiToken, AppendAudit, DeleteUser, Operation, PatternType, Permission, PutApiToken, PutUser,
        ResourceType, ScramMechanism, ScramVerifier, SecretBytes, SetDecoyKey,
    };
    let verifier = ScramVerifier { iterations: 4096, salt: "s".into(), stored_key: "k".into(), server_key: "v".into() };
    let verifiers = vec![(ScramMechanism::Sha256, Some(verifier)), (ScramMechanism::Sha512, None)];
    let token = Some(ApiToken { user: "u".into(), hash: SecretBytes("h".into()), expires: TimestampMs(7) });
    let acl = Acl {
        resource_type: ResourceType::View,
        pattern: PatternType::Prefixed,
        name: "n".into(),
        principal: "p".into(),
        host: "*".into(),
        operation: Operation::Read,
        permission: Permission::Deny,
    };
    let cases: [(Command, &[u8]); 6] = [
        (
            PutUser { administrator: Some(true), verifiers, ..PutUser::new("u") }.into(),
            b"\0\0\0\x01u\0\x01\x01\0\0\0\x02\x01\x01\0\0\x10\0\0\0\0\x01s\0\0\0\x01k\0\0\0\x01v\x02\0",
        ),
        (DeleteUser { name: "u".into() }.into(), b"\0\0\0\x01u"),
        (PutApiToken { id: "i".into(), token }.into(), b"\0\0\0\x01i\x01\0\0\0\x01u\0\0\0\x01h\0\0\0\0\0\0\0\x07"),
        (
            AlterAcls { remove: vec![], create: vec![acl] }.into(),
            b"\0\0\0\0\0\0\0\x01\x65\x04\0\0\0\x01n\0\0\0\x01p\0\0\0\x01*\x03\x02",
        ),
        (SetDecoyKey(SecretBytes("k".into())).into(), b"\0\0\0\x01k"),
        (AppendAudit { new_topic: TopicId::from_bytes([b't'; 16]), batch: "b".into() }.into(), b"ttttttttttttttttb"),
    ];
    for (tag, (command, body)) in (47..).zip(cases) {
        let bytes = written(vec![command.clone()]);
        assert!(bytes.ends_with(&[&[tag, 0, 0, 0, body.len() as u8], body].concat()), "{command:?}");
        assert_eq!(Entry::decode(bytes).unwrap().commands, [command]);
    }
}

#[test]
fn changes_of_definitions_have_the_tags_of_their_commands() {
    use crate::DefinitionChange::{Alter, Create, Drop, Move};
    let kind = crate::DefinitionKind::View;
    let name = || "v".to_owned();
    let changes = vec![
        Create(crate::CreateDefinition { kind, name: name(), text: "a".into(), uses: vec![] }),
        Alter(crate::AlterDefinition { kind, name: name(), text: "b".into(), uses: vec!["t".into()] }),
        Move { name: name(), to: "w".into() },
        Drop(crate::DropDefinition { kind, name: name(), cascade: true }),
    ];
    let command =
        Command::from(crate::ChangeDefinitions { expected: vec![("t".into(), daybook_types::Lsn(7))], changes });
    let bytes = written(vec![command.clone()]);
    assert!(bytes.windows(2).any(|pair| pair == [32, kind.tag()]) && bytes.ends_with(b"v\x01"));
    assert_eq!(Entry::decode(bytes).unwrap().commands, [command]);
}

#[test]
fn commands_without_fields_consist_of_their_tags() {
    let commands = vec![crate::SyncLog.into(), crate::RequestScavenge.into()];
    assert!(written(commands).ends_with(&[56, 0, 0, 0, 0, 57, 0, 0, 0, 0]));
}

#[test]
fn an_erasure_has_the_documented_bytes() {
    use daybook_record::erasure_rule::{Erasure, ErasureRule, SelectorKind};

    let rule = ErasureRule {
        topic: daybook_types::TopicId::from_bytes([0xaa; 16]),
        salt: daybook_types::TopicId::from_bytes([0xaa; 16]),
        topic_name: "t".into(),
        letters_of: "o".into(),
        kinds: vec![SelectorKind::Header("h".into())],
        hashes: vec![[0xaa; 16]],
        fields: vec![vec!["f".into()]],
        ends: vec![daybook_types::Offset(7)],
        origin_ends: vec![daybook_types::Offset(6)],
        keeps_keys: true,
        fields_by_version: Default::default(),
    };
    let erasure = Erasure { id: rule.topic.0, user: "u".into(), rules: vec![rule], ..Erasure::default() };
    let fields = "1:1 T 1:0 8:0 8:0 4:1 u 4:0 4:0 1:0 4:1 T T 4:1 t 4:1 o 4:1 1:1 4:1 h 4:1 T 4:1 4:1 4:1 f 4:1 8:7";
    data_shards::check(crate::Erase(erasure), 130, &format!("{fields} 4:1 8:6 1:1 4:0"));
}

#[test]
fn registered_columns_have_the_documented_bytes() {
    let column =
        daybook_types::UpstreamColumn { number: 3, name: "n".into(), key_field: Some("k".into()), missing_value: None };
    let columns = daybook_types::UpstreamColumns { numbering: 7, columns: vec![column] };
    let topic = daybook_types::TopicId::from_bytes([0xaa; 16]);
    let register = crate::RegisterColumns { source: "s".into(), topic, columns, is_current: true };
    data_shards::check(register, 190, "4:1 s T 8:7 4:1 4:3 4:1 n 1:1 4:1 k 1:0 1:1");
}

#[test]
fn a_derivation_has_the_documented_bytes() {
    let topic = daybook_types::TopicId::from_bytes([0xaa; 16]);
    let mut from = crate::DerivedFrom::default();
    from.add("t", crate::Derivation::Letters, daybook_types::Lsn(7));
    let note = crate::NoteDerivation { topic, from };
    data_shards::check(note.clone(), 131, "T 4:1 4:1 t 1:2 8:7");

    let reads = vec![(topic, daybook_types::Lsn(9))];
    let commit = crate::CommitWrites { reads, derivations: vec![note], ..Default::default() };
    data_shards::check(commit, 75, "4:0 1:0 4:0 4:0 4:0 4:0 1:0 4:1 T 8:9 4:1 T 4:1 4:1 t 1:2 8:7 4:0 1:0 4:0");

    let staged = crate::CommitWrites { staged_topics: vec![topic], ..Default::default() };
    data_shards::check(staged, 75, "4:0 1:0 4:0 4:0 4:0 4:0 1:0 4:0 4:0 4:0 1:0 4:0 T");
}

#[test]
fn row_locks_have_the_documented_bytes() {
    let topic = daybook_types::TopicId::from_bytes([0xaa; 16]);
    let lsn = daybook_types::Lsn(9);
    let keys = crate::KeysUnchanged { topic, checked_to: vec![Offset(2)], hashes: vec![3], unlocked_since: Some(lsn) };
    let commit = crate::CommitWrites {
        locks: vec![crate::LockedRows { keys, is_exclusive: true }],
        reservation: Some(crate::ReserveTopics { owner: 5, topics: vec![topic], duration_ms: 6 }),
        event_times: vec![(crate::WatermarkId { created: lsn, topic, clause: 7 }, 8)],
        ..Default::default()
    };
    let own = "4:1 T 4:1 8:2 4:1 4:3 1:1 8:9 1:1 1:1 8:5 4:1 T 2:6 4:1 8:9 T 8:7 8:8";
    data_shards::check(commit, 75, &format!("4:0 1:0 4:0 4:0 4:0 4:0 1:0 4:0 4:0 {own}"));
}
