//! A full disk, simulated with a file size limit. Acknowledged writes survive, reads continue, writers get a retriable
//! error, and a restart with free space recovers.

use daybook_test_harness::{Server, eventually, http_get};
use rdkafka::error::KafkaError;
use rdkafka::types::RDKafkaErrorCode;
use rustix::process::{Pid, Resource, Rlimit, prlimit};
use tempfile::TempDir;

use crate::clients::broker::{TEST_TIMEOUT, create_topic, external_broker, launch, watermarks};
use crate::clients::reading::{contents, read_all};
use crate::clients::writing::{Content, outcome, producer, send, write};

/// Sets the server's file size limit.
fn limit_files(server: &Server, bytes: Option<u64>) {
    let pid = i32::try_from(server.pid()).ok().and_then(Pid::from_raw);
    prlimit(pid, Resource::Fsize, Rlimit { current: bytes, maximum: None }).unwrap();
}

fn numbered(from: usize, count: usize) -> Vec<Content> {
    let content = |number: usize| Content { key: Some(vec![b'k'; 1_000]), ..Content::number(number) };
    (from..from + count).map(content).collect()
}

/// Writes until the server refuses. Returns the number of acknowledged records.
fn write_until_refused(address: &str, from: usize) -> usize {
    // A short timeout makes the refusal visible.
    let settings = [("message.timeout.ms", "3000"), ("enable.idempotence", "false"), ("acks", "all")];
    let writer = producer(address, &settings);
    let mut acknowledged = from;
    for round in 0.. {
        assert!(round < 1_000, "the limit is never met");
        let sent: Vec<_> =
            numbered(acknowledged, 100).iter().map(|content| send(&writer, "t", 0, content, None).unwrap()).collect();
        for delivery in sent {
            match outcome(delivery) {
                Ok(_) => acknowledged += 1,
                Err(error) => {
                    // The error is retriable, so librdkafka retried until the record timed out.
                    let expected = KafkaError::MessageProduction(RDKafkaErrorCode::MessageTimedOut);
                    assert_eq!(error, expected);
                    return acknowledged;
                }
            }
        }
    }
    unreachable!("the loop ends otherwise")
}

#[test]
fn acknowledged_records_survive_a_full_disk() {
    if external_broker().is_some() {
        return;
    }
    let data = TempDir::new().unwrap();
    let launch =
        launch(&data).reserve_ports().set("wal.segment_bytes", "1048576").set("checkpoint.wal_bytes", "2097152");
    // Without the trap the system would end a process that meets the limit.
    let server = launch.spawn_after("trap '' XFSZ").unwrap().wait_ready().unwrap();
    let address = server.kafka().to_owned();
    create_topic(&address, "t", 1, &[]).unwrap();
    write(&producer(&address, &[]), "t", 0, &numbered(0, 200));

    limit_files(&server, Some(64 * 1024));
    let acknowledged = write_until_refused(&address, 200);
    let not_ready = eventually("it says that it isn't ready", TEST_TIMEOUT, || {
        match http_get(server.http(), "/readyz").map_err(|error| error.to_string())? {
            answer if answer.status == 503 => Ok(answer),
            answer => Err(format!("{answer:?}")),
        }
    });
    assert!(not_ready.body.contains("does not accept writes"), "{not_ready:?}");
    assert_eq!(http_get(server.http(), "/healthz").unwrap().status, 200);
    let there = read_all(&address, "t", 0);
    assert!(there.len() >= acknowledged, "reads continue");
    assert!(contents(there).starts_with(&numbered(0, acknowledged)));

    // Free space alone does not resume writes, because the failed write left the disk in an unknown state.
    limit_files(&server, None);
    let exit = server.terminate();
    assert!(exit.status.success(), "{:?}: {}", exit.status, exit.stderr);
    let server = launch.start().unwrap();
    let (_, end) = watermarks(&address, "t", 0);
    let there = contents(read_all(&address, "t", 0));
    assert!(there.starts_with(&numbered(0, acknowledged)), "{end} records are there, {acknowledged} acknowledged");
    write(&producer(&address, &[]), "t", 0, &[Content::value("after")]);
    assert_eq!(contents(read_all(&address, "t", 0)).last(), Some(&Content::value("after")));
    drop(server);
}
