//! Ends the process with one log line that names the cause and the responsible statement or view, and no core dump.
//!
//! The failing thread can be inside the allocator, or in a signal handler with a few kilobytes of stack. So it only stores
//! the fault, and a thread that has no other work writes the line.
//!
//! This is the SQL process, a child that the node restarts. `failed_view` and `failed_user` are in memory that the node
//! shares, so that it can suspend a view or a user that ends the process. An *account* stands for the statement or view
//! for which a thread works, and its *slot* has its counters.

use std::cell::Cell;
use std::io;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use crate::counters::{self, AccountId};
use crate::system;

/// `EX_SOFTWARE` of sysexits(3).
pub(crate) const EXIT_STATUS: i32 = 70;
/// The log can be blocked, for example by a lock of the failing thread.
const REPORT_TIMEOUT: Duration = Duration::from_secs(5);

static FAILED_VIEW: OnceLock<&AtomicU64> = OnceLock::new();
static FIRST_FAULT: OnceLock<Fault> = OnceLock::new();

thread_local! {
    static IS_REPORTING: Cell<bool> = const { Cell::new(false) };
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct Fault {
    pub cause: Cause,
    pub account: AccountId,
}

#[derive(Clone, Copy, Debug)]
pub(crate) enum Cause {
    ProcessMemory,
    DoesNotStop,
    InvalidAccess,
    Abort,
    OutsideSignal,
}

pub(crate) fn prepare(failed_view: &'static AtomicU64, failed_user: &'static AtomicU64) -> io::Result<()> {
    FAILED_VIEW.set(failed_view).map_err(|_| io::Error::other("the limits are already enforced"))?;
    daybook_world::spawn_detached("sql-fatal", move || report(failed_user))?;
    system::handle_fatal_signals()
}

/// Whether this is the thread that writes the last log line. It may allocate beyond the limits.
pub(crate) fn is_reporting_thread() -> bool {
    IS_REPORTING.get()
}

pub(crate) fn on_signal(signal: i32, is_from_outside: bool) -> ! {
    let account = counters::current();
    end_process(match signal {
        _ if is_from_outside => Fault { cause: Cause::OutsideSignal, account: AccountId::NONE },
        libc::SIGSEGV | libc::SIGBUS => Fault { cause: Cause::InvalidAccess, account },
        _ => counters::refusal().unwrap_or(Fault { cause: Cause::Abort, account }),
    })
}

pub(crate) fn end_process(fault: Fault) -> ! {
    FIRST_FAULT.get_or_init(|| {
        if let Some((failed_view, slot)) = FAILED_VIEW.get().zip(fault.account.slot()) {
            failed_view.store(slot.view.load(Ordering::Relaxed), Ordering::Release);
        }
        fault
    });

    std::thread::sleep(REPORT_TIMEOUT);
    system::exit_immediately(EXIT_STATUS)
}

fn report(failed_user: &AtomicU64) {
    IS_REPORTING.set(true);
    let Fault { cause, account } = FIRST_FAULT.wait();

    let cause = match cause {
        Cause::ProcessMemory => "it needs more memory than sql.process_memory_bytes_max",
        Cause::DoesNotStop => "a cancelled computation did not stop within sql.cancelled_cpu_ms_max",
        Cause::InvalidAccess => "a stack overflow or an invalid memory access",
        Cause::Abort => "a thread has aborted",
        Cause::OutsideSignal => "another process has sent it a fatal signal",
    };
    let account = account.account();
    if let Some(user) = account.as_ref().and_then(|account| account.0.user.as_ref()) {
        failed_user.store(user.name_hash(), Ordering::Release);
    }

    let caused_by = account.as_ref().map(|account| format!("; caused by {account}")).unwrap_or_default();
    tracing::error!(allocated_bytes = counters::process_bytes(), "the SQL process must end: {cause}{caused_by}");
    system::exit_immediately(EXIT_STATUS)
}
