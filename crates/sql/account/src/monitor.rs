//! A thread that notices what a computing task cannot: timeouts, disconnects, and a shortage of memory in the process.

use std::cmp::Reverse;
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant};

use daybook_world::{CpuClock, platform};

use crate::fatal::{self, Cause, Fault};
use crate::threads::{self, Call};
use crate::{Interruption, Owner, ProcessLimits, counters};

const INTERVAL: Duration = Duration::from_millis(20);
/// Smaller statements continue during a shortage, so that an administrator can find and remove its cause.
const LARGE_STATEMENT_BYTES_MIN: usize = 8 << 20;

pub(crate) fn run(limits: &ProcessLimits) {
    loop {
        std::thread::sleep(INTERVAL);
        interrupt_largest_statements(limits.process_bytes_max);

        for thread in threads::all() {
            for call in thread.calls.lock().iter_mut() {
                check_client(call);
                check_cpu(call, thread.clock, limits);
            }
        }
    }
}

/// Statements and temporary views may use two thirds of the memory that everything else leaves.
fn interrupt_largest_statements(process_bytes_max: usize) {
    let process_bytes = counters::process_bytes();
    if process_bytes < process_bytes_max / 3 * 2 {
        return;
    }

    let slots = counters::open_slots().filter(|(_, slot)| slot.view.load(Relaxed) == 0);
    let mut statements: Vec<_> = slots.map(|(id, slot)| (id, slot.held_bytes())).collect();
    statements.sort_unstable_by_key(|(_, bytes)| Reverse(*bytes));
    let mut used: usize = statements.iter().map(|(_, bytes)| bytes).sum();
    let allowed = process_bytes_max.saturating_sub(process_bytes.saturating_sub(used)) / 3 * 2;

    for (id, bytes) in statements {
        if used <= allowed || bytes < LARGE_STATEMENT_BYTES_MIN {
            break;
        }
        used -= bytes;
        if let Some(account) = id.account() {
            account.interrupt(Interruption::ProcessMemory);
        }
    }
}

fn check_client(call: &mut Call) {
    let Owner::Statement { socket, .. } = call.account.0.owner else { return };
    // A task that returns quickly notices these itself.
    let Some(first_seen) = call.first_seen else { return call.first_seen = Some(Instant::now()) };

    if call.timeout.is_some_and(|timeout| first_seen.elapsed() > timeout) {
        call.account.interrupt(Interruption::Timeout);
    } else if call.account.interruption().is_none() && socket.is_some_and(|fd| platform().is_disconnected(fd)) {
        call.account.interrupt(Interruption::Cancelled);
    }
}

fn check_cpu(call: &mut Call, clock: Option<CpuClock>, limits: &ProcessLimits) {
    let (cause, cpu_max) = match call.account.0.owner {
        Owner::View { is_planning: true, .. } => (Cause::ViewPlanning, limits.view_planning_cpu_max),
        _ if call.account.interruption().is_some() => (Cause::DoesNotStop, limits.interrupted_cpu_max),
        _ => return,
    };

    let Some(now) = clock.and_then(CpuClock::read) else { return };
    if now.saturating_sub(*call.cpu_start.get_or_insert(now)) > cpu_max {
        fatal::end_process(Fault { cause, account: call.account.0.id });
    }
}
