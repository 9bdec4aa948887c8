use super::*;

#[test]
fn sql_literals_preserve_text() {
    assert_eq!(literal("it's"), "'it''s'");
    assert_eq!(literal(r"a\'b"), r" E'a\\''b'");
}

#[test]
fn each_host_has_its_port() {
    let parse =
        |text: &str| PostgresConnection::of_options(&[("connection".to_owned(), text.to_owned())].into()).unwrap();
    let second = |text: &str| {
        let mut connection = parse(text);
        assert_eq!(host_count(&connection), Ok(2));
        select_host(&mut connection, 1);
        format!("{}:{}", connection.get("host").unwrap(), connection.get("port").unwrap())
    };

    assert_eq!(second("postgresql://u@a:1,b:2/db"), "b:2");
    assert_eq!(second("postgresql://u@a:1,b/db"), "b:5432");
    assert_eq!(second("host=a,b port=1"), "b:1");
    assert!(host_count(&parse("host=a,b port=1,2,3")).is_err());
}
