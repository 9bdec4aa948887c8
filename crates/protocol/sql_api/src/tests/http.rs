//! Tests SQL subscriptions over HTTP, which send the changes of a query's result as server-sent events.

use axum::body::{Body, BodyDataStream, to_bytes};
use axum::http::{Request, StatusCode};
use futures::StreamExt;
use serde_json::Value;
use tower::ServiceExt;

use super::harness::{TEST_TIMEOUT, TestServer};

const BODY_BYTES_MAX: usize = 64 * 1024;

async fn get(server: &TestServer, path: &str) -> (StatusCode, Body) {
    let request = Request::get(path).body(Body::empty()).unwrap();
    let response = server.router().oneshot(request).await.unwrap();
    (response.status(), response.into_body())
}

async fn refusal(server: &TestServer, path: &str) -> (StatusCode, Value) {
    let (status, body) = get(server, path).await;
    let body = to_bytes(body, BODY_BYTES_MAX).await.unwrap();
    (status, serde_json::from_slice(&body).unwrap())
}

/// Reads until the received text contains `word`.
async fn until(stream: &mut BodyDataStream, word: &str) -> String {
    let mut text = String::new();
    while !text.contains(word) {
        let chunk = tokio::time::timeout(TEST_TIMEOUT, stream.next()).await.expect("a message").expect("no end");
        text.push_str(std::str::from_utf8(&chunk.unwrap()).unwrap());
    }
    text
}

#[tokio::test]
async fn errors_are_problem_documents() {
    let server = TestServer::open().await;
    for (path, status, sqlstate) in [
        ("/sql/subscribe", 400, "22023"),
        ("/sql/subscribe?query=SELECT%201&from=x", 400, "22023"),
        ("/sql/subscribe?query=SELEC%201", 400, "42601"),
        ("/sql/subscribe?query=SELECT%20*%20FROM%20nowhere", 404, "42P01"),
        ("/sql/subscribe?query=SUBSCRIBE%20nowhere", 404, "42P01"),
        ("/sql/subscribe?query=SELECT%201)%3B%20SELECT%20(2", 400, "42601"),
    ] {
        let (got, problem) = refusal(&server, path).await;
        assert_eq!((got.as_u16(), problem["sqlstate"].as_str()), (status, Some(sqlstate)), "{path}: {problem}");
    }
}

#[tokio::test]
async fn rows_come_as_messages_until_the_server_stops() {
    let server = TestServer::open().await;
    let (status, body) = get(&server, "/sql/subscribe?query=SELECT%201%20AS%20one%2C%20'a%22b'%20AS%20text").await;
    assert_eq!(status, StatusCode::OK);
    let mut stream = body.into_data_stream();
    let text = until(&mut stream, "event: progress").await;
    assert!(text.contains("\"diff\":1,\"row\":{\"one\":1,\"text\":\"a\\\"b\"}}\n\n"), "{text}");
    assert!(text.contains("\nid: "), "{text}");
    server.stop.send_replace(true);
    while let Some(chunk) = tokio::time::timeout(TEST_TIMEOUT, stream.next()).await.expect("an end") {
        chunk.unwrap();
    }
}

#[tokio::test]
async fn a_subscription_has_the_permissions_of_its_client() {
    let options =
        daybook_auth::AccessOptions { open_without_users: false, allow_anonymous: true, ..Default::default() };
    let (status, problem) =
        refusal(&TestServer::with_access(options).await, "/sql/subscribe?query=SUBSCRIBE%20v").await;
    assert_eq!((status, problem["sqlstate"].as_str()), (StatusCode::FORBIDDEN, Some("42501")));
}
