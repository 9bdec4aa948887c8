//! The port over a socket, and the operators' routes.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use axum::body::{Body, to_bytes};
use axum::http::{Request, StatusCode, header};
use axum::routing::{get, post};
use daybook_auth::{Access, AccessOptions};
use daybook_command::{ShardStatus, StatusWatch};
use daybook_listen::route::{Permission, Route, Routes};
use daybook_test_shard::TestShard;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::sync::{oneshot, watch};
use tokio::task::JoinHandle;
use tower::ServiceExt;

use crate::{Addresses, HttpPort, OperatorOptions, PortOptions, ShardView, routes};

fn status(serving: bool, failure: Option<&str>) -> StatusWatch {
    let failure = failure.map(Arc::from);
    let status =
        ShardStatus { serving, failure, leader: Some(Default::default()), caught_up: true, ..ShardStatus::default() };
    watch::channel(status).1
}

fn router(shards: &[StatusWatch]) -> Router {
    let view = |status: &StatusWatch| ShardView {
        needs_no_leader: Arc::new(|| false),
        status: status.clone(),
        wal_sync: "always",
        waiting_for: Arc::new(|| None),
    };
    let metrics = Arc::new(String::new);
    let [kafka, http, sql] = [9092, 2113, 5433].map(|port| SocketAddr::from(([0, 0, 0, 0], port)));
    routes(OperatorOptions {
        shards: shards.iter().map(view).collect(),
        metrics,
        addresses: Some(Addresses { kafka, http, sql, has_tls: false }),
    })
    .method_fallback(crate::not_found::unknown_method)
    .into_router()
}

async fn ask(router: Router, request: Request<Body>) -> (StatusCode, axum::http::HeaderMap, String) {
    let answer = router.oneshot(request).await.expect("a router always answers");
    let (parts, body) = answer.into_parts();
    let body = to_bytes(body, 1 << 20).await.expect("a short body");
    (parts.status, parts.headers, String::from_utf8(body.to_vec()).expect("text"))
}

fn get_of(path: &str) -> Request<Body> {
    Request::get(path).body(Body::empty()).expect("a request")
}

#[tokio::test]
async fn readiness_reports_sync_mode_and_state_of_each_shard() {
    let (status_code, _, text) = ask(router(&[status(true, None)]), get_of("/readyz")).await;
    assert_eq!(status_code, StatusCode::OK);
    assert_eq!(text, "ready\nshard 0: wal.sync=always, term 0, checkpoint lsn 0\n");

    let shards = [status(true, None), status(true, Some("no space")), status(false, None)];
    let (status_code, _, text) = ask(router(&shards), get_of("/readyz")).await;
    assert_eq!(status_code, StatusCode::SERVICE_UNAVAILABLE);
    assert!(text.starts_with("shard 1 does not accept writes: no space\n"), "{text}");
    assert!(text.contains("shard 2 is replaying its log\n"), "{text}");
    assert_eq!(text.matches("wal.sync=always").count(), 3);
}

#[tokio::test]
async fn a_crashed_shard_fails_both_checks_and_a_full_disk_only_readiness() {
    assert_eq!(ask(router(&[status(true, Some("no space"))]), get_of("/healthz")).await.0, StatusCode::OK);

    let crashed = ShardStatus { has_crashed: true, ..status(true, Some("secret")).borrow().clone() };
    for path in ["/healthz", "/readyz"] {
        let (status_code, _, text) = ask(router(&[watch::channel(crashed.clone()).1]), get_of(path)).await;
        assert_eq!(status_code, StatusCode::SERVICE_UNAVAILABLE);
        assert!(text.starts_with("shard 0 cannot apply its log") && !text.contains("secret"), "{text}");
    }
}

#[tokio::test]
async fn unknown_paths_get_an_error_in_the_format_of_each_protocol() {
    let (status_code, headers, text) = ask(router(&[]), get_of("/nowhere")).await;
    assert_eq!(status_code, StatusCode::NOT_FOUND);
    assert_eq!(headers[header::CONTENT_TYPE], "application/problem+json");
    assert!(text.contains("urn:daybook:problem:unknown-path"));

    let call = |path: &str| {
        let request = Request::post(path).header(header::CONTENT_TYPE, "application/grpc+proto");
        request.body(Body::empty()).expect("a request")
    };
    for path in ["/no.such.Service/Method", "/healthz"] {
        let (status_code, headers, _) = ask(router(&[]), call(path)).await;
        assert_eq!(status_code, StatusCode::OK, "{path}");
        assert_eq!(headers["grpc-status"], "12", "{path}");
    }

    let delete = Request::delete("/healthz").body(Body::empty()).expect("a request");
    let (status_code, headers, text) = ask(router(&[]), delete).await;
    assert_eq!(status_code, StatusCode::METHOD_NOT_ALLOWED);
    assert_eq!(headers[header::ALLOW], "GET,HEAD");
    assert!(text.contains("method-not-allowed"));
}

#[tokio::test]
async fn the_session_has_reachable_addresses() {
    let shard = TestShard::start().await;
    let request = Request::get("/session").header(header::HOST, "db.example:80");
    let request = request.extension(Access::open(shard.handle()).internal()).body(Body::empty()).expect("a request");

    let (_, _, text) = ask(router(&[]), request).await;
    assert!(text.contains(r#""kafka":"db.example:9092","sql":"db.example:5433""#), "{text}");
}

struct Port {
    address: SocketAddr,
    stop: oneshot::Sender<()>,
    running: JoinHandle<()>,
    _shard: TestShard,
}

async fn start(router: Router, options: PortOptions) -> Port {
    start_with(router, options, AccessOptions::default()).await
}

async fn start_with(router: Router, options: PortOptions, access: AccessOptions) -> Port {
    let shard = TestShard::start().await;
    let port = HttpPort::bind(([127, 0, 0, 1], 0).into(), options).await.expect("a port is free");
    let address = port.local_addr();
    let (stop, stopped) = oneshot::channel();
    let declared = vec![Route::get("/", "", Permission::SignedIn), Route::public_file("/healthz")];
    let running = tokio::spawn(port.run(
        Routes::grpc(router, declared).fallback(async || "served"),
        Access::new(shard.handle(), access),
        async {
            let _ = stopped.await;
        },
    ));
    Port { address, stop, running, _shard: shard }
}

impl Port {
    async fn stop(self) {
        drop(self.stop);
        // The timeout only detects a hang; it does not measure speed.
        tokio::time::timeout(Duration::from_secs(60), self.running).await.expect("it stops").expect("no panic");
    }

    async fn send(&self, bytes: &[u8]) -> TcpStream {
        let mut stream = TcpStream::connect(self.address).await.expect("it accepts");
        stream.write_all(bytes).await.expect("it reads");
        stream
    }
}

/// Reads until `end` is received or the peer closes the connection.
async fn read_until(stream: &mut TcpStream, end: &[u8]) -> Vec<u8> {
    let mut read = Vec::new();
    while !read.windows(end.len()).any(|window| window == end) {
        match stream.read_buf(&mut read).await {
            Ok(0) | Err(_) => break,
            Ok(_) => {}
        }
    }
    read
}

#[tokio::test]
async fn both_versions_of_http_are_served_on_the_port() {
    let port = start(Router::new().route("/", get(async || "hello")), PortOptions::default()).await;
    let mut stream = port.send(b"GET / HTTP/1.1\r\nhost: localhost\r\nconnection: close\r\n\r\n").await;
    let answer = read_until(&mut stream, b"hello").await;
    assert!(answer.starts_with(b"HTTP/1.1 200 OK\r\n"), "{}", String::from_utf8_lossy(&answer));

    // The preface, empty settings, and GET / in HPACK's static table: method, scheme, path, authority "x".
    let mut h2 = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n".to_vec();
    h2.extend([0, 0, 0, 4, 0, 0, 0, 0, 0]);
    h2.extend([0, 0, 6, 1, 5, 0, 0, 0, 1, 0x82, 0x86, 0x84, 0x41, 1, b'x']);
    let mut stream = port.send(&h2).await;
    let answer = read_until(&mut stream, b"hello").await;
    assert!(answer.ends_with(b"hello") || answer.windows(5).any(|window| window == b"hello"));
    port.stop().await;
}

#[tokio::test]
async fn a_request_in_flight_is_answered_and_an_endless_one_is_cut_off() {
    let (entered, mut has_entered) = tokio::sync::mpsc::channel(2);
    let (release, released) = watch::channel(false);
    let slow = {
        let entered = entered.clone();
        move || {
            let entered = entered.clone();
            let mut released = released.clone();
            async move {
                entered.send(()).await.expect("the test waits");
                released.wait_for(|released| *released).await.expect("the test is there");
                "answered"
            }
        }
    };
    let endless = move || {
        let entered = entered.clone();
        async move {
            entered.send(()).await.expect("the test waits");
            std::future::pending::<&str>().await
        }
    };
    let router = Router::new().route("/slow", post(slow)).route("/endless", post(endless));
    let options = PortOptions { shutdown_grace: Duration::from_secs(2), ..PortOptions::default() };
    let port = start(router, options).await;
    let mut slow = port.send(b"POST /slow HTTP/1.1\r\nhost: localhost\r\ncontent-length: 0\r\n\r\n").await;
    let mut endless = port.send(b"POST /endless HTTP/1.1\r\nhost: localhost\r\ncontent-length: 0\r\n\r\n").await;
    has_entered.recv().await.expect("one came in");
    has_entered.recv().await.expect("both came in");
    let address = port.address;
    let stopping = tokio::spawn(port.stop());
    while TcpStream::connect(address).await.is_ok() {
        tokio::task::yield_now().await;
    }
    release.send_replace(true);
    let answer = read_until(&mut slow, b"answered").await;
    assert!(answer.ends_with(b"answered"), "{}", String::from_utf8_lossy(&answer));
    stopping.await.expect("it stops though one request has no answer");
    assert_eq!(read_until(&mut endless, b"\r\n").await, b"");
}

#[tokio::test]
async fn a_connection_too_many_is_closed() {
    let options = PortOptions { connections_max: 1, ..PortOptions::default() };
    let port = start(Router::new().route("/", get(async || "hello")), options).await;
    let mut first = port.send(b"GET / HTTP/1.1\r\nhost: localhost\r\n\r\n").await;
    assert!(read_until(&mut first, b"hello").await.ends_with(b"hello"));
    let mut second = port.send(b"").await;
    assert_eq!(read_until(&mut second, b"x").await, b"");
    port.stop().await;
}

#[tokio::test]
async fn a_connection_that_sends_nothing_is_closed() {
    let options = PortOptions { head_timeout: Duration::from_millis(50), ..PortOptions::default() };
    let port = start(Router::new(), options).await;
    for beginning in [&b""[..], b"GET / HT", b"PRI * "] {
        let mut idle = port.send(beginning).await;
        // This read returns only if the server closes the connection.
        let _ = read_until(&mut idle, b"nothing that it says").await;
    }
    port.stop().await;
}

#[tokio::test]
async fn a_page_of_an_allowed_origin_can_read_responses() {
    for invalid in ["*", "null", "shop.example", "https://*.example", "https://shop.example/app"] {
        assert!(invalid.parse::<crate::AllowedOrigins>().is_err(), "{invalid}");
    }

    let origins = "HTTPS://Shop.example:443/, http://localhost:5173".parse().unwrap();
    let port = start(Router::new().route("/", post(async || "")), PortOptions { origins, ..Default::default() }).await;
    for (method, origin, header, status) in [
        ("OPTIONS", "https://shop.example", "access-control-request-method: POST", 200),
        ("POST", "http://localhost:5173", "accept: */*", 200),
        ("POST", "https://shop.example", "authorization: Basic YTpi", 401),
        ("POST", "http://shop.example", "accept: */*", 403),
        ("OPTIONS", "https://shop.example.com", "access-control-request-method: POST", 403),
    ] {
        let request = format!("{method} / HTTP/1.1\r\nhost: localhost\r\norigin: {origin}\r\n{header}\r\n\r\n");
        let answer = read_until(&mut port.send(request.as_bytes()).await, b"\r\n\r\n").await;
        let answer = String::from_utf8_lossy(&answer);

        assert!(answer.starts_with(&format!("HTTP/1.1 {status}")), "{request}{answer}");
        assert_eq!(answer.contains(&format!("allow-origin: {origin}")), status != 403, "{request}{answer}");
        assert!(!answer.contains("allow-credentials"), "{answer}");
    }
    port.stop().await;
}

#[tokio::test]
async fn a_web_page_of_another_site_cannot_post() {
    let options = PortOptions { host_names: vec!["db.example".to_owned()], ..PortOptions::default() };
    let port = start(Router::new().route("/", post(async || "accepted")), options).await;
    for (host, origin, expected) in [
        ("LOCALHOST:2113", None, "accepted"),
        ("daybook.localhost", None, "accepted"),
        ("[::1]:2113", None, "accepted"),
        ("10.1.2.3:2113", None, "accepted"),
        ("db.example:2113", None, "accepted"),
        ("daybook.default.svc", None, "accepted"),
        ("site.example.", None, "foreign-host"),
        ("laptop:2113", None, "accepted"),
        ("localhost:2113", Some("http://localhost:2113"), "accepted"),
        ("localhost:2113", Some("http://localhost:8080"), "foreign-origin"),
        ("localhost:2113", Some("https://site.example"), "foreign-origin"),
        ("localhost:2113", Some("null"), "foreign-origin"),
        ("site.example:2113", Some("http://site.example:2113"), "foreign-host"),
        ("localhost.site.example", None, "foreign-host"),
        ("127.0.0.1.site.example", None, "foreign-host"),
    ] {
        let origin = origin.map(|origin| format!("origin: {origin}\r\n")).unwrap_or_default();
        let request = format!("POST / HTTP/1.1\r\nhost: {host}\r\n{origin}connection: close\r\n\r\n");
        let answer = read_until(&mut port.send(request.as_bytes()).await, expected.as_bytes()).await;
        let answer = String::from_utf8_lossy(&answer);
        assert!(answer.contains(expected), "{request}{answer}");
    }
    port.stop().await;
}

#[tokio::test]
async fn a_route_without_a_rule_is_closed() {
    let access = AccessOptions { open_without_users: false, allow_anonymous: true, ..AccessOptions::default() };
    let port = start_with(Router::new(), PortOptions::default(), access).await;
    for (route, header, expected) in [
        ("GET /", "a: b", "served"),
        ("POST /", "a: b", "access-denied"),
        ("GET /new", "a: b", "access-denied"),
        ("GET /healthz/../metrics", "a: b", "access-denied"),
        ("POST /umadb.v1.DCB/New", "content-type: application/grpc", "grpc-status: 7"),
        ("GET /", "authorization: Basic !", "unauthenticated"),
        ("GET /", "authorization: basic YTpi", "are not valid"),
        ("GET /healthz", "authorization: Basic !", "served"),
        ("GET /healthz", "content-length: 2000", "too-many-requests"),
    ] {
        let body = if header.starts_with("content-length") { "x".repeat(2000) } else { String::new() };
        let request = format!("{route} HTTP/1.1\r\nhost: localhost\r\n{header}\r\nconnection: close\r\n\r\n{body}");
        let answer = read_until(&mut port.send(request.as_bytes()).await, expected.as_bytes()).await;
        assert!(String::from_utf8_lossy(&answer).contains(expected), "{route} {header}");
    }
    port.stop().await;
}

#[tokio::test]
async fn a_client_that_does_not_sign_in_cannot_keep_requests_open() {
    for (requests, head_timeout) in [(1_u32, Duration::from_millis(200)), (600, Duration::from_secs(3600))] {
        let access = AccessOptions { open_without_users: false, ..AccessOptions::default() };
        let port = start_with(Router::new(), PortOptions { head_timeout, ..PortOptions::default() }, access).await;
        // The settings give each response a window of zero bytes.
        let mut h2 = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n".to_vec();
        h2.extend([0, 0, 6, 4, 0, 0, 0, 0, 0, 0, 4, 0, 0, 0, 0]);
        for number in 0..requests {
            h2.extend([&[0, 0, 3, 1, 5][..], &(2 * number + 1).to_be_bytes(), &[0x82, 0x86, 0x84]].concat());
        }
        let mut stream = port.send(&h2).await;
        // An unanswered ping would close the connection only after 40 seconds.
        let closed = tokio::time::timeout(Duration::from_secs(38), read_until(&mut stream, b"nothing that it says"));
        closed.await.expect("the server closes the connection");
        port.stop().await;
    }
}

#[tokio::test]
async fn a_request_that_is_answered_before_its_body_arrives_is_not_reset() {
    const RESET: [u8; 9] = [0, 0, 4, 3, 0, 0, 0, 0, 1];
    let port = start(Router::new().route("/", post(async || "early")), PortOptions::default()).await;
    // The headers of POST /, without the end of the stream.
    let mut h2 = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n".to_vec();
    h2.extend([0, 0, 0, 4, 0, 0, 0, 0, 0]);
    h2.extend([&[0, 0, 14, 1, 4, 0, 0, 0, 1, 0x83, 0x86, 0x84, 0x41, 9][..], b"localhost"].concat());
    let mut stream = port.send(&h2).await;
    let mut answer = read_until(&mut stream, b"early").await;
    // The body, and a ping whose answer follows any reset.
    let rest = [&[0, 0, 1, 0, 1, 0, 0, 0, 1, b'x', 0, 0, 8, 6, 0, 0, 0, 0, 0][..], b"pingping"].concat();
    stream.write_all(&rest).await.expect("it reads");
    answer.extend(read_until(&mut stream, b"pingping").await);
    assert!(answer.ends_with(b"pingping") && !answer.windows(9).any(|frame| frame == RESET), "{answer:?}");
    port.stop().await;
}
