//! What deletions, limits, scavenges and retention do to a running fold, and to one that is built later.

use daybook::{Append, Daybook, Delete, DeleteKind, Expected, FoldError, FoldStart, Position, StreamName};
use daybook_command::{DeleteTopic, TrimPartition};
use daybook_types::Offset;

use super::{open_with_fold, read, text_of, texts};
use crate::{append, data_of, one};

async fn delete(daybook: &Daybook, stream: &str, kind: DeleteKind) {
    daybook.delete(Delete { stream: StreamName::new(stream).unwrap(), expected: Expected::Any, kind }).await.unwrap();
}

fn keep_one_event(stream: &str) -> Append {
    let mut metadata = one(&format!("$${stream}"), Expected::Any, r#"{"$maxCount":1}"#);
    metadata.streams[0].events[0].event_type = "$metadata".into();
    metadata
}

#[tokio::test]
async fn a_deletion_removes_the_state_of_its_stream_a_limit_does_not_and_a_later_build_agrees() {
    let directory = tempfile::tempdir().unwrap();
    let (daybook, live) = open_with_fold(directory.path(), texts(1)).await;
    for (stream, data) in [("note-1", "a"), ("note-2", "b"), ("note-3", "c"), ("note-4", "d"), ("note-4", "e")] {
        append(&daybook, stream, data).await;
    }
    assert_eq!(text_of(&live, "note-1").await, "a");

    delete(&daybook, "note-1", DeleteKind::Soft).await;
    delete(&daybook, "note-2", DeleteKind::Tombstone).await;
    delete(&daybook, "note-3", DeleteKind::Soft).await;
    append(&daybook, "note-3", "f").await;
    daybook.append(keep_one_event("note-4")).await.unwrap();
    assert_eq!(data_of(&daybook, "note-4").await, ["e"]);

    let expected = [("note-1", None), ("note-2", None), ("note-3", Some("f")), ("note-4", Some("de"))];
    for (key, text) in expected {
        assert_eq!(read(&live, key).await.unwrap().as_deref(), text, "{key}");
    }
    daybook.close().await;

    let (daybook, rebuilt) = open_with_fold(directory.path(), texts(2)).await;
    for (key, text) in expected {
        assert_eq!(read(&rebuilt, key).await.unwrap().as_deref(), text, "{key}");
    }
    daybook.close().await;

    let (daybook, combined) = open_with_fold(directory.path(), texts(3).key_by(|_| Ok(Some("all".into())))).await;
    assert_eq!(text_of(&combined, "all").await, "abcdef");
    daybook.close().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_build_without_removed_events_is_refused_unless_it_is_allowed_and_the_earlier_version_stays() {
    for is_scavenged in [false, true] {
        let directory = tempfile::tempdir().unwrap();
        let (daybook, fold) = open_with_fold(directory.path(), texts(1)).await;
        append(&daybook, "note-1", "a").await;
        append(&daybook, "note-1", "b").await;
        fold.caught_up().await.unwrap();

        if is_scavenged {
            daybook.append(keep_one_event("note-1")).await.unwrap();
            daybook.store().start_scavenge().unwrap();
            assert_eq!(daybook.store().scavenged().await.unwrap().events_removed, 1);
        } else {
            let shard = daybook.store().shard();
            let partition = shard.catalog().topic("note").unwrap().partition(0).unwrap();
            shard.propose(TrimPartition { partition, to: Some(Offset(1)) }).await.unwrap().unwrap();
        }
        assert_eq!(text_of(&fold, "note-1").await, "ab");
        daybook.close().await;

        let (daybook, refused) = open_with_fold(directory.path(), texts(2)).await;
        let missing = FoldError::MissingEvent { name: "texts".into(), position: Position(0) };
        assert_eq!(read(&refused, "note-1").await, Err(missing));
        let earlier = daybook.register_fold(texts(1)).await.unwrap();
        assert_eq!(text_of(&earlier, "note-1").await, "ab");
        daybook.close().await;

        for start in [FoldStart::VersionChanged, FoldStart::Checkpoint] {
            let (daybook, allowed) = open_with_fold(directory.path(), texts(2).allow_missing_events()).await;
            assert_eq!(text_of(&allowed, "note-1").await, "b");
            assert_eq!(allowed.status().start, start);
            assert_eq!(allowed.status().missing_events, 1);
            daybook.close().await;
        }
    }
}

#[tokio::test]
async fn deleting_the_topic_discards_all_states() {
    let directory = tempfile::tempdir().unwrap();
    let (daybook, fold) = open_with_fold(directory.path(), texts(1)).await;
    append(&daybook, "note-1", "a").await;
    assert_eq!(text_of(&fold, "note-1").await, "a");

    let shard = daybook.store().shard();
    let id = shard.catalog().topic("note").unwrap().id;
    shard.propose(DeleteTopic { id }).await.unwrap().unwrap();
    assert_eq!(read(&fold, "note-1").await, Ok(None));
    assert_eq!(fold.status().start, FoldStart::OtherEvents);

    append(&daybook, "note-1", "b").await;
    assert_eq!(text_of(&fold, "note-1").await, "b");
    daybook.close().await;
}
