use super::with_database;

#[test]
fn only_a_message_with_the_secret_reaches_the_server() {
    let message = b"\0\x03\0\0database\0secret\0\0";
    assert_eq!(with_database(message, "secret", "db").unwrap(), b"\0\0\0\x15\0\x03\0\0database\0db\0\0");
    assert_eq!(with_database(message, "another", "db"), None);
}
