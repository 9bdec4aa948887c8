//! One write and one read through each protocol of the real program.
//!
//! The crate of each protocol tests its details without a listener. These tests check that the program connects them
//! all to the same log.

use daybook_event_api::proto::event_store::client::streams::read_req::options as read_options;
use daybook_event_api::proto::event_store::client::streams::streams_client::StreamsClient;
use daybook_event_api::proto::event_store::client::streams::{AppendReq, ReadReq, append_req, read_req, read_resp};
use daybook_event_api::proto::event_store::client::{Empty, StreamIdentifier, Uuid, uuid};
use daybook_event_api::proto::umadb::v1 as umadb;
use daybook_event_api::proto::umadb::v1::dcb_client::DcbClient;
use daybook_test_harness::{Cluster, Launch, http_get, http_post};
use serde_json::{Value, json};
use tonic::transport::{Channel, Endpoint};

use crate::harness::{Server, alone, dir};

const STREAM: &str = "order-1";

#[tokio::test]
async fn each_protocol_reads_the_events_that_the_others_wrote() {
    let data = dir();
    let server = Server::start_with(data.path(), &["--set", "mcp.allow_writes=true"]);
    let grpc = connect_grpc(&server).await;

    post(&server.http, "/streams/order-1", &json!([{"type": "placed", "data": "by-http"}]));
    let produce = ["produce", "order", "--key-separator", "=", "--header", "content-type=application/json"];
    server.run_with(&produce, b"order-1=\"by-kafka\"\n");
    append_as_kurrent(&grpc, "\"by-kurrent\"").await;
    call_tool(&server, "append_event", &json!({"stream": STREAM, "type": "placed", "data": "\"by-mcp\""}));
    server.run(&["topic", "alter", "order", "--config", "daybook.ldes=true"]);

    for (reader, answer) in [
        ("HTTP", get(&server.http, "/streams/order-1")),
        ("Kafka", server.run(&["consume", "order"])),
        ("KurrentDB", read_as_kurrent(&grpc).await),
        ("UmaDB", read_as_umadb(&grpc).await),
        ("MCP", call_tool(&server, "read_stream", &json!({"name": STREAM}))),
        ("LDES", get(&server.http, "/ldes/order/0-256")),
    ] {
        let positions = ["by-http", "by-kafka", "by-kurrent", "by-mcp"].map(|value| answer.find(value));
        assert!(positions.iter().all(Option::is_some) && positions.is_sorted(), "{reader} returned {answer}");
    }

    // An event of UmaDB does not name a stream.
    let event = umadb::Event { event_type: "placed".into(), data: "by-umadb".into(), ..Default::default() };
    let append = umadb::AppendRequest { events: vec![event], ..Default::default() };
    DcbClient::new(grpc.clone()).append(append).await.expect("the append succeeds");
    assert!(read_as_umadb(&grpc).await.ends_with("by-umadb"));
}

#[test]
fn a_view_includes_the_rows_of_sql_and_kafka_clients() {
    let data = dir();
    let server = Server::start(data.path());
    sql(&server.sql, "CREATE TABLE payments (amount int)");
    sql(&server.sql, "CREATE MATERIALIZED VIEW total AS SELECT sum(amount) FROM payments");

    sql(&server.sql, "INSERT INTO payments VALUES (1)");
    sql_over_http(&server.http, "INSERT INTO payments VALUES (20)");
    server.run_with(&["produce", "payments"], b"{\"amount\":300}\n");

    assert!(sql(&server.sql, "SELECT * FROM total").contains("321"));
    assert_eq!(sql_over_http(&server.http, "SELECT * FROM total"), json!([["321"]]));
    assert_eq!(server.run(&["consume", "payments"]), "{\"amount\":1}\n{\"amount\":20}\n{\"amount\":300}\n");
}

#[test]
fn a_log_message_of_opentelemetry_becomes_a_record() {
    let data = dir();
    let server = Server::start(data.path());
    let message = json!({"body": {"stringValue": "card declined"}});

    post(&server.http, "/v1/logs", &json!({"resourceLogs": [{"scopeLogs": [{"logRecords": [message]}]}]}));

    assert!(server.run(&["consume", "otel_logs"]).contains("card declined"));
}

#[test]
fn each_member_of_a_cluster_reads_what_another_wrote() {
    let data = dir();
    let cluster = Cluster::start(Launch::on(data.path()), 3);

    sql(cluster.member(2).sql(), "CREATE TABLE notes (body text); INSERT INTO notes VALUES ('replicated')");

    for member in cluster.members() {
        assert!(sql(member.sql(), "SELECT * FROM notes").contains("replicated"));
    }
}

fn sql(address: &str, text: &str) -> String {
    let output = alone(&["sql", "--sql", address, "-c", text]);
    assert!(output.status.success(), "{text}: {}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8(output.stdout).expect("the output is text")
}

/// Returns the rows.
fn sql_over_http(address: &str, text: &str) -> Value {
    let answer = post(address, "/sql", &json!({"query": text}));
    serde_json::from_str::<Value>(&answer).expect("the answer is JSON")["rows"].take()
}

fn call_tool(server: &Server, name: &str, arguments: &Value) -> String {
    let call = json!({"name": name, "arguments": arguments});
    post(&server.http, "/mcp", &json!({"jsonrpc": "2.0", "id": 1, "method": "tools/call", "params": call}))
}

fn get(address: &str, path: &str) -> String {
    http_get(address, path).expect("the server answers").body
}

fn post(address: &str, path: &str, body: &Value) -> String {
    let answer = http_post(address, path, &body.to_string()).expect("the server answers");
    assert!((200..300).contains(&answer.status), "{path}: {answer:?}");
    answer.body
}

async fn connect_grpc(server: &Server) -> Channel {
    let endpoint = Endpoint::from_shared(format!("http://{}", server.http)).expect("the address is valid");
    endpoint.connect().await.expect("the server listens")
}

async fn append_as_kurrent(grpc: &Channel, data: &'static str) {
    let options = append_req::Options {
        stream_identifier: Some(StreamIdentifier { stream_name: STREAM.into() }),
        expected_stream_revision: Some(append_req::options::ExpectedStreamRevision::Any(Empty {})),
    };
    let event = append_req::ProposedMessage {
        id: Some(Uuid { value: Some(uuid::Value::String("00000000-0000-4000-8000-000000000001".into())) }),
        metadata: [("type".into(), "placed".into()), ("content-type".into(), "application/json".into())].into(),
        data: data.into(),
        ..Default::default()
    };

    let contents = [append_req::Content::Options(options), append_req::Content::ProposedMessage(event)];
    let requests = futures::stream::iter(contents.map(|content| AppendReq { content: Some(content) }));
    StreamsClient::new(grpc.clone()).append(requests).await.expect("the append succeeds");
}

/// Returns the data of the stream's events, one after the other.
async fn read_as_kurrent(grpc: &Channel) -> String {
    let stream = read_options::StreamOptions {
        stream_identifier: Some(StreamIdentifier { stream_name: STREAM.into() }),
        revision_option: Some(read_options::stream_options::RevisionOption::Start(Empty {})),
    };
    let options = read_req::Options {
        stream_option: Some(read_options::StreamOption::Stream(stream)),
        count_option: Some(read_options::CountOption::Count(10)),
        filter_option: Some(read_options::FilterOption::NoFilter(Empty {})),
        uuid_option: Some(read_options::UuidOption {
            content: Some(read_options::uuid_option::Content::String(Empty {})),
        }),
        ..Default::default()
    };
    let response = StreamsClient::new(grpc.clone()).read(ReadReq { options: Some(options) }).await;
    let mut messages = response.expect("the read begins").into_inner();

    let mut data = Vec::new();
    while let Some(message) = messages.message().await.expect("the read continues") {
        if let Some(read_resp::Content::Event(found)) = message.content {
            data.extend(found.event.expect("it is not a link").data);
        }
    }
    String::from_utf8(data).expect("the events are text")
}

/// Returns the data of all events, one after the other.
async fn read_as_umadb(grpc: &Channel) -> String {
    let response = DcbClient::new(grpc.clone()).read(umadb::ReadRequest::default()).await;
    let mut messages = response.expect("the read begins").into_inner();

    let mut data = Vec::new();
    while let Some(message) = messages.message().await.expect("the read continues") {
        data.extend(message.events.into_iter().filter_map(|found| found.event).flat_map(|event| event.data));
    }
    String::from_utf8(data).expect("the events are text")
}
