use bytes::Bytes;
use daybook_command::AdvanceRefusal;
use daybook_types::Lsn;

use crate::definition::{SourceProgress, StoredSource};

#[test]
fn steps_are_taken_in_order_and_once() {
    let mut sources = SourceProgress::default();
    assert_eq!(sources.check("a", 2), Err(AdvanceRefusal::OutOfStep { step: 2, last: 0 }));
    for step in 1..4 {
        assert_eq!(sources.check("a", step), Ok(()));
        sources.advance("a", step, &Bytes::from(step.to_string()));
        assert_eq!(sources.check("a", step), Err(AdvanceRefusal::OutOfStep { step, last: step }));
    }
    sources.append("a", 4, b"\n4");
    assert_eq!(sources.get("a").unwrap().body, "3\n4");
    assert_eq!(sources.check("b", 1), Ok(()), "each source has steps of its own");
}

#[test]
fn a_checkpoint_includes_changes_and_removals() {
    let mut sources = SourceProgress::default();
    sources.advance("a", 1, &Bytes::from_static(b"x"));
    let changes = sources.take_changes();
    let [(name, Some(progress))] = &changes[..] else { panic!("{changes:?}") };
    assert_eq!(StoredSource::decode(progress.encode()), Ok(progress.clone()));
    let mut restored = SourceProgress::default();
    restored.restore(name.clone(), progress.clone());
    assert_eq!(restored.check("a", 2), Ok(()));
    sources.forget("a", |_| true);
    assert_eq!(sources.take_changes(), [("a".to_owned(), None)]);
    sources.forget("a", |_| true);
    assert_eq!(sources.take_changes(), []);
}

/// Takes the next step of `source` at `lsn`. The names of topics are separated by spaces.
fn report(sources: &mut SourceProgress, source: &str, complete: &str, copying: &str, lsn: u64) {
    let names = |text: &str| Vec::from_iter(text.split_whitespace().map(str::to_owned));
    let step = sources.get(source).map_or(0, |progress| progress.step) + 1;

    sources.advance(source, step, &Bytes::from_static(b"x"));
    sources.set_complete(source, &names(complete), &names(copying), Lsn(lsn), |_| true);
}

fn complete_at(sources: &SourceProgress, topic: &str) -> Vec<u64> {
    (0..8).filter(|lsn| sources.is_complete(topic, Lsn(*lsn))).collect()
}

#[test]
fn a_topic_is_complete_between_its_copies() {
    let mut sources = SourceProgress::default();
    let steps = [("", "a b c"), ("a", "b c"), ("a b", "c"), ("b", "a c"), ("b", "a c"), ("a b", "c")];
    for (lsn, (complete, copying)) in (1..).zip(steps) {
        report(&mut sources, "s", complete, copying, lsn);
    }

    let progress = StoredSource::decode(sources.get("s").unwrap().encode()).unwrap();
    assert_eq!(Some(&progress), sources.get("s"));
    let found = ["a", "b", "c"].map(|topic| complete_at(&sources, topic));
    assert_eq!(found, [vec![2, 3, 6, 7], vec![3, 4, 5, 6, 7], vec![]]);
}

#[test]
fn a_released_topic_stays_as_complete_as_it_was() {
    for is_dropped in [false, true] {
        let mut sources = SourceProgress::default();
        report(&mut sources, "s", "whole half", "", 2);
        report(&mut sources, "s", "whole", "half", 4);
        if is_dropped {
            sources.forget("s", |_| true);
        } else {
            report(&mut sources, "s", "", "", 5);
        }

        assert_eq!([sources.capturing("whole"), sources.capturing("half")], [None, None]);
        assert_eq!(complete_at(&sources, "whole"), [2, 3, 4, 5, 6, 7]);
        assert_eq!(complete_at(&sources, "half"), [2, 3]);

        report(&mut sources, "next", "", "whole", 6);
        assert!(!sources.is_complete("whole", Lsn(6)), "the copy of another source empties the topic");

        sources.forget_released("half");
        assert!(!sources.is_complete("half", Lsn(2)));
        assert_eq!(sources.get("s").is_none(), is_dropped);
    }
}
