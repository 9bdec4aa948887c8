//! Writes the log of a server process to standard error, through a buffer that one separate thread empties.
//!
//! If the program that reads standard error hangs, a direct write would block, and could stop the thread that writes
//! the data. Here a message is dropped and counted instead, if the buffer is full.

use std::io::{self, Write};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use parking_lot::{Condvar, Mutex};

const BUFFER_BYTES_MAX: usize = 1024 * 1024;
const FLUSH_WAIT_MAX: Duration = Duration::from_secs(1);

static QUEUE: OnceLock<Arc<Queue>> = OnceLock::new();

/// Starts the thread. Without it, [`write`] writes directly.
pub fn start() -> io::Result<()> {
    let _ = QUEUE.set(Queue::start(io::stderr())?);
    Ok(())
}

/// Writes whole lines.
pub fn write(message: impl AsRef<[u8]>) {
    match QUEUE.get() {
        Some(queue) => queue.push(message.as_ref()),
        None => drop(io::stderr().write_all(message.as_ref())),
    }
}

/// Call before the process can end. Waits up to a second, and not at all if the reader is known to hang.
pub fn flush() {
    if let Some(queue) = QUEUE.get() {
        queue.flush();
    }
}

/// The destination of log messages.
pub struct LogWriter {
    pub flushes: bool,
}

impl Write for LogWriter {
    fn write(&mut self, message: &[u8]) -> io::Result<usize> {
        write(message);
        if self.flushes {
            flush();
        }
        Ok(message.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

struct Queue {
    state: Mutex<OutputState>,
    changed: Condvar,
}

#[derive(Default)]
struct OutputState {
    /// Never grows beyond its first capacity. In the child process that runs SQL, the allocator can stop a thread that
    /// exceeds a memory limit, and that must not happen while the thread holds this lock.
    buffer: Vec<u8>,
    dropped: u64,
    has_unwritten: bool,
    /// A flush has timed out, and the writer has not caught up since.
    is_stalled: bool,
}

impl Queue {
    fn start(out: impl Write + Send + 'static) -> io::Result<Arc<Self>> {
        let state = OutputState { buffer: Vec::with_capacity(BUFFER_BYTES_MAX), ..OutputState::default() };
        let queue = Arc::new(Self { state: Mutex::new(state), changed: Condvar::new() });
        let writer = Arc::clone(&queue);
        daybook_world::spawn_detached("log", move || writer.write_to(out))?;
        Ok(queue)
    }

    fn push(&self, message: &[u8]) {
        let mut state = self.state.lock();
        if state.buffer.len() + message.len() <= BUFFER_BYTES_MAX {
            state.buffer.extend_from_slice(message);
        } else {
            state.dropped += 1;
        }
        state.has_unwritten = true;
        self.changed.notify_all();
    }

    fn flush(&self) {
        let mut state = self.state.lock();
        self.changed.wait_while_for(&mut state, |state| state.has_unwritten && !state.is_stalled, FLUSH_WAIT_MAX);
        state.is_stalled = state.has_unwritten;
    }

    fn write_to(&self, mut out: impl Write) {
        let mut taken = Vec::with_capacity(BUFFER_BYTES_MAX);
        loop {
            let mut state = self.state.lock();
            if state.buffer.is_empty() && state.dropped == 0 {
                state.has_unwritten = false;
                state.is_stalled = false;
                self.changed.notify_all();
                self.changed.wait_while(&mut state, |state| !state.has_unwritten);
            }
            std::mem::swap(&mut state.buffer, &mut taken);
            let dropped = std::mem::take(&mut state.dropped);
            drop(state);

            // One call for each line, so that the lines of the node and of its SQL process are not mixed.
            for line in taken.split_inclusive(|byte| *byte == b'\n') {
                let _ = out.write_all(line);
            }
            taken.clear();
            if dropped > 0 {
                let notice =
                    format!("WARN dropped {dropped} log messages, because standard error was not read in time\n");
                let _ = out.write_all(notice.as_bytes());
            }
        }
    }
}

#[cfg(test)]
mod tests;
