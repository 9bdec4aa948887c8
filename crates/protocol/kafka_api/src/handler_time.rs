//! Measures how long a Kafka request keeps a thread busy, without the time in which it waits.
//!
//! Kafka's request quota limits that time for each client. A Fetch that waits half a second for records must not be
//! charged for the wait, so only the polls of the handler's future are counted.

use std::pin::{Pin, pin};
use std::task::Context;
use std::time::{Duration, Instant};

/// The result of the work and its processing time.
pub(crate) struct Handled<T> {
    pub output: T,
    pub busy: Duration,
}

/// Runs `work` and adds up the time of its polls. This corresponds to Kafka's request handler thread time.
pub(crate) async fn busy<T>(work: impl Future<Output = T>) -> Handled<T> {
    let mut work = pin!(work);
    let mut busy = Duration::ZERO;
    let output = std::future::poll_fn(|context: &mut Context<'_>| {
        let begun = Instant::now();
        let polled = Pin::as_mut(&mut work).poll(context);
        busy += begun.elapsed();
        polled
    });
    let output = output.await;
    Handled { output, busy }
}
