use super::*;

#[test]
fn a_history_file_has_the_end_of_each_earlier_timeline() {
    let file = "1\t0/3000158\tno recovery target specified\n\n# a comment\n3\t1/A0\tbefore 2026-01-01 00:00:00+00\n";
    assert_eq!([1, 2, 3].map(|timeline| switch_point(file, timeline)), [Some(0x300_0158), None, Some(0x1_0000_00a0)]);
}

#[test]
fn the_slot_must_have_the_last_transaction_unless_it_is_confirmed() {
    let last = Fingerprint { lsn: 50, value: 1 };
    let history = History { since: Some(10), last: Some(last), ..History::default() };

    assert!(history.agrees(50, Some(last)) && history.agrees(51, None));
    assert!(!history.agrees(50, None), "the transaction is missing");
    assert!(!history.agrees(20, Some(Fingerprint { value: 2, ..last })), "another transaction has its position");
    assert!(!history.agrees(51, Some(Fingerprint { lsn: 60, ..last })), "the source would skip a transaction");

    let idle = History { last: None, ..history };
    assert!(idle.agrees(10, None) && !idle.agrees(10, Some(last)));
    assert!(!idle.agrees(9, None), "the copy of the server is older than the source's rows");
    assert!(History::default().agrees(10, Some(last)), "a new source has stored no fingerprint");
}
