//! Tests that a log whose reader is slow loses no part of a message: each is written whole, or counted as dropped.

use std::io::{BufRead, BufReader};

use super::*;

#[test]
fn every_message_is_written_whole_or_counted_as_dropped() {
    const MESSAGES: usize = 5000;
    let (reader, writer) = io::pipe().unwrap();
    let queue = Queue::start(writer).unwrap();
    let message = "x".repeat(1000);
    (0..MESSAGES).for_each(|_| queue.push(format!("{message}\n").as_bytes()));
    queue.flush();

    let mut lines = BufReader::new(reader).lines();
    let mut written = 0;
    let mut dropped = 0;
    while written + dropped < MESSAGES {
        match lines.next().unwrap().unwrap() {
            line if line == message => written += 1,
            notice => dropped += notice.split(' ').nth(2).unwrap().parse::<usize>().unwrap(),
        }
    }
    assert!(written > 0 && dropped > 0 && written + dropped == MESSAGES, "{written} and {dropped}");
}
