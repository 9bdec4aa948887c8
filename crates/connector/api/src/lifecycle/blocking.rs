//! A `block_on` that does not lose wake-ups when calls are nested.
//!
//! Each source or sink runs as a future on a thread of its own. The replication client for PostgreSQL blocks that
//! thread during a query, with a `block_on` of its own. If a timer of the outer future fires meanwhile, the inner call
//! consumes the wake-up, and the connector would wait permanently. The supervisor therefore runs connectors with the
//! function in this file.

use std::future::poll_fn;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll, Wake, Waker};

use tokio::runtime::Handle;

struct RecordingWaker {
    is_woken: AtomicBool,
    thread: Waker,
}

/// Like [`Handle::block_on`] of the current runtime. All such calls on a thread share one signal, so a nested call can
/// consume a wake-up for `work`, which would then wait permanently. This function repeats the wake-up.
pub fn block_on<T>(work: impl Future<Output = T>) -> T {
    let mut work = pin!(work);
    Handle::current().block_on(async {
        let thread = poll_fn(|context| Poll::Ready(context.waker().clone())).await;
        let recording = Arc::new(RecordingWaker { is_woken: AtomicBool::new(false), thread });
        let waker = Waker::from(Arc::clone(&recording));

        poll_fn(|_| {
            recording.is_woken.store(false, Ordering::SeqCst);
            let polled = work.as_mut().poll(&mut Context::from_waker(&waker));
            if recording.is_woken.load(Ordering::SeqCst) {
                recording.thread.wake_by_ref();
            }
            polled
        })
        .await
    })
}

impl Wake for RecordingWaker {
    fn wake(self: Arc<Self>) {
        self.is_woken.store(true, Ordering::SeqCst);
        self.thread.wake_by_ref();
    }
}

#[cfg(test)]
mod tests;
