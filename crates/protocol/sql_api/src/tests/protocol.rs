//! Tests the behavior of PostgreSQL's wire protocol that drivers rely on, by sending raw messages.

use super::harness::{TestServer, bind, execute, message, parse, query, startup, startup_packet, text};

#[tokio::test]
async fn a_client_is_welcomed_with_settings_and_a_key() {
    let server = TestServer::open().await;
    let mut client = server.connect().await;
    // An encryption request gets a one-byte reply, and the connection stays open.
    client.send(&startup_packet(80_877_103, &[])).await;
    assert_eq!(client.byte().await, b'N');
    client.send(&startup(&[("user", "ann"), ("client_encoding", "UTF8"), ("some_future_setting", "1")])).await;
    let answers = client.until_ready().await;
    assert_eq!(answers.first().unwrap().0, b'R');
    let settings: Vec<_> = answers.iter().filter(|(kind, _)| *kind == b'S').map(|(_, body)| text(body)).collect();
    for name in
        ["server_version\0", "client_encoding\0UTF8", "integer_datetimes\0on", "standard_conforming_strings\0on"]
    {
        assert!(settings.iter().any(|setting| setting.starts_with(name)), "{name} is not in {settings:?}");
    }
    assert!(answers.iter().any(|(kind, _)| *kind == b'K'));
    assert_eq!(answers.last().unwrap(), &(b'Z', b"I".to_vec()));
}

#[tokio::test]
async fn a_newer_protocol_is_negotiated_down_and_another_is_refused() {
    let server = TestServer::open().await;
    let mut client = server.connect().await;
    client.send(&startup_packet(3 << 16 | 2, &[("user", "ann"), ("_pq_.more", "1")])).await;
    let answers = client.until_ready().await;
    assert_eq!(answers[0], (b'v', [&[0, 3, 0, 0, 0, 0, 0, 1][..], b"_pq_.more\0"].concat()));
    for packet in [startup_packet(2 << 16, &[("user", "ann")]), startup(&[("database", "d")])] {
        let mut client = server.connect().await;
        client.send(&packet).await;
        let answers = client.until_end().await;
        assert!(answers.iter().any(|(kind, body)| *kind == b'E' && text(body).starts_with("SFATAL")), "{answers:?}");
    }
}

#[tokio::test]
async fn a_simple_query_may_have_several_statements_and_ends_at_the_first_error() {
    let server = TestServer::open().await;
    let mut client = server.client().await;
    client.send(&query("SELECT 1 AS a, 'x' AS b; SELECT 2")).await;
    assert_eq!(client.kinds_until_ready().await, "TDCTDCZ");
    client.send(&query("SELECT 1; SELECT 1/0; SELECT 2")).await;
    let kinds = client.kinds_until_ready().await;
    assert!(kinds.starts_with("TDC") && kinds.ends_with("EZ") && kinds.len() <= 6, "{kinds}");
    // A syntax error anywhere prevents all statements from running.
    client.send(&query("SELECT 1; SELEC 2")).await;
    let answers = client.until_ready().await;
    assert_eq!(answers[0].0, b'E');
    assert!(text(&answers[0].1).contains("\0C42601\0"), "{}", text(&answers[0].1));
    assert!(text(&answers[0].1).contains("\0P"), "the error has a position");
    for empty in ["", " ; -- nothing"] {
        client.send(&query(empty)).await;
        assert_eq!(client.kinds_until_ready().await, "IZ");
    }
}

#[tokio::test]
async fn parameters_come_in_text_and_binary_and_so_do_results() {
    let server = TestServer::open().await;
    let mut client = server.client().await;
    let mut request = parse("s", "SELECT $1::bigint + 1 AS n, $2::text AS t", &[20, 25]);
    request.extend(message(b'D', b"Ss\0"));
    request.extend(bind("p", "s", &[1, 0], &[Some(&41i64.to_be_bytes()), Some("ä".as_bytes())], &[1, 0]));
    request.extend(message(b'D', b"Pp\0"));
    request.extend(execute("p", 0));
    request.extend(message(b'S', b""));
    client.send(&request).await;
    let answers = client.until_ready().await;
    let kinds: String = answers.iter().map(|(kind, _)| char::from(*kind)).collect();
    assert_eq!(kinds, "1tT2TDCZ");
    assert_eq!(answers[1].1, [&[0, 2][..], &20u32.to_be_bytes(), &25u32.to_be_bytes()].concat());
    assert_eq!(answers[5].1, [&[0, 2, 0, 0, 0, 8][..], &42i64.to_be_bytes(), &[0, 0, 0, 2], "ä".as_bytes()].concat());
    assert_eq!(text(&answers[6].1), "SELECT 1\0");
}

#[tokio::test]
async fn a_portal_gives_its_rows_as_many_at_a_time_as_are_asked_for() {
    let server = TestServer::open().await;
    let mut client = server.client().await;
    let mut request = parse("", "SELECT * FROM generate_series(1, 5)", &[]);
    request.extend(bind("", "", &[], &[], &[]));
    for rows in [2, 2, 2, 0] {
        request.extend(execute("", rows));
    }
    request.extend(message(b'S', b""));
    client.send(&request).await;
    assert_eq!(client.kinds_until_ready().await, "12DDsDDsDCCZ");
    // With the end of the implicit transaction the portal is gone.
    client.send(&[execute("", 0), message(b'S', b"")].concat()).await;
    let answers = client.until_ready().await;
    assert!(text(&answers[0].1).contains("\0C34000\0"), "{answers:?}");
}

#[tokio::test]
async fn in_a_transaction_a_portal_outlives_a_sync() {
    let server = TestServer::open().await;
    let mut client = server.client().await;
    client.send(&query("BEGIN")).await;
    assert_eq!(client.until_ready().await.last().unwrap().1, b"T");
    let mut request = parse("", "SELECT * FROM generate_series(1, 3)", &[]);
    request.extend(bind("c", "", &[], &[], &[]));
    request.extend([execute("c", 2), message(b'S', b"")].concat());
    client.send(&request).await;
    assert_eq!(client.kinds_until_ready().await, "12DDsZ");
    client.send(&[execute("c", 2), message(b'C', b"Pc\0"), message(b'S', b"")].concat()).await;
    assert_eq!(client.kinds_until_ready().await, "DC3Z");
    client.send(&query("COMMIT")).await;
    assert_eq!(client.until_ready().await.last().unwrap().1, b"I");
}

#[tokio::test]
async fn after_an_error_everything_up_to_the_sync_is_passed_over() {
    let server = TestServer::open().await;
    let mut client = server.client().await;
    let mut request = parse("", "SELECT nothing_of_that_name", &[]);
    request.extend([bind("", "", &[], &[], &[]), execute("", 0), message(b'S', b"")].concat());
    client.send(&request).await;
    assert_eq!(client.kinds_until_ready().await, "EZ");
    for (request, sqlstate) in [
        (bind("", "missing", &[], &[], &[]), "26000"),
        (execute("missing", 0), "34000"),
        (parse("", "SELECT 1; SELECT 2", &[]), "42601"),
        ([parse("", "SELECT $1::int", &[]), bind("", "", &[], &[], &[])].concat(), "08P01"),
        ([parse("", "SELECT $1::int", &[23]), bind("", "", &[0], &[Some(b"x")], &[])].concat(), "22P02"),
        ([parse("", "SELECT 1", &[]), bind("", "", &[], &[], &[2])].concat(), "22023"),
        ([parse("twice", "SELECT 1", &[]), parse("twice", "SELECT 1", &[])].concat(), "42P05"),
    ] {
        client.send(&[request, message(b'S', b"")].concat()).await;
        let answers = client.until_ready().await;
        let error = answers.iter().find(|(kind, _)| *kind == b'E').expect("an error");
        assert!(text(&error.1).contains(&format!("\0C{sqlstate}\0")), "{sqlstate}: {}", text(&error.1));
    }
    client.send(&query("SELECT 1")).await;
    assert_eq!(client.kinds_until_ready().await, "TDCZ");
}

#[tokio::test]
async fn a_cancel_request_with_the_right_key_ends_a_statement() {
    let server = TestServer::open().await;
    let mut client = server.connect().await;
    client.send(&startup(&[("user", "ann")])).await;
    let key = client.until_ready().await.into_iter().find(|(kind, _)| *kind == b'K').unwrap().1;
    // It never ends by itself.
    client.send(&query("SUBSCRIBE (SELECT 1 AS one)")).await;
    assert_eq!(client.next().await.unwrap().0, b'T');
    let mut wrong = key.clone();
    wrong[7] ^= 1;
    for key in [wrong, key] {
        let mut canceller = server.connect().await;
        canceller.send(&[&[0, 0, 0, 16][..], &80_877_102u32.to_be_bytes(), &key].concat()).await;
        assert!(canceller.until_end().await.is_empty(), "a cancel request gets no response");
    }
    let answers = client.until_ready().await;
    let error = answers.iter().find(|(kind, _)| *kind == b'E').expect("an error");
    assert!(text(&error.1).contains("\0C57014\0"));
    client.send(&query("SELECT 1")).await;
    assert_eq!(client.kinds_until_ready().await, "TDCZ");
}

#[tokio::test]
async fn copy_streams_lines() {
    let server = TestServer::open().await;
    let mut client = server.client().await;
    client
        .send(&query("COPY (SELECT 1 AS a, 'x' || chr(9) || 'y' AS b UNION ALL SELECT 2, NULL ORDER BY 1) TO STDOUT"))
        .await;
    let answers = client.until_ready().await;
    let kinds: String = answers.iter().map(|(kind, _)| char::from(*kind)).collect();
    assert_eq!(kinds, "HddcCZ");
    assert_eq!(text(&answers[1].1), "1\tx\\ty\n");
    assert_eq!(text(&answers[2].1), "2\t\\N\n");
    assert_eq!(text(&answers[4].1), "COPY 2\0");
}

#[tokio::test]
async fn shutdown_notifies_idle_and_active_clients() {
    let server = TestServer::open().await;
    let mut idle = server.client().await;
    let mut busy = server.client().await;
    busy.send(&query("SUBSCRIBE (SELECT 1 AS one)")).await;
    assert_eq!(busy.next().await.unwrap().0, b'T');
    server.stop.send_replace(true);
    for client in [&mut idle, &mut busy] {
        let answers = client.until_end().await;
        let (kind, body) = answers.last().expect("last words");
        assert_eq!(*kind, b'E');
        assert!(text(body).starts_with("SFATAL\0") && text(body).contains("\0C57P01\0"), "{}", text(body));
    }
}
