//! Tests which failed or slow sources, sinks and views are listed as stuck, and which command is suggested for each.

use super::*;
use crate::observe::{Counted, Delay, ReaderProgress};

fn reader(kind: ReaderKind, subject: Subject, activity: Activity, fault: Option<Fault>) -> Observation {
    let progress = ReaderProgress::Counted(Counted::default());
    Observation { fault, ..Observation::new(kind, "r".to_owned(), subject, activity, progress) }
}

#[test]
fn a_source_is_listed_from_its_first_error_and_resumed_only_if_it_has_stopped() {
    let commands = |activity, fault| {
        let mut list = Vec::new();
        of_reader(&reader(ReaderKind::Source, Subject::Cluster, activity, fault), &[], &Catalog::default(), &mut list);
        Vec::from_iter(list.into_iter().map(|stuck| stuck.command))
    };

    assert!(commands(Activity::Retrying, None).is_empty());
    assert!(commands(Activity::Retrying, Some(Fault::SourceError))[0].contains("SELECT reason, remedy"));
    assert_eq!(commands(Activity::Failed, Some(Fault::SourceError)), ["daybook source resume r"]);
    assert_eq!(commands(Activity::Running, Some(Fault::StoppedTables)), ["daybook source tables r"]);
}

#[test]
fn a_sink_is_listed_from_its_first_error() {
    for (fault, expected) in [(None, 0), (Some(Fault::SinkError), 1)] {
        let sink = reader(ReaderKind::Sink, Subject::Sink("r".to_owned()), Activity::Retrying, fault);
        let mut list = Vec::new();
        of_reader(&sink, &[], &Catalog::default(), &mut list);
        assert_eq!(list.len(), expected);
    }
}

#[test]
fn a_sink_with_lost_records_gets_a_remedy_other_than_a_retry() {
    let sink = reader(ReaderKind::Sink, Subject::Sink("r".to_owned()), Activity::Running, None);
    let stuck = parked(&Observation { parked: 1, has_lost_records: true, ..sink });

    assert_eq!(stuck.command, "daybook sink parked r");
    assert!(stuck.problem.contains("daybook sink skip"));
}

#[test]
fn a_view_is_listed_as_slow_if_it_is_far_behind_by_itself() {
    for (seconds, is_own, expected) in
        [(30.0, true, vec![StuckKind::SlowReader]), (30.0, false, vec![]), (2.0, true, vec![])]
    {
        let view = reader(ReaderKind::View, Subject::Cluster, Activity::Running, None);
        let mut list = Vec::new();
        of_reader(&Observation { delay: Some(Delay { seconds, is_own }), ..view }, &[], &Catalog::default(), &mut list);
        assert_eq!(Vec::from_iter(list.iter().map(|stuck| stuck.kind)), expected);
    }
}

#[test]
fn a_view_is_told_to_skip_rows_only_if_it_can() {
    let fix = |subject, fault| failed(&reader(ReaderKind::View, subject, Activity::Failed, fault)).command;

    let skip = r#"daybook sql -c "ALTER MATERIALIZED VIEW \"r\" SET (on_error = 'skip')""#;
    let view = Subject::View { name: "r".to_owned(), has_row_security: false };
    assert_eq!(fix(view.clone(), Some(Fault::FailingRows)), skip);
    assert!(fix(view, None).contains("SELECT reason"));
    assert!(fix(Subject::Sink("r".to_owned()), Some(Fault::FailingRows)).contains("SELECT reason"));
}
