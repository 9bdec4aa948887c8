//! Tests when a source tries a stopped table again, when it forgets the failure, and which tables may stop while the
//! others continue.

use daybook_connector_statements::source::{DATABASE_OPTIONS, SourceInput, SourceKind};

use super::*;

fn source(options: &[(&str, &str)]) -> DatabaseSource {
    let kind = SourceKind {
        names: &["postgres"],
        address: ("connection", ""),
        options: &[DATABASE_OPTIONS],
        input: SourceInput::Tables,
        upstream_objects: None,
    };
    let options = [("connection", "host=db")].into_iter().chain(options.iter().copied());
    DatabaseSource::from_options("shop", options.map(|(name, value)| (name, value.to_owned())), &[kind]).unwrap()
}

#[test]
fn the_pause_grows_until_the_table_has_caught_up() {
    let source = source(&[]);
    let name = TableName::parse("t").unwrap();
    let mut stopped = StoppedTables::default();
    let mut now = Instant::now();
    for seconds in [1, 2, 4, 8, 16, 32, 64, 128, 256, 300, 300] {
        stopped.fail(&source, &name, CaptureError::new("denied"), now);
        stopped.fail(&source, &name, CaptureError::new("a later effect"), now);
        stopped.forget_recovered(&source, |_| true);
        assert!(stopped.contains(&name) && !stopped.retry(now));

        now += Duration::from_secs(seconds);
        assert_eq!(stopped.due(), Some(now));
        assert!(stopped.retry(now) && !stopped.contains(&name));
        stopped.forget_recovered(&source, |_| false);
        assert!(stopped.status(&name).is_some_and(|stop| stop.is_retrying && stop.reason == "denied"));
    }

    stopped.forget_recovered(&source, |_| true);
    assert_eq!(stopped.status(&name), None);
}

#[test]
fn only_a_table_that_can_catch_up_stops_alone() {
    let name = TableName::parse("t").unwrap();
    assert!(can_stop_alone(&source(&[]), &name, true));
    assert!(!can_stop_alone(&source(&[("outbox", "t")]), &name, false));

    let never = source(&[("snapshot", "never")]);
    assert!(can_stop_alone(&never, &name, false) && !can_stop_alone(&never, &name, true));
}
