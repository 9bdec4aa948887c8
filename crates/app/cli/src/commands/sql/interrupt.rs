//! Handles Ctrl-C in `daybook sql`. While a statement runs, it sends a cancel request to the server, and the shell
//! continues. If none is running, it ends the program.

use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;

use daybook_client::sql::Canceller;

/// The conventional exit code of an interrupted program.
const INTERRUPTED: i32 = 130;

static RUNNING: AtomicBool = AtomicBool::new(false);

/// Marks a statement as running until dropped.
pub struct Running;

pub fn running() -> Running {
    RUNNING.store(true, Ordering::SeqCst);
    Running
}

impl Drop for Running {
    fn drop(&mut self) {
        RUNNING.store(false, Ordering::SeqCst);
    }
}

/// Installs the handler. Each Ctrl-C during a statement sends another cancel request.
pub fn install(canceller: Canceller) {
    thread::spawn(move || {
        let Ok(runtime) = tokio::runtime::Builder::new_current_thread().enable_all().build() else { return };
        runtime.block_on(async {
            while tokio::signal::ctrl_c().await.is_ok() {
                if !RUNNING.load(Ordering::SeqCst) {
                    std::process::exit(INTERRUPTED);
                }
                if let Err(error) = canceller.cancel() {
                    eprintln!("can't ask the server to cancel: {error}");
                }
            }
        });
    });
}
