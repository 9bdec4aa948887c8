use daybook_source::DatabaseSource;

use super::{Purpose, conninfo, literal};

fn of(connection: &str) -> String {
    let source = DatabaseSource::from_options("s", [("connection", connection.to_owned())], &[crate::KIND.source])
        .expect("it is legal");
    conninfo(&source.resolve().expect("no secret is used"), Purpose::Replication)
}

#[test]
fn user_parameters_override_defaults() {
    const OURS: &str = "connect_timeout=10&tcp_user_timeout=60000";
    assert_eq!(of("postgresql://a@h/db"), format!("postgresql://a@h/db?{OURS}&replication=database"));
    assert_eq!(
        of("postgres://a:p?w@h:1/db?connect_timeout=3"),
        format!("postgres://a:p?w@h:1/db?{OURS}&connect_timeout=3&replication=database")
    );
    assert_eq!(of("host=h user=a"), "connect_timeout=10 tcp_user_timeout=60000 host=h user=a replication='database'");
}

#[test]
fn sql_literals_preserve_text() {
    assert_eq!(literal("it's"), "'it''s'");
    assert_eq!(literal(r"a\'b"), r" E'a\\''b'");
}
