//! Erased data leaves the states and the files of a fold, whether or not it runs.

use std::path::Path;
use std::time::Duration;

use daybook::{Daybook, Fold, FoldStart, Lsn};
use daybook_handle::LocationState;
use daybook_upkeep::erasure::{Request, Selector, plan};

use super::{folds_dir, open_with_fold, read, text_of, texts};
use crate::{PATIENCE, append};

const SECRET: &str = r#"{"name":"Qx7vK2pZ"}"#;

async fn erase(daybook: &Daybook, stream: &'static str, fields: &[&str]) -> Lsn {
    let shard = daybook.store().shard();
    let request = Request {
        topic: stream.split_once('-').unwrap().0.into(),
        selectors: vec![Selector::Key(stream.into())],
        fields: fields.iter().map(|field| (*field).to_owned()).collect(),
        ..Request::default()
    };
    plan(shard, request).await.unwrap().commit(shard).await.unwrap()
}

async fn wait_for_folds(daybook: &Daybook, erasure: Lsn) {
    let is_done = || {
        let locations = daybook.store().shard().erasure_locations(erasure);
        locations.iter().find(|location| location.place == "folds").unwrap().state == LocationState::Done
    };
    let wait = async {
        while !is_done() {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    };
    tokio::time::timeout(PATIENCE, wait).await.unwrap();
}

fn is_in_files(directory: &Path) -> bool {
    !daybook_test_harness::files_with("Qx7vK2pZ", &folds_dir(directory)).is_empty()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_running_fold_is_built_again_without_the_erased_stream_or_field() {
    for (fields, text, erased_events) in [(&[][..], "ab", 1), (&["$.name"][..], r#"a{"name":null}b"#, 0)] {
        let directory = tempfile::tempdir().unwrap();
        let (daybook, fold) = open_with_fold(directory.path(), texts(1).key_by(|_| Ok(Some("all".into())))).await;
        for (stream, data) in [("note-1", "a"), ("note-2", SECRET), ("note-1", "b"), ("other-1", "c")] {
            append(&daybook, stream, data).await;
        }

        let unrelated = erase(&daybook, "other-1", &[]).await;
        wait_for_folds(&daybook, unrelated).await;
        assert_eq!(fold.caught_up().await.unwrap().start, FoldStart::New);
        assert!(is_in_files(directory.path()));

        let erasure = erase(&daybook, "note-2", fields).await;
        assert_eq!(text_of(&fold, "all").await, text);
        assert_eq!(fold.status().start, FoldStart::Erasure);
        assert_eq!(fold.status().erased_events, erased_events);
        wait_for_folds(&daybook, erasure).await;
        assert!(!is_in_files(directory.path()));
        daybook.close().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_files_of_a_fold_that_is_not_registered_or_has_failed_are_removed() {
    let directory = tempfile::tempdir().unwrap();
    let (daybook, fold) = open_with_fold(directory.path(), texts(1)).await;
    for (stream, data) in [("note-1", "a"), ("note-2", SECRET), ("other-1", "c")] {
        append(&daybook, stream, data).await;
    }
    fold.caught_up().await.unwrap();
    daybook.close().await;

    let failing = Fold::new("texts", 2, "note", |_: &mut String, _| Err("not ready".into()));
    let (daybook, failed) = open_with_fold(directory.path(), failing).await;
    failed.caught_up().await.unwrap_err();
    let unrelated = erase(&daybook, "other-1", &[]).await;
    wait_for_folds(&daybook, unrelated).await;
    assert!(is_in_files(directory.path()));
    daybook.close().await;

    let daybook = Daybook::open(directory.path()).await.unwrap();
    let erasure = erase(&daybook, "note-2", &[]).await;
    wait_for_folds(&daybook, erasure).await;
    assert!(!is_in_files(directory.path()));

    let fold = daybook.register_fold(texts(1)).await.unwrap();
    assert_eq!(text_of(&fold, "note-1").await, "a");
    assert_eq!(read(&fold, "note-2").await, Ok(None));
    daybook.close().await;
}
