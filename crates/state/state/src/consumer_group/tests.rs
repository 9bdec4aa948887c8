use std::collections::BTreeMap;
use std::sync::Arc;

use daybook_command::{AlterGroupConfigs, CommitOffsets, DeleteGroup, DeleteOffsets, OffsetToCommit};
use daybook_types::{GroupId, Offset, PartitionId, PartitionIndex, TimestampMs, TopicId};

use crate::consumer_group::{GroupConfigs, Groups, decode_configs, decode_offset, encode_configs, encode_offset};

fn partition(topic: u8, index: i32) -> PartitionId {
    PartitionId { topic: TopicId::from_bytes([topic; 16]), index: PartitionIndex(index) }
}

fn commit(group: &str, partition: PartitionId, offset: i64) -> CommitOffsets {
    CommitOffsets {
        group: GroupId::new(group),
        protocol_type: "consumer".into(),
        offsets: vec![OffsetToCommit { partition, offset: Offset(offset), leader_epoch: -1, metadata: "m".into() }],
    }
}

#[test]
fn the_last_commit_counts_and_its_metadata_is_kept() {
    let mut groups = Groups::default();
    groups.commit(&commit("g", partition(1, 0), 5), TimestampMs(10), |_| true);
    groups.commit(&commit("g", partition(1, 0), 3), TimestampMs(11), |_| true);
    let group = groups.group(&GroupId::new("g")).unwrap();
    let offset = &group.offsets[&partition(1, 0)];
    assert_eq!((offset.offset, offset.metadata.as_str(), offset.committed_at), (Offset(3), "m", TimestampMs(11)));
    let changes: Vec<_> = groups.take_changes().collect();
    assert_eq!(changes.len(), 1);
    let (kept, protocol_type) = changes[0].offset.clone().unwrap();
    assert_eq!(decode_offset(encode_offset(&kept, &protocol_type)).unwrap(), (kept, "consumer".to_owned()));
    assert_eq!(groups.take_changes().count(), 0);
}

#[test]
fn deleting_a_topic_removes_its_offsets_and_empty_groups() {
    let mut groups = Groups::default();
    groups.commit(&commit("a", partition(1, 0), 5), TimestampMs(1), |_| true);
    groups.commit(&commit("a", partition(2, 0), 6), TimestampMs(1), |_| true);
    groups.commit(&commit("b", partition(1, 1), 7), TimestampMs(1), |_| true);
    groups.commit(&commit("c", partition(3, 1), 7), TimestampMs(1), |_| false);
    assert_eq!(groups.take_changes().count(), 3);
    groups.forget_topic(TopicId::from_bytes([1; 16]));
    assert_eq!(groups.groups().map(|(id, _)| id.as_str()).collect::<Vec<_>>(), ["a"]);
    let gone: Vec<_> = groups.take_changes().collect();
    assert_eq!(gone.len(), 2);
    assert!(gone.iter().all(|change| change.offset.is_none()));
}

#[test]
fn groups_and_offsets_are_deleted_once() {
    let mut groups = Groups::default();
    groups.commit(&commit("a", partition(1, 0), 5), TimestampMs(1), |_| true);
    groups.commit(&commit("a", partition(1, 1), 5), TimestampMs(1), |_| true);
    let some = DeleteOffsets { group: GroupId::new("a"), partitions: vec![partition(1, 1)] };
    groups.delete_offsets(&some).unwrap();
    assert_eq!(groups.group(&GroupId::new("a")).unwrap().offsets.len(), 1);
    let whole = DeleteGroup { group: GroupId::new("a") };
    groups.delete(&whole).unwrap();
    assert!(groups.delete(&whole).is_err());
    assert!(groups.delete_offsets(&some).is_err());
}

#[test]
fn configs_are_set_and_returned_to_their_defaults() {
    let mut configs = GroupConfigs::default();
    let group = GroupId::new("a");
    let alter = |name: &str, value: Option<&str>| AlterGroupConfigs {
        group: GroupId::new("a"),
        changes: vec![(name.into(), value.map(str::to_owned))],
    };
    configs.alter(&alter("x", Some("1"))).unwrap();
    configs.alter(&alter("y", Some("2"))).unwrap();
    let [(_, Some(kept))] = &configs.take_changes()[..] else { panic!("one group changed") };
    assert_eq!(decode_configs(encode_configs(kept)).as_ref(), Ok(kept));
    configs.alter(&alter("x", None)).unwrap();
    assert_eq!(configs.group(&group).unwrap().len(), 1);
    configs.alter(&alter("y", None)).unwrap();
    assert_eq!(configs.take_changes(), [(group, None)]);
    assert_eq!(configs.groups().count(), 0);
}

#[test]
fn a_changed_protocol_type_survives_a_restart() {
    let mut groups = Groups::default();
    let mut stored = BTreeMap::new();
    for (index, protocol_type, changed) in
        [(1, "", 1), (0, "consumer", 2), (0, "connect", 2), (0, "connect", 1), (0, "", 1)]
    {
        let command = CommitOffsets { protocol_type: protocol_type.into(), ..commit("g", partition(1, index), 5) };
        groups.commit(&command, TimestampMs(1), |_| true);
        let changes: Vec<_> = groups.take_changes().collect();
        stored.extend(changes.iter().map(|change| (change.partition, change.offset.clone().unwrap())));

        let mut restored = Groups::default();
        for (partition, (offset, protocol_type)) in stored.clone() {
            restored.restore(command.group.clone(), partition, offset, protocol_type);
        }
        assert_eq!(restored.group(&command.group), groups.group(&command.group));
        assert_eq!(changes.len(), changed, "other offsets are written only if the type changes");
    }
}

#[test]
fn deletions_copy_no_other_group_and_do_not_affect_taken_changes() {
    let mut groups = Groups::default();
    for (group, topic) in [("a", 1), ("b", 2), ("other", 3)] {
        groups.commit(&commit(group, partition(topic, 0), 5), TimestampMs(1), |_| true);
    }
    let other = Arc::clone(groups.group(&GroupId::new("other")).unwrap());
    let taken = groups.take_changes();
    groups.forget_topic(partition(1, 0).topic);
    groups.delete_offsets(&DeleteOffsets { group: GroupId::new("b"), partitions: vec![partition(2, 0)] }).unwrap();
    assert_eq!(groups.groups().map(|(_, group)| Arc::ptr_eq(group, &other)).collect::<Vec<_>>(), [true]);
    assert_eq!(taken.filter(|change| change.offset.is_some()).count(), 3);
    assert_eq!(groups.take_changes().map(|change| change.offset).collect::<Vec<_>>(), [None, None]);
}
