//! A fold continues from its checkpoint only if that is intact, has its version, and belongs to this log.

use std::fs;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use daybook::{Daybook, Fold, FoldError, FoldStart};

use super::{counted_texts, folds_dir, open_with_fold, read, text_of, texts};
use crate::append;

/// Replaces the directory `to` by a copy of `from`.
fn copy(from: &Path, to: &Path) {
    if to.exists() {
        fs::remove_dir_all(to).unwrap();
    }
    fs::create_dir_all(to).unwrap();
    for entry in fs::read_dir(from).unwrap().map(Result::unwrap) {
        let target = to.join(entry.file_name());
        if entry.path().is_dir() {
            copy(&entry.path(), &target);
        } else if entry.file_name() != "reserve" {
            fs::copy(entry.path(), target).unwrap();
        }
    }
}

/// Appends to `note-1`, with one commit of the fold for each event.
async fn write(directory: &Path, events: &[&str]) {
    let (daybook, fold) = open_with_fold(directory, texts(1)).await;
    for data in events {
        append(&daybook, "note-1", data).await;
        fold.caught_up().await.unwrap();
    }
    daybook.close().await;
}

/// Returns the state of `note-1`, how the fold has started, and the number of events that it has folded.
async fn reopen(directory: &Path, version: u32) -> (String, FoldStart, usize) {
    let calls = Arc::new(AtomicUsize::new(0));
    let (daybook, fold) = open_with_fold(directory, counted_texts(version, &calls)).await;
    let text = text_of(&fold, "note-1").await;
    daybook.close().await;
    (text, fold.status().start, calls.load(Ordering::SeqCst))
}

#[tokio::test]
async fn after_a_crash_only_the_events_after_the_checkpoint_are_folded() {
    let directory = tempfile::tempdir().unwrap();
    let saved = tempfile::tempdir().unwrap();
    let (daybook, fold) = open_with_fold(directory.path(), texts(1)).await;
    append(&daybook, "note-1", "a").await;
    fold.caught_up().await.unwrap();
    copy(&folds_dir(directory.path()), saved.path());

    append(&daybook, "note-1", "b").await;
    append(&daybook, "note-1", "c").await;
    fold.caught_up().await.unwrap();
    daybook.close().await;
    assert_eq!(reopen(directory.path(), 1).await, ("abc".into(), FoldStart::Checkpoint, 0));

    // The files of a fold that was never closed, and whose later commits are lost.
    copy(saved.path(), &folds_dir(directory.path()));
    assert_eq!(reopen(directory.path(), 1).await, ("abc".into(), FoldStart::Checkpoint, 2));
}

#[tokio::test]
async fn a_torn_commit_is_ignored_and_a_damaged_one_causes_a_build() {
    let directory = tempfile::tempdir().unwrap();
    let journal = folds_dir(directory.path()).join("texts/1/journal");
    write(directory.path(), &["a"]).await;
    let earlier = fs::read(&journal).unwrap();
    write(directory.path(), &["b"]).await;
    let later = fs::read(&journal).unwrap();

    // Only the beginning of the commit for "b" has reached the disk.
    fs::write(&journal, [&earlier[..], &later[earlier.len()..][..40]].concat()).unwrap();
    assert_eq!(reopen(directory.path(), 1).await, ("ab".into(), FoldStart::Checkpoint, 1));

    let mut flipped = later.clone();
    flipped[later.len() - 5] ^= 1;
    for damaged in [&flipped[..], &later[..later.len() - 5], &later[..3]] {
        fs::write(&journal, damaged).unwrap();
        assert_eq!(reopen(directory.path(), 1).await, ("ab".into(), FoldStart::Damaged, 2));
    }
}

#[tokio::test]
async fn another_version_is_built_from_the_first_event_and_replaces_the_earlier_one() {
    let directory = tempfile::tempdir().unwrap();
    write(directory.path(), &["a", "b"]).await;

    assert_eq!(reopen(directory.path(), 2).await, ("ab".into(), FoldStart::VersionChanged, 2));
    assert!(!folds_dir(directory.path()).join("texts/1").exists());
    assert_eq!(reopen(directory.path(), 2).await, ("ab".into(), FoldStart::Checkpoint, 0));

    let daybook = Daybook::open(directory.path()).await.unwrap();
    daybook.remove_fold("texts").await.unwrap();
    daybook.close().await;
    assert_eq!(reopen(directory.path(), 2).await, ("ab".into(), FoldStart::New, 2));
}

#[tokio::test]
async fn a_state_of_another_type_is_refused_until_the_version_changes() {
    let directory = tempfile::tempdir().unwrap();
    write(directory.path(), &["a", "b"]).await;

    let daybook = Daybook::open(directory.path()).await.unwrap();
    let fold = daybook.register_fold(Fold::new("texts", 1, "note", |_: &mut u8, _| Ok(()))).await.unwrap();
    let error = fold.get("note-1").await.unwrap_err();
    assert!(matches!(error, FoldError::State { .. }) && error.to_string().contains("increase the version"), "{error}");
    daybook.close().await;
}

#[tokio::test]
async fn a_checkpoint_ahead_of_the_log_or_beside_it_is_discarded() {
    let original = tempfile::tempdir().unwrap();
    let restored = tempfile::tempdir().unwrap();
    write(original.path(), &["a"]).await;
    copy(original.path(), restored.path());
    write(original.path(), &["b"]).await;

    copy(&folds_dir(original.path()), &folds_dir(restored.path()));
    assert_eq!(reopen(restored.path(), 1).await, ("a".into(), FoldStart::OtherEvents, 1));

    // Both logs now have an event with the same position, stream and version.
    write(restored.path(), &["c"]).await;
    copy(&folds_dir(original.path()), &folds_dir(restored.path()));
    assert_eq!(reopen(restored.path(), 1).await, ("ac".into(), FoldStart::OtherEvents, 2));
}

#[tokio::test]
async fn the_checkpoint_of_another_directory_is_discarded() {
    let original = tempfile::tempdir().unwrap();
    let other = tempfile::tempdir().unwrap();
    write(original.path(), &["a"]).await;
    write(other.path(), &["x", "y"]).await;

    copy(&folds_dir(original.path()), &folds_dir(other.path()));
    assert_eq!(reopen(other.path(), 1).await, ("xy".into(), FoldStart::OtherEvents, 2));
}

#[tokio::test]
async fn dropping_the_engine_stops_its_folds_and_frees_the_directory() {
    let directory = tempfile::tempdir().unwrap();
    let (daybook, fold) = open_with_fold(directory.path(), texts(1)).await;
    append(&daybook, "note-1", "a").await;
    drop(daybook);

    let daybook = crate::open_when_free(directory.path()).await;
    let continued = daybook.register_fold(texts(1)).await.unwrap();
    append(&daybook, "note-1", "b").await;
    assert_eq!(text_of(&continued, "note-1").await, "ab");
    assert_eq!(read(&fold, "note-1").await, Err(FoldError::Closed));
    daybook.close().await;
}
