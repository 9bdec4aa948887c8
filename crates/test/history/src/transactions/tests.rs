//! A correct model log, and invalid histories that the checker must reject.

use crate::transactions::checker::{Evidence, Kinds, Violation, check_history};
use crate::transactions::history::*;

const INPUT: usize = 0;
const OUTPUT: usize = 1;

/// A correct model log and its history.
#[derive(Default)]
struct ModelLog {
    history: History,
    tick: u64,
    /// The end offset of each partition. Markers also use an offset.
    ends: [i64; 2],
}

impl ModelLog {
    fn new() -> Self {
        let mut model = Self::default();
        model.history.found =
            Found { committed: vec![Vec::new(); 2], uncommitted: vec![Vec::new(); 2], group: vec![None] };
        model
    }

    fn tick(&mut self) -> u64 {
        self.tick += 1;
        self.tick
    }

    /// Adds a producer with the transactional id and returns its instance index.
    fn instance(&mut self, transactional_id: u32) -> usize {
        let init_begin = self.tick();
        let init_end = Some(self.tick());
        self.history.instances.push(Instance { transactional_id, init_begin, init_end });
        self.history.instances.len() - 1
    }

    /// Begins a transaction, sends one record per partition and returns the transaction's number.
    fn begin(&mut self, instance: usize, plan: Plan, partitions: &[usize]) -> usize {
        let number = self.history.transactions.len();
        let mut records = Vec::new();
        for partition in partitions {
            let id = RecordId { transaction: number, number: records.len() };
            let offset = self.ends[*partition];
            self.ends[*partition] += 1;
            self.history.found.uncommitted[*partition].push(FoundRecord { offset, value: id.value() });
            records.push(Sent { partition: *partition, offset: Some(offset) });
        }
        let transaction = Transaction { instance, plan, records, consumed: None, ending: Ending::Left };
        self.history.transactions.push(transaction);
        number
    }

    fn consume(&mut self, transaction: usize, offsets: &[i64]) {
        let consumed = Consumed { partition: INPUT, offsets: offsets.to_vec() };
        self.history.transactions[transaction].consumed = Some(consumed);
    }

    /// Writes the markers, and makes the records visible on commit.
    fn end(&mut self, transaction: usize, commits: bool) {
        let Transaction { records, consumed, .. } = self.history.transactions[transaction].clone();
        for partition in 0..self.ends.len() {
            let is_there = records.iter().any(|sent| sent.partition == partition);
            self.ends[partition] += i64::from(is_there);
        }
        if !commits {
            return;
        }
        for (number, sent) in records.iter().enumerate() {
            let record = FoundRecord { offset: sent.offset.unwrap(), value: RecordId { transaction, number }.value() };
            let shown = &mut self.history.found.committed[sent.partition];
            let at = shown.partition_point(|other| other.offset < record.offset);
            shown.insert(at, record);
        }
        if let Some(consumed) = consumed {
            self.history.found.group[consumed.partition] = consumed.next();
        }
    }

    fn commit(&mut self, transaction: usize) {
        let asked = self.tick();
        self.end(transaction, true);
        self.history.transactions[transaction].ending = Ending::Committed { asked, answered: self.tick() };
    }

    fn abort(&mut self, transaction: usize) {
        self.end(transaction, false);
        self.history.transactions[transaction].ending = Ending::Aborted { answered: self.tick() };
    }

    fn refuse(&mut self, transaction: usize) {
        let asked = self.tick();
        let answered = self.tick();
        self.history.transactions[transaction].ending = Ending::Refused { asked, answered };
    }

    fn look(&mut self, at: Observed) {
        let begin = self.tick();
        let end = self.tick();
        self.history.looks.push(Observation { begin, end, at });
    }

    fn violation(&self) -> Violation {
        check_history(&self.history).unwrap_err()
    }
}

/// One committed transaction over both partitions.
fn one_committed() -> ModelLog {
    let mut model = ModelLog::new();
    let instance = model.instance(0);
    let transaction = model.begin(instance, Plan::Commit, &[INPUT, OUTPUT, INPUT]);
    model.commit(transaction);
    model
}

/// The same, aborted.
fn one_aborted() -> ModelLog {
    let mut model = ModelLog::new();
    let instance = model.instance(0);
    let transaction = model.begin(instance, Plan::Abort, &[INPUT, OUTPUT, INPUT]);
    model.abort(transaction);
    model
}

/// One whose commit got no answer.
fn one_unknown(commits: bool) -> ModelLog {
    let mut model = ModelLog::new();
    let instance = model.instance(0);
    let transaction = model.begin(instance, Plan::Interrupt, &[INPUT, OUTPUT]);
    model.history.transactions[transaction].ending = Ending::Unknown { asked: model.tick() };
    model.end(transaction, commits);
    model
}

/// Two inputs, each consumed by a transaction of its own.
fn two_consumed() -> ModelLog {
    let mut model = ModelLog::new();
    let writer = model.instance(0);
    let transformer = model.instance(1);
    let input = model.begin(writer, Plan::Commit, &[INPUT, INPUT]);
    model.commit(input);
    for offset in [0, 1] {
        model.look(Observed::Group { partition: INPUT, offset: (offset > 0).then_some(offset) });
        let transaction = model.begin(transformer, Plan::Commit, &[OUTPUT]);
        model.consume(transaction, &[offset]);
        model.commit(transaction);
    }
    model.look(Observed::Group { partition: INPUT, offset: Some(2) });
    model
}

#[test]
fn a_valid_history_passes() {
    let mut model = ModelLog::new();
    let writer = model.instance(0);
    let committed = model.begin(writer, Plan::Commit, &[INPUT, OUTPUT]);
    model.look(Observed::Stable { partition: INPUT, offset: 0 });
    model.commit(committed);
    model.look(Observed::Stable { partition: INPUT, offset: 2 });
    let aborted = model.begin(writer, Plan::Abort, &[INPUT]);
    model.abort(aborted);
    let timed_out = model.begin(writer, Plan::TimeOut, &[OUTPUT]);
    model.end(timed_out, false);
    model.refuse(timed_out);
    let zombie = model.instance(0);
    let fenced = model.begin(zombie, Plan::Fence, &[INPUT]);
    let leaver = model.instance(0);
    model.end(fenced, false);
    model.refuse(fenced);
    let left = model.begin(leaver, Plan::Leave, &[INPUT, OUTPUT]);
    model.end(left, false);
    let interrupted = model.instance(0);
    let unknown = model.begin(interrupted, Plan::Interrupt, &[INPUT, OUTPUT]);
    model.history.transactions[unknown].ending = Ending::Unknown { asked: model.tick() };
    model.end(unknown, true);
    let summary = check_history(&model.history).unwrap();
    assert!(summary.kinds.are_all(), "{summary:?}");
    assert_eq!((summary.records, summary.records_shown, summary.unknown_shown), (9, 4, 1));
    for model in [one_committed(), one_aborted(), one_unknown(true), one_unknown(false), two_consumed()] {
        assert!(!check_history(&model.history).unwrap().kinds.are_all());
    }
    assert_eq!(check_history(&two_consumed().history).unwrap().transformed, 2);
    assert_eq!(check_history(&History::default()).unwrap().kinds, Kinds::default());
}

#[test]
fn an_aborted_record_that_is_shown() {
    let mut model = one_aborted();
    model.history.found.committed = model.history.found.uncommitted.clone();
    assert!(matches!(model.violation(), Violation::AbortedShown { shown: 3, .. }));
    for ending in [Ending::Left, Ending::Refused { asked: 3, answered: 4 }] {
        model.history.transactions[0].ending = ending;
        assert!(matches!(model.violation(), Violation::AbortedShown { .. }));
    }
}

#[test]
fn an_aborted_record_that_is_hidden_from_read_uncommitted() {
    let mut model = one_aborted();
    model.history.found.uncommitted[OUTPUT].clear();
    assert!(matches!(model.violation(), Violation::Missing { answered: 0, stored_at: None, .. }));
}

#[test]
fn a_committed_transaction_that_is_lost() {
    let mut model = one_committed();
    model.history.found.committed = vec![Vec::new(); 2];
    assert!(matches!(model.violation(), Violation::Lost { .. }));
}

#[test]
fn a_transaction_that_is_there_in_part() {
    for mut model in [one_committed(), one_unknown(true)] {
        model.history.found.committed[OUTPUT].clear();
        assert!(matches!(model.violation(), Violation::Torn { .. }));
    }
}

#[test]
fn a_duplicate_record() {
    let mut model = one_committed();
    let again = FoundRecord { offset: 7, ..model.history.found.uncommitted[OUTPUT][0].clone() };
    model.history.found.uncommitted[OUTPUT].push(again);
    assert!(matches!(model.violation(), Violation::Doubled { first: 0, second: 7, .. }));
}

#[test]
fn a_record_not_at_its_acknowledged_offset() {
    let mut model = one_aborted();
    model.history.found.uncommitted[OUTPUT][0].offset = 3;
    assert!(matches!(model.violation(), Violation::Missing { answered: 0, stored_at: Some(3), .. }));
}

#[test]
fn records_in_another_order() {
    let mut model = one_aborted();
    let input = &mut model.history.found.uncommitted[INPUT];
    let first = input[0].value.clone();
    let second = input[1].value.clone();
    input[0].value = second;
    input[1].value = first;
    assert!(matches!(model.violation(), Violation::Order { partition: INPUT, .. }));
    let mut model = one_aborted();
    model.history.found.uncommitted[INPUT].reverse();
    assert!(matches!(model.violation(), Violation::Offset { .. }));
}

#[test]
fn a_zombies_record_after_its_successors() {
    let mut model = ModelLog::new();
    let zombie = model.instance(0);
    let left = model.begin(zombie, Plan::Leave, &[INPUT]);
    let successor = model.instance(0);
    model.begin(successor, Plan::Leave, &[INPUT]);
    model.history.transactions[left].records.push(Sent { partition: INPUT, offset: None });
    let late = FoundRecord { offset: 9, value: RecordId { transaction: left, number: 1 }.value() };
    model.history.found.uncommitted[INPUT].push(late);
    assert!(matches!(model.violation(), Violation::Order { .. }));
}

#[test]
fn a_record_that_was_never_sent() {
    for value in [&b"99.0 "[..], b"0.99 ", b"no number", b"", b"0.0 y", &RecordId { transaction: 0, number: 1 }.value()]
    {
        let mut model = one_aborted();
        model.history.found.uncommitted[INPUT].push(FoundRecord { offset: 8, value: value.to_vec() });
        assert!(matches!(model.violation(), Violation::NeverSent { partition: INPUT, .. }), "{value:?}");
    }
}

#[test]
fn what_only_read_committed_shows() {
    let mut model = one_committed();
    model.history.found.committed[INPUT][0].offset += 1;
    assert!(matches!(model.violation(), Violation::OnlyCommitted { .. }));
}

#[test]
fn a_follower_that_saw_something_else() {
    for isolation in [Isolation::Committed, Isolation::Uncommitted] {
        let mut model = one_committed();
        let tick = model.tick();
        let polled = |record| Polled { partition: INPUT, record, tick };
        let input = model.history.found.uncommitted[INPUT].clone();
        let follower = |polled| vec![Follower { isolation, polled }];
        model.history.followers = follower(input.iter().cloned().map(polled).collect());
        assert_eq!(check_history(&model.history).unwrap().polled, 2);
        // A follower that skipped a record, and one that read a record that was later lost.
        model.history.followers = follower(vec![polled(input[1].clone())]);
        assert!(matches!(model.violation(), Violation::Followed { .. }));
        let gone = FoundRecord { offset: 4, value: b"gone".to_vec() };
        model.history.followers = follower(input.into_iter().chain([gone]).map(polled).collect());
        assert!(matches!(model.violation(), Violation::Followed { expected: None, .. }));
    }
}

#[test]
fn a_record_seen_before_its_commit_was_asked_for() {
    let mut model = ModelLog::new();
    let instance = model.instance(0);
    let transaction = model.begin(instance, Plan::Commit, &[INPUT]);
    let tick = model.tick();
    model.commit(transaction);
    let record = model.history.found.committed[INPUT][0].clone();
    let polled = vec![Polled { partition: INPUT, record, tick }];
    model.history.followers = vec![Follower { isolation: Isolation::Committed, polled }];
    let Violation::Moments { open: Evidence::CommitRequest, ended: Evidence::Poll { partition: INPUT }, .. } =
        model.violation()
    else {
        panic!("{:?}", model.violation());
    };
}

#[test]
fn a_stable_offset_behind_an_answered_end() {
    for mut model in [one_committed(), one_aborted()] {
        model.look(Observed::Stable { partition: INPUT, offset: 0 });
        let violation = model.violation();
        let is_found = matches!(violation, Violation::Moments { ended: Evidence::Answer, .. });
        assert!(is_found, "{violation:?}");
    }
}

#[test]
fn an_end_in_one_partition_before_another() {
    let mut model = ModelLog::new();
    let instance = model.instance(0);
    let transaction = model.begin(instance, Plan::Commit, &[INPUT, OUTPUT]);
    let asked = model.tick();
    model.look(Observed::Stable { partition: INPUT, offset: 2 });
    model.look(Observed::Stable { partition: OUTPUT, offset: 0 });
    model.end(transaction, true);
    model.history.transactions[transaction].ending = Ending::Committed { asked, answered: model.tick() };
    let Violation::Moments { open, ended, .. } = model.violation() else { panic!("{:?}", model.violation()) };
    assert_eq!(open, Evidence::StableOffset { partition: OUTPUT });
    assert_eq!(ended, Evidence::StableOffset { partition: INPUT });
}

#[test]
fn a_stable_offset_that_stays_behind_a_dead_producer() {
    let mut model = ModelLog::new();
    let instance = model.instance(0);
    model.begin(instance, Plan::Leave, &[INPUT]);
    model.instance(0);
    model.look(Observed::Stable { partition: INPUT, offset: 0 });
    assert!(matches!(model.violation(), Violation::Moments { ended: Evidence::Fence, .. }));
}

#[test]
fn waiting_for_another_transaction_is_not_a_violation() {
    let mut model = ModelLog::new();
    let slow = model.instance(0);
    let quick = model.instance(1);
    let slow = model.begin(slow, Plan::Commit, &[INPUT]);
    let quick = model.begin(quick, Plan::Commit, &[INPUT, OUTPUT]);
    model.commit(quick);
    model.look(Observed::Stable { partition: INPUT, offset: 0 });
    model.look(Observed::Stable { partition: OUTPUT, offset: 2 });
    model.commit(slow);
    check_history(&model.history).unwrap();
}

#[test]
fn offsets_that_move_without_their_transaction() {
    let mut model = two_consumed();
    model.history.found.group = vec![Some(1)];
    assert!(matches!(model.violation(), Violation::GroupEnd { found: Some(1), expected: Some(2), .. }));
    // The transaction aborted, but its offset was committed anyway.
    let mut model = ModelLog::new();
    let instance = model.instance(0);
    let input = model.begin(instance, Plan::Commit, &[INPUT]);
    model.commit(input);
    let aborted = model.begin(instance, Plan::Abort, &[OUTPUT]);
    model.consume(aborted, &[0]);
    model.abort(aborted);
    check_history(&model.history).unwrap();
    model.history.found.group = vec![Some(1)];
    assert!(matches!(model.violation(), Violation::GroupEnd { found: Some(1), expected: None, .. }));
}

#[test]
fn offsets_that_are_seen_too_early_or_too_late() {
    let look = |at| {
        let mut model = two_consumed();
        model.look(Observed::Group { partition: INPUT, offset: at });
        model.violation()
    };
    assert!(matches!(look(Some(1)), Violation::Moments { open: Evidence::GroupOffset { .. }, .. }));
    assert!(matches!(look(None), Violation::Moments { .. }));
    assert!(matches!(look(Some(5)), Violation::GroupOffset { offset: Some(5), .. }));
    let mut model = two_consumed();
    model
        .history
        .looks
        .insert(0, Observation { begin: 1, end: 2, at: Observed::Group { partition: INPUT, offset: Some(2) } });
    assert!(matches!(model.violation(), Violation::Moments { ended: Evidence::GroupOffset { .. }, .. }));
}

#[test]
fn inputs_consumed_twice_left_out_or_never_committed() {
    let consuming = |offsets: &[i64]| {
        let mut model = two_consumed();
        model.history.looks.clear();
        model.history.transactions[2].consumed = Some(Consumed { partition: INPUT, offsets: offsets.to_vec() });
        model.history.found.group = vec![offsets.last().map(|last| last + 1)];
        model
    };
    assert!(matches!(consuming(&[0]).violation(), Violation::Consumed { expected: Some(1), found: 0, .. }));
    let mut model = consuming(&[1]);
    model.history.transactions[1].consumed = None;
    assert!(matches!(model.violation(), Violation::Consumed { expected: Some(0), found: 1, .. }));
    assert!(matches!(consuming(&[1, 2]).violation(), Violation::Input { offset: 2, .. }));
}

#[test]
fn a_refusal_counts_only_if_the_id_kept_its_owner() {
    let mut model = one_committed();
    model.history.transactions[0].ending = Ending::Refused { asked: 3, answered: 9 };
    assert!(matches!(model.violation(), Violation::AbortedShown { .. }));
    // Asked twice: committed the first time, fenced the second.
    model.history.instances.push(Instance { transactional_id: 0, init_begin: 5, init_end: Some(6) });
    check_history(&model.history).unwrap();
    model.history.instances[1] = Instance { transactional_id: 1, init_begin: 5, init_end: Some(6) };
    assert!(matches!(model.violation(), Violation::AbortedShown { .. }));
    model.history.instances[1] = Instance { transactional_id: 0, init_begin: 1, init_end: Some(2) };
    assert!(matches!(model.violation(), Violation::AbortedShown { .. }));
}
