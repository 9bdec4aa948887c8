//! Both ends of a link in one process.

use std::sync::atomic::Ordering;

use crate::{Channel, Link, SharedCounters};

#[test]
fn a_waiting_channel_does_not_delay_calls_and_serving_ends_with_the_link() {
    let (near, far) = Link::pair().unwrap();
    let answer_lengths = |mut channel: Channel| loop {
        let text: String = channel.receive()?;
        channel.send(&text.len())?;
    };
    let server = std::thread::spawn(move || Link::from(far).serve("test", answer_lengths, || {}));

    let silent = near.open().unwrap();
    for bytes in [0, 3_000_000, 1] {
        assert_eq!(near.call::<usize>(&"x".repeat(bytes)).unwrap(), bytes);
    }

    drop((silent, near));
    server.join().unwrap();
}

#[test]
fn a_call_fails_if_the_other_side_ends_before_it_accepts() {
    let (near, far) = Link::pair().unwrap();
    let mut channel = near.open().unwrap();
    drop(far);

    assert!(channel.call::<u8>(&1).is_err());
    assert!(near.call::<u8>(&1).is_err());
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
