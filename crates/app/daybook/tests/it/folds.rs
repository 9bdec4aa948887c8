//! Folds: reads that see the program's appends, and the ways in which a fold stops.

mod erasure;
mod recovery;
mod removed_events;

use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, mpsc};

use daybook::{
    Append, Daybook, Expected, FOLD_KEY_BYTES_MAX, FOLD_STATE_BYTES_MAX, FOLDS_MAX, Fold, FoldError, FoldHandle,
    FoldStart, NewEvent, Position, StreamAppend, StreamName,
};

use crate::{PATIENCE, append};

/// Concatenates the data of the events, so the state shows an event that is lost, repeated or out of order.
fn texts(version: u32) -> Fold<String> {
    counted_texts(version, &Arc::default())
}

fn counted_texts(version: u32, calls: &Arc<AtomicUsize>) -> Fold<String> {
    let calls = Arc::clone(calls);
    Fold::new("texts", version, "note", move |text: &mut String, event| {
        calls.fetch_add(1, Ordering::SeqCst);
        text.push_str(std::str::from_utf8(&event.data)?);
        Ok(())
    })
}

async fn open_with_fold(directory: &Path, fold: Fold<String>) -> (Daybook, FoldHandle<String>) {
    let daybook = Daybook::open(directory).await.unwrap();
    let handle = daybook.register_fold(fold).await.unwrap();
    (daybook, handle)
}

async fn read(fold: &FoldHandle<String>, key: &str) -> Result<Option<String>, FoldError> {
    tokio::time::timeout(PATIENCE, fold.get(key)).await.unwrap()
}

async fn text_of(fold: &FoldHandle<String>, key: &str) -> String {
    read(fold, key).await.unwrap().unwrap()
}

fn folds_dir(directory: &Path) -> PathBuf {
    directory.join("shard-0/folds")
}

fn many(stream: &str, count: usize) -> Append {
    let event = NewEvent { event_type: "noted".into(), data: "x".into(), ..NewEvent::default() };
    let stream = StreamName::new(stream).unwrap();
    let streams = vec![StreamAppend { stream, expected: Expected::Any, events: vec![event; count] }];
    Append { streams, ..Append::default() }
}

#[tokio::test]
async fn a_read_includes_every_append_that_has_returned() {
    let directory = tempfile::tempdir().unwrap();
    let (daybook, fold) = open_with_fold(directory.path(), texts(1)).await;
    assert_eq!(read(&fold, "note-1").await, Ok(None));

    let mut expected = String::new();
    for number in 0..20 {
        append(&daybook, "other-1", "?").await;
        append(&daybook, "note-2", "!").await;
        append(&daybook, "note-1", &number.to_string()).await;
        expected += &number.to_string();
        assert_eq!(text_of(&fold, "note-1").await, expected);
    }

    for stream in ["other-1", "note_0a1b2c3d-0a1b-4a1b-8a1b-0a1b2c3d4e5f"] {
        assert!(matches!(read(&fold, stream).await, Err(FoldError::OtherStream { .. })), "{stream}");
    }
    assert_eq!(read(&fold, &"k".repeat(100_000)).await, Ok(None));
    assert_eq!(fold.status().start, FoldStart::New);
    assert_eq!(fold.status().position, daybook.end());
    daybook.close().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_read_never_sees_a_part_of_an_append() {
    // More events than one step folds.
    const EVENTS: usize = 700;
    const APPENDS: usize = 5;
    let directory = tempfile::tempdir().unwrap();
    let (daybook, fold) = open_with_fold(directory.path(), texts(1)).await;

    let write = async {
        for _ in 0..APPENDS {
            daybook.append(many("note-1", EVENTS)).await.unwrap();
        }
    };
    let check = async {
        let mut length = 0;
        while length < EVENTS * APPENDS {
            length = read(&fold, "note-1").await.unwrap().unwrap_or_default().len();
            assert_eq!(length % EVENTS, 0);
        }
    };
    tokio::time::timeout(PATIENCE, async { tokio::join!(write, check) }).await.unwrap();
    daybook.close().await;
}

#[tokio::test]
async fn a_computed_key_combines_streams_and_skips_events() {
    let directory = tempfile::tempdir().unwrap();
    let by_initial = texts(1).key_by(|event| Ok(event.data.starts_with(b"a").then(|| "a".to_owned())));
    let (daybook, fold) = open_with_fold(directory.path(), by_initial).await;
    for (stream, data) in [("note-1", "a1"), ("note-2", "b2"), ("note-2", "a3"), ("note-1", "a4")] {
        append(&daybook, stream, data).await;
    }

    assert_eq!(text_of(&fold, "a").await, "a1a3a4");
    assert_eq!(read(&fold, "note-2").await, Ok(None));
    daybook.close().await;
}

#[tokio::test]
async fn an_error_or_a_panic_stops_only_that_fold_and_its_half_changed_state_is_not_stored() {
    for panics in [false, true] {
        let directory = tempfile::tempdir().unwrap();
        let failing = Fold::new("texts", 1, "note", move |text: &mut String, event| {
            text.push_str(std::str::from_utf8(&event.data)?);
            match text.ends_with('b') {
                true if panics => panic!("unknown letter"),
                true => Err("unknown letter".into()),
                false => Ok(()),
            }
        });
        let (daybook, fold) = open_with_fold(directory.path(), failing).await;
        let counts = Fold::new("counts", 1, "note", |count: &mut u64, _| {
            *count += 1;
            Ok(())
        });
        let counts = daybook.register_fold(counts).await.unwrap();

        append(&daybook, "note-1", "a").await;
        assert_eq!(text_of(&fold, "note-1").await, "a");
        append(&daybook, "note-1", "b").await;
        let cause = if panics { "panic: unknown letter" } else { "unknown letter" };
        let failed = FoldError::Failed { name: "texts".into(), position: Position(1), cause: cause.into() };
        assert_eq!(read(&fold, "note-1").await, Err(failed));

        append(&daybook, "note-1", "c").await;
        assert_eq!(counts.get("note-1").await, Ok(Some(3)));
        let fixed = daybook.register_fold(texts(1)).await.unwrap();
        assert_eq!(text_of(&fixed, "note-1").await, "abc");
        assert_eq!(fixed.status().start, FoldStart::Checkpoint);
        daybook.close().await;
    }
}

#[tokio::test]
async fn a_key_or_a_state_that_cannot_be_stored_stops_the_fold() {
    let directory = tempfile::tempdir().unwrap();
    let long_key = texts(1).key_by(|_| Ok(Some("k".repeat(FOLD_KEY_BYTES_MAX + 1))));
    let (daybook, fold) = open_with_fold(directory.path(), long_key).await;
    append(&daybook, "note-1", "a").await;
    let error = fold.caught_up().await.unwrap_err();
    assert!(error.to_string().contains("its key has 1025 bytes"), "{error}");

    let large = Fold::new("large", 1, "note", |text: &mut String, _| {
        *text = "x".repeat(FOLD_STATE_BYTES_MAX + 1);
        Ok(())
    });
    let error = daybook.register_fold(large).await.unwrap().caught_up().await.unwrap_err();
    assert!(error.to_string().contains("use more keys"), "{error}");

    let untyped = Fold::new("untyped", 1, "note", |_: &mut serde_json::Value, _| Ok(()));
    let error = daybook.register_fold(untyped).await.unwrap().caught_up().await.unwrap_err();
    assert!(error.to_string().contains("cannot be stored with postcard"), "{error}");
    daybook.close().await;
}

#[tokio::test]
async fn invalid_names_a_second_registration_and_too_many_folds_are_refused() {
    let directory = tempfile::tempdir().unwrap();
    let (daybook, fold) = open_with_fold(directory.path(), texts(1)).await;
    let idle = |name: &str, category: &str| Fold::new(name, 1, category, |_: &mut u8, _| Ok(()));

    for name in ["", "..", "a/b", "Texts"] {
        let invalid = FoldError::Name { name: name.into() };
        assert_eq!(daybook.register_fold(idle(name, "note")).await.unwrap_err(), invalid);
        assert_eq!(daybook.remove_fold(name).await, Err(invalid));
    }
    for category in ["", "note-1", "_streams", "$all"] {
        let invalid = FoldError::Category { category: category.into() };
        assert_eq!(daybook.register_fold(idle("idle", category)).await.unwrap_err(), invalid);
    }

    let running = FoldError::Running { name: "texts".into() };
    assert_eq!(daybook.register_fold(texts(2)).await.unwrap_err(), running);
    assert_eq!(daybook.remove_fold("texts").await, Err(running));
    append(&daybook, "note-1", "a").await;
    assert_eq!(text_of(&fold, "note-1").await, "a");

    for number in 1..FOLDS_MAX {
        daybook.register_fold(idle(&format!("idle-{number}"), "note")).await.unwrap();
    }
    assert_eq!(daybook.register_fold(idle("idle", "note")).await.unwrap_err(), FoldError::TooMany);
    daybook.close().await;
}

#[tokio::test]
async fn closing_ends_a_build_and_its_waiting_read_and_the_next_start_continues() {
    const EVENTS: usize = 2000;
    let directory = tempfile::tempdir().unwrap();
    let daybook = Daybook::open(directory.path()).await.unwrap();
    daybook.append(many("note-1", EVENTS)).await.unwrap();

    let (release, released) = mpsc::channel::<()>();
    let released = Mutex::new(released);
    let blocked = Fold::new("texts", 1, "note", move |text: &mut String, _| {
        let _ = released.lock().unwrap().recv();
        text.push('x');
        Ok(())
    });
    let fold = daybook.register_fold(blocked).await.unwrap();

    // The first poll of `close` asks the fold to stop, so its first step is also its last.
    let ((), waiting, ()) = tokio::join!(biased; daybook.close(), read(&fold, "note-1"), async move { drop(release) });
    assert_eq!(waiting, Err(FoldError::Closed));

    // The old handle still exists, and must not keep the directory open.
    let calls = Arc::default();
    let (daybook, continued) = open_with_fold(directory.path(), counted_texts(1, &calls)).await;
    assert_eq!(text_of(&continued, "note-1").await.len(), EVENTS);
    assert!(calls.load(Ordering::SeqCst) < EVENTS);
    assert_eq!(read(&fold, "note-1").await, Err(FoldError::Closed));
    daybook.close().await;
}
