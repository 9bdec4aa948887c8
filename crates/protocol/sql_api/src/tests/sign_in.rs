//! Messages with which a client tries to avoid signing in.

use daybook_auth::AccessOptions;

use super::harness::{TestServer, message, query, startup, text};

#[tokio::test]
async fn nothing_runs_before_the_sign_in_is_complete() {
    let server = TestServer::with_access(AccessOptions { open_without_users: false, ..AccessOptions::default() }).await;
    let first = message(b'p', b"SCRAM-SHA-256\0\0\0\0\x09n,,n=,r=x");
    for (user, sent, answers, sqlstate) in [
        ("ANONYMOUS", vec![], "E", "28000"),
        ("bob", vec![], "RE", "08P01"),
        ("bob", b"p\0\x01\0\0".to_vec(), "RE", "08P01"),
        ("bob", message(b'p', b""), "RE", "08P01"),
        ("bob", message(b'p', b"SCRAM-SHA-256\0\xff\xff\xff\xff"), "RE", "08P01"),
        ("bob", message(b'p', b"SCRAM-SHA-256-PLUS\0\0\0\0\x09n,,n=,r=x"), "RE", "08P01"),
        ("bob", first.clone(), "RRE", "08P01"),
        ("bob", [first, message(b'p', b"c=biws,r=x,p=")].concat(), "RRE", "08P01"),
    ] {
        let mut client = server.connect().await;
        client.send(&[startup(&[("user", user)]), sent.clone(), query("SELECT 1")].concat()).await;
        let received = client.until_end().await;
        assert_eq!(received.iter().map(|(kind, _)| char::from(*kind)).collect::<String>(), answers, "{sent:?}");
        assert!(text(&received.last().unwrap().1).contains(sqlstate), "{sent:?}");
    }
}
