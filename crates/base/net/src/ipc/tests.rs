//! Both ends of a link in one process.

use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::thread::JoinHandle;

use crate::ipc::{Link, SharedCounters, Stream};

crate::ipc::requests! {
    enum ToServer;
    factor: usize;

    Factor fn factor() -> usize = factor;
    Length fn length(text: String) -> usize = text.len();
    Parse fn parse(text: String) -> u8 = text.parse().map_err(io::Error::other)?;
    Multiply fn multiply() -> usize as stream receiving u8 = multiply(stream, factor);
}

fn multiply(mut stream: Stream<usize, u8>, factor: usize) -> io::Result<()> {
    loop {
        let number = stream.receive()?;
        stream.send(&(usize::from(number) * factor))?;
    }
}

fn start_server() -> (Link, JoinHandle<()>) {
    let (near, far) = Link::pair().unwrap();
    let answer = |request, channel| ToServer::answer(request, 3, channel);
    (near, std::thread::spawn(move || Link::from(far).serve("test", answer, || {})))
}

#[test]
fn a_waiting_stream_does_not_delay_calls_and_serving_ends_with_the_link() {
    let (near, server) = start_server();

    let mut waiting = near.open(ToServer::multiply()).unwrap();
    for bytes in [0, 3_000_000, 1] {
        assert_eq!(near.call(ToServer::length("x".repeat(bytes))).unwrap(), bytes);
    }
    waiting.send(&2).unwrap();
    assert_eq!(waiting.receive().unwrap(), 6);

    drop((waiting, near));
    server.join().unwrap();
}

#[test]
fn a_failed_handler_fails_only_its_own_call() {
    let (near, _) = start_server();

    assert!(near.call(ToServer::parse("x".to_owned())).is_err());
    assert_eq!(near.call(ToServer::factor()).unwrap(), 3);
}

#[tokio::test]
async fn a_task_can_use_a_stream() {
    let mut stream = Arc::new(start_server().0).open_async(ToServer::multiply()).await.unwrap();
    for number in [1, 200] {
        stream.send(&number).await.unwrap();
        assert_eq!(stream.receive().await.unwrap(), 3 * usize::from(number));
    }
}

#[test]
fn a_call_fails_if_the_other_side_ends_before_it_accepts() {
    let (near, far) = Link::pair().unwrap();
    let mut stream = near.open(ToServer::factor()).unwrap();
    drop(far);

    assert!(stream.receive().is_err());
    assert!(near.call(ToServer::factor()).is_err());
}

#[test]
fn counters_are_shared_through_their_descriptor() {
    let (near, far) = Link::pair().unwrap();
    let written = SharedCounters::create(3).unwrap();
    near.send_descriptor(&written.descriptor).unwrap();
    let read = SharedCounters::open(Link::from(far).receive_descriptor().unwrap()).unwrap();

    written.values[2].store(7, Ordering::Release);
    assert_eq!(Vec::from_iter(read.values.iter().map(|value| value.load(Ordering::Acquire))), [0, 0, 7]);
}
