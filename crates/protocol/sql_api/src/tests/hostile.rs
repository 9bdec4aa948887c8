//! For any input, the server responds or closes the connection, and never panics.

use proptest::prelude::*;
use proptest::test_runner::{Config, TestRunner};

use super::harness::{TestServer, bind, execute, message, parse, query, startup, text};

const CASES: u32 = 200;

/// Valid messages in any order.
fn sensible() -> impl Strategy<Value = Vec<u8>> {
    prop_oneof![
        Just(query("SELECT 1")),
        Just(query("SELECT $1")),
        Just(query("BEGIN")),
        Just(query("")),
        Just(parse("a", "SELECT $1::int", &[])),
        Just(parse("", "SELECT 1", &[])),
        Just(bind("", "", &[], &[], &[])),
        Just(bind("p", "a", &[1], &[Some(&[0, 0, 0, 1])], &[1])),
        Just(execute("", 1)),
        Just(execute("p", -1)),
        Just(message(b'D', b"Pp\0")),
        Just(message(b'D', b"X\0")),
        Just(message(b'C', b"Sa\0")),
        Just(message(b'H', b"")),
        Just(message(b'S', b"")),
        Just(message(b'd', b"1\n")),
        Just(message(b'c', b"")),
    ]
}

/// Messages of every type with arbitrary bodies and correct lengths.
fn any_body() -> impl Strategy<Value = Vec<u8>> {
    let kinds = proptest::sample::select(b"QPBDECHSXFdcfp?".to_vec());
    (kinds, proptest::collection::vec(any::<u8>(), 0..64)).prop_map(|(kind, body)| message(kind, &body))
}

/// A message sequence, truncated or corrupted at a random point.
fn conversation() -> impl Strategy<Value = Vec<u8>> {
    let messages = proptest::collection::vec(prop_oneof![4 => sensible(), 1 => any_body()], 1..12);
    (messages, any::<proptest::sample::Index>(), any::<u8>(), 0..4u8).prop_map(|(messages, at, byte, how)| {
        let mut bytes = messages.concat();
        let at = at.index(bytes.len());
        match how {
            0 => bytes.truncate(at),
            1 => bytes[at] = byte,
            2 => drop(bytes.splice(at..at, [byte; 3])),
            _ => {}
        }
        bytes
    })
}

/// Checks that the server sends only complete messages until it closes. Reports a panic as a failure.
fn answers_to(runtime: &tokio::runtime::Runtime, server: &TestServer, bytes: &[u8]) -> Result<(), TestCaseError> {
    runtime.block_on(async {
        let mut client = server.connect().await;
        client.send_all(bytes).await;
        client.hang_up().await;
        for (kind, body) in client.until_end().await {
            let is_broken = kind == b'E' && text(&body).contains("\0CXX000\0");
            prop_assert!(!is_broken, "{}", text(&body));
        }
        Ok(())
    })
}

#[test]
fn arbitrary_input_does_not_panic() {
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build().unwrap();
    let server = runtime.block_on(TestServer::open());
    let mut runner = TestRunner::new(Config { cases: CASES, ..Config::default() });
    let after_startup = conversation().prop_map(|bytes| [startup(&[("user", "ann")]), bytes].concat());
    let anything = proptest::collection::vec(any::<u8>(), 0..200);
    let startups = proptest::collection::vec(any::<u8>(), 0..60)
        .prop_map(|body| [&(body.len() as u32 + 8).to_be_bytes()[..], &(3u32 << 16).to_be_bytes(), &body].concat());
    let hostile = prop_oneof![8 => after_startup, 1 => anything, 1 => startups];
    runner.run(&hostile, |bytes| answers_to(&runtime, &server, &bytes)).unwrap();
    // The server still accepts queries.
    runtime.block_on(async {
        let mut client = server.client().await;
        client.send(&query("SELECT 1")).await;
        assert_eq!(client.kinds_until_ready().await, "TDCZ");
    });
}
