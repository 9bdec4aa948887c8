//! Requests that the SDKs in `tests/clients` do not send, and overload.

use std::io::Write;
use std::time::Duration;

use axum::body::{Body, to_bytes};
use axum::response::Response;
use bytes::Bytes;
use daybook_auth::{Access, AccessOptions, Origin};
use daybook_listen::UploadBudget;
use daybook_test_shard::TestShard;
use daybook_types::TimestampMs;
use flate2::write::GzEncoder;
use prost::encoding::bytes::encode;
use serde_json::json;
use tonic::{Code, Status};

use super::*;
use crate::otlp::transport::{GRPC, PROTOBUF};

const TRACE: &str = "0123456789abcdef0123456789abcdef";

fn rows(signal: Signal, encoding: Encoding, message: impl Into<Bytes>) -> Result<Vec<Value>, ExportError> {
    let mut rows = Vec::new();
    for_each_row(signal, encoding, message.into(), TimestampMs(1500), &mut |row| match row {
        Row::Valid { json, .. } => rows.push(serde_json::from_str(json).unwrap()),
        Row::Invalid { reason } => rows.push(reason.into()),
    })?;
    Ok(rows)
}

fn traces(spans: Value) -> String {
    json!({ "resourceSpans": [{ "scopeSpans": [{ "spans": spans }] }] }).to_string()
}

fn span(name: &str) -> Value {
    json!({ "traceId": TRACE, "spanId": "00000000000000ff", "name": name })
}

/// Nests `content` in the Protobuf fields with these numbers.
fn nested(tags: &[u32], content: &[u8]) -> Vec<u8> {
    tags.iter().rfold(content.to_vec(), |inner, tag| {
        let mut outer = Vec::new();
        encode(*tag, &inner, &mut outer);
        outer
    })
}

async fn send(log: &TestShard, receiver: &OtlpReceiver, headers: &[(&str, &str)], body: impl Into<Body>) -> Response {
    let origin = Origin { protocol: "http", address: [127, 0, 0, 1].into() };
    let client = Access::new(log.handle(), AccessOptions::default()).anonymous(origin);

    let request = headers.iter().fold(Request::builder(), |request, (name, value)| request.header(*name, *value));
    receiver.respond(Signal::Traces, &client, request.body(body.into()).unwrap()).await
}

fn stored_spans(log: &TestShard) -> i64 {
    let shard = log.handle();
    shard
        .catalog()
        .topic("otel_spans")
        .unwrap()
        .partition_ids()
        .map(|id| shard.partition(id).unwrap().end_offset.0)
        .sum()
}

#[test]
fn a_span_keeps_its_fields_in_every_spelling_of_json() {
    let values = json!([
        { "intValue": "-9223372036854775808" }, { "intValue": 7 }, { "doubleValue": "-Infinity" }, { "doubleValue": 0.5 },
        { "bytesValue": "-_8" }, { "boolValue": false }, { "stringValue": "" }, {},
    ]);
    let sent = json!([{
        "traceId": TRACE.to_uppercase(), "spanId": "00000000000000FF", "parentSpanId": null, "name": "a\"b", "kind": 9,
        "startTimeUnixNano": "1709210096000000001", "endTimeUnixNano": 1_709_210_097_000_000_003_u64, "later": [1],
        "status": { "code": 2, "message": "no" }, "droppedLinksCount": 3,
        "attributes": [{ "key": "all", "value": { "arrayValue": { "values": values } } }],
        "events": [{ "name": "retry" }], "links": [{ "traceId": TRACE, "flags": 1 }],
    }]);

    let stored = json!({
        "trace_id": TRACE, "span_id": "00000000000000ff", "name": "a\"b", "kind": 9,
        "start_time": "2024-02-29T12:34:56.000000001Z", "end_time": "2024-02-29T12:34:57.000000003Z",
        "duration_ns": 1_000_000_002, "status": "error", "status_message": "no", "dropped_links_count": 3,
        "attributes": { "all": [i64::MIN, 7, "-Infinity", 0.5, "+/8=", false, "", null] },
        "events": [{ "name": "retry", "attributes": {} }], "links": [{ "trace_id": TRACE, "flags": 1, "attributes": {} }],
        "service": "unknown_service", "resource": {}, "scope": { "attributes": {} },
    });
    assert_eq!(rows(Signal::Traces, Encoding::Json, traces(sent)).unwrap(), [stored]);
}

#[test]
fn a_log_record_with_invalid_text_an_invalid_id_and_no_time_is_kept() {
    let record = [nested(&[5, 1], b"a\xff\0b"), nested(&[9], b"short")].concat();
    let row = rows(Signal::Logs, Encoding::Protobuf, nested(&[1, 2, 2], &record)).unwrap().remove(0);
    assert_eq!(row["body"], "a\u{fffd}\u{fffd}b");
    assert_eq!(row["time"], "1970-01-01T00:00:01.500000000Z");
    assert_eq!(row.get("trace_id"), None);

    // JavaScript can cut a string within a surrogate pair.
    let cut = r#"{"resourceLogs":[{"scopeLogs":[{"logRecords":[{"body":{"stringValue":"a\ud83d"}}]}]}]}"#;
    assert!(rows(Signal::Logs, Encoding::Json, cut).unwrap()[0]["body"].as_str().unwrap().starts_with("a\u{fffd}"));
}

#[test]
fn a_small_request_cannot_expand_without_a_limit() {
    let records = |count| nested(&[2], &nested(&[2], b"").repeat(count));
    let large_resource = [nested(&[1, 1, 1], &[b'k'; 100_000]), records(2000)].concat();
    let deep = [vec![1, 2, 2, 5], [5, 1].repeat(500)].concat();

    for (encoding, message, cause) in [
        (Encoding::Protobuf, nested(&[1], &large_resource), "bytes as records"),
        (Encoding::Protobuf, nested(&[1], &records(200_001)), "log records"),
        (Encoding::Protobuf, nested(&deep, b""), "malformed"),
        (Encoding::Json, b"{},".repeat(1_000_001), "objects"),
    ] {
        let error = for_each_row(Signal::Logs, encoding, message.into(), TimestampMs(1), &mut |_| {}).unwrap_err();
        assert!(error.to_string().contains(cause), "{error}");
    }
}

#[tokio::test]
async fn invalid_and_large_spans_are_rejected_and_the_others_are_stored() {
    let log = TestShard::start().await;
    let name = TopicName::new("otel_spans").unwrap();
    log.handle().ensure_topic(&name, 3, &[("max.message.bytes", "1000")]).await.unwrap();

    let spans = [vec![span(&"x".repeat(1000)), json!({ "traceId": TRACE })], vec![span("valid"); 20]].concat();
    let response =
        send(&log, &OtlpReceiver::new(log.shards(), None), &[("content-type", JSON)], traces(spans.into())).await;
    assert_eq!(response.status(), 200);

    let answer: Value = serde_json::from_slice(&to_bytes(response.into_body(), 1000).await.unwrap()).unwrap();
    assert_eq!(answer["partialSuccess"]["rejectedSpans"], "2");
    assert!(answer["partialSuccess"]["errorMessage"].as_str().unwrap().contains("max.message.bytes"));
    assert_eq!(stored_spans(&log), 20);
}

#[tokio::test]
async fn overload_asks_for_a_retry_and_writes_nothing() {
    let log = TestShard::start().await;
    let mut receiver = OtlpReceiver::new(log.shards(), Some(1));
    let body = traces(json!([span("a")]));
    receiver.queue_timeout = Duration::ZERO;
    let permits = receiver.converters.forget_permits(usize::MAX);

    let busy = send(&log, &receiver, &[("content-type", JSON)], body.clone()).await;
    assert_eq!((busy.status().as_u16(), busy.headers()["retry-after"].as_bytes()), (503, &b"1"[..]));

    let call = send(&log, &receiver, &[("content-type", GRPC)], vec![0; 5]).await;
    let status = Status::from_header_map(call.headers()).unwrap();
    assert_eq!(status.code(), Code::Unavailable);
    assert!(status.details().ends_with(b"google.rpc.RetryInfo\x12\x04\x0a\x02\x08\x01"));

    receiver.converters.add_permits(permits);
    receiver.queue_timeout = Duration::from_secs(60);
    let mut unfinished = receiver.uploads.begin("ANONYMOUS");
    unfinished.resize(UploadBudget::USER_BYTES).unwrap();

    let full = send(&log, &receiver, &[("content-type", JSON)], body.clone()).await;
    assert_eq!((full.status().as_u16(), full.headers()["retry-after"].as_bytes()), (429, &b"1"[..]));

    drop(unfinished);
    assert_eq!(send(&log, &receiver, &[("content-type", JSON)], body).await.status(), 200);
    assert_eq!(stored_spans(&log), 1);
}

#[tokio::test]
async fn permanent_failures_do_not_ask_for_a_retry() {
    let log = TestShard::start().await;
    let receiver = OtlpReceiver::new(log.shards(), None);
    for (name, policy) in [("otel_spans", "delete"), ("compacted_spans", "compact")] {
        log.handle().ensure_topic(&TopicName::new(name).unwrap(), 1, &[("cleanup.policy", policy)]).await.unwrap();
    }

    let mut megabyte = GzEncoder::new(Vec::new(), flate2::Compression::fast());
    megabyte.write_all(&vec![0; 1 << 20]).unwrap();

    for (header, body, status) in [
        (("content-encoding", "gzip"), megabyte.finish().unwrap().repeat(33), 413),
        (("content-encoding", "gzip"), b"plain".to_vec(), 400),
        (("content-encoding", "br"), vec![], 415),
        ((PREFIX_HEADER, "otel"), vec![0x0a, 9], 400),
        ((PREFIX_HEADER, "a b"), vec![], 400),
        ((PREFIX_HEADER, "missing"), vec![], 409),
        ((PREFIX_HEADER, "compacted"), vec![], 409),
    ] {
        let response = send(&log, &receiver, &[("content-type", PROTOBUF), header], body).await;
        assert_eq!(response.status(), status, "{header:?}");
        assert_eq!(response.headers()["content-type"], PROTOBUF);
        assert!(!response.headers().contains_key("retry-after"));
    }
}
