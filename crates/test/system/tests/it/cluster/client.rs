//! What the tests do as a client and as an operator.

use std::process::Command;
use std::time::Duration;

use daybook_net::{ClientTls, blocking, http};
use daybook_test_harness::{Cluster, Launch, Server, StartError, binary, eventually};
use serde_json::{Value, json};

/// Detects a hang. It is not a performance requirement.
pub const WAIT_MAX: Duration = Duration::from_secs(90);

/// Small files, so that the log is purged soon.
pub fn launch(data: &std::path::Path) -> Launch {
    Launch::on(data)
        .set("wal.segment_bytes", "1MiB")
        .set("checkpoint.wal_bytes", "1MiB")
        .set("cluster.log_keep_bytes", "1MiB")
        .set("cluster.election_timeout_ms", "500")
}

/// One stream of numbered events, appended on exact versions.
#[derive(Default)]
pub struct Ledger {
    events: u64,
}

impl Ledger {
    /// Retries until the event is acknowledged. Its id makes that safe.
    pub fn append(&mut self, http: &str) {
        let number = self.events;
        let expected = number.checked_sub(1).map_or(json!("none"), Value::from);
        let data = json!({ "n": number });
        let event = json!({ "id": format!("00000000-0000-4000-8000-{number:012}"), "type": "noted", "data": data });
        let body = json!({ "streams": [{ "stream": "ledger-1", "expected": expected, "events": [event] }] });
        eventually("an append", WAIT_MAX, || {
            json_answer(http_client().post(format!("http://{http}/append")).json(&body))
        });
        self.events += 1;
    }

    /// Appends through every running member, then checks that each has all events once and in order.
    pub fn check(&mut self, cluster: &Cluster) {
        cluster.members().for_each(|member| self.append(member.http()));
        cluster.members().for_each(|member| self.check_at(member.http()));
    }

    pub fn check_at(&self, http: &str) {
        let mut read = Vec::new();
        eventually("all events", WAIT_MAX, || {
            let url = format!("http://{http}/streams/ledger-1?from={}&limit=20", read.len());
            let page = json_answer(http_client().get(url))?;
            read.extend(page["events"].as_array().unwrap().iter().map(|event| event["data"]["n"].as_u64().unwrap()));
            if read.len() as u64 >= self.events { Ok(()) } else { Err(format!("{http} has {read:?}")) }
        });
        assert_eq!(read, (0..self.events).collect::<Vec<_>>());
    }
}

/// Runs the program. Returns its output, or its error message if it fails.
pub fn daybook(arguments: &[&str]) -> Result<String, String> {
    let output = Command::new(binary()).env_clear().args(arguments).output().unwrap();
    let text = |bytes| String::from_utf8(bytes).unwrap().trim().to_owned();
    if output.status.success() { Ok(text(output.stdout)) } else { Err(text(output.stderr)) }
}

/// `daybook cluster …` against one member.
pub fn operate(member: &Server, command: &str) -> Result<String, String> {
    daybook(&["cluster", "--http", member.http()].into_iter().chain(command.split(' ')).collect::<Vec<_>>())
}

/// Returns the table that `daybook sql` prints.
pub fn sql(member: &Server, statement: &str) -> Result<String, String> {
    daybook(&["sql", "--sql", member.sql(), "-c", statement])
}

/// Repeats `query` until it succeeds, and returns the first number in its result.
pub fn number(member: &Server, query: &str) -> u64 {
    let table = eventually(query, WAIT_MAX, || sql(member, query));
    table.split_whitespace().find_map(|word| word.parse().ok()).unwrap()
}

/// A command for topics or streams, whose words are separated by spaces.
pub fn run_at(member: &Server, command: &str) -> Result<String, String> {
    let address =
        if command.starts_with("stream") { ["--http", member.http()] } else { ["--bootstrap", member.kafka()] };
    daybook(&command.split(' ').chain(address).collect::<Vec<_>>())
}

/// `daybook produce` with `arguments`.
pub fn produce(member: &Server, arguments: &str, lines: &str) -> Result<String, String> {
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(file.path(), lines).unwrap();
    run_at(member, &format!("produce {arguments} --file {}", file.path().display()))
}

#[track_caller]
pub fn assert_refused(launch: &Launch, message: &str) {
    match launch.start() {
        Err(StartError::Ended(exit)) => {
            assert!(exit.status.code() == Some(1) && exit.stderr.contains(message), "{exit:?}")
        }
        other => panic!("expected {message:?}, got {other:?}"),
    }
}

pub fn http_client() -> reqwest::Client {
    http::client_builder(&ClientTls::without_roots()).no_proxy().timeout(WAIT_MAX).build().unwrap()
}

pub fn json_answer(request: reqwest::RequestBuilder) -> Result<Value, String> {
    blocking::wait(http::fetch_json(request, usize::MAX)).map_err(|error| error.to_string())
}
