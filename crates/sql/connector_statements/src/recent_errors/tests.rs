//! Which parts of an error are kept, and which errors are combined.

use super::*;

fn error(minute: i64, text: &str) -> RecentError {
    RecentError::new(TimestampMs(minute * 60_000), text, false)
}

#[test]
fn codes_are_found_and_values_are_not_taken_for_codes() {
    let cases = [
        ("table a: PostgreSQL: no lock (SQLSTATE 55P03); try later", Some("SQLSTATE 55P03")),
        ("PostgreSQL: invalid value \"(SQLSTATE ANN)\" (SQLSTATE 22P02)", Some("SQLSTATE 22P02")),
        ("the server reports: denied (MySQL error 1045)", Some("MySQL error 1045")),
        ("topic a is missing (Kafka error UNKNOWN_TOPIC_OR_PARTITION)", Some("Kafka error UNKNOWN_TOPIC_OR_PARTITION")),
        ("the search server answered with status 429: the receiver answered 404 (SQLSTATE ANN)", Some("HTTP 429")),
        ("the receiver answered 503 Service Unavailable", Some("HTTP 503")),
        ("the server answered 12 of 13 items", None),
        ("the receiver answered \u{e9}\u{e9}", None),
        ("cannot convert [JOHN_DOE] or (SQLSTATE ann@example.com)", None),
    ];
    for (text, code) in cases {
        assert_eq!(error_code(text).as_deref(), code, "{text}");
    }
}

#[test]
fn a_text_that_can_quote_a_row_is_not_kept() {
    let kept = RecentError::new(TimestampMs(0), "PostgreSQL: key (ann) exists (SQLSTATE 23505)", true);
    assert_eq!(kept.code.as_deref(), Some("SQLSTATE 23505"));
    assert_eq!(kept.message, format!("a row violates a constraint; {NOT_KEPT}"));
}

#[test]
fn repeats_are_combined_until_a_pause_and_only_the_last_error_continues() {
    let mut errors = RecentErrors::default();
    for (minute, text) in [(0, "down"), (1, "locked"), (2, "down"), (60, "down")] {
        errors.note(error(minute, text));
    }
    errors.note(RecentError { table: Some("t".to_owned()), ..error(61, "denied") });

    let listed = errors.with_ends(|table| table.is_none());
    let listed =
        Vec::from_iter(listed.iter().map(|(one, has_ended)| (&*one.message, one.first.0, one.count, *has_ended)));
    let expected = [
        ("locked", 60_000, 1, true),
        ("down", 0, 2, true),
        ("down", 3_600_000, 1, false),
        ("denied", 3_660_000, 1, true),
    ];
    assert_eq!(listed, expected);
}

#[test]
fn the_oldest_errors_are_forgotten() {
    let mut errors = RecentErrors::default();
    (0..=ERRORS_MAX).for_each(|number| errors.note(error(0, &number.to_string())));
    assert_eq!(errors.all().len(), ERRORS_MAX);
    assert_eq!(errors.all()[0].message, "1");
}
