//! What replication needs from the log store beyond openraft's conformance suite.

use std::path::Path;

use daybook_command::DeleteGroup;
use daybook_types::{GroupId, TimestampMs};
use daybook_wal::{Background, Options};
use daybook_world::RealDisk;
use futures::FutureExt;
use tempfile::TempDir;

use super::*;

/// Ten entries of term 1 that are not synced yet.
async fn log_of(entry_bytes: usize) -> (LogStore, Background, TempDir) {
    let dir = TempDir::new().unwrap();
    let disk = Arc::new(RealDisk::open(dir.path()).unwrap());
    let options = Options { spare_segments_max: 0, ..Options::default() };
    let (wal, background) = Wal::open_without_threads(disk, Path::new("wal"), options).unwrap();
    let mut log = LogStore::open(Arc::new(wal)).unwrap();
    let commands = vec![DeleteGroup { group: GroupId("x".repeat(entry_bytes).into()) }.into()];
    let payload = EntryPayload::Normal(Commands {
        entry: Arc::new(Entry { time: TimestampMs(0), commands }),
        written: Vec::new(),
    });
    let entries = (0..10).map(|lsn| RaftEntry { log_id: log_id(Term(1), Lsn(lsn)), payload: payload.clone() });
    log.append(entries, IOFlushed::noop()).await.unwrap();
    (log, background, dir)
}

#[tokio::test]
async fn a_read_for_a_follower_is_limited_in_bytes_and_never_skips_purged_entries() {
    let (mut log, _background, _dir) = log_of(300_000).await;
    log.purge(log_id(Term(1), Lsn(2))).await.unwrap();
    for source in ["cache", "disk"] {
        assert!(log.limited_get_log_entries(2, 10).await.unwrap().is_empty(), "{source}");
        let entries = log.limited_get_log_entries(3, 10).await.unwrap();
        assert!(entries.iter().map(|entry| entry.log_id.index()).eq(3..6), "{source}");
        log.forget_applied(Lsn(9));
    }
}

#[tokio::test]
async fn a_vote_is_saved_only_after_earlier_appends_are_durable() {
    let (mut log, background, _dir) = log_of(1).await;
    let vote = Vote::new(2, 1);
    let mut saved = std::pin::pin!(log.save_vote(&vote));
    assert!(saved.as_mut().now_or_never().is_none());
    background.run();
    saved.await.unwrap();
}

#[tokio::test]
async fn the_log_after_a_checkpoint_is_kept_only_if_it_contains_the_checkpoints_entry() {
    for (term, lsn, last) in [(1, 5, 9), (2, 5, 5), (2, 0, 0), (2, 20, 20)] {
        let (log, _background, _dir) = log_of(1).await;
        for _ in 0..2 {
            log.continue_from(log_id(Term(term), Lsn(lsn))).unwrap();
            assert_eq!((log.wal.last(), log.term()), (Some((Term(term), Lsn(last))), Term(term)));
        }
    }
}
