//! Tests of detached threads.

use super::*;

/// Waits in `drop` for a message, and then answers.
struct Slow(mpsc::Receiver<()>, mpsc::Sender<()>);

impl Drop for Slow {
    fn drop(&mut self) {
        self.0.recv_timeout(std::time::Duration::from_secs(60)).unwrap();
        self.1.send(()).unwrap();
    }
}

#[test]
fn a_value_is_dropped_without_blocking_the_caller() {
    let (proceed, waiting) = mpsc::channel();
    let (dropping, dropped) = mpsc::channel();
    drop_in_background(Slow(waiting, dropping));
    proceed.send(()).unwrap();
    dropped.recv().unwrap();
}
