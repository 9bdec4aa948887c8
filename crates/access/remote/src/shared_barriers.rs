//! Lets the read barriers of many sessions share one call to the shard.
//!
//! In a cluster, each statement first passes a read barrier. A call for each would wake two threads in each process,
//! which costs more than a read by key. So one call runs at a time, and the barriers that arrive meanwhile share the next.
//!
//! Invariant: a barrier shares only a call that begins after it has arrived. The answer to a running call can be from
//! before a write that the session has already seen acknowledged.
//!
//! A *read barrier* waits until this member has applied all writes that were acknowledged before it, as with Raft's
//! ReadIndex. The sessions run in the SQL process, a child of the node, and the *shard* (the replicated log) runs in
//! the node.

use std::io;
use std::sync::mpsc;
use std::time::Duration;

use daybook_command::ProposeError;
use daybook_handle::Proposed;
use daybook_types::Lsn;
use daybook_world::spawn_detached;
use tokio::runtime::Handle;
use tokio::sync::oneshot;

/// Without a leader, a call takes until the shard's time limit. The next one begins after this time, so that its barriers
/// do not wait for two such limits.
const CALL_WAIT_MAX: Duration = Duration::from_millis(100);

type Answer = Result<Lsn, ProposeError>;

#[derive(Debug)]
pub(crate) struct SharedBarriers {
    /// Its thread takes all barriers at least once in [`CALL_WAIT_MAX`], which bounds the queue.
    waiting: mpsc::Sender<oneshot::Sender<Answer>>,
}

impl SharedBarriers {
    /// `call` passes one barrier in the shard. It runs on the blocking threads of `runtime`.
    pub fn start(runtime: Handle, call: impl Fn() -> Answer + Clone + Send + 'static) -> io::Result<Self> {
        let (waiting, arrivals) = mpsc::channel::<oneshot::Sender<Answer>>();
        spawn_detached("shard-barriers", move || {
            while let Ok(first) = arrivals.recv() {
                let barriers = Vec::from_iter([first].into_iter().chain(arrivals.try_iter()));
                let call = call.clone();
                let (is_running, end) = mpsc::channel::<()>();

                runtime.spawn_blocking(move || {
                    let answer = call();
                    for barrier in barriers {
                        let _ = barrier.send(answer.clone());
                    }
                    drop(is_running);
                });
                let _ = end.recv_timeout(CALL_WAIT_MAX);
            }
        })?;
        Ok(Self { waiting })
    }

    pub fn pass(&self) -> Proposed<Lsn> {
        let (barrier, answer) = oneshot::channel();
        // If the thread has ended, the barrier is dropped here, and that answers it.
        let _ = self.waiting.send(barrier);
        Box::pin(async { answer.await.unwrap_or(Err(ProposeError::Unknown)) })
    }
}
