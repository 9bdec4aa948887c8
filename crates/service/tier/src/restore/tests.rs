use std::sync::mpsc;

use daybook_command::state_machine::{ApplyError, CheckpointContent, EntryId, StateMachine};
use daybook_command::{Command, CompactedTo, Decision, Entry, Outcome, PlaceDecisions};
use daybook_shard::record_kind;
use daybook_types::{Offset, PartitionId};

use super::*;

struct Recorder(mpsc::Sender<Vec<Command>>);

impl StateMachine for Recorder {
    fn apply(&mut self, _: EntryId, entry: &Entry) -> Result<Vec<Outcome>, ApplyError> {
        self.0.send(entry.commands.clone()).unwrap();
        Ok(entry.commands.iter().map(|_| Outcome::Tick(())).collect())
    }

    fn apply_empty(&mut self, _: EntryId) {}

    fn take_checkpoint(&mut self) -> CheckpointContent {
        CheckpointContent::default()
    }
}

#[test]
fn a_replay_does_not_forget_aborted_transactions_whose_records_it_still_has() {
    let dir = tempfile::tempdir().unwrap();
    let (sender, applied) = mpsc::channel();
    let disk: Arc<dyn Disk> = Arc::new(RealDisk::open(dir.path()).unwrap());
    let kv = Arc::new(Store::open(&dir.path().join("index"), daybook_kv::Options::default()).unwrap());
    let mut replay = Replay::open(&disk, Path::new(""), kv, Box::new(Recorder(sender))).unwrap();
    let compacted = |done_to| {
        let compacted = || CompactedTo { partition: PartitionId::default(), to: Offset(9), done_to };
        let decisions = vec![Decision::Compact { compacted: compacted(), time: TimestampMs(0), grace_ms: 0 }];
        vec![Command::from(compacted()), PlaceDecisions { from: Default::default(), decisions }.into()]
    };
    let payload = Entry { time: TimestampMs(0), commands: compacted(Offset(5)) }.encode().concat().into();
    replay.apply(&Record { term: Term(1), lsn: Lsn(1), kind: record_kind::COMMANDS, payload }, TimestampMs(0)).unwrap();
    assert_eq!(applied.try_recv(), Ok(compacted(Offset(0))));
}
