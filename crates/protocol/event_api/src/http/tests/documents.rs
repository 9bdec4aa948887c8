//! Tests that the errors of the event store's HTTP API are problem documents that name their cause.

use axum::body::Body;
use axum::http::{Request, StatusCode};

use super::harness::Node;

#[tokio::test]
async fn refusals_name_their_cause() {
    let node = Node::start().await;
    for (path, body, detail) in [
        ("/streams/s-1", "[{\"type\":\"t\"", "invalid request body: EOF while parsing"),
        ("/streams/s-1", "{\"event\":[]}", "unknown field `event`"),
        ("/streams/s-1?expected=never", "[]", "the expected version never is not any, none"),
        ("/append", "{\"streams\":[{}]}", "missing field `stream`"),
        ("/append", "{\"condition\":{\"unless\":{}}}", "missing field `items`"),
    ] {
        let (kind, document) = node.post(path, body).await.problem(StatusCode::BAD_REQUEST);
        assert_eq!(kind, "malformed-request");
        let reported = document["detail"].as_str().expect("text");
        assert!(reported.contains(detail), "{reported}");
    }
    for path in [
        "/all?limit=0",
        "/all?limit=1001",
        "/all?from=-1",
        "/all?direction=up",
        "/all?type_regex=(",
        "/all?follow=1",
        "/all?limit=1&limit=2",
        "/all?query={}",
        "/all?type=a&query={\"items\":[]}",
        "/all?token=7",
        "/streams/s-1?from=x",
        "/streams/s-1/first",
        "/streams?after=",
        "/all?follow=true&limit=3",
        "/streams/s-1?follow=true&direction=backwards",
    ] {
        let path = path.replace('{', "%7B").replace('}', "%7D").replace('"', "%22");
        assert_eq!(node.get(&path).await.problem(StatusCode::BAD_REQUEST).0, "malformed-request", "{path}");
    }
    let plain = Request::post("/streams/s-1").body(Body::from("[]")).expect("a request");
    assert_eq!(node.send(plain).await.problem(StatusCode::UNSUPPORTED_MEDIA_TYPE).0, "unsupported-media-type");
    let name = "x".repeat(1025);
    assert_eq!(
        node.get(&format!("/streams/{name}")).await.problem(StatusCode::UNPROCESSABLE_ENTITY).0,
        "unprocessable"
    );
    let large = format!("[\"{}\"]", "x".repeat(33 * 1024 * 1024));
    let (kind, document) = node.post("/streams/s-1", &large).await.problem(StatusCode::PAYLOAD_TOO_LARGE);
    assert_eq!((kind.as_str(), &document["bytes_max"]), ("too-large", &(32 * 1024 * 1024).into()));
    // A length that isn't announced is found while reading.
    let chunks = futures::stream::iter(vec![Ok::<_, std::io::Error>(large.into_bytes())]);
    let request = Request::post("/streams/s-1").header("content-type", "application/json");
    let request = request.body(Body::from_stream(chunks)).expect("a request");
    assert_eq!(node.send(request).await.problem(StatusCode::PAYLOAD_TOO_LARGE).0, "too-large");
}
