//! What replication needs from the log store beyond openraft's conformance suite.

use std::path::Path;

use daybook_command::state_machine::EntryId;
use daybook_command::{Outcome, PutSubscription, SubscriptionMustBe};
use daybook_types::TimestampMs;
use daybook_wal::{Background, Options};
use daybook_world::RealDisk;
use futures::FutureExt;
use openraft::storage::RaftStateMachine;
use tempfile::TempDir;

use super::*;
use crate::openraft_state_machine::{ApplyTarget, Checkpoint, Machine};

/// Ten entries of term 1 that are not synced yet.
async fn log_of(entry_bytes: usize) -> (LogStore, Background, TempDir) {
    let dir = TempDir::new().unwrap();
    let disk = Arc::new(RealDisk::open(dir.path()).unwrap());
    let options = Options { spare_segments_max: 0, ..Options::default() };
    let witness = Witness::open(disk.clone(), "witness".into()).unwrap();
    let (wal, background) = Wal::open_without_threads(disk, Path::new("wal"), options).unwrap();
    let mut log = LogStore::open(Arc::new(wal), witness, 0).unwrap();
    let body = vec![0; entry_bytes].into();
    let commands = vec![PutSubscription { name: "x".into(), only_if: SubscriptionMustBe::Known, body }.into()];
    let payload = EntryPayload::Normal(Commands::new(Entry { time: TimestampMs(0), commands }));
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

/// Records the LSN and the number of commands of each applied entry.
struct Recorder(std::sync::mpsc::Sender<(u64, usize)>);

impl ApplyTarget for Recorder {
    fn apply(&mut self, at: EntryId, entry: &Entry) -> io::Result<Vec<Outcome>> {
        self.0.send((at.lsn.0, entry.commands.len())).unwrap();
        Ok(Vec::new())
    }

    fn apply_empty(&mut self, _at: EntryId) {}

    fn begin_checkpoint(&mut self) -> Checkpoint {
        Box::new(|_| Ok(()))
    }
}

#[tokio::test]
async fn a_long_replay_is_not_held_in_memory_but_all_of_it_is_applied() {
    let (mut log, _background, _dir) = log_of(APPLY_BYTES_MAX / 6).await;
    log.forget_applied(Lsn(9));

    let entries: Vec<_> = log.entries_stream(0..9).await.try_collect().await.unwrap();
    let is_held =
        |entry: &&RaftEntry| matches!(&entry.payload, EntryPayload::Normal(held) if !held.entry.commands.is_empty());
    assert_eq!(entries.iter().filter(is_held).count(), 6);

    let (sender, applied) = std::sync::mpsc::channel();
    let mut machine = Machine::new(Recorder(sender), None, log).unwrap();
    machine.apply(stream::iter(entries.into_iter().map(|entry| Ok((entry, None))))).await.unwrap();
    assert!(applied.try_iter().eq((0..9).map(|lsn| (lsn, 1))));
}
