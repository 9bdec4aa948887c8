//! The monitor thread of the SQL process, which interrupts statements that cannot watch themselves.
//!
//! While a task computes, its timers do not fire, and it does not read its socket. So every 20 ms, this thread checks
//! each working thread for a timeout or a disconnected client, and charges its processor time to the statement and the
//! user. If the process is short of memory, it interrupts the largest statements. If interrupted work does not stop, it
//! ends the process.
//!
//! A `Call` is one uninterrupted piece of work that a thread does for an *account*, which stands for a statement or a
//! view. A *slot* has the memory counters of an account.

use std::cmp::Reverse;
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant};

use daybook_world::{CpuClock, platform};

use crate::fatal::{self, Cause, Fault};
use crate::threads::{self, Call};
use crate::{Interruption, Owner, ProcessLimits, counters, quiet};

const INTERVAL: Duration = Duration::from_millis(20);
/// The process is quiet after this many samples without work.
const EMPTY_SAMPLES_MAX: u32 = 5;
/// Smaller statements continue during a shortage, so that an administrator can find and remove its cause.
const LARGE_STATEMENT_BYTES_MIN: usize = 8 << 20;
/// If a user has no processor time left, each piece of its work may still use this much. So its cheap subscriptions continue.
const EXCESS_TIME_MAX: Duration = Duration::from_millis(100);

pub(crate) fn run(limits: &ProcessLimits) {
    let mut empty_samples = 0;
    loop {
        if empty_samples >= EMPTY_SAMPLES_MAX {
            empty_samples = 0;
            quiet::begin();
        }
        while quiet::is_quiet() {
            quiet::wait_while_quiet();
        }

        std::thread::sleep(INTERVAL);
        interrupt_largest_statements(limits.process_bytes_max);
        empty_samples += 1;
        for thread in threads::all() {
            let mut calls = thread.calls.lock();
            if let Some((innermost, outer)) = calls.split_last_mut() {
                empty_samples = 0;
                charge_processor_time(innermost, thread.clock);
                outer.iter_mut().for_each(|call| call.cpu_sampled = None);
            }
            for call in calls.iter_mut() {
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

/// Reading the clock around each call would slow down short statements. So a call that is seen for the first time is charged
/// one interval, which also stands for the short calls that no sample has seen.
fn charge_processor_time(call: &mut Call, clock: Option<CpuClock>) {
    let Some(now) = clock.and_then(CpuClock::read) else { return };
    let measured = call.cpu_sampled.replace(now).map(|before| now.saturating_sub(before));
    let used = measured.unwrap_or(INTERVAL);
    *call.account.0.sampled_processor_time.lock() += used;

    let Some(user) = &call.account.0.user else { return };
    call.cpu_used += measured.unwrap_or_default();
    if user.limits().step_time_max.is_some_and(|max| call.cpu_used > max) {
        call.account.interrupt(Interruption::Timeout);
    }

    user.spend_processor_time(used);
    let mut excess = call.account.0.excess_time.lock();
    *excess = if user.lacks_processor_time() { *excess + used } else { Duration::ZERO };
    if *excess > EXCESS_TIME_MAX {
        call.account.interrupt(Interruption::UserProcessorTime);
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
    let is_interrupted = call.account.interruption().is_some();
    let cpu_max = match call.account.0.owner {
        _ if is_interrupted => limits.interrupted_cpu_max,
        Owner::View { is_planning: true, .. } => limits.view_planning_cpu_max,
        _ => return,
    };

    let Some(now) = clock.and_then(CpuClock::read) else { return };
    if now.saturating_sub(*call.cpu_start.get_or_insert(now)) <= cpu_max {
        return;
    }
    if is_interrupted {
        fatal::end_process(Fault { cause: Cause::DoesNotStop, account: call.account.0.id });
    }
    call.cpu_start = None;
    call.account.interrupt(Interruption::Timeout);
}
